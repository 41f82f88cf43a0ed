/** A holder and a waiter while nodes go silent, refuse credentials or restart. */

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import test from "node:test";
import { fileURLToPath } from "node:url";

import { Connector } from "../src/connection/connector.js";
import { type AcquireOptions, Client } from "../src/index.js";
import { Cluster, LEASE, type Peer, frame, tokenOf } from "./cluster.js";
import { CERT, LONG, OTHER_CERT, Service } from "./loopback.js";

const QUIET = { logger: { debug() {}, warn() {} } };

const ops = (peer: Peer) => peer.takeFrames().map(({ op }) => op).join("");

/** Returns a single server at this level, and a ticket of it with token 7. */
async function holding(level: number, options: AcquireOptions = LEASE) {
  const cluster = new Cluster(1, level);
  const peer = cluster.connect(0);
  const asked = cluster.client.acquire("k", options);
  const request = peer.next(level ? "a" : "A");
  peer.grant(7n, request);
  return { cluster, peer, request, ticket: await asked };
}

test("a waiter pings only while it waits", () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  cluster.ask("k", 60);
  const [ping, request] = peer.takeFrames();
  assert(ping?.op === "p" && request?.op === "a");
  // A probe takes the place of the second ping.
  cluster.time.pass(1500);
  assert.equal(ops(peer), "pp");
  peer.grant(1n, request);
  cluster.time.pass(5000);
  assert.equal(ops(peer), "");
});

test("a waiter that was dropped as silent queues again without retry, within its wait", () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", 60);
  const first = peer.next("a");
  cluster.time.pass(10_000);
  peer.take();
  peer.refuseFor(8, first);
  const second = peer.next("a");
  assert.deepEqual([second.claim, second.attempt, second.wait], [first.claim, 2, 50]);
  peer.grant(1n, second);
  assert.equal(tokenOf(asked), 1n);
});

test("an outdated announcement of a silent node does not keep a waiter there", () => {
  const cluster = new Cluster(3, 4);
  const [leader, silent, follower] = [cluster.connect(0), cluster.connect(1), cluster.connect(2)];
  leader.say("L", [], "a:1");
  cluster.ask("k", Infinity, true);
  leader.next("a");
  silent.take();
  follower.say("L", [], "b:1");
  // It answers the hello, and is silent from then on.
  silent.next("a");
  follower.say("L", [], "a:1");
  leader.next("a");
  follower.say("L", [], "b:1");
  silent.next("a");
  cluster.time.pass(1000);
  leader.answer("N", leader.next("R"));
  leader.next("a");
});

test("a renewed lock is lost one budget but at most half a lease early, and that is logged once", async () => {
  for (const [options, dueMs, lostMs] of [
    [{ renew: true, shared: true, workBudgetMs: 3000 }, 9000, 27_000],
    [{ renew: true, shared: true, workBudgetMs: 29_000 }, 5000, 15_000],
    [{ workBudgetMs: 3000 }, 9000, 30_000],
  ] as const) {
    const { cluster, peer, ticket } = await holding(4, options);
    const times: number[] = [];
    ticket.signal.addEventListener("abort", () => times.push(cluster.time.now()));
    cluster.time.pass(dueMs - 1);
    assert.equal(ops(peer), "");
    cluster.time.pass(1);
    assert.equal(ops(peer), "renew" in options ? "r" : "");
    cluster.time.pass(60_000);
    assert.deepEqual([times, ticket.loss, cluster.warnings.length], [[lostMs], "expired", 1]);
  }
});

test("leadership is lost a third of the lease early", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const elected = cluster.client.elect("e", "me", { leaseMs: 30_000 });
  peer.grant(1n, peer.next("a"));
  const leadership = await elected;
  cluster.time.pass(19_999);
  assert.equal(leadership.loss, undefined);
  cluster.time.pass(1);
  assert.deepEqual([leadership.loss, leadership.remainingMs()], ["expired", 0]);
});

test("a ticket is released by its token and claim, and the reply hides no loss", async () => {
  for (const [heldMs, isReleased, outcome] of [
    [0, true, "released"],
    [0, false, "not_current"],
    [30_000, true, "not_current"],
  ] as const) {
    const { cluster, peer, request, ticket } = await holding(4);
    cluster.time.pass(heldMs);
    const released = ticket.release();
    const release = peer.next("w");
    assert.deepEqual([release.token, release.claim], [7n, request.claim]);
    peer.withdraw(release, isReleased);
    assert.equal(await released, outcome);
  }
});

test("a lost ticket without a claim sends no release", async () => {
  const { cluster, peer, ticket } = await holding(0);
  cluster.time.pass(30_000);
  const released = ticket.release();
  assert.equal(ops(peer), "");
  assert.equal(await released, "not_current");
});

test("a renewal and a lasting wait outlast a refused token, which their ends name", async () => {
  const { cluster, peer, ticket } = await holding(4, { renew: true, shared: true });
  const [served, unserved] = [cluster.ask("served", 60, true), cluster.client.acquire("x", { ...LEASE, retry: true })];
  peer.take();
  peer.say("E", [], "auth_failed");
  cluster.time.pass(30_000);
  await assert.rejects(unserved, { code: "auth" });
  assert(/in time: the auth token was refused/.test(ticket.signal.reason.message), ticket.signal.reason.message);
  const next = cluster.connect(0);
  next.grant(8n, next.next("a"));
  assert.equal(tokenOf(served), 8n);
});

test("a leader outside the list is named with the setting, in the loss and the log", async () => {
  const { cluster, peer, ticket } = await holding(4, { renew: true, shared: true });
  peer.say("M", [], "x:1");
  cluster.time.pass(30_000);
  assert.equal(ticket.loss, "expired");
  assert.deepEqual(cluster.warnings.map((line) => /x:1.*followLeader/.test(line)), [true, true]);
});

test("a watch reports lost and regained contact", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const contact: boolean[] = [];
  const stream = cluster.client.watch("k", { onContact: (has) => contact.push(has) });
  const pass = async (ms: number) => {
    cluster.time.pass(ms);
    for (let turn = 0; turn < 10; turn += 1) await undefined;
  };
  const first = stream.next();
  peer.say("h", [peer.next("o").owner, 5n, "0000"], "k");
  await first;
  void stream.next();
  await pass(0);
  await pass(20_000);
  peer.lose();
  await pass(1999);
  assert.deepEqual(contact, []);
  await pass(1);
  const next = cluster.connect(0);
  next.say("h", [next.next("o").owner, 5n, "0000"], "k");
  await pass(0);
  await pass(31_999);
  assert.deepEqual(contact, [false, true]);
  await pass(1);
  assert.deepEqual([contact, cluster.warnings.length], [[false, true, false], 2]);
});

test("a watch gets a list that always takes 3 s to arrive", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const contact: boolean[] = [];
  void cluster.client.watch("k", { onContact: (has) => contact.push(has) }).next();
  for (let polls = 0; polls < 2; polls += 1) {
    const { owner } = peer.next("o");
    cluster.time.pass(3000);
    peer.say("h", [owner, 5n, "0000"], "k");
    for (let turn = 0; turn < 10; turn += 1) await undefined;
  }
  assert.deepEqual(contact, [false, true]);
});

/** Starts a connector whose dials all fail. Returns it with their times, and a function that lets time pass. */
function dialInVain({ dispatcher, time }: Cluster, index: number, isInDemand: () => boolean) {
  const options = { authToken: "", tls: undefined };
  const connector = new Connector(dispatcher, index, options, time, QUIET.logger, isInDemand);
  const dials: number[] = [];
  const dial = async () => {
    dials.push(time.now());
    return { kind: "lost" };
  };
  Object.assign(connector, { dial });
  void connector.run();
  const pass = async (ms: number) => {
    for (let passed = 0; passed < ms; passed += 1) await time.pass(1);
  };
  return { connector, dials, pass };
}

test("a holder hurries to a dead node only without the leader or a majority", async () => {
  for (const lost of [0, 1] as const) {
    const cluster = new Cluster(3);
    const peers = [cluster.connect(0), cluster.connect(1)] as const;
    peers[1].say("L", [], "a:1");
    const { connector, dials, pass } = dialInVain(cluster, 2, () => true);
    await pass(5000);
    const count = dials.length;
    assert(count < 10, dials.join());
    peers[lost].lose();
    await pass(1050);
    assert(dials.length >= count + 5, dials.join());
    connector.stop();
  }
});

test("a holder pauses briefly between dials, and a call ends the long pause of an idle client", async () => {
  let isInDemand = true;
  const { connector, dials, pass } = dialInVain(new Cluster(1), 0, () => isInDemand);
  await pass(5000);
  assert(dials.length > 20 && dials.every((at, index) => at - (dials[index - 1] ?? 0) <= 210), dials.join());
  isInDemand = false;
  await pass(250);
  const count = dials.length;
  await pass(1000);
  assert.equal(dials.length, count);
  connector.demanded();
  await pass(5);
  assert.equal(dials.length, count + 1);
  connector.stop();
});

test("rotated files are read again, and a client that verifies TLS follows the leader", async () => {
  const path = (name: string) => fileURLToPath(new URL(name, import.meta.url));
  const [tokenFile, caFile] = [path("rotated-token"), path("rotated-ca")];
  writeFileSync(tokenFile, "old");
  writeFileSync(caFile, OTHER_CERT);
  const leader = new Service(true);
  const address = await leader.listen();
  const follower = new Service(true, (_, socket) => socket.write(frame("M", [], address)) || true);
  const environment = { TICKETING_AUTH_TOKEN_FILE: tokenFile, TICKETING_CA: caFile };
  const client = Client.fromEnv({ TICKETING_ADDRS: await follower.listen(), ...environment });
  try {
    await assert.rejects(client.acquire("k", LONG), { code: "protocol" });
    writeFileSync(caFile, CERT);
    await assert.rejects(client.acquire("k", LONG), { code: "auth" });
    writeFileSync(tokenFile, "secret");
    assert.equal(await (await client.acquire("k", LONG)).release(), "released");
  } finally {
    await client.close();
    leader.close();
    follower.close();
  }
});
