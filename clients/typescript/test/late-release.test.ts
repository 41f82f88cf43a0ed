/** A release that began in time, and finds no grant: a loss within the lease, and no loss once the lease has ended. */

import assert from "node:assert/strict";
import test from "node:test";

import type { AcquireOptions, TicketingError } from "../src/index.js";
import { systemTime } from "../src/lease/time.js";
import { Cluster, type Request } from "./cluster.js";

/** Shorter than the 5 s for which a release is tried. A renewed lock is lost after 2 s. */
const SHORT = { leaseMs: 3000 } as const;
const RUN = { ...SHORT, id: "1", rememberMs: 86_400_000 } as const;
const BROKEN = new Error("the work failed");

/** The causes of a refusal, by their numbers. */
const [LIMIT, ENDED] = [1, 7];

const turn = () => new Promise<void>((resolve) => systemTime.after(0, resolve));

/** A client and its scripted server, which has ended every grant by the time of its release. */
class Scene extends Cluster {
  readonly peer = this.connect(0);

  constructor(level = 4) {
    super(1, level);
  }

  /** Returns the only request that comes. */
  async request(): Promise<Request> {
    await turn();
    const [request, ...others] = this.peer.take();
    assert(request);
    assert.deepEqual(others, []);
    return request;
  }

  async grant(token = 1n): Promise<void> {
    this.peer.grant(token, await this.request());
  }

  /** Replies "not current" at this time since the start. */
  denyAt(ms: number, release: Request): void {
    this.time.freeze(ms - this.time.now());
    if (release.op === "R") this.peer.answer("N", release);
    else this.peer.withdraw(release);
  }

  /** Returns the value of a call or the code of its error, and the number of losses in the log. */
  async endOf(call: Promise<unknown>): Promise<[unknown, number]> {
    const result = await call.catch((error: TicketingError) => error.code ?? error);
    return [result, this.warnings.filter((line) => line.startsWith("ticketing: lost ")).length];
  }
}

/** Runs a block whose work takes `workMs`, and whose release is denied at `replyMs`. */
async function block(options: AcquireOptions, workMs: number, replyMs: number, level = 4) {
  const scene = new Scene(level);
  const work = () => {
    scene.time.freeze(workMs);
    return "value";
  };
  const end = scene.endOf(scene.client.withLock("k", options, work));
  await scene.grant();
  scene.denyAt(replyMs, await scene.request());
  return end;
}

test("a block that ended in time succeeds if its release is denied at the end of the lease or later", async () => {
  for (const level of [4, 0]) {
    for (const options of [SHORT, { ...SHORT, renew: false }]) {
      for (const replyMs of [3000, 4000]) assert.deepEqual(await block(options, 100, replyMs, level), ["value", 0]);
    }
  }
});

test("a block is lost if its release is denied within the lease, even after the time of the lost signal", async () => {
  for (const replyMs of [100, 2999]) assert.deepEqual(await block(SHORT, 100, replyMs), ["lock_lost", 1]);
});

test("a block is lost if its work outlasted the lease", async () => {
  assert.deepEqual(await block(SHORT, 3000, 4000), ["lock_lost", 1]);
});

test("a maximum hold does not excuse a denial within the lease, which the server still counts", async () => {
  assert.deepEqual(await block({ ...SHORT, maxHoldMs: 1000 }, 100, 2000), ["lock_lost", 1]);
});

test("a block with a maximum hold succeeds after a late denial, unless its work outlasted the hold", async () => {
  assert.deepEqual(await block({ ...SHORT, maxHoldMs: 1000 }, 100, 3000), ["value", 0]);
  assert.deepEqual(await block({ ...SHORT, maxHoldMs: 1000 }, 1000, 3000), ["lock_lost", 1]);
});

test("a block that throws logs no loss after a late denial", async () => {
  const scene = new Scene();
  const end = scene.endOf(scene.client.withLock("k", SHORT, () => Promise.reject(BROKEN)));
  await scene.grant();
  scene.denyAt(3000, await scene.request());
  assert.deepEqual(await end, [BROKEN, 0]);
});

for (const [method, inLease, late] of [
  ["release", "not_current", "over"],
  ["finish", "lock_lost", undefined],
  [Symbol.asyncDispose, "lock_lost", undefined],
] as const) {
  test(`a ticket's ${String(method)} judges a denial by the lease of its last renewal`, async () => {
    for (const [replyMs, expected] of [[3999, [inLease, 1]], [4000, [late, 0]]] as const) {
      const scene = new Scene();
      const [ticket] = await Promise.all([scene.client.acquire("k", SHORT), scene.grant()]);
      scene.time.freeze(1000);
      await Promise.all([ticket.renew(), scene.peer.renew(scene.peer.next("r"))]);
      const end = scene.endOf(ticket[method]());
      scene.denyAt(replyMs, await scene.request());
      assert.deepEqual(await end, expected);
      assert.equal(ticket.loss, undefined);
    }
  });
}

test("a leader that resigned in time gets `over` after a late denial", async () => {
  for (const [replyMs, expected] of [[2999, ["not_current", 1]], [3000, ["over", 0]]] as const) {
    const scene = new Scene();
    const [leadership] = await Promise.all([scene.client.elect("k", "me", SHORT), scene.grant()]);
    const end = scene.endOf(leadership.resign());
    scene.denyAt(replyMs, await scene.request());
    assert.deepEqual(await end, expected);
  }
});

test("each key of a set is judged by its own lease, when its own reply arrives", async () => {
  // The leases end at 3000 and at 3500.
  for (const [firstMs, secondMs, expected] of [
    [2999, 4000, ["lock_lost", 1]],
    [3000, 3499, ["lock_lost", 1]],
    [3000, 3500, ["value", 0]],
  ] as const) {
    const scene = new Scene();
    const end = scene.endOf(scene.client.withLocks(["a", "b"], SHORT, () => "value"));
    await scene.grant();
    const waiting = await scene.request();
    scene.time.freeze(500);
    scene.peer.grant(2n, waiting, 500);
    await turn();
    const [first, second] = scene.peer.take();
    assert(first?.key === "a" && second?.key === "b");
    scene.denyAt(firstMs, first);
    scene.denyAt(secondMs, second);
    assert.deepEqual(await end, expected);
  }
});

test("a release by key and token is not current, however late the denial is", async () => {
  const scene = new Scene();
  const [ticket] = await Promise.all([scene.client.acquire("k", SHORT), scene.grant()]);
  const released = scene.client.release("k", ticket.token);
  scene.denyAt(4000, await scene.request());
  assert.equal(await released, "not_current");
});

/** Runs a job whose finish is refused for this cause after the lease, and whose release is then denied. */
async function job(work: () => unknown, cause: number) {
  const scene = new Scene();
  const end = scene.endOf(scene.client.once("k", { ...RUN, retryFailed: true }, work));
  await scene.grant();
  scene.peer.say("U", [(await scene.request()).owner, "0001"], "k");
  const finish = await scene.request();
  scene.time.freeze(3000);
  scene.peer.refuseFor(cause, finish);
  scene.denyAt(3000, await scene.request());
  return end;
}

test("a job whose finish came too late is not recorded", async () => {
  assert.deepEqual(await job(() => "value", ENDED), ["not_recorded", 0]);
});

test("a failed job that falls back to a release logs no loss after a late denial", async () => {
  assert.deepEqual(await job(() => Promise.reject(BROKEN), LIMIT), [BROKEN, 0]);
});
