package ticketing;

import java.nio.ByteBuffer;

/** The sending end of a connection. No method waits for the other end. */
interface Link {
    /** Sends bytes, and calls {@link Session#written} when more can be sent. */
    void send(ByteBuffer bytes);

    void close();

    /** Closes, and discards any bytes that have not been delivered. */
    void reset();
}
