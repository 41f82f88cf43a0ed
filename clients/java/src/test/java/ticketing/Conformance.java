package ticketing;

import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** The adapter for {@code ticketing conformance client}, see docs/reference/CONFORMANCE.md. */
public final class Conformance {
    /** A field of an instruction: a text whose only escape is that of a newline, a list of such, or a bare word. */
    private static final Pattern FIELD =
            Pattern.compile("\"(\\w+)\"\\s*:\\s*(?:\"([^\"]*)\"|(\\[[^\\]]*\\]|[\\w.]+))");

    private static final Pattern TEXT = Pattern.compile("\"([^\"]*)\"");

    private static final PrintStream OUT =
            new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);

    private Conformance() {}

    /** What a call holds: a ticket, or a set of them. {@code tokens} is a field of the outcome. */
    private record Held(
            String tokens,
            Supplier<Duration> remaining,
            CompletableFuture<Loss> lost,
            Supplier<CompletableFuture<Duration>> renew,
            Supplier<CompletableFuture<ReleaseOutcome>> release) {
        Held(Ticket ticket) {
            this(",\"token\":" + quoted(ticket.token()) + slot(ticket.slot()),
                    ticket::remaining, ticket.lost(), ticket::renewAsync, ticket::releaseAsync);
        }

        Held(TicketSet set) {
            this(
                    set.tokens().entrySet().stream()
                            .map(held -> quoted(held.getKey()) + ":" + quoted(held.getValue()))
                            .collect(Collectors.joining(",", ",\"tokens\":{", "}")),
                    set::remaining, set.lost(), set::renewAsync, set::releaseAsync);
        }

        String remainingMs() {
            return ",\"remaining_ms\":" + remaining.get().toMillis();
        }
    }

    private static final Map<String, Runnable> CANCELLATIONS = new HashMap<>();
    private static final Map<String, Held> HELD = new ConcurrentHashMap<>();
    private static final Map<String, Leadership> LEADERSHIPS = new ConcurrentHashMap<>();

    /** What lets the work of each block return. */
    private static final Map<String, CountDownLatch> BLOCKS = new ConcurrentHashMap<>();

    public static void main(String[] arguments) throws IOException, InterruptedException {
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (Client client = Client.fromEnv()) {
            for (String line = in.readLine(); line != null; line = in.readLine()) {
                Map<String, String> instruction = new HashMap<>();
                Matcher fields = FIELD.matcher(line);
                while (fields.find()) instruction.put(fields.group(1), fields.group(fields.group(2) == null ? 3 : 2));
                try {
                    carryOut(client, instruction.get("call"), instruction);
                } catch (IllegalArgumentException invalid) {
                    report(instruction.get("call"), "refused", ",\"reason\":" + quoted(invalid.getMessage()));
                }
            }
        }
    }

    private static void carryOut(Client client, String call, Map<String, String> told) throws InterruptedException {
        switch (told.get("do")) {
            case "acquire" -> hold(call, client.acquireAsync(told.get("key"), options(told)), Held::new);
            case "acquire_all" -> {
                List<String> keys = TEXT.matcher(told.get("keys")).results().map(key -> key.group(1)).toList();
                hold(call, client.lockAllAsync(keys, options(told)), Held::new);
            }
            case "watch" -> {
                Watch<List<Holder>> watch = client.watch(told.get("key"));
                CANCELLATIONS.put(call, watch::close);
                reportHolders(call, watch);
            }
            case "renew" -> renew(call, HELD.get(call));
            case "remaining" -> report(call, "remaining", HELD.get(call).remainingMs());
            case "release" -> {
                if (BLOCKS.containsKey(call)) BLOCKS.get(call).countDown();
                else release(call, HELD.get(call));
            }
            case "resign" -> Threads.background("resign", () -> resign(call)).start();
            case "close" -> Threads.background("close", client::close).start();
            case "release_token" -> releaseToken(client, call, told);
            case "acquire_sticky", "renew_sticky", "release_sticky", "once", "block", "elect" -> {
                Thread thread = Threads.background("call", () -> block(client, call, told));
                CANCELLATIONS.put(call, thread::interrupt);
                thread.start();
            }
            case "cancel" -> CANCELLATIONS.get(call).run();
            default -> report(call, "unsupported", "");
        }
    }

    /** Carries out a call that blocks. */
    private static void block(Client client, String call, Map<String, String> told) {
        String key = told.get("key");
        String holder = told.get("holder");
        Duration lease = seconds(told, "lease_s");
        try {
            switch (told.get("do")) {
                case "acquire_sticky" -> {
                    told.putAll(Map.of("lease_s", "1", "retry", "true"));
                    reportSticky(call, client.acquireSticky(key, holder, lease, options(told)));
                }
                case "renew_sticky" ->
                        reportSticky(call, client.renewSticky(key, holder, told.containsKey("lease_s") ? lease : null));
                case "release_sticky" -> {
                    long token = Long.parseUnsignedLong(told.getOrDefault("token", "0"));
                    reportRelease(call, client.releaseSticky(key, holder, token), "");
                }
                case "block" -> stayInBlock(client, call, told);
                case "elect" -> lead(client, call, key, lease);
                default -> once(client, call, told);
            }
        } catch (InterruptedException interrupted) {
            report(call, "cancelled", "");
        } catch (IOException failed) {
            report(call, "failed", "");
        } catch (NotRecordedException | LockLostException failure) {
            report(call, failure instanceof LockLostException ? "lost" : "not_recorded", "");
        } catch (TicketingException failure) {
            reportFailure(call, failure);
        } catch (IllegalArgumentException invalid) {
            report(call, "refused", ",\"reason\":" + quoted(invalid.getMessage()));
        }
    }

    private static void stayInBlock(Client client, String call, Map<String, String> told) throws InterruptedException {
        CountDownLatch leave = new CountDownLatch(1);
        BLOCKS.put(call, leave);
        client.withLock(told.get("key"), options(told), ticket -> {
            Held held = new Held(ticket);
            HELD.put(call, held);
            report(call, "granted", held.tokens() + held.remainingMs());
            leave.await();
            return null;
        });
        report(call, "released", ",\"remaining_ms\":0");
    }

    private static void lead(Client client, String call, String key, Duration lease) throws InterruptedException {
        try (Leadership leadership = client.elect(key, "", lease)) {
            LEADERSHIPS.put(call, leadership);
            String remaining = ",\"remaining_ms\":" + leadership.remaining().toMillis();
            report(call, "granted", ",\"token\":" + quoted(leadership.token()) + remaining);
            leadership.lost().join();
            report(call, "lost", "");
        }
    }

    private static void resign(String call) {
        try {
            reportRelease(call, LEADERSHIPS.get(call).resign(), ",\"remaining_ms\":0");
        } catch (InterruptedException impossible) {
            throw new IllegalStateException(impossible);
        } catch (TicketingException failure) {
            reportFailure(call, failure);
        }
    }

    private static void reportSticky(String call, StickyGrant held) {
        Long left = held.remaining().map(Duration::toMillis).orElse(null);
        report(call, "granted", ",\"token\":" + quoted(held.token()) + slot(held.slot()) + ",\"remaining_ms\":" + left);
    }

    private static String slot(OptionalInt slot) {
        return slot.isPresent() ? ",\"slot\":" + slot.getAsInt() : "";
    }

    private static void once(Client client, String call, Map<String, String> told)
            throws IOException, InterruptedException {
        OnceOptions options = told.containsKey("per_s") ? OnceOptions.per(seconds(told, "per_s")) : OnceOptions.id(told.get("id"));
        options = options.withLabel(told.getOrDefault("label", ""));
        if (told.containsKey("at_ms")) options = options.withAt(Instant.ofEpochMilli(Long.parseLong(told.get("at_ms"))));
        if (told.containsKey("remember_s")) options = options.withRemember(seconds(told, "remember_s"));
        if (told.containsKey("wait_s")) options = options.withMaxWait(seconds(told, "wait_s"));
        if (told.containsKey("lease_s")) options = options.withLease(seconds(told, "lease_s"));
        if (told.containsKey("work_budget_s")) options = options.withWorkBudget(seconds(told, "work_budget_s"));
        if (told.containsKey("max_hold_s")) options = options.withMaxHold(seconds(told, "max_hold_s"));
        if (Boolean.parseBoolean(told.get("at_most_once"))) options = options.withAtMostOnce();
        if (Boolean.parseBoolean(told.get("retry_failed"))) options = options.withRetryFailed();
        OnceResult<?> result = client.once(told.get("key"), options, ticket -> {
            report(call, "working", "");
            if (Boolean.parseBoolean(told.get("fail"))) throw new IOException("the work failed");
            while (Boolean.parseBoolean(told.get("until_stopped")) && !Thread.currentThread().isInterrupted()) LockSupport.park();
            long end = System.nanoTime() + (told.containsKey("work_s") ? seconds(told, "work_s").toNanos() : 0);
            while (System.nanoTime() - end < 0 && !Thread.currentThread().isInterrupted()) {
                LockSupport.parkNanos(end - System.nanoTime());
            }
            return null;
        });
        report(call, result.ran() ? "ran" : "skipped", result.ran() ? "" : ",\"label\":" + quoted(result.label()));
    }

    private static Duration seconds(Map<String, String> told, String name) {
        String value = told.getOrDefault(name, "null");
        return value.equals("null") ? AcquireOptions.FOREVER : Duration.parse("PT" + value + "S");
    }

    private static AcquireOptions options(Map<String, String> told) {
        AcquireOptions options = AcquireOptions.DEFAULT;
        if (Boolean.parseBoolean(told.get("retry"))) options = options.withRetry();
        if (Boolean.parseBoolean(told.get("renew"))) options = options.withRenew();
        if (told.containsKey("lease_s")) options = options.withLease(seconds(told, "lease_s"));
        if (told.containsKey("work_budget_s")) options = options.withWorkBudget(seconds(told, "work_budget_s"));
        return options.withMaxWait(seconds(told, "wait_s"))
                .withLabel(told.getOrDefault("label", "").replace("\\n", "\n"))
                .withPermits(Integer.parseInt(told.getOrDefault("limit", "1")))
                .withMaxHold(seconds(told, "max_hold_s"));
    }

    private static <T> void hold(String call, CompletableFuture<T> asked, Function<T, Held> wrap) {
        CANCELLATIONS.put(call, () -> asked.cancel(true));
        asked.whenComplete(
                (granted, failure) -> {
                    if (failure instanceof CancellationException) {
                        report(call, "cancelled", "");
                    } else if (failure != null) {
                        reportFailure(call, failure);
                    } else {
                        Held held = wrap.apply(granted);
                        HELD.put(call, held);
                        report(call, "granted", held.tokens() + held.remainingMs());
                        held.lost().thenRun(() -> report(call, "lost", ""));
                    }
                });
    }

    private static void reportHolders(String call, Watch<List<Holder>> watch) {
        watch.nextAsync()
                .whenComplete(
                        (holders, failure) -> {
                            if (Answers.hasReason(failure, TicketingException.Reason.CLOSED)) {
                                report(call, "cancelled", "");
                            } else if (failure != null) {
                                reportFailure(call, failure);
                            } else {
                                String list = holders.stream().map(Conformance::json).collect(Collectors.joining(","));
                                report(call, "holders", ",\"holders\":[" + list + "]");
                                reportHolders(call, watch);
                            }
                        });
    }

    private static String json(Holder holder) {
        return "{\"token\":" + quoted(holder.token()) + ",\"label\":" + quoted(holder.label()) + "}";
    }

    private static String quoted(long token) {
        return quoted(Long.toUnsignedString(token));
    }

    private static String quoted(String text) {
        StringBuilder json = new StringBuilder("\"");
        for (char next : text.toCharArray()) {
            json.append(next < ' ' || next == '"' || next == '\\' ? String.format("\\u%04x", (int) next) : next);
        }
        return json.append('"').toString();
    }

    private static void renew(String call, Held held) {
        held.renew().get()
                .handle((left, failure) -> failure == null ? "renewed" : "not_renewed")
                .thenAccept(outcome -> report(call, outcome, held.remainingMs()));
    }

    private static void release(String call, Held held) {
        held.release().get()
                .whenComplete(
                        (outcome, failure) -> {
                            if (failure != null) reportFailure(call, failure);
                            else reportRelease(call, outcome, held.remainingMs());
                        });
    }

    private static void releaseToken(Client client, String call, Map<String, String> instruction)
            throws InterruptedException {
        long token = Long.parseUnsignedLong(instruction.get("token"));
        try {
            reportRelease(call, client.release(instruction.get("key"), token), "");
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
        Throwable cause = failure instanceof CompletionException ? failure.getCause() : failure;
        if (cause instanceof IllegalArgumentException) {
            report(call, "refused", ",\"reason\":" + quoted(cause.getMessage()));
            return;
        }
        TicketingException exception = (TicketingException) cause;
        String outcome =
                switch (exception.reason()) {
                    case TIMEOUT -> "timed_out";
                    case BUSY -> exception instanceof ForbiddenException ? "forbidden" : "busy";
                    case PROTOCOL -> exception instanceof UnsupportedException ? "old_server" : "refused";
                    default -> exception.isDefinitive() ? "refused" : "indeterminate";
                };
        report(call, outcome, ",\"reason\":" + quoted(exception.getMessage()));
    }

    private static void report(String call, String outcome, String details) {
        OUT.println("{\"call\":\"" + call + "\",\"outcome\":\"" + outcome + "\"" + details + "}");
    }
}
