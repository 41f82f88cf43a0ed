package ticketing;

import java.nio.ByteBuffer;
import java.security.SecureRandom;

/**
 * The random secret that identifies one acquire call to every leader. All attempts of the call carry it, and so do its
 * renewals and its release. With it a later attempt can replace a grant whose reply was lost, and a failed call can
 * withdraw a grant whose token it never learned.
 *
 * <p>It has no text form, so that it cannot end up in a log.
 */
final class Claim {
    /** All zeros, for a request that names a sticky lock by its holder instead. */
    static final Claim NONE = new Claim(new byte[16]);

    private static final SecureRandom RANDOM = new SecureRandom();

    private final byte[] bytes;

    /** True if a release or withdrawal that gets no reply continues in the {@link Backlog}. */
    boolean hasBacklog;

    Claim() {
        this(new byte[16]);
        RANDOM.nextBytes(bytes);
    }

    Claim(byte[] bytes) {
        this.bytes = bytes;
    }

    /** Appends the claim's 16 bytes to a frame, and returns {@code out}. */
    ByteBuffer put(ByteBuffer out) {
        return out.put(bytes);
    }
}
