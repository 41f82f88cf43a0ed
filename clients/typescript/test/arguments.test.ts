/** Arguments of the wrong type, as plain JavaScript can pass them. */

import assert from "node:assert/strict";
import test from "node:test";

import { planRun } from "../src/call/job.js";
import { MemoryClient } from "../src/index.js";

const NUMBER = 120_000 as never;
const FALSE = "false" as never;

function work(): void {}

const WARNINGS: Record<string, [(client: MemoryClient, key: string) => unknown, RegExp]> = {
  "a number for acquire": [(client, key) => client.acquire(key, NUMBER), /a number .*{ leaseMs:/],
  "a number for tryAcquire": [(client, key) => client.tryAcquire(key, NUMBER), /{ leaseMs:/],
  "a number for withLock": [(client, key) => client.withLock(key, NUMBER, work), /{ leaseMs:/],
  "a number for lockAll": [(client, key) => client.lockAll([key], NUMBER), /{ leaseMs:/],
  "a number for withLocks": [(client, key) => client.withLocks([key], NUMBER, work), /{ leaseMs:/],
  "a number for elect": [(client, key) => client.elect(key, "me", NUMBER), /{ leaseMs:/],
  "a number for acquireSticky": [(client, key) => client.acquireSticky(key, "me", 1000, NUMBER), /{ waitMs:/],
  "a number for watchLeader": [(client, key) => client.watchLeader(key, NUMBER).next(), /{ signal:/],
  "a number for expire": [(client, key) => client.expire(key === "a" ? NUMBER : key), /a key is a string/],
  "a callback for acquire": [(client, key) => client.acquire(key, work as never), /a function/],
  "text for shared": [(client, key) => client.acquire(key, { shared: FALSE }), /shared takes true or false/],
  "text for atMostOnce": [(client, key) => client.once(key, { id: "1", atMostOnce: FALSE }, work), /atMostOnce takes/],
};

for (const [name, [call, expected]] of Object.entries(WARNINGS)) {
  test(`${name} gets one warning and no error`, async () => {
    const warnings: string[] = [];
    const client = new MemoryClient({ logger: { debug() {}, warn: (message) => warnings.push(message) } });
    await Promise.all([call(client, "a"), call(client, "b")]);
    await client.close();
    assert.equal(warnings.length, 1);
    assert(expected.test(warnings.join()), warnings.join());
  });
}

test("perMs as text plans the same run and wait as the number", () => {
  const [record, { request }] = planRun("k", { perMs: "3600000" as never, at: 7_200_000 }, 1.5, undefined);
  assert.deepEqual([record.name, request.deadline], ["2", 3_600_001.5]);
});

test("a bigint does not throw when the grant arrives", async () => {
  const client = new MemoryClient();
  const times = { workBudgetMs: 1000n as never, maxHoldMs: 60_000n as never };
  await client.withLock("k", { ...times, renew: true }, work);
  await client.once("k", { ...times, id: "1" }, work);
});

test("the error for permits names the type", async () => {
  await assert.rejects(new MemoryClient().acquire("k", { permits: "3" as never }), { message: /not the string 3/ });
});

test("a lease above 250 s suggests renew", async () => {
  const asked = new MemoryClient().acquire("k", { leaseMs: 250_001 });
  await assert.rejects(asked, { name: "RangeError", message: /`renew: true`/ });
});
