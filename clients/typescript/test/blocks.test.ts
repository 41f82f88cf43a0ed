/** What `withLock` and tickets do by default: renewal, the margin, and single servers. */

import assert from "node:assert/strict";
import test from "node:test";
import { setTimeout } from "node:timers";

import { needsCluster } from "../src/api/settings.js";
import { type AcquireOptions, Client, type Ticket, type TicketSet } from "../src/index.js";
import { Cluster, LEASE, type Peer, frame } from "./cluster.js";
import { LONG, Service } from "./loopback.js";

function turn(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, 0));
}

/** Enters a block at a scripted server, and notes when the lost signal comes. The work never ends. */
async function enter(options: AcquireOptions, level = 4, keys = ["k"]) {
  const cluster = new Cluster(1, level);
  const peer = cluster.connect(0);
  const seen: { lostAt?: number } = {};
  const work = ({ signal }: Ticket | TicketSet) =>
    new Promise(() => signal.addEventListener("abort", () => Object.assign(seen, { lostAt: cluster.time.now() })));
  void (keys.length > 1 ? cluster.client.withLocks(keys, options, work) : cluster.client.withLock("k", options, work));
  for (const _ of keys) peer.grant(1n, peer.next(level > 1 ? "a" : "A"));
  await turn();
  return { cluster, peer, seen };
}

/** Answers the renewals of a minute, and returns their keys. */
function renewForAMinute({ time }: Cluster, peer: Peer): Set<string> {
  const keys = new Set<string>();
  while (time.now() < 60_000) {
    time.pass(500);
    for (const request of peer.take()) {
      if (request.op === "o") peer.refuseFor(4, request);
      if (request.op !== "r") continue;
      peer.renew(request);
      keys.add(request.key);
    }
  }
  return keys;
}

test("a block renews its locks", async () => {
  for (const keys of [["k"], ["j", "k"]]) {
    const { cluster, peer, seen } = await enter({}, 4, keys);
    assert.deepEqual([[...renewForAMinute(cluster, peer)].sort(), seen], [keys, {}]);
  }
});

test("a block renews whatever its lease", async () => {
  for (const keys of [["k"], ["j", "k"]]) {
    const { cluster, peer, seen } = await enter({ leaseMs: 4000 }, 4, keys);
    assert.deepEqual([[...renewForAMinute(cluster, peer)].sort(), seen], [keys, {}]);
  }
});

test("the shortest lease is renewed as soon as that is due", async () => {
  const { cluster, peer } = await enter({ leaseMs: 1000, workBudgetMs: 500 });
  cluster.time.pass(170);
  assert.equal(peer.next("r").lease, 1);
});

test("a maximum hold limits a block with a lease, and needs no renew", async () => {
  const { cluster, peer, seen } = await enter({ leaseMs: 6000, maxHoldMs: 20_000 });
  renewForAMinute(cluster, peer);
  assert.deepEqual(seen, { lostAt: 18_000 });
});

test("a block that turns renewal off has a plain lease", async () => {
  for (const options of [{ leaseMs: 30_000, renew: false }, { renew: false }]) {
    const { cluster, peer, seen } = await enter(options);
    assert.deepEqual([renewForAMinute(cluster, peer).size, seen], [0, { lostAt: 30_000 }]);
  }
});

test("a bare acquire has a plain lease", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const asked = cluster.client.acquire("k", LEASE);
  peer.grant(1n, peer.next("a"));
  assert.deepEqual([renewForAMinute(cluster, peer).size, (await asked).loss], [0, "expired"]);
});

for (const [options, level, lostAt] of [
  [{}, 4, 20_000],
  [{ leaseMs: 60_000, renew: true }, 4, 40_000],
  [{ leaseMs: 60_000 }, 4, 40_000],
  [{ leaseMs: 45_000 }, 0, 45_000],
  [{ maxHoldMs: 8000 }, 4, 4000],
  [{ renew: true, workBudgetMs: 0 }, 4, 30_000],
  [{ workBudgetMs: 12_000 }, 4, 18_000],
  [{ workBudgetMs: 25_000 }, 4, 25_000],
  [{ leaseMs: 3000, renew: true }, 4, 2000],
  [{}, 0, 30_000],
  [{ workBudgetMs: 5000 }, 0, 30_000],
] as const) {
  test(`without answers, ${JSON.stringify(options)} at level ${level || 1} is lost after ${lostAt} ms`, async () => {
    const { cluster, seen } = await enter(options, level);
    cluster.time.pass(60_000);
    assert.deepEqual(seen, { lostAt });
  });
}

test("at level 1, renewal that was asked for is an error", async () => {
  const cluster = new Cluster(1, 0);
  const peer = cluster.connect(0);
  const calls = [cluster.client.withLock("k", { renew: true }, turn), cluster.client.withLocks(["j", "k"], {}, turn)];
  assert.deepEqual(peer.take(), []);
  await Promise.all(calls.map((call) => assert.rejects(call, { code: "unsupported" })));
});

test("work that blocks the event loop has the whole lease", async () => {
  for (const [ms, expected] of [[29_000, "done"], [30_000, "lock_lost"]] as const) {
    const cluster = new Cluster(1, 4);
    const peer = cluster.connect(0);
    const call = cluster.client.withLock("k", {}, () => cluster.time.freeze(ms)).then(() => "done", ({ code }) => code);
    peer.grant(1n, peer.next("a"));
    await turn();
    peer.withdraw(peer.next("w"), true);
    assert.equal(await call, expected);
  }
});

/** Lets the process stand still from `fromMs` until `untilMs`, and answers nothing meanwhile. */
async function stalled(options: AcquireOptions, fromMs: number, untilMs: number) {
  const entered = await enter(options);
  entered.cluster.time.pass(fromMs);
  entered.cluster.time.freeze(untilMs - fromMs);
  return entered;
}

for (const [title, fromMs, untilMs] of [
  ["past the margin", 0, 22_000],
  ["until just before the margin", 0, 19_950],
  ["with a renewal in flight", 6700, 28_000],
] as const) {
  test(`a block that has stalled ${title} continues if it can renew`, async () => {
    const { cluster, peer, seen } = await stalled({}, fromMs, untilMs);
    cluster.time.pass(300);
    // The overdue answer has cost the connection.
    renewForAMinute(cluster, peer.isClosed ? cluster.connect(0) : peer);
    assert.deepEqual(seen, {});
  });
}

for (const [options, untilMs, lostAt] of [
  [{}, 22_000, 24_000],
  [{}, 31_000, 31_000],
  [{ workBudgetMs: 10_000 }, 22_000, 22_000],
  [{ workBudgetMs: 25_000 }, 26_000, 26_000],
] as const) {
  test(`without answers, ${JSON.stringify(options)} is lost at ${lostAt} after a stall of ${untilMs} ms`, async () => {
    const { cluster, seen } = await stalled(options, 0, untilMs);
    cluster.time.pass(60_000);
    assert.deepEqual(seen, { lostAt });
  });
}

for (const [fromMs, untilMs] of [[0, 24_000], [0, 28_000], [0, 29_000], [6700, 28_000]] as const) {
  test(`without answers, a stall from ${fromMs} to ${untilMs} ms leaves half of the rest to stop`, async () => {
    const { cluster, seen } = await stalled({}, fromMs, untilMs);
    cluster.time.pass(60_000);
    const { lostAt = Infinity } = seen;
    assert(lostAt > untilMs && lostAt <= (untilMs + 30_000) / 2, String(lostAt));
  });
}

/** Returns a client that holds "k", and a function that starts another wait for it. */
async function holdingK(held: AcquireOptions = {}) {
  const { cluster } = await enter({ leaseMs: 250_000, renew: false, ...held });
  const wait = (options: AcquireOptions = {}) => {
    void cluster.client.acquire("k", { ...LEASE, waitMs: Infinity, retry: true, ...options });
  };
  return { cluster, wait };
}

test("a long wait for the client's own key is logged once for each grant", async () => {
  const { cluster, wait } = await holdingK();
  for (const _ of [1, 2]) wait();
  cluster.time.pass(29_999);
  assert.equal(cluster.warnings.length, 0);
  cluster.time.pass(1);
  assert.deepEqual(cluster.warnings.map((line) => /waited 30 s for "k", .* If the call is nested/.test(line)), [true]);
});

test("a long wait behind tasks that take turns is not logged", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const ask = () => cluster.client.acquire("k", { ...LEASE, waitMs: Infinity, retry: true });
  const turns = Array.from({ length: 40 }, ask);
  for (const [index, request] of peer.take().entries()) {
    peer.grant(BigInt(index + 1), request, cluster.time.now());
    const ticket = await (turns[index] as Promise<Ticket>);
    void ask();
    cluster.time.pass(1500);
    const released = ticket.release();
    for (const each of peer.take()) if (each.op === "w") peer.withdraw(each, true);
    await released;
  }
  assert.deepEqual(cluster.warnings, []);
});

test("readers that share a key are not logged", async () => {
  const { cluster, wait } = await holdingK({ shared: true });
  wait({ shared: true });
  cluster.time.pass(31_000);
  assert.deepEqual(cluster.warnings, []);
});

test("a block keeps its margin after the close, and after a renewal that was answered late", async () => {
  const closed = await enter({});
  await closed.cluster.client.close();
  closed.cluster.time.pass(60_000);
  const { cluster, peer, seen } = await enter({ shared: true });
  cluster.time.pass(7000);
  const request = peer.next("r");
  cluster.time.pass(3000);
  peer.renew(request);
  cluster.time.pass(60_000);
  assert.deepEqual([closed.seen.lostAt, Math.round(seen.lostAt ?? 0)], [20_000, 26_667]);
});

test("resigning aborts the signal while the lock is still held, and is not logged", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const elected = cluster.client.elect("k", "me");
  peer.grant(1n, peer.next("a"));
  const leadership = await elected;
  const sentBefore: number[] = [];
  leadership.signal.addEventListener("abort", () => sentBefore.push(peer.take().length));
  const resigned = leadership.resign();
  peer.withdraw(peer.next("w"), true);
  assert.deepEqual([sentBefore, await resigned, leadership.loss, cluster.warnings], [[0], "released", "released", []]);
});

/** Runs `work` with a client of two services. They announce the first as the leader if they are a cluster. */
async function withTwo(isCluster: boolean, work: (client: Client, services: Service[]) => Promise<void>) {
  const addresses: string[] = [];
  const services = [1, 2].map(
    () =>
      new Service(false, (_, socket) => {
        if (isCluster) socket.write(frame("L", [], addresses[0] ?? ""));
        return false;
      }),
  );
  for (const service of services) addresses.push(await service.listen());
  const client = new Client({ addresses, authToken: "secret" });
  await work(client, services).finally(async () => {
    await client.close();
    for (const service of services) service.close();
  });
}

test("a single server in a list is refused, and gets its grant back", () =>
  withTwo(false, async (client, services) => {
    const refusal = { name: "RangeError", message: /^127.0.0.1:\d+ is a single server/ };
    await assert.rejects(client.acquire("k", { ...LONG, retry: true }), refusal);
    await Promise.all(services.map((service) => service.allReleased()));
    for (const { held } of services) held.set("taken", 7n);
    await assert.rejects(client.tryAcquire("taken", LEASE), refusal);
  }));

test("a leader in a list, one address and the default list are not refused", async () => {
  await withTwo(true, (client) => client.withLock("k", LONG, turn));
  assert.equal(needsCluster(["a:1"]), false);
  assert.equal(needsCluster(["127.0.0.1:5227", "127.0.0.1:5225", "127.0.0.1:5226"]), false);
});
