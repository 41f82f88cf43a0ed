package ticketing;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;

/**
 * The client against a small model of a cluster at either level, with random calls, cancellations, lost connections and
 * changes of leader. A seed decides a run, so one that fails does so again.
 */
public class RandomTest {
    private static final int SEEDS = 600;
    private static final int STEPS = 150;
    private static final List<String> KEYS = List.of("x", "y", "z");

    private final Set<Call.Acquire> released = new HashSet<>();

    public void testWhateverHappensEveryGrantHasAHolderOrIsGivenBackAndEveryCallIsAnswered() {
        for (int seed = 1; seed <= SEEDS; seed++) {
            try {
                run(new Random(seed), seed % 2 == 0 ? 1 : 4);
            } catch (AssertionError | RuntimeException failure) {
                throw new AssertionError("seed " + seed, failure);
            }
        }
    }

    private void run(Random random, int level) {
        Model model = new Model(level);
        Cluster client = model.client;
        List<Call.Acquire> calls = new ArrayList<>();
        for (int step = 0; step < STEPS; step++) {
            // A node is away for a moment only, so releases need not be left to the leases.
            if (step % 5 == 0) model.connectAll();
            int chosen = random.nextInt(Math.max(1, calls.size()));
            switch (random.nextInt(13)) {
                case 0 -> model.lose(random.nextInt(Model.NODES.size()));
                case 1 -> model.elect(random.nextInt(Model.NODES.size()));
                case 2, 3, 4 -> {
                    String key = KEYS.get(random.nextInt(KEYS.size()));
                    calls.add(client.ask(key, random.nextInt(4), random.nextBoolean()));
                }
                case 5 -> {
                    if (!calls.isEmpty()) abandon(client, calls.get(chosen));
                }
                case 6, 7 -> {
                    if (!calls.isEmpty()) release(client, calls.get(chosen));
                }
                case 8 -> model.losesNextGrant = true;
                default -> {
                    client.time.passMs(random.nextInt(200));
                    model.serve();
                }
            }
            for (Call.Acquire call : calls) {
                boolean isHeld = call.answer.isDone() && !call.answer.isCompletedExceptionally();
                if (!isHeld || released.contains(call)) continue;
                Check.that(model.isCurrent(call.answer.join()), "a caller has a grant that has ended");
            }
        }
        for (int step = 0; step < 60; step++) {
            for (Call.Acquire call : calls) release(client, call);
            model.connectAll();
            client.time.passMs(500);
            model.serve();
        }
        Check.that(model.held.isEmpty(), "a lock is left");
        Check.that(calls.stream().allMatch(call -> call.answer.isDone()), "a call was never answered");
        Check.that(client.dispatcher.close().isDone(), "something is left");
    }

    private void abandon(Cluster client, Call.Acquire call) {
        if (released.add(call)) client.dispatcher.abandon(call);
    }

    private void release(Cluster client, Call.Acquire call) {
        if (!call.answer.isDone() || call.answer.isCompletedExceptionally() || !released.add(call)) return;
        Grant grant = call.answer.join();
        client.dispatcher.release(grant.key(), grant.token());
    }
}
