/** The client speaks level 4, and level 1 to every server that offers less. */

import assert from "node:assert/strict";
import test from "node:test";

import type { Ticket } from "../src/index.js";
import { Cluster, LEASE, type Peer } from "./cluster.js";

const RUN = { id: "1", rememberMs: 3_600_000 };

/** Lets the promises of a call run. */
async function settle(): Promise<void> {
  for (let turn = 0; turn < 20; turn += 1) await undefined;
}

/** Connects to a leader that offers `level`, for a call that is waiting. Level 0 stands for one that knows no hello. */
function connectBelow4(cluster: Cluster, level: number): Peer {
  const peer = cluster.connect(0);
  // Only the leader's level counts, so the client checks that this node leads.
  if (level > 0) peer.answer("N", peer.next("R"));
  return peer;
}

for (const level of [0, 1, 2, 3]) {
  test(`a server that offers level ${level} gets only plain locks, until it switches`, async () => {
    const cluster = new Cluster(1, level);
    const { client, time } = cluster;
    const asked = client.acquire("k", { ...LEASE, label: "me" });
    const peer = connectBelow4(cluster, level);
    const [request, ...others] = peer.takeFrames();
    assert(request?.op === "A" && others.length === 0);
    peer.grant(7n, request);
    const ticket = await asked;
    for (const call of [
      () => client.acquire("j", { renew: true }),
      () => client.acquire("j", { ...LEASE, shared: true }),
      () => client.holders("j"),
      () => client.acquireSticky("j", "me", 60_000),
      () => client.renewSticky("j", "me"),
      () => client.releaseSticky("j", "me"),
      () => client.once("j", RUN, () => {}),
      () => client.once("j", { schedule: "@daily", tz: "UTC" }, () => {}),
    ]) {
      await assert.rejects(call(), { code: "unsupported", message: /level 4/ });
    }
    assert.deepEqual([peer.takeFrames(), ticket.slot], [[], undefined]);

    peer.say("H", ["04"], "");
    const job = client.once("j", RUN, () => "done");
    peer.grant(8n, peer.next("a"));
    for (const _ of ["begin", "finish"]) {
      await settle();
      peer.say("U", [peer.next("u").owner, "0001"], "j");
    }
    assert((await job).ran);
    // The server has no claim for the older grant.
    await assert.rejects(ticket.renew(), { code: "unsupported" });
    time.pass(1000);
    const released = ticket.release();
    peer.answer("R", peer.next("R"));
    assert.equal(await released, "released");
  });
}

test("a block that waits through the switch has a plain lease, and the next one renews", async () => {
  const cluster = new Cluster(1, 3);
  const tickets: Ticket[] = [];
  const enter = (key: string) => cluster.client.withLock(key, {}, (ticket) => new Promise(() => tickets.push(ticket)));
  void enter("old");
  const peer = connectBelow4(cluster, 3);
  const request = peer.next("A");
  peer.say("H", ["04"], "");
  peer.grant(1n, request);
  void enter("new");
  peer.grant(2n, peer.next("a"));
  await settle();
  cluster.time.pass(7000);
  assert.deepEqual(peer.take().map(({ op, key }) => `${op} ${key}`), ["o new", "r new"]);
  cluster.time.pass(22_999);
  assert.deepEqual(tickets.map(({ loss }) => loss), [undefined, "expired"]);
});

test("a grant of level 4 is released by its token at a leader that offers less", async () => {
  const cluster = new Cluster(1, 3);
  const asked = cluster.client.acquire("k", LEASE);
  const first = cluster.connect(0, 4);
  first.grant(7n, first.next("a"));
  const ticket = await asked;
  first.lose();
  const released = ticket.release();
  const second = connectBelow4(cluster, 3);
  second.answer("R", second.next("R"));
  assert.equal(await released, "released");
});
