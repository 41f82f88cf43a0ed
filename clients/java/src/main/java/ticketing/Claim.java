package ticketing;

import java.nio.ByteBuffer;
import java.security.SecureRandom;

/** Identifies one call to every leader. It is a secret, so it has no text form. */
final class Claim {
    static final Claim NONE = new Claim(new byte[16]);

    private static final SecureRandom RANDOM = new SecureRandom();

    private final byte[] bytes;

    /** True if a release or withdrawal that gets no answer continues in the {@link Backlog}. */
    boolean hasBacklog;

    Claim() {
        this(new byte[16]);
        RANDOM.nextBytes(bytes);
    }

    Claim(byte[] bytes) {
        this.bytes = bytes;
    }

    /** Appends it, and returns {@code out}. */
    ByteBuffer put(ByteBuffer out) {
        return out.put(bytes);
    }
}
