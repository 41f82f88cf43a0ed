package ticketing;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import javax.net.ssl.SSLContext;

/** What a dial proves and trusts. {@code tls} is null for plain TCP, and a file is null if its value is fixed. */
record Credentials(byte[] authToken, SSLContext tls, Path tokenFile, Path caFile) {
    static byte[] readToken(Path file) throws IOException {
        return Input.firstToken(Files.readAllBytes(file));
    }

    /** Reads the files again. One that is being replaced may be missing or empty; the old value then stays. */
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
