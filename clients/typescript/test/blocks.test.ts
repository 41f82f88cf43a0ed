/** What `withLock` and tickets do by default: renewal, the margin, releases from outside, and single servers. */

import assert from "node:assert/strict";
import test from "node:test";
import { setTimeout } from "node:timers";

import { needsCluster } from "../src/api/settings.js";
import { type AcquireOptions, Client, MemoryClient, type Ticket, type TicketSet } from "../src/index.js";
import { Cluster, type Peer, frame } from "./cluster.js";
import { LONG, Service, until } from "./loopback.js";

function turn(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, 0));
}

/** Enters a block at a scripted server, and notes when the lost signal comes. The work never ends. */
async function enter(options: AcquireOptions, level = 2, keys = ["k"]) {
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
    const { cluster, peer, seen } = await enter({}, 2, keys);
    assert.deepEqual([[...renewForAMinute(cluster, peer)].sort(), seen], [keys, {}]);
  }
});

test("a block with a lease, or without renewal, has a plain lease", async () => {
  for (const options of [{ leaseMs: 30_000 }, { renew: false }]) {
    const { cluster, peer, seen } = await enter(options);
    assert.deepEqual([renewForAMinute(cluster, peer).size, seen], [0, { lostAt: 30_000 }]);
  }
});

test("a bare acquire has a plain lease", async () => {
  const cluster = new Cluster(1, 2);
  const peer = cluster.connect(0);
  const asked = cluster.client.acquire("k");
  peer.grant(1n, peer.next("a"));
  assert.deepEqual([renewForAMinute(cluster, peer).size, (await asked).loss], [0, "expired"]);
});

for (const [options, level, lostAt] of [
  [{}, 2, 20_000],
  [{ leaseMs: 60_000, renew: true }, 2, 40_000],
  [{ maxHoldMs: 8000 }, 2, 4000],
  [{ renew: true, workBudgetMs: 0 }, 2, 30_000],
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
    const cluster = new Cluster(1, 2);
    const peer = cluster.connect(0);
    const call = cluster.client.withLock("k", {}, () => cluster.time.freeze(ms)).then(() => "done", ({ code }) => code);
    peer.grant(1n, peer.next("a"));
    await turn();
    peer.withdraw(peer.next("w"), true);
    assert.equal(await call, expected);
  }
});

test("resigning aborts the signal while the lock is still held, and is not logged", async () => {
  const cluster = new Cluster(1, 2);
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

test("a release from outside stops the work, and is no error however that ends", async () => {
  const ends: [(signal: AbortSignal) => unknown, unknown][] = [
    [() => "stopped", "stopped"],
    [(signal) => signal.throwIfAborted(), undefined],
    [() => Promise.reject(new DOMException("aborted", "AbortError")), undefined],
  ];
  for (const [end, expected] of ends) {
    const client = new MemoryClient();
    const tickets: Ticket[] = [];
    const call = client.withLock("k", {}, async (ticket) => {
      tickets.push(ticket);
      await new Promise((resolve) => ticket.signal.addEventListener("abort", resolve));
      return end(ticket.signal);
    });
    await until(() => tickets.length > 0);
    assert.deepEqual([await tickets[0]?.release(), tickets[0]?.signal.aborted], ["released", true]);
    assert.equal(await call, expected);
  }
});

test("the work's own release, and that of a bare ticket, abort nothing", async () => {
  const client = new MemoryClient();
  const release = async (ticket: Ticket) => {
    await turn();
    return [await ticket.release(), ticket.signal.aborted, ticket.loss];
  };
  assert.deepEqual(await client.withLock("k", {}, release), ["released", false, undefined]);
  assert.deepEqual(await release(await client.acquire("k")), ["released", false, undefined]);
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
    await assert.rejects(client.tryAcquire("taken"), refusal);
  }));

test("a leader in a list, one address and the default list are not refused", async () => {
  await withTwo(true, (client) => client.withLock("k", LONG, turn));
  assert.equal(needsCluster(["a:1"]), false);
  assert.equal(needsCluster(["127.0.0.1:5227", "127.0.0.1:5225", "127.0.0.1:5226"]), false);
});
