import java.time.Duration;
import ticketing.AcquireOptions;
import ticketing.Client;

/** Prints its token, and renews its lock. It ends only if the lock is lost. */
public class Holder {
    public static void main(String[] args) throws Exception {
        var options = AcquireOptions.DEFAULT.withMaxWait(Duration.ofMinutes(2)).withLease(Duration.ofSeconds(10));
        try (var client = Client.fromEnv();
                var ticket = client.acquire(args[0], options.withRetry().withRenew())) {
            System.out.println(ticket.token());
            System.err.println("lost: " + ticket.lost().get());
        }
    }
}
