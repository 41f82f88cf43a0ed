package ticketing;

import java.time.Duration;

/**
 * One call of {@link Locker#elect}. An election is an acquire of an exclusive lock that waits without a limit, retries
 * through failovers, and renews itself. This class runs that {@link Acquisition}, and wraps its ticket in a
 * {@link Leadership}.
 *
 * <p>The constructor needs the backend's lock.
 */
final class Candidacy extends Pending<Leadership> {
    static final AcquireOptions OPTIONS = AcquireOptions.DEFAULT.withRetry().withMaxWait(AcquireOptions.FOREVER).withRenew();

    private final Backend backend;
    private final String key;
    private final AcquireOptions options;
    /** The newest acquire. */
    private Acquisition acquisition;

    Candidacy(Backend backend, String key, String label, Duration lease) {
        this.backend = backend;
        this.key = key;
        options = OPTIONS.withLease(lease).withLabel(label);
        startAcquire();
    }

    private void startAcquire() {
        acquisition = new Acquisition(backend, Call.AcquireRequest.starting(key, options, backend.time.now()));
        acquisition.answer.whenComplete(
                (ticket, failure) -> {
                    if (failure != null) {
                        answer.completeExceptionally(failure);
                    } else if (acquisition.isUsable(ticket)) {
                        answer.complete(new Leadership(ticket));
                    } else {
                        // The process was paused as the grant arrived, and the lease has expired. An election has no
                        // deadline, so give the grant back and queue again.
                        acquisition.abandon();
                        startAcquire();
                    }
                });
    }

    @Override
    void abandon() {
        acquisition.abandon();
    }
}
