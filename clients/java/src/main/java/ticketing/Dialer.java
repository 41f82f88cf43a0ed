package ticketing;

import java.io.EOFException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.SocketException;
import java.net.StandardSocketOptions;
import java.net.UnknownHostException;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.regex.Pattern;
import javax.net.ssl.SNIHostName;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import jdk.net.ExtendedSocketOptions;

/** From an address to an authenticated connection: resolving, TCP, TLS and the handshake. */
final class Dialer {
    /** The time in s after which a quiet connection gets a keepalive, to notice that its host is gone. */
    private static final int KEEP_ALIVE_AFTER_S = 30;

    /** The time in s between two keepalives, and the number of unanswered ones that ends the connection. */
    private static final int KEEP_ALIVE_INTERVAL_S = 10;

    private static final int KEEP_ALIVE_PROBES = 3;

    private static final String UNDERSCORE_ADVICE =
            " (Java cannot verify a host name with an underscore: use a name without one, or an IP address)";

    /** A host name of one label, like that of a service in Kubernetes or Compose. */
    private static final Pattern SHORT_NAME = Pattern.compile("[A-Za-z]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?");

    private volatile Credentials credentials;

    /** The newest dial. */
    private HappyEyeballs dialling;

    private boolean isStopped;

    /**
     * A connection on which the client has answered the server's challenge. {@code tcp} is the socket
     * below TLS: closing it never waits. {@code roundTrip} is the time in ns until the challenge came, which
     * the server sends when it learns that the connection is made.
     */
    record Connection(Socket socket, Socket tcp, long roundTrip) {}

    Dialer(Credentials credentials) {
        this.credentials = credentials;
    }

    void rereadCredentials() {
        credentials = credentials.reread();
    }

    /**
     * Connects to {@code address}. Only the system's resolver limits the time for resolving its name.
     *
     * <p>{@code setMute} receives whether TCP has connected without TLS, and no challenge has arrived. A server for TLS
     * or HTTP waits for its client to speak. It is also called during the dial, because a call may end before that does.
     */
    Connection dial(String address, Consumer<Boolean> setMute) throws DialException {
        AtomicBoolean isMute = new AtomicBoolean();
        try {
            Connection connection = resolveAndRace(address, () -> {
                isMute.set(true);
                setMute.accept(true);
            });
            isMute.set(false);
            return connection;
        } finally {
            setMute.accept(isMute.get());
        }
    }

    private Connection resolveAndRace(String address, Runnable onPlainTcp) throws DialException {
        int colon = address.lastIndexOf(':');
        String host = address.substring(0, colon).replaceAll("^\\[(.*)]$", "$1");
        int port = Integer.parseInt(address.substring(colon + 1));
        InetAddress[] resolved;
        try {
            resolved = InetAddress.getAllByName(host);
        } catch (UnknownHostException unknown) {
            throw new DialException(DisconnectReason.Kind.LOST, address + ": the name is not known");
        }
        return newDial().race(address, resolved, (tcp, to) -> {
            try {
                return connect(tcp, new InetSocketAddress(to, port), host, onPlainTcp);
            } catch (IOException failure) {
                boolean isName = kindOf(failure) == DisconnectReason.Kind.TLS && host.contains("_");
                String detail = address + ": " + failure.getMessage() + (isName ? UNDERSCORE_ADVICE : "");
                throw new DialException(kindOf(failure), detail);
            } catch (RuntimeException unexpected) {
                throw new DialException(DisconnectReason.Kind.LOST, address + ": " + unexpected);
            }
        });
    }

    /** Ends the dial in progress; there will be no other one. */
    synchronized void stop() {
        isStopped = true;
        if (dialling != null) dialling.stop();
    }

    private synchronized HappyEyeballs newDial() throws DialException {
        if (isStopped) throw new DialException(DisconnectReason.Kind.LOST, "the client is closed");
        dialling = new HappyEyeballs();
        return dialling;
    }

    private Connection connect(Socket tcp, InetSocketAddress to, String host, Runnable onPlainTcp)
            throws IOException, DialException {
        tcp.connect(to);
        if (credentials.tls() == null) onPlainTcp.run();
        tcp.setTcpNoDelay(true);
        tcp.setOption(StandardSocketOptions.SO_KEEPALIVE, true);
        if (tcp.supportedOptions().contains(ExtendedSocketOptions.TCP_KEEPIDLE)) {
            tcp.setOption(ExtendedSocketOptions.TCP_KEEPIDLE, KEEP_ALIVE_AFTER_S);
            tcp.setOption(ExtendedSocketOptions.TCP_KEEPINTERVAL, KEEP_ALIVE_INTERVAL_S);
            tcp.setOption(ExtendedSocketOptions.TCP_KEEPCOUNT, KEEP_ALIVE_PROBES);
        }
        Socket socket = credentials.tls() == null ? tcp : startTls(tcp, host, to.getPort());
        long opened = System.nanoTime();
        String nonce = Handshake.readNonce(socket.getInputStream());
        long roundTrip = System.nanoTime() - opened;
        socket.getOutputStream().write(Handshake.proof(credentials.authToken(), nonce));
        return new Connection(socket, tcp, roundTrip);
    }

    private SSLSocket startTls(Socket tcp, String host, int port) throws IOException {
        SSLSocket socket = (SSLSocket) credentials.tls().getSocketFactory().createSocket(tcp, host, port, true);
        SSLParameters parameters = socket.getSSLParameters();
        // Makes it check that the certificate is that of the host.
        parameters.setEndpointIdentificationAlgorithm("HTTPS");
        // Java sends the server name by itself only if it has a dot.
        if (SHORT_NAME.matcher(host).matches()) parameters.setServerNames(List.of(new SNIHostName(host)));
        socket.setSSLParameters(parameters);
        socket.startHandshake();
        return socket;
    }

    /** Tells a server that does not speak TLS, or whose certificate is refused, from one that is away. */
    private static DisconnectReason.Kind kindOf(IOException exception) {
        Throwable cause = exception.getCause();
        boolean isTls = exception instanceof SSLException;
        boolean isLost = cause instanceof EOFException || cause instanceof SocketException;
        return isTls && !isLost ? DisconnectReason.Kind.TLS : DisconnectReason.Kind.LOST;
    }

    static void close(Socket socket) {
        try {
            socket.close();
        } catch (IOException closedAllTheSame) {
            // There is nothing left to do about it.
        }
    }
}
