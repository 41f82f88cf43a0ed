/** The errors of a plain lock name the option that would have avoided them. */

import assert from "node:assert/strict";
import test from "node:test";

import { stopRenewing } from "../src/api/ticket.js";
import { MemoryClient } from "../src/index.js";
import { Cluster, LEASE } from "./cluster.js";

test("a lost acquire names retry", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const asked = cluster.client.acquire("k", LEASE);
  peer.next("a");
  peer.lose();
  await assert.rejects(asked, { code: "indeterminate", message: /`retry: true`/ });
});

test("an expired lease names renew unless it was set", async () => {
  for (const [renew, message] of [[false, /`renew: true`/], [true, /the lease expired$/]] as const) {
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
  await assert.rejects(ticket.renew(), { message: /the lease expired$/ });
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
