package ticketing;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** The backend of a {@link MemoryClient}. */
final class MemoryTable implements Backend {
    private record Holder(Grant grant, Time.Timer expiry) {}

    private final Time time = new SystemTime(this);
    private final Map<String, Holder> held = new HashMap<>();

    /** The waiters of all keys, in the order of their arrival. */
    private final Set<Call.Acquire> waiters = new LinkedHashSet<>();

    private long token;
    private boolean isClosed;

    @Override
    public Time time() {
        return time;
    }

    @Override
    public synchronized Call.Acquire acquire(Call.AcquireRequest request) {
        Call.Acquire call = new Call.Acquire(0, request);
        call.timer = time.after(request.deadline() - time.now(), () -> fail(call, TicketingException.Reason.TIMEOUT));
        waiters.add(call);
        if (isClosed) fail(call, TicketingException.Reason.CLOSED);
        else if (!held.containsKey(call.key)) grant(call);
        else if (request.isImmediate()) fail(call, TicketingException.Reason.TIMEOUT);
        return call;
    }

    @Override
    public synchronized void abandon(Call.Acquire call) {
        if (waiters.contains(call)) fail(call, TicketingException.Reason.INDETERMINATE);
        else if (!call.answer.isCompletedExceptionally()) release(call.key, call.answer.join().token());
    }

    @Override
    public synchronized CompletableFuture<ReleaseOutcome> release(String key, long token, long timeout) {
        // It checks the key.
        Call.Release call = new Call.Release(key, token);
        Holder holder = held.get(key);
        if (isClosed) {
            call.answer.completeExceptionally(new TicketingException(TicketingException.Reason.CLOSED));
        } else if (holder != null && holder.grant().token() == token) {
            free(key);
            call.answer.complete(ReleaseOutcome.RELEASED);
        } else {
            call.answer.complete(ReleaseOutcome.NOT_CURRENT);
        }
        return call.answer;
    }

    @Override
    public synchronized CompletableFuture<Void> close() {
        isClosed = true;
        for (Call.Acquire call : List.copyOf(waiters)) fail(call, TicketingException.Reason.CLOSED);
        return CompletableFuture.completedFuture(null);
    }

    synchronized boolean expire(String key) {
        Holder holder = held.get(key);
        if (holder == null) return false;
        holder.grant().expired().complete(null);
        free(key);
        return true;
    }

    private void free(String key) {
        held.remove(key).expiry().cancel();
        waiters.stream().filter(call -> call.key.equals(key)).findFirst().ifPresent(this::grant);
    }

    private void grant(Call.Acquire call) {
        remove(call);
        int lease = call.request.leaseSeconds();
        Grant grant = new Grant(call.key, ++token, lease, time.read());
        held.put(call.key, new Holder(grant, time.after(lease * 1_000_000_000L, () -> expire(call.key))));
        call.answer.complete(grant);
    }

    private void fail(Call.Acquire call, TicketingException.Reason reason) {
        remove(call);
        call.answer.completeExceptionally(new TicketingException(reason));
    }

    private void remove(Call.Acquire call) {
        call.timer.cancel();
        waiters.remove(call);
    }
}
