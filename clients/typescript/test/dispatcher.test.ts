/** The client's promises, against scripted servers in memory. */

import assert from "node:assert/strict";
import test from "node:test";

import type { TicketingError } from "../src/errors.js";
import type { Grant } from "../src/lease/grant.js";
import { Routes } from "../src/connection/routes.js";
import { elapsed } from "../src/lease/time.js";
import { LEASE, type Asked, Cluster, requestOf, tokenOf } from "./cluster.js";

/** Returns the ms that are left of the lease of a call that must have its grant. */
function remainingMs({ answer }: Asked<Grant>): number {
  assert(typeof answer === "object", `there is no grant but ${answer}`);
  return answer.remainingMs();
}

test("a lock is granted, refused and released as the server says", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const granted = cluster.ask("k", 5);
  const acquire = peer.next("A");
  assert.deepEqual([acquire.key, acquire.wait, acquire.lease], ["k", 5, 30]);
  peer.grant(7n, acquire);
  assert.equal(tokenOf(granted), 7n);
  for (const [op, code] of [["T", "timeout"], ["B", "busy"]] as const) {
    const refused = cluster.ask("k", 0);
    const request = peer.next("A");
    assert.equal(request.wait, 0);
    peer.refuse(op, request);
    assert.equal(refused.answer, code);
  }
  for (const [op, outcome] of [["R", "released"], ["N", "not_current"]] as const) {
    const released = cluster.release("k", 7n);
    peer.answer(op, peer.next("R"));
    assert.equal(released.answer, outcome);
  }
});

test("a late connection does not start the wait anew", () => {
  const cluster = new Cluster(1);
  cluster.ask("k", 5);
  cluster.time.pass(2500);
  assert.equal(cluster.connect(0).next("A").wait, 3, "2.5 s, rounded up");
});

test("after a late connection the call waits for the answer that the server owes", () => {
  const cluster = new Cluster(1);
  const asked = cluster.ask("k", 1);
  cluster.time.pass(400);
  const peer = cluster.connect(0);
  const request = peer.next("A");
  cluster.time.pass(900);
  peer.refuse("T", request);
  assert.equal(asked.answer, "timeout");
});

test("a follower that refused was reached, and the error names its leader", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  let message = "";
  cluster.dispatcher.acquire(requestOf("k", 1000), (answer) => (message = (answer as TicketingError).message));
  peer.say("M", [], "x:1");
  cluster.time.pass(1000);
  assert(/^no server that leads.*x:1, which is not among the addresses/.test(message), message);
});

test("followed addresses are bounded, and a dead one makes room", () => {
  const routes = new Routes<string>(["a:1"], () => {}, 1);
  routes.connected(0, "a", 0);
  assert.deepEqual(["a:1", "b:1", "b:1", "c:1"].map((to) => routes.follow(to)), [undefined, 1, undefined, undefined]);
  routes.leaderAnnounced(0, "b:1", 0);
  assert(!routes.stopFollowing(1));
  routes.leaderAnnounced(0, "a:1", 0);
  assert.deepEqual([routes.stopFollowing(0), routes.stopFollowing(1), routes.follow("c:1")], [false, true, 1]);
});

test("a request that was lost with its connection is not sent again", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const lost = cluster.ask("k", 5);
  peer.next("A");
  peer.lose();
  assert.equal(lost.answer, "indeterminate");
  assert.deepEqual(cluster.connect(0).take(), []);
});

test("a refused request goes to the leader, and the refusing connection is closed", () => {
  const cluster = new Cluster(2);
  const [former, next] = [cluster.connect(0), cluster.connect(1)];
  former.say("L", [], "a:1");
  const asked = cluster.ask("k", 5);
  const first = former.next("A");
  former.say("M", [], "b:1");
  assert(former.isClosed);
  const second = next.next("A");
  assert.equal(second.owner, first.owner);
  next.grant(1n, second);
  assert.equal(tokenOf(asked), 1n);
});

test("the announced leader gets the calls, and is dialled if it is away", () => {
  const cluster = new Cluster(3);
  const follower = cluster.connect(1);
  follower.say("L", [], "c:1");
  assert.deepEqual(cluster.dialled, [2]);
  cluster.ask("k", 5);
  assert.deepEqual(follower.take(), []);
  const leader = cluster.connect(2);
  assert.equal(leader.next("A").key, "k");
});

test("a server that announces nothing is tried after a moment", () => {
  const cluster = new Cluster(2);
  const peer = cluster.connect(1);
  cluster.ask("k", 5);
  cluster.time.pass(49);
  assert.deepEqual(peer.take(), []);
  cluster.time.pass(1);
  assert.equal(peer.next("A").key, "k");
});

test("a wait without a leader is no wait for others", () => {
  const cluster = new Cluster(2);
  const away = cluster.ask("k", 1);
  cluster.time.pass(1000);
  assert.equal(away.answer, "not_connected");
  cluster.connect(0).say("L", [], "b:1");
  const unserved = cluster.ask("k", 1);
  cluster.time.pass(1000);
  assert.equal(unserved.answer, "no_leader");
});

test("a wait in a leader's queue was one for others though the leader stopped", () => {
  for (const wasSeenToLead of [false, true]) {
    const cluster = new Cluster(2);
    const peer = cluster.connect(0);
    peer.say("L", [], "a:1");
    const asked = cluster.ask("k", 3);
    peer.next("A");
    cluster.time.pass(1000);
    const probe = peer.next("R");
    if (wasSeenToLead) peer.answer("N", probe);
    peer.say("E", [], "not_active");
    cluster.time.pass(2000);
    assert.equal(asked.answer, wasSeenToLead ? "timeout" : "no_leader");
  }
});

test("after its deadline a call takes a refusal for one round trip, and no grant", () => {
  for (const [roundTripMs, more] of [[0, 0], [200, 200], [900, 500]] as const) {
    const cluster = new Cluster(1);
    const peer = cluster.connect(0);
    const silent = cluster.ask("silent", 1);
    const late = cluster.ask("late", 1);
    const request = peer.take().find(({ key }) => key === "late");
    assert(request);
    // The hello took no time.
    peer.session.roundTripMs = roundTripMs;
    cluster.time.pass(1000 + more - 1);
    assert.equal(silent.answer, undefined);
    if (more > 0) {
      peer.grant(9n, request);
      assert.equal(late.answer, "indeterminate");
      assert.equal(peer.take().find(({ token }) => token === 9n)?.key, "late", "given back");
    }
    cluster.time.pass(1);
    assert.equal(silent.answer, "indeterminate");
  }
});

test("a grant that comes when no caller waits is given back", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", 60);
  const request = peer.next("A");
  asked.abandon?.();
  assert.equal(asked.answer, "indeterminate");
  const other = cluster.ask("other", 200);
  const waiting = peer.take().find(({ key }) => key === "other");
  for (let second = 0; second < 59; second += 1) {
    cluster.time.pass(1000);
    for (const probe of peer.take()) peer.answer("N", probe);
  }
  assert(!peer.isClosed, "the server may still wait for the lock");
  peer.grant(3n, request);
  const release = peer.next("R");
  assert.equal(release.token, 3n);
  peer.answer("R", release);
  peer.grant(4n, waiting!);
  assert.equal(tokenOf(other), 4n);
});

test("a server that owes an answer for too long loses its connection", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", 2);
  peer.next("A");
  cluster.time.pass(2000);
  assert.equal(asked.answer, "indeterminate");
  cluster.time.pass(1499);
  assert(!peer.isClosed);
  cluster.time.pass(1);
  assert(peer.isClosed);
});

test("a grant that was not asked for is given back", () => {
  const peer = new Cluster(1).connect(0);
  peer.say("A", [5n, 77n], "k");
  assert.equal(peer.next("R").token, 5n);
});

test("a lease counts from the newest probe that was answered before the grant", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", 60);
  const request = peer.next("A");
  for (let second = 1; second <= 40; second += 1) {
    cluster.time.pass(1000);
    const probe = peer.next("R");
    assert.equal(probe.token, 0n);
    if (second < 40) peer.answer("N", probe);
  }
  cluster.time.pass(300);
  peer.grant(1n, request);
  assert.equal(remainingMs(asked), 30_000 - 1300, "the last probe has no answer");
});

test("a lease goes on while the machine sleeps", () => {
  const start = { awake: 1000, always: 50_000 };
  assert.equal(elapsed(start, { awake: 3000, always: 52_010 }), 2000, "that is the precision");
  assert.equal(elapsed(start, { awake: 3000, always: 60_000 }), 10_011);
  assert.equal(elapsed(start, { awake: 3000, always: 0 }), 2000, "the wall clock was set back");
});

test("the signal of a ticket is aborted when the lease is over", async () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const asked = cluster.client.acquire("k", LEASE);
  peer.grant(1n, peer.next("A"));
  const ticket = await asked;
  const { signal } = ticket;
  cluster.time.pass(29_999);
  assert(!signal.aborted);
  cluster.time.pass(1);
  assert.equal(ticket.remainingMs(), 0);
  assert(signal.aborted);
  assert.equal((signal.reason as TicketingError).code, "lease_over");
});

test("a release is tried again until it is answered, and says what it knows", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const released = cluster.release("k", 7n);
  peer.next("R");
  peer.lose();
  const next = cluster.connect(0);
  next.answer("N", next.next("R"));
  assert.equal(released.answer, "over", "the first try may have ended the grant");
  const silent = cluster.release("k", 8n);
  next.next("R");
  cluster.time.pass(5000);
  assert.equal(silent.answer, "indeterminate");
  next.lose();
  const unsent = cluster.release("k", 9n);
  cluster.time.pass(5000);
  assert.equal(unsent.answer, "not_connected");
});

test("a release is tried at the next leader too, and the first answer counts", () => {
  for (const first of [0, 1]) {
    const cluster = new Cluster(2);
    const peers = [cluster.connect(0), cluster.connect(1)] as const;
    peers[0].say("L", [], "a:1");
    const released = cluster.release("k", 7n);
    const sent = peers[0].next("R");
    peers[1].say("L", [], "b:1");
    assert.equal(peers[1].next("R").token, 7n);
    peers[first]?.answer("R", sent);
    assert.equal(released.answer, "released");
    peers[1 - first]?.answer("N", sent);
    assert(!peers[0].isClosed && !peers[1].isClosed);
  }
});

test("a call that asks again survives its leader, and forgets no lost request", () => {
  const cluster = new Cluster(2);
  const peers = [cluster.connect(0), cluster.connect(1)] as const;
  peers[0].say("L", [], "a:1");
  const granted = cluster.ask("granted", 5, true);
  const lost = peers[0].next("A");
  const held = cluster.ask("held", 5, true);
  peers[0].next("A");
  cluster.time.pass(900);
  peers[0].lose();
  peers[1].say("L", [], "b:1");
  const [first, second] = peers[1].take();
  assert(first && second);
  assert(first.owner !== lost.owner, "another request");
  assert.equal(first.wait, 5, "what is left of the same wait");
  peers[1].grant(2n, first);
  assert.equal(tokenOf(granted), 2n);
  peers[1].refuse("T", second);
  assert.equal(held.answer, "indeterminate", "the lost request may hold it");
});

test("a refused auth token ends the calls at once", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", 5);
  peer.say("E", [], "auth_failed");
  assert.equal(asked.answer, "auth");
  assert.equal(cluster.ask("k", 5).answer, "auth");
});

test("a reason that is not known refuses nothing", () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", 5);
  peer.next("A");
  peer.say("E", [], "new reason");
  assert.equal(asked.answer, "indeterminate");
});

test("closing ends the acquires and finishes the releases", async () => {
  const cluster = new Cluster(1);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", 60);
  const request = peer.next("A");
  const released = cluster.release("other", 7n);
  const release = peer.next("R");
  const closed = cluster.dispatcher.close();
  assert.equal(asked.answer, "indeterminate");
  assert.equal(cluster.ask("k", 5).answer, "closed");
  peer.answer("R", release);
  assert.equal(released.answer, "released");
  assert(!peer.isClosed, "the lock may still be granted");
  peer.grant(8n, request);
  const last = peer.next("R");
  assert.equal(last.token, 8n);
  peer.answer("R", last);
  assert(peer.isClosed);
  await closed;
});
