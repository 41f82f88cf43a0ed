package ticketing;

import java.io.BufferedInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BiPredicate;
import javax.net.ServerSocketFactory;

/** A small lock service on loopback, for what needs real sockets. */
final class Service implements AutoCloseable {
    private static final String NONCE = "aB3dEf_g";

    private final ServerSocket server;
    private final BiPredicate<Request, Socket> answer;
    volatile String authToken;
    private final List<Socket> sockets = new CopyOnWriteArrayList<>();
    private final Map<String, Long> held = new HashMap<>();
    private long token;

    /** {@code answer} may answer a request itself; if it returns false, the service does. */
    Service(ServerSocketFactory sockets, BiPredicate<Request, Socket> answer, String authToken)
            throws IOException {
        this.server = sockets.createServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
        this.answer = answer;
        this.authToken = authToken;
        Threads.background("test-accept", this::accept).start();
    }

    Service() throws IOException {
        this(ServerSocketFactory.getDefault(), (request, socket) -> false, "secret");
    }

    String address() {
        return "127.0.0.1:" + server.getLocalPort();
    }

    /** Returns once this many locks were granted, and all are released. */
    synchronized void awaitReleased(long grants) throws InterruptedException {
        while (token < grants || !held.isEmpty()) wait();
    }

    int connections() {
        return sockets.size();
    }

    synchronized boolean isEmpty() {
        return held.isEmpty();
    }

    @Override
    public void close() throws IOException {
        server.close();
        disconnect();
    }

    void disconnect() throws IOException {
        for (Socket socket : sockets) socket.close();
    }

    private void accept() {
        try {
            for (;;) {
                Socket socket = server.accept();
                sockets.add(socket);
                Threads.background("test-serve", () -> serve(socket)).start();
            }
        } catch (IOException closed) {
            // The test is over.
        }
    }

    private void serve(Socket socket) {
        try (socket) {
            socket.setTcpNoDelay(true);
            InputStream in = socket.getInputStream();
            socket.getOutputStream().write(("SHA-256 " + NONCE + "\n").getBytes(StandardCharsets.US_ASCII));
            byte[] expected = Handshake.proof(authToken.getBytes(StandardCharsets.US_ASCII), NONCE);
            if (!Arrays.equals(in.readNBytes(expected.length), expected)) {
                socket.getOutputStream().write(Request.reply('E', "auth_failed"));
                return;
            }
            InputStream frames = new BufferedInputStream(in);
            for (Request request = read(frames); request != null; request = read(frames)) {
                if (!answer.test(request, socket)) socket.getOutputStream().write(decide(request));
            }
        } catch (IOException lost) {
            // The client has gone.
        }
    }

    /** Returns the next request, or null at the end of the input. */
    private static Request read(InputStream in) throws IOException {
        ByteBuffer frame = ByteBuffer.allocate(Frames.LEVEL_4_FRAME_BYTES_MAX + 1);
        for (int next = in.read(); next >= 0; next = in.read()) {
            frame.put((byte) next);
            boolean isInHeader = frame.position() <= 1 + Request.headerBytes(frame.get(0));
            if (next == '\n' && !isInHeader) return Request.take(frame.flip());
        }
        return null;
    }

    private synchronized byte[] decide(Request request) {
        if (request.op() == 'R') {
            boolean isHeld = held.remove(request.key(), request.token());
            notifyAll();
            return Request.reply(isHeld ? 'R' : 'N', request.key(), request.token());
        }
        if (held.containsKey(request.key())) return Request.reply('T', request.key(), request.owner());
        held.put(request.key(), ++token);
        return Request.reply('A', request.key(), token, request.owner());
    }
}
