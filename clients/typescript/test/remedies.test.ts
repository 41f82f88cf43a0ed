/** The errors of a plain lock name the option that would have avoided them. */

import assert from "node:assert/strict";
import test from "node:test";

import { stopRenewing } from "../src/api/ticket.js";
import { type AcquireOptions, MemoryClient, type Ticket } from "../src/index.js";
import { Cluster, LEASE } from "./cluster.js";

test("a lost acquire names retry", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const asked = cluster.client.acquire("k", LEASE);
  peer.next("a");
  peer.lose();
  await assert.rejects(asked, { code: "indeterminate", message: /`retry: true`/ });
});

test("a wait that close ends names the close", async () => {
  for (const retry of [false, true]) {
    const cluster = new Cluster(1, 4);
    const peer = cluster.connect(0);
    const asked = cluster.client.acquire("k", { ...LEASE, retry });
    peer.next("a");
    void cluster.client.close();
    await assert.rejects(asked, { code: "indeterminate", message: /unknown: the client was closed while/ });
  }
});

test("an expired lease names renew unless it was set", async () => {
  for (const [renew, message] of [[false, /`renew: true`/], [true, /renewed in time$/]] as const) {
    const client = new MemoryClient();
    await assert.rejects(client.withLock("k", { renew }, () => client.expire("k")), { message });
  }
});

test("a lease does not name renew after its renewal has stopped", async () => {
  const client = new MemoryClient();
  const ticket = await client.acquire("k", { renew: true });
  // As when another key of its set is lost.
  ticket[stopRenewing]();
  client.expire("k");
  await assert.rejects(ticket.renew(), { message: /renewed in time$/ });
});

test("a lease that is too long is not answered with an option that is already set", async () => {
  const client = new MemoryClient();
  const message = /needs no long lease.*`maxHoldMs`/;
  await assert.rejects(client.withLock("k", { leaseMs: 3_600_000, renew: true }, () => {}), { message });
  await client.withLock("k", { maxHoldMs: 3_600_000 }, () => {});
});

/** Returns a ticket from a scripted server of this level. */
async function held(options: AcquireOptions, level = 4) {
  const cluster = new Cluster(1, level);
  const peer = cluster.connect(0);
  const entered = new Promise<Ticket>((resolve) => {
    void cluster.client.withLock("k", options, (ticket) => new Promise(() => resolve(ticket)));
  });
  peer.grant(1n, peer.next(level === 4 ? "a" : "A"));
  return { time: cluster.time, peer, ticket: await entered };
}

test("a loss after a renewal that succeeded neither blames the cluster nor names renew", async () => {
  const { time, peer, ticket } = await held({ leaseMs: 3000, renew: false });
  const renewed = ticket.renew();
  peer.renew(peer.next("r"));
  await renewed;
  time.pass(4000);
  await assert.rejects(ticket.renew(), { message: /renewed in time$/ });
});

test("a renewal by hand that comes after the loss leaves the advice", async () => {
  const { time, ticket } = await held({ leaseMs: 3000, renew: false });
  time.pass(4000);
  await assert.rejects(ticket.renew(), { message: /renewed in time: set `renew: true`/ });
});

test("a set names renew unless its holder has renewed it, whatever lockAll has renewed", async () => {
  for (const [isRenewed, message] of [[false, /in time: set `renew: true`/], [true, /renewed in time$/]] as const) {
    const cluster = new Cluster(1, 4);
    const peer = cluster.connect(0);
    const asked = cluster.client.lockAll(["a", "b"], { leaseMs: 30_000, workBudgetMs: 28_000 });
    const renewBoth = () => assert.equal(peer.take().map((request) => peer.renew(request)).length, 2);
    peer.grant(1n, peer.next("a"));
    const second = peer.next("a");
    // Less than the budget is then left, so lockAll renews both keys.
    cluster.time.freeze(3000);
    peer.grant(2n, second);
    renewBoth();
    const set = await asked;
    if (isRenewed) await Promise.all([set.renew(), renewBoth()]);
    cluster.time.freeze(30_000);
    await assert.rejects(set.renew(), { message });
  }
});

test("a loss in a stall does not blame the cluster, even with a renewal in flight", async () => {
  for (const [isAnswered, message] of [[true, /renewed in time$/], [false, /event loop was blocked$/]] as const) {
    const { time, peer, ticket } = await held({ shared: true });
    time.pass(6700);
    const request = peer.next("r");
    if (isAnswered) peer.renew(request);
    time.freeze(40_000);
    time.pass(0);
    await assert.rejects(ticket.renew(), { message });
  }
});

test("a loss in an outage names the outage", async () => {
  for (const options of [{}, { workBudgetMs: 5000 }]) {
    const { time, peer, ticket } = await held(options);
    peer.lose();
    time.pass(60_000);
    await assert.rejects(ticket.renew(), { message: /renewed in time: no server could be reached/ });
  }
});

test("the stalls that the README names, each from just before a renewal until a check", async () => {
  for (const [leaseMs, ms, loss] of [
    [30_000, 13_000, undefined],
    [30_000, 13_400, "expired"],
    [10_000, 4500, "expired"],
    [120_000, 50_000, undefined],
  ] as const) {
    const { time, ticket } = await held({ leaseMs });
    time.pass((leaseMs * 2) / 9 - 1);
    time.freeze(ms);
    assert.equal(ticket.loss, loss);
  }
});

test("a block that expires at level 1 is not told to renew", async () => {
  const { time, ticket } = await held({ leaseMs: 3000 }, 0);
  time.pass(3000);
  await assert.rejects(ticket.renew(), { message: /finish upgrading the servers$/ });
});

test("an unanswered release by name says to repeat it", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const released = cluster.client.releaseSticky("k", "host");
  peer.say("S", [peer.next("s").owner, 7n, 1000n, "01"], "k");
  peer.next("x");
  cluster.time.pass(5000);
  await assert.rejects(released, { code: "indeterminate", message: /repeat releaseSticky until/ });
});
