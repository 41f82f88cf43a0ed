import java.time.Duration;
import ticketing.AcquireOptions;
import ticketing.Broker;
import ticketing.ReleaseOutcome;
import ticketing.Ticket;
import ticketing.TicketingException;

/** Written against the Java client of the last release. It must keep working, so do not update it. */
public class Program {
    public static void main(String[] addresses) throws Exception {
        Duration minute = Duration.ofMinutes(1);
        AcquireOptions options = new AcquireOptions(minute, minute, Duration.ofSeconds(1), false).withAskAgain();
        Broker.Builder builder = Broker.builder(addresses).authToken("");
        try (Broker broker = builder.build(); Broker other = Broker.connect(addresses)) {
            Ticket ticket = broker.acquire("old", options);
            require(ticket.key().equals("old") && !ticket.remaining().isZero() && !ticket.leaseOver().isDone());
            try {
                broker.acquire("old", options.withMaxWait(Duration.ZERO));
                require(false);
            } catch (TicketingException held) {
                require(held.isDefinitive() && isContention(held.reason()));
            }
            require(ticket.release() == ReleaseOutcome.RELEASED);
            require(broker.release("old", ticket.token()) == ReleaseOutcome.NOT_CURRENT);
            Broker.Work<Long, RuntimeException> work = Ticket::token;
            require(other.withLock("old", options, work) > ticket.token());
            require(broker.acquireAsync("old", options).thenCompose(Ticket::releaseAsync).get() == ReleaseOutcome.RELEASED);
            try (Ticket last = broker.acquire("old")) {
                require(last.token() > ticket.token());
            }
        }
    }

    /** It has no default, so a new reason would break it. */
    private static boolean isContention(TicketingException.Reason reason) {
        return switch (reason) {
            case TIMEOUT -> true;
            case BUSY, INDETERMINATE, INSUFFICIENT_LEASE, LEASE_OVER, LOCK_LOST, NOT_CONNECTED, NO_LEADER -> false;
            case AUTH, PROTOCOL, TOO_MANY_CALLS, CLOSED -> false;
        };
    }

    private static void require(boolean isTrue) {
        if (!isTrue) throw new AssertionError();
    }
}
