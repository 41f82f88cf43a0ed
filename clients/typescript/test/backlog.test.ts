/** Releases and withdrawals that get no answer in their 5 s. */

import assert from "node:assert/strict";
import test from "node:test";

import { Cluster, LEASE, requestOf } from "./cluster.js";

class Holder extends Cluster {
  peer = this.connect(0);

  constructor() {
    super(1, 4);
  }

  hold(retry: boolean) {
    const asked = this.client.acquire("k", { ...LEASE, retry });
    this.peer.grant(7n, this.peer.next("a"));
    return asked;
  }

  async failToRelease(retry: boolean) {
    const released = (await this.hold(retry)).release();
    const first = this.peer.next("w");
    this.time.pass(5000);
    await assert.rejects(released, { code: "indeterminate" });
    return first;
  }

  outage(ms: number) {
    this.peer.lose();
    this.time.pass(ms);
    this.peer = this.connect(0);
    return this.peer;
  }
}

test("a release with retry outlasts its lease, logs once, and stops at an answer", async () => {
  const holder = new Holder();
  const first = await holder.failToRelease(true);
  const repeat = holder.outage(590_000).next("w");
  assert.deepEqual([repeat.token, repeat.claim], [7n, first.claim]);
  holder.peer.withdraw(repeat, true);
  assert.deepEqual(holder.outage(0).take(), []);
  assert.equal(holder.warnings.length, 1);
});

test("a release ends after five seconds without retry, and after ten minutes with it", async () => {
  for (const retry of [false, true]) {
    const holder = new Holder();
    await holder.failToRelease(retry);
    assert.deepEqual(holder.outage(retry ? 601_000 : 0).take(), []);
    assert(holder.warnings.pop()?.includes("its lease will end it"));
  }
});

test("a withdrawal continues, unless it was refused or belongs to a run or a sticky lock", () => {
  const holder = new Holder();
  const cancelled = (more: { isJob?: true; holder?: string }) => {
    const cancel = holder.dispatcher.acquire({ ...requestOf("k", 60_000), retries: true, ...more }, () => {});
    holder.peer.next(more.holder ? "n" : "a");
    cancel();
    return holder.peer.next("w");
  };
  holder.peer.refuseFor(4, cancelled({}));
  cancelled({ isJob: true });
  cancelled({ holder: "me" });
  const first = cancelled({});
  const repeat = holder.outage(10_000).next("w");
  assert.deepEqual([repeat.token, repeat.claim], [0n, first.claim]);
});

test("a long backlog is sent a few at a time", async () => {
  const holder = new Holder();
  const tickets = await Promise.all(Array.from({ length: 100 }, () => holder.hold(true)));
  void Promise.allSettled(tickets.map((ticket) => ticket.release()));
  const peer = holder.outage(10_000);
  for (const expected of [64, 36, 0]) {
    const requests = peer.take();
    assert.equal(requests.length, expected);
    for (const request of requests) peer.withdraw(request, true);
  }
});

test("closing does not wait for the backlog", async () => {
  const holder = new Holder();
  await holder.failToRelease(true);
  holder.peer.next("w");
  void holder.dispatcher.close();
  assert(holder.dispatcher.isClosed);
  assert.equal(holder.warnings.length, 1);
});
