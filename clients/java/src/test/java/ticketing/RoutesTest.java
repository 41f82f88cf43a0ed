package ticketing;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/** The choices of a connection that all libraries share. */
public final class RoutesTest {
    private Routes<String> routes;
    private long now;

    public void testConnectionsAreChosenAsInTheOtherLibraries() throws IOException {
        for (String line : Files.readAllLines(Path.of("..", "route-examples.txt"))) {
            if (line.isEmpty() || line.startsWith("#")) continue;
            for (String step : line.split(", ")) play(step, line);
        }
        Check.that(routes != null, "there are examples");
    }

    private void play(String step, String line) {
        String[] words = step.split(" ");
        int number = words[1].matches("\\d+") ? Integer.parseInt(words[1]) : -1;
        switch (words[0]) {
            case "lists", "follows" -> {
                List<String> addresses = List.of(words).subList(1, words.length);
                routes = new Routes<>(addresses, words[0].equals("follows") ? 8 : 0, session -> {});
                for (int index = 0; index < addresses.size(); index++) play("opens " + index, line);
            }
            case "says" -> {
                routes.follow(words[2]);
                routes.leaderAnnounced(number, words[2], now);
            }
            case "serves" -> routes.answered(number);
            case "refuses" -> routes.disconnected(number, new DisconnectReason(DisconnectReason.Kind.REFUSED), now);
            case "opens" -> routes.connected(number, words[1], now);
            case "after" -> now += number * 1_000_000L;
            default -> {
                String chosen = routes.choose(now).session();
                Check.equal("chooses " + (chosen == null ? "-" : chosen), step, "in " + line);
            }
        }
    }
}
