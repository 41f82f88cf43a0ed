package ticketing;

import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The adapter for {@code ticketing conformance client}, see docs/reference/CONFORMANCE.md. */
public final class Conformance {
    /** A field of an instruction. Their texts have no escapes. */
    private static final Pattern FIELD = Pattern.compile("\"(\\w+)\"\\s*:\\s*\"?([^\",}]*)");

    private static final PrintStream OUT =
            new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);

    private Conformance() {}

    public static void main(String[] arguments) throws IOException, InterruptedException {
        Map<String, CompletableFuture<Ticket>> calls = new HashMap<>();
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (Client broker = Client.fromEnv()) {
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                Map<String, String> instruction = new HashMap<>();
                Matcher fields = FIELD.matcher(line);
                while (fields.find()) instruction.put(fields.group(1), fields.group(2));
                String call = instruction.get("call");
                switch (instruction.get("do")) {
                    case "acquire" -> calls.put(call, acquire(broker, call, instruction));
                    case "release" -> release(call, calls.get(call).join());
                    case "release_token" -> releaseToken(broker, call, instruction);
                    case "cancel" -> calls.get(call).cancel(true);
                    default -> report(call, "unsupported", "");
                }
            }
        }
    }

    private static CompletableFuture<Ticket> acquire(
            Client broker, String call, Map<String, String> instruction) {
        AcquireOptions options =
                AcquireOptions.DEFAULT
                        .withMaxWait(Duration.ofSeconds(Long.parseLong(instruction.get("wait_s"))))
                        .withLease(Duration.ofSeconds(Long.parseLong(instruction.get("lease_s"))));
        CompletableFuture<Ticket> asked = broker.acquireAsync(instruction.get("key"), options);
        asked.whenComplete(
                (ticket, failure) -> {
                    if (failure instanceof CancellationException) {
                        report(call, "cancelled", "");
                    } else if (failure != null) {
                        reportFailure(call, failure);
                    } else {
                        String token = Long.toUnsignedString(ticket.token());
                        long remaining = ticket.remaining().toMillis();
                        report(call, "granted", ",\"token\":\"" + token + "\",\"remaining_ms\":" + remaining);
                        ticket.leaseOver().thenRun(() -> report(call, "lost", ""));
                    }
                });
        return asked;
    }

    private static void release(String call, Ticket ticket) {
        ticket.releaseAsync()
                .whenComplete(
                        (outcome, failure) -> {
                            if (failure != null) reportFailure(call, failure);
                            else reportRelease(call, outcome, ",\"remaining_ms\":" + ticket.remaining().toMillis());
                        });
    }

    private static void releaseToken(Client broker, String call, Map<String, String> instruction)
            throws InterruptedException {
        long token = Long.parseUnsignedLong(instruction.get("token"));
        try {
            reportRelease(call, broker.release(instruction.get("key"), token), "");
        } catch (IllegalArgumentException invalid) {
            report(call, "refused", "");
        } catch (TicketingException failure) {
            reportFailure(call, failure);
        }
    }

    private static void reportRelease(String call, ReleaseOutcome outcome, String details) {
        switch (outcome) {
            case RELEASED -> report(call, "released", details);
            case NOT_CURRENT -> report(call, "not_current", details);
            case OVER -> report(call, "indeterminate", details);
        }
    }

    private static void reportFailure(String call, Throwable failure) {
        Throwable cause = failure instanceof TicketingException ? failure : failure.getCause();
        TicketingException exception = (TicketingException) cause;
        String outcome =
                switch (exception.reason()) {
                    case TIMEOUT -> "timed_out";
                    case BUSY -> "busy";
                    default -> exception.isDefinitive() ? "refused" : "indeterminate";
                };
        String reason = exception.getMessage().replace("\\", "\\\\").replace("\"", "\\\"");
        report(call, outcome, ",\"reason\":\"" + reason + "\"");
    }

    private static void report(String call, String outcome, String details) {
        OUT.println("{\"call\":\"" + call + "\",\"outcome\":\"" + outcome + "\"" + details + "}");
    }
}
