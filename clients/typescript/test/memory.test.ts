/** The client in memory, and through it what all clients offer on top of acquire and release. */

import assert from "node:assert/strict";
import test from "node:test";

import { type Locker, MemoryClient } from "../src/index.js";

test("a held lock is no error for a try", async () => {
  const client: Locker = new MemoryClient();
  assert.equal((await client.tryAcquire("k"))?.token, 1n);
  assert.equal(await client.tryAcquire("k"), undefined);
});

test("waiters are served in order, and an aborted one is skipped", async () => {
  const client = new MemoryClient();
  const holder = await client.acquire("k");
  const aborting = new AbortController();
  const first = client.acquire("k", { signal: aborting.signal });
  const [second, third] = [client.acquire("k"), client.acquire("k")];
  aborting.abort(new Error("changed my mind"));
  await assert.rejects(first, /changed my mind/);
  await holder.release();
  await (await second).release();
  assert.deepEqual([(await second).token, (await third).token], [2n, 3n]);
});

test("a test can end a lease", async () => {
  const client = new MemoryClient();
  const lost = client.withLock("k", {}, (ticket) => {
    const { signal } = ticket;
    assert(client.expire("k") && !client.expire("k"));
    assert.deepEqual([signal.aborted, ticket.remainingMs()], [true, 0]);
  });
  await assert.rejects(lost, { code: "lock_lost" });
});

test("disposing releases a ticket, reports a lost lock, and closes a client", async () => {
  const client = new MemoryClient();
  await (await client.acquire("k"))[Symbol.asyncDispose]();
  const ticket = await client.acquire("k", { waitMs: 0 });
  client.expire("k");
  await assert.rejects(ticket[Symbol.asyncDispose](), { code: "lock_lost" });
  await client[Symbol.asyncDispose]();
  await assert.rejects(client.acquire("k"), { code: "closed" });
});

test("readers share, permits are counted, and a waiting writer is not overtaken", async () => {
  const client = new MemoryClient();
  const readers = await Promise.all(["one", "two"].map((label) => client.acquire("k", { shared: true, label })));
  assert.deepEqual(await client.holders("k"), [{ token: 1n, label: "one" }, { token: 2n, label: "two" }]);
  const writer = client.acquire("k", { waitMs: Infinity, askAgain: true });
  assert.equal(await client.tryAcquire("k", { shared: true }), undefined);
  await Promise.all(readers.map((reader) => reader.release()));
  assert.equal((await writer).token, 3n);
  const permits = await Promise.all([1, 2, 3].map(() => client.tryAcquire("p", { permits: 2 })));
  assert.deepEqual(permits.map(Boolean), [true, true, false]);
});

test("the next candidate leads when the leader resigns or is deposed", async () => {
  const client = new MemoryClient();
  const leaders = client.watchLeader("e");
  assert.equal((await leaders.next()).value, undefined);
  const first = await client.elect("e", "first");
  const second = client.elect("e", "second");
  assert.deepEqual((await leaders.next()).value, { token: 1n, label: "first" });
  const change = leaders.next();
  await first.resign();
  assert.deepEqual((await change).value, { token: 2n, label: "second" });
  const { signal } = await second;
  client.forceRelease("e");
  assert.deepEqual([signal.aborted, (await second).loss, await client.leader("e")], [true, "refused", undefined]);
  assert.deepEqual([first.signal.aborted, first.loss], [false, undefined]);
});

test("a signal ends a watch", async () => {
  const aborting = new AbortController();
  const stream = new MemoryClient().watch("k", { signal: aborting.signal });
  await stream.next();
  const next = stream.next();
  aborting.abort(new Error("seen enough"));
  await assert.rejects(next, /seen enough/);
});

test("several keys are acquired in the order of their bytes, and lost together", async () => {
  const client = new MemoryClient();
  const work = client.withLocks(["😀", "\uff5e", "😀"], {}, async (tickets) => {
    assert.deepEqual([...tickets.tokens], [["\uff5e", 1n], ["😀", 2n]]);
    await tickets.renew();
    client.expire("😀");
    assert.deepEqual([tickets.signal.aborted, tickets.remainingMs()], [true, 0]);
  });
  await assert.rejects(work, { code: "lock_lost" });
  assert.deepEqual(await client.holders("\uff5e"), []);
});

test("a call for several keys that fails holds none", async () => {
  const client = new MemoryClient();
  const holder = await client.acquire("b");
  await assert.rejects(client.lockAll(["a", "b"], { waitMs: 0 }), { code: "timeout" });
  const aborting = new AbortController();
  const aborted = client.lockAll(["a", "b"], { signal: aborting.signal });
  aborting.abort(new Error("changed my mind"));
  await assert.rejects(aborted, /changed my mind/);
  assert.deepEqual(await client.holders("a"), []);
  const lost = client.lockAll(["a", "b"]);
  client.expire("a");
  await assert.rejects(lost, { code: "lock_lost" });
  await holder.release();
  assert.deepEqual(await client.holders("b"), []);
});

test("bad options are named", async () => {
  const client = new MemoryClient();
  for (const [options, message] of [
    [{ waitMs: Infinity }, /without askAgain/],
    [{ waitMs: 2 ** 32, askAgain: true }, /waitMs/],
    [{ maxHoldMs: 5 }, /needs renew/],
    [{ renew: true, maxHoldMs: 0 }, /maxHoldMs must/],
    [{ label: "a\nb" }, /a label/],
    [{ label: "ä".repeat(65) }, /a label/],
    [{ permits: 0 }, /permits must/],
    [{ permits: 2.5 }, /permits must/],
    [{ permits: 2, shared: true }, /exclude/],
  ] as const) {
    await assert.rejects(client.acquire("k", options), { name: "RangeError", message });
  }
  for (const keys of [[], "ab", Array.from({ length: 17 }, (_, number) => `k${number}`)]) {
    await assert.rejects(client.lockAll(keys), { name: "RangeError", message: /keys/ });
  }
});
