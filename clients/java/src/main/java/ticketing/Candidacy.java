package ticketing;

import java.time.Duration;

/** A candidate on its way to a leadership. It is created under the backend's lock. */
final class Candidacy extends Pending<Leadership> {
    static final AcquireOptions OPTIONS = AcquireOptions.DEFAULT.withRetry().withMaxWait(AcquireOptions.FOREVER).withRenew();

    private final Backend backend;
    private final String key;
    private final AcquireOptions options;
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
                        // A candidate that was paused as its grant arrived stands again.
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
