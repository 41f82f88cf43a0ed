package ticketing;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import javax.net.ssl.SSLContext;

/**
 * What a connection needs to authenticate: the client's auth token, and the TLS context that verifies the server. The
 * files that they came from are kept too, so that a running client can pick up a rotated token or CA.
 *
 * @param tls null for plain TCP
 * @param tokenFile null if the token did not come from a file
 * @param caFile null if the TLS context did not come from a file
 */
record Credentials(byte[] authToken, SSLContext tls, Path tokenFile, Path caFile) {
    static byte[] readToken(Path file) throws IOException {
        return Input.firstToken(Files.readAllBytes(file));
    }

    /**
     * Returns a copy with the files read again. A file that is being replaced may be missing or empty for a moment, so
     * an unusable file keeps its old value.
     */
    Credentials reread() {
        byte[] token = reread(tokenFile, Credentials::readToken, authToken);
        return new Credentials(token, reread(caFile, Tls::trust, tls), tokenFile, caFile);
    }

    private interface Reader<T> {
        T read(Path file) throws IOException, GeneralSecurityException;
    }

    private static <T> T reread(Path file, Reader<T> reader, T old) {
        try {
            return file == null ? old : reader.read(file);
        } catch (IOException | GeneralSecurityException | IllegalArgumentException unusable) {
            return old;
        }
    }
}
