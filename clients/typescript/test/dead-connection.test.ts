/** Connections that die without a reset. */

import assert from "node:assert/strict";
import test from "node:test";

import { Cluster, tokenOf } from "./cluster.js";

test("one probe serves all waiters, and a grant that comes at once causes none", () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  cluster.ask("k", 60);
  peer.grant(7n, peer.next("a"));
  cluster.time.pass(20_000);
  assert.equal(peer.hellos, 1);
  cluster.ask("a", 60);
  cluster.ask("b", 60);
  cluster.time.pass(10_000);
  assert.deepEqual([peer.hellos, peer.isClosed], [5, false], "after 1, 4, 7 and 10 s");
});

test("a standby replaces its dead connections, and logs one line", () => {
  const cluster = new Cluster(2, 4);
  const [leader, follower] = [cluster.connect(0), cluster.connect(1)];
  leader.say("L", [], "a:1");
  const asked = cluster.ask("k", 60, true);
  const first = leader.next("a");
  cluster.time.pass(1000);
  leader.isDead = true;
  cluster.time.pass(7999);
  assert.deepEqual([leader.isClosed, follower.isClosed], [false, false]);
  cluster.time.pass(1);
  assert.deepEqual([leader.isClosed, follower.isClosed], [true, true]);
  const next = cluster.connect(1);
  next.say("L", [], "b:1");
  const second = next.next("a");
  assert.deepEqual([second.claim, second.attempt], [first.claim, 2]);
  next.grant(7n, second);
  assert.equal(tokenOf(asked), 7n);
  assert.deepEqual(cluster.warnings, ["ticketing: no reply to a probe for 5 s, reconnecting to a:1"]);
});

test("neither a blocked event loop nor a backlog of the server is a dead connection", () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const asked = cluster.ask("k", 200);
  const request = peer.next("a");
  peer.isDead = true;
  cluster.time.pass(1000);
  cluster.time.freeze(60_000);
  cluster.time.pass(4000);
  for (let round = 0; round < 10; round += 1) {
    peer.session.received(Buffer.from("\n"));
    cluster.time.pass(7000);
  }
  peer.grant(7n, request, 137_000);
  assert.equal(tokenOf(asked), 7n);
});

test("answers to probes do not keep a connection whose other requests are stuck", () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  cluster.ask("k", 200);
  peer.next("a");
  cluster.client.holders("k").catch(() => {});
  cluster.time.pass(6500);
  assert(peer.isClosed);
});
