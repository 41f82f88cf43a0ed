/** Claims, renewals and watches, against scripted servers and a clock that the test moves. */

import assert from "node:assert/strict";
import test from "node:test";
import { inspect } from "node:util";

import { type AcquireOptions, ForbiddenError } from "../src/index.js";
import { TICKET_WATCHES_MAX } from "../src/call/remote.js";
import { Cluster, LEASE, type Peer, tokenOf } from "./cluster.js";

/** Returns nodes at level 4, of which the first leads. */
function start(nodes = 1): [Cluster, Peer, Peer] {
  const cluster = new Cluster(nodes, 4);
  const peers = Array.from({ length: nodes }, (_, index) => cluster.connect(index));
  for (const peer of peers) peer.say("L", [], "a:1");
  const [first, last] = [peers[0], peers.at(-1)];
  if (!first || !last) throw new RangeError("a cluster needs a node");
  return [cluster, first, last];
}

/** Returns a renewed ticket with token 7, a lease of 30 s and no margin, one second old, and its watch. */
async function renewed(cluster: Cluster, peer: Peer, options: AcquireOptions = {}) {
  const asked = cluster.client.acquire("k", { renew: true, workBudgetMs: 0, ...options });
  const request = peer.next("a");
  peer.grant(7n, request);
  const ticket = await asked;
  cluster.time.pass(1000);
  return { ticket, request, watch: peer.next("o") };
}

test("a lease counts from its request and the time that it waited, without probes", async () => {
  const [cluster, peer] = start();
  const asked = cluster.client.acquire("k", { ...LEASE, waitMs: 60_000 });
  const request = peer.next("a");
  cluster.time.pass(40_000);
  assert.deepEqual(peer.take(), []);
  peer.grant(1n, request, 39_000);
  assert.equal((await asked).remainingMs(), 29_000);
  assert.equal(inspect(await asked), 'Ticket { "k": 1n, remainingMs: 29000 }');
  const shown = inspect(await asked, { depth: 4, customInspect: false }).replaceAll(" ", "");
  assert(shown.includes("Claim{") && !shown.includes(request.claim), "the claim is shown");
});

test("a cancelled call is withdrawn, and again if it is granted after that", () => {
  for (const isGrantedFirst of [true, false]) {
    const [cluster, peer] = start();
    const asked = cluster.ask("k", 60);
    const request = peer.next("a");
    asked.abandon?.();
    const withdrawal = peer.next("w");
    assert.deepEqual([withdrawal.claim, withdrawal.token], [request.claim, 0n]);
    if (isGrantedFirst) peer.grant(1n, request);
    peer.withdraw(withdrawal);
    if (!isGrantedFirst) peer.grant(1n, request);
    assert.deepEqual(peer.take().map(({ op }) => op), isGrantedFirst ? [] : ["w"]);
  }
});

test("a retry repeats its claim at the next leader, and ignores the older grant", () => {
  const [cluster, former, next] = start(2);
  const asked = cluster.ask("k", 60, true);
  const first = former.next("a");
  next.say("L", [], "b:1");
  const second = next.next("a");
  assert.deepEqual([second.claim, second.attempt], [first.claim, 2]);
  former.grant(1n, first);
  next.grant(2n, second);
  assert.deepEqual([tokenOf(asked), former.take(), next.take()], [2n, [], []]);
});

test("a wait without end is repeated before each frame's wait ends", () => {
  const [cluster, peer] = start();
  const asked = cluster.ask("k", Infinity, true);
  let request = peer.next("a");
  for (let attempt = 2; attempt < 5; attempt += 1) {
    cluster.time.pass(250_000);
    const former = request;
    request = peer.next("a");
    assert.deepEqual([request.wait, request.attempt], [255, attempt]);
    peer.refuseFor(6, former);
  }
  peer.grant(1n, request);
  assert.equal(tokenOf(asked), 1n);
});

test("a wait without end at an older leader asks anew after each frame's wait", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", Infinity, true);
  peer.refuse("T", peer.next("A"));
  peer.grant(1n, peer.next("A"));
  assert.equal(tokenOf(asked), 1n);
});

test("a retry waits through a busy server, but not through a missing right", async () => {
  const [cluster, peer] = start();
  const busy = cluster.client.acquire("k", { ...LEASE, waitMs: 3000, retry: true });
  let attempts = 0;
  for (let ms = 0; ms <= 3000; ms += 10) {
    for (const request of peer.take()) {
      peer.refuseFor(3, request);
      attempts += 1;
    }
    cluster.time.pass(10);
  }
  await assert.rejects(busy, { code: "busy", message: /disk is full/ });
  assert(attempts >= 7 && attempts <= 11, `${attempts} attempts`);
  const forbidden = cluster.client.acquire("k", { ...LEASE, retry: true });
  peer.refuseFor(4, peer.next("a"));
  await assert.rejects(forbidden, ForbiddenError);
  assert.deepEqual(peer.take(), []);
});

test("only a node that leads makes a call unsupported", async () => {
  const cluster = new Cluster(1, 1);
  const lagging = cluster.connect(0);
  const asked = cluster.client.acquire("k", { ...LEASE, shared: true });
  assert.equal(lagging.next("R").token, 0n);
  lagging.say("E", [], "no_leader");
  const leader = cluster.connect(0);
  leader.answer("N", leader.next("R"));
  await assert.rejects(asked, { code: "unsupported" });
  leader.say("H", ["04"], "");
  cluster.ask("k", 5);
  leader.next("a");
});

test("a lease is renewed at a third, counts from the renewal, and stays lost", async () => {
  const [cluster, peer] = start();
  const { ticket, request } = await renewed(cluster, peer);
  const { signal } = ticket;
  cluster.time.pass(8999);
  assert.deepEqual(peer.take(), []);
  cluster.time.pass(1);
  const first = peer.next("r");
  assert.deepEqual([first.token, first.claim], [7n, request.claim]);
  cluster.time.pass(500);
  peer.renew(first);
  assert.equal(ticket.remainingMs(), 29_500);
  cluster.time.pass(29_499);
  assert(!signal.aborted);
  cluster.time.pass(1);
  assert.deepEqual([signal.aborted, ticket.loss], [true, "expired"]);
  await assert.rejects(ticket.renew(), { code: "lock_lost" });
});

test("a renewal that is answered after the lease has ended revives nothing", async () => {
  const [cluster, peer] = start();
  const asked = cluster.client.acquire("k", LEASE);
  peer.grant(7n, peer.next("a"));
  const ticket = await asked;
  cluster.time.pass(29_000);
  const renewing = ticket.renew();
  const request = peer.next("r");
  cluster.time.pass(1000);
  peer.renew(request);
  await assert.rejects(renewing, { code: "lock_lost" });
  assert.equal(ticket.remainingMs(), 0);
});

test("a renewal without an answer looks for another leader", async () => {
  const [cluster, silent, other] = start(2);
  await renewed(cluster, silent, { leaseMs: 6000 });
  cluster.time.pass(1000);
  silent.next("r");
  cluster.time.pass(2000);
  other.answer("N", other.next("R"));
  assert.deepEqual(other.take().map(({ op }) => op).sort(), ["o", "r"]);
});

test("a connection that works through a backlog of renewals is kept, and a silent one is not", async () => {
  const [cluster, peer] = start();
  const options = { renew: true, shared: true, leaseMs: 90_000, workBudgetMs: 0 };
  const calls = ["x", "y", "z"].map((key) => cluster.client.acquire(key, options));
  for (const [index, request] of peer.take().entries()) peer.grant(BigInt(index + 1), request);
  await Promise.all(calls);
  cluster.time.pass(30_000);
  for (const request of peer.take().slice(0, 2)) {
    cluster.time.pass(6000);
    assert(!peer.isClosed);
    peer.renew(request);
  }
  cluster.time.pass(13_000);
  assert(peer.isClosed);
});

test("renewal ends at the caller's and at the server's maximum hold", async () => {
  for (const [options, lease, leftMs] of [[{ maxHoldMs: 34_500 }, 25, 24_500], [{}, 30, 25_000]] as const) {
    const [cluster, peer] = start();
    const { ticket } = await renewed(cluster, peer, options);
    cluster.time.pass(9000);
    const request = peer.next("r");
    assert.equal(request.lease, lease);
    peer.renew(request, 25_000);
    cluster.time.pass(leftMs - 1);
    assert.deepEqual([ticket.remainingMs(), peer.take()], [1, []]);
    cluster.time.pass(1);
    assert.equal(ticket.loss, "max_hold");
  }
});

test("a watch that misses the token causes a renewal, which alone decides", async () => {
  const [cluster, peer] = start();
  const { ticket, watch } = await renewed(cluster, peer);
  peer.say("h", [watch.owner, 5n, "0000"], "k");
  peer.renew(peer.next("r"));
  cluster.time.pass(100);
  assert.equal(ticket.loss, undefined);
  peer.say("h", [peer.next("o").owner, 6n, "0000"], "k");
  peer.refuseFor(7, peer.next("r"));
  assert.deepEqual([ticket.signal.aborted, ticket.loss], [true, "refused"]);
});

test("few of many tickets watch, and all are renewed", async () => {
  const [cluster, peer] = start();
  const calls = Array.from({ length: 300 }, (_, number) => cluster.client.acquire(`k${number}`, { renew: true }));
  for (const [index, request] of peer.take().entries()) peer.grant(BigInt(index + 1), request);
  await Promise.all(calls);
  cluster.time.pass(1000);
  assert.equal(peer.take().length, TICKET_WATCHES_MAX);
  cluster.time.pass(9000);
  assert.equal(peer.take().length, 300);
});

test("earlier keys are renewed while a later one is awaited, and withdrawn at the close", async () => {
  const [cluster, peer] = start();
  const asked = cluster.client.lockAll(["b", "a"], { ...LEASE, waitMs: 60_000 });
  peer.grant(1n, peer.next("a"));
  cluster.time.pass(10_000);
  assert.deepEqual(peer.take().map(({ op, key }) => op + key), ["ab", "oa", "ra"]);
  void cluster.client.close();
  assert.deepEqual(peer.take().map(({ op, key }) => op + key).sort(), ["wa", "wb"]);
  await assert.rejects(asked, { code: "indeterminate" });
});

test("a watch gets one answer from the next leader, continues with its version, and ends with the client", async () => {
  const [cluster, former, next] = start(2);
  const stream = cluster.client.watch("k");
  const first = stream.next();
  former.say("h", [former.next("o").owner, 5n, "0001"], "k");
  former.say("e", [7n], "a b");
  assert.deepEqual((await first).value, [{ token: 7n, label: "a b" }]);
  const second = stream.next();
  await Promise.resolve();
  former.next("o");
  next.say("L", [], "b:1");
  const check = next.next("o");
  assert.equal(check.version, 0n);
  next.say("h", [check.owner, 5n, "0001"], "k");
  next.say("e", [7n], "a b");
  await new Promise<void>((resolve) => setTimeout(resolve, 0));
  assert.equal(next.next("o").version, 5n);
  await cluster.client.close();
  await assert.rejects(second, { code: "closed" });
});
