package ticketing;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Consumer;

/**
 * Follows the holders of a key by long polls, until it is stopped or an error lasts. All methods need the backend's
 * lock, and its listeners run under that.
 */
final class KeyWatch {
    private final Backend backend;
    private final String key;
    private final Consumer<Boolean> contactChanged;
    private final Consumer<List<Holder>> changed;
    private final Consumer<Throwable> failed;
    private long version;
    boolean hasContact = true;
    private int refusals;
    private CompletableFuture<Backend.Listing> poll;
    private Time.Timer pause;
    private boolean isStopped;

    /** A ticket's watch has no {@code contactChanged}. It is optional, so any refusal ends it. */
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
        // The next leader answers version 0 at once.
        poll = backend.holders(key, hasContact ? version : 0, kind);
        poll.whenComplete(this::pollEnded);
    }

    void stop() {
        isStopped = true;
        poll.cancel(false);
        if (pause != null) pause.cancel();
    }

    private void pollEnded(Backend.Listing listing, Throwable failure) {
        if (isStopped) return;
        if (failure == null) {
            boolean isChanged = listing.version() != version;
            version = listing.version();
            refusals = 0;
            setContact(true);
            if (isChanged) changed.accept(listing.holders());
            if (!isStopped) start();
        } else if (contactChanged != null && Answers.hasReason(failure, TicketingException.Reason.NO_LEADER)) {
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

    private static boolean isServerBusy(Throwable failure) {
        return Answers.hasReason(failure, TicketingException.Reason.BUSY) && !(failure instanceof ForbiddenException);
    }
}
