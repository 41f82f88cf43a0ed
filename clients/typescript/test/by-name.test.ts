/** Acquires and releases by name, against a scripted server and a clock that the test moves. */

import assert from "node:assert/strict";
import test from "node:test";

import { ForbiddenError, TicketingError } from "../src/index.js";
import { Cluster, type Peer, type Request } from "./cluster.js";

const [QUARANTINE, FORBIDDEN, ENDED, HELD_BY_NAME] = [2, 4, 7, 9];
const ALL_ONES = 2n ** 64n - 1n;

function start(): [Cluster, Peer] {
  const cluster = new Cluster(1, 4);
  return [cluster, cluster.connect(0)];
}

/** Replies with the name's grant, as a single server does. */
function found(peer: Peer, { owner, key }: Request, token: bigint): void {
  peer.say("S", [owner, token, 60_000n, "00"], key);
}

/** Lets the promises of a call run. */
async function settle(): Promise<void> {
  for (let turn = 0; turn < 20; turn += 1) await undefined;
}

test("an acquire carries its limit, and a renewal does not", () => {
  const [{ client }, peer] = start();
  for (const [options, limit] of [[{}, "0001"], [{ permits: 3 }, "0003"], [{ shared: true }, "0400"]] as const) {
    void client.acquireSticky("k", "me", 60_000, options);
    const { lease, token, claim } = peer.next("s");
    assert.deepEqual([lease, token, claim], [60, ALL_ONES, "00".repeat(14) + limit]);
  }
  void client.renewSticky("k", "me");
  const { token, claim } = peer.next("s");
  assert.deepEqual([token, claim], [0n, "00".repeat(16)]);
});

test("an acquire that the name's grant does not satisfy fails at once, and names the cause", async () => {
  for (const [cause, message] of [
    [HELD_BY_NAME, /"run-1" already holds "staging" in a less strict mode .*: release it first/],
    [FORBIDDEN, /maximum hold.*counts from the name's grant/],
  ] as const) {
    const [{ client }, peer] = start();
    const call = client.acquireSticky("staging", "run-1", 60_000);
    const refused = assert.rejects(call, ForbiddenError);
    peer.refuseFor(cause, peer.next("s"));
    await settle();
    assert.deepEqual(peer.take(), []);
    await refused;
    await assert.rejects(call, { definitive: true, message, stack: message });
  }
});

test("a release looks up the token, and releases only that grant", async () => {
  for (const token of [undefined, 7n]) {
    const [{ client, warnings }, peer] = start();
    const call = client.releaseSticky("k", "me", token);
    const lookUp = peer.next("s");
    assert.deepEqual([lookUp.lease, lookUp.token, lookUp.claim], [1, ALL_ONES, "ff".repeat(16)]);
    found(peer, lookUp, 7n);
    const release = peer.next("x");
    peer.withdraw(release, true);
    assert.deepEqual([release.token, await call, warnings], [7n, "released", []]);
  }
});

test("a release ends at the look-up if the grant is not the caller's", async () => {
  for (const cause of [undefined, ENDED, HELD_BY_NAME]) {
    const [{ client, warnings }, peer] = start();
    const call = client.releaseSticky("reboots", "host-7", 7n);
    if (cause) peer.refuseFor(cause, peer.next("s"));
    else found(peer, peer.next("s"), 8n);
    assert.deepEqual([peer.take(), await call], [[], "not_current"]);
    const named = warnings.map((line) => line.includes('"host-7" holds "reboots" under another identity'));
    assert.deepEqual(named, cause === HELD_BY_NAME ? [true] : []);
  }
});

test("a forbidden look-up ends the release", async () => {
  const [{ client }, peer] = start();
  const call = client.releaseSticky("k", "me");
  peer.refuseFor(FORBIDDEN, peer.next("s"));
  assert.deepEqual(peer.take(), []);
  await assert.rejects(call, { busyCause: "forbidden" });
});

test("a look-up that fails has released nothing", async () => {
  const failures: [string, (peer: Peer, lookUp: Request) => void][] = [
    ["no_leader", () => {}],
    ["not_connected", (peer) => peer.lose()],
    ["busy", (peer, lookUp) => peer.refuseFor(QUARANTINE, lookUp)],
  ];
  for (const [code, fail] of failures) {
    const [cluster, peer] = start();
    const call = cluster.client.releaseSticky("k", "me");
    fail(peer, peer.next("s"));
    cluster.time.pass(5000);
    await assert.rejects(call, { code, definitive: true });
    assert.deepEqual(peer.take(), []);
  }
});

test("each step of a release has its own time, and continues on the next connection", async () => {
  const [cluster, first] = start();
  const call = cluster.client.releaseSticky("k", "me");
  first.next("s");
  first.lose();
  cluster.time.pass(4999);
  const second = cluster.connect(0);
  found(second, second.next("s"), 7n);
  second.next("x");
  second.lose();
  cluster.time.pass(4999);
  const third = cluster.connect(0);
  third.withdraw(third.next("x"));
  assert.equal(await call, "over");
});

test("closing the client finishes both steps of a release", async () => {
  const [{ client }, peer] = start();
  const [call, closed] = [client.releaseSticky("k", "me"), client.close()];
  found(peer, peer.next("s"), 7n);
  peer.withdraw(peer.next("x"), true);
  assert.equal(await call, "released");
  await closed;
  assert(peer.isClosed);
});

test("a release that has failed resets the connections that have it, and nothing else does", async () => {
  const ends: [string, boolean, (cluster: Cluster, peer: Peer) => void][] = [
    ["its time", false, ({ time }) => time.pass(5000)],
    ["the close", false, ({ client, time }) => [client.close(), time.pass(5000)]],
    ["a lost connection", true, ({ time }, peer) => [peer.lose(), time.pass(5000)]],
    ["a new leader", true, ({ time }, peer) => [peer.say("L", [], "b:1"), time.pass(5000)]],
  ];
  for (const [name, movesOn, end] of ends) {
    const cluster = new Cluster(3, 4);
    const peers = [cluster.connect(0), cluster.connect(1), cluster.connect(2)] as const;
    peers[0].say("L", [], "a:1");
    const call = cluster.client.releaseSticky("k", "me");
    found(peers[0], peers[0].next("s"), 7n);
    peers[0].next("x");
    end(cluster, peers[0]);
    await assert.rejects(call, { code: "indeterminate" });
    assert.deepEqual(peers.map(({ wasReset }) => wasReset), [true, movesOn, false], name);
  }
  const [cluster, peer] = start();
  const calls = [cluster.client.releaseSticky("k", "me"), cluster.client.release("j", 7n), cluster.client.close()];
  cluster.time.pass(5000);
  await Promise.allSettled(calls);
  assert.deepEqual([peer.take().length, peer.isClosed, peer.wasReset], [2, true, false]);
});

test("an exclusive acquire asks for the server's message, and shows it", async () => {
  const [{ client }, peer] = start();
  const call = client.acquireSticky("k", "me", 60_000);
  const [attribute, request] = peer.takeFrames();
  assert.equal(attribute?.key, "details");
  peer.say("+cause volatile\n+message use a cluster\nb", [request?.owner ?? "", "04"], "k");
  await assert.rejects(call, { message: /use a cluster/ });
});

test("no frame of an abandoned release ends the name's next grant", async () => {
  // The network holds back everything after this number of requests.
  for (const delivered of [0, 1]) {
    const [cluster, first] = start();
    const { client, time } = cluster;
    let peer = first;
    let held: bigint | undefined = 7n;
    const serve = (request: Request): void => {
      if (request.op === "x") {
        const isReleased = held !== undefined && [0n, held].includes(request.token);
        if (isReleased) held = undefined;
        peer.withdraw(request, isReleased);
      } else if (request.op === "n") {
        peer.grant(8n, request);
      } else if (request.op === "s") {
        if (request.token === 8n) held = 8n;
        if (held) found(peer, request, held);
        else peer.refuseFor(ENDED, request);
      }
    };
    const served = async <T>(call: Promise<T>): Promise<T> => {
      for (let round = 0; round < 3; round += 1) {
        peer.take().forEach(serve);
        await settle();
      }
      return call;
    };

    const abandoned = client.releaseSticky("k", "me");
    if (delivered) serve(peer.next("s"));
    const late = peer.take();
    time.pass(5000);
    await assert.rejects(abandoned, TicketingError);
    if (peer.isClosed) peer = cluster.connect(0);
    assert.equal(await served(client.releaseSticky("k", "me")), "released");
    assert.equal((await served(client.acquireSticky("k", "me", 60_000))).token, 8n);
    const next = peer;
    peer = first;
    late.forEach(serve);
    assert.deepEqual([late.length, next.take(), held], [1, [], 8n]);
  }
});
