package ticketing;

import java.io.IOException;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.Arrays;
import java.util.Map;
import javax.net.ssl.SSLContext;

/**
 * Reads the settings of {@link Client#fromEnv} from the same variables as the command line. An empty variable counts as
 * not set. A bad value causes an {@link IllegalArgumentException} that names the variable.
 */
record Environment(Map<String, String> variables) {
    /** The addresses of {@code ticketing dev}. */
    static final String[] DEV_ADDRESSES = {"127.0.0.1:5225", "127.0.0.1:5226", "127.0.0.1:5227"};

    private interface Parser<T> {
        T parse(String value) throws IOException, GeneralSecurityException;
    }

    String[] addresses() {
        return read(
                "TICKETING_ADDRS",
                DEV_ADDRESSES,
                list -> {
                    String[] addresses = Input.list(list);
                    if (addresses.length == 0) throw new IllegalArgumentException("it has no address");
                    Arrays.stream(addresses).forEach(Connections::checkAddress);
                    return addresses;
                });
    }

    /** Returns the token from its variable or its file, or an empty one if neither is set. Setting both is an error. */
    byte[] authToken() {
        String token = variables.getOrDefault("TICKETING_AUTH_TOKEN", "");
        return read(
                "TICKETING_AUTH_TOKEN_FILE",
                Input.token(token),
                path -> {
                    if (!token.isEmpty()) {
                        throw new IllegalArgumentException("TICKETING_AUTH_TOKEN is set too: give one of them");
                    }
                    return Credentials.readToken(Path.of(path));
                });
    }

    /** Returns a context that trusts the CA file, or null for plain TCP. */
    SSLContext tls() {
        return read("TICKETING_CA", null, path -> Tls.trust(Path.of(path)));
    }

    /** Returns the path in a variable, or null. */
    Path file(String name) {
        return read(name, null, Path::of);
    }

    /** Returns whether to dial leaders outside the list of addresses, or null for the default. */
    Boolean followsLeader() {
        return read("TICKETING_FOLLOW", null, Input::isOn);
    }

    /** Parses the variable {@code name}, or returns {@code otherwise} if it is not set. */
    private <T> T read(String name, T otherwise, Parser<T> parser) {
        String value = variables.getOrDefault(name, "");
        try {
            return value.isEmpty() ? otherwise : parser.parse(value);
        } catch (IOException | GeneralSecurityException | IllegalArgumentException bad) {
            // The message of an IOException is often only the path, so include the exception's type.
            String cause = bad instanceof IOException ? "cannot read it: " + bad : bad.getMessage();
            throw new IllegalArgumentException(name + " is \"" + value + "\": " + cause, bad);
        }
    }
}
