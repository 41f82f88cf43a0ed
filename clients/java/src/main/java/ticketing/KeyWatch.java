package ticketing;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/**
 * Follows the holders of a key by long polls, until it is stopped or meets an error that waiting cannot fix. Each poll
 * carries the last version of the holders, and the server replies when that changes or the poll times out.
 *
 * <p>It has two users. A {@link Watch} waits through outages and a busy server, and reports when it has no
 * <i>contact</i> with a leader. A ticket's {@link Renewer} can do without its watch, so any failed poll ends that one.
 *
 * <p>All methods need the backend's lock, and the listeners run under it.
 */
final class KeyWatch {
    private final Backend backend;
    private final String key;
    private final Consumer<Boolean> contactChanged;
    private final Consumer<List<Holder>> changed;
    private final Consumer<Throwable> failed;
    /** The version of the holders in the last reply, or 0 before the first. */
    private long version;
    /** False from a poll that found no leader until the next one that succeeds. */
    boolean hasContact = true;
    /** The number of "busy" replies since the last successful poll. The pause grows with it. */
    private int refusals;
    private CompletableFuture<Backend.Listing> poll;
    private Time.Timer pause;
    private boolean isStopped;

    /**
     * Creates a watch, which does nothing before {@link #start}.
     *
     * @param contactChanged receives false when contact is lost, and true when it is back. It is null for a ticket's
     *     watch
     * @param changed receives the holders at first, and after each change
     * @param failed receives the error that ends the watch
     */
    KeyWatch(
            Backend backend,
            String key,
            Consumer<Boolean> contactChanged,
            Consumer<List<Holder>> changed,
            Consumer<Throwable> failed) {
        this.backend = backend;
        this.key = key;
        this.contactChanged = contactChanged;
        this.changed = changed;
        this.failed = failed;
    }

    /** Sends the next poll. */
    void start() {
        Call.Query.Kind kind = contactChanged == null ? Call.Query.Kind.TICKET_WATCH : Call.Query.Kind.WATCH;
        // Without contact, ask for version 0. A leader replies to that at once, which shows that contact is back.
        poll = backend.holders(key, hasContact ? version : 0, kind);
        poll.whenComplete(this::pollEnded);
    }

    void stop() {
        isStopped = true;
        poll.cancel(false);
        if (pause != null) pause.cancel();
    }

    /** Handles the result of a poll, and starts the next one unless the watch has ended. */
    private void pollEnded(Backend.Listing listing, Throwable failure) {
        if (isStopped) return;
        if (failure == null) {
            boolean isChanged = listing.version() != version;
            version = listing.version();
            refusals = 0;
            setContact(true);
            if (isChanged) changed.accept(listing.holders());
            // A listener may have stopped the watch.
            if (!isStopped) start();
        } else if (contactChanged != null && Answers.hasReason(failure, TicketingException.Reason.NO_LEADER)) {
            // Only a user's watch has contactChanged. It outlasts an outage here, and a busy server in the next branch.
            setContact(false);
            start();
        } else if (contactChanged != null && isServerBusy(failure)) {
            long pauseMs = Connector.pauseMs(++refusals, ThreadLocalRandom.current().nextDouble());
            pause = backend.time.after(pauseMs * 1_000_000, this::start);
        } else {
            failed.accept(failure);
        }
    }

    private void setContact(boolean hasContact) {
        if (this.hasContact == hasContact) return;
        this.hasContact = hasContact;
        Threads.warn("the watch of " + key + " has " + (hasContact ? "regained" : "lost") + " contact");
        contactChanged.accept(hasContact);
    }

    /** Returns whether the poll may succeed after a pause. A forbidden one also has the reason {@code BUSY}. */
    private static boolean isServerBusy(Throwable failure) {
        return Answers.hasReason(failure, TicketingException.Reason.BUSY) && !(failure instanceof ForbiddenException);
    }
}
