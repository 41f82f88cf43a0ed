package ticketing;

import java.io.IOException;
import java.net.SocketException;
import java.nio.ByteBuffer;
import java.util.concurrent.LinkedBlockingQueue;

/**
 * The sending end of a real connection. It has a thread of its own, so that no caller waits for a server
 * that takes no bytes.
 */
final class SocketLink implements Link, Runnable {
    /** Tells the thread to end. */
    private static final ByteBuffer END = ByteBuffer.allocate(0);

    private final Dispatcher dispatcher;
    private final Dialer.Connection connection;
    private final LinkedBlockingQueue<ByteBuffer> unsent = new LinkedBlockingQueue<>();

    /** Is set before anything is sent, under the dispatcher's lock. */
    private Session session;

    SocketLink(Dispatcher dispatcher, Dialer.Connection connection) {
        this.dispatcher = dispatcher;
        this.connection = connection;
    }

    @Override
    public void send(ByteBuffer bytes) {
        unsent.add(bytes);
    }

    @Override
    public void close() {
        unsent.add(END);
        Dialer.close(connection.tcp());
    }

    @Override
    public void reset() {
        try {
            connection.tcp().setSoLinger(true, 0);
        } catch (SocketException closed) {
            // TLS closes the socket by itself after an error.
        }
        close();
    }

    /** Begins the session. */
    Session start(int index) {
        synchronized (dispatcher) {
            session = dispatcher.connected(index, this, connection.roundTrip());
        }
        Threads.background("ticketing-write", this).start();
        return session;
    }

    @Override
    public void run() {
        try {
            for (ByteBuffer bytes = unsent.take(); bytes != END; bytes = unsent.take()) {
                connection.socket().getOutputStream().write(bytes.array(), 0, bytes.limit());
                synchronized (dispatcher) {
                    session.written();
                }
            }
        } catch (IOException lost) {
            // The reading end notices that too, when it has read the server's last words.
        } catch (InterruptedException impossible) {
            throw new IllegalStateException("this thread is never interrupted", impossible);
        }
    }
}
