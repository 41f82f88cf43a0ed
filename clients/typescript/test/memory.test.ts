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
