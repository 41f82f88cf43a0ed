/**
 * Written against the TypeScript client of the release f291808: correct programs that a later release broke. It must
 * keep working, so do not update it.
 */

import { Client, type Locker, MemoryClient } from "ticketing-client";

declare const process: { readonly argv: string[]; readonly pid: number };

function check(isTrue: boolean): void {
  if (!isTrue) throw new Error("an expectation failed");
}

const prefix = `third-ts-${process.pid}-${Date.now()}-`;

/** TypeScript accepts an object with further fields, unless it is a literal in the call. */
async function passFurtherFields(locker: Locker): Promise<void> {
  const key = `${prefix}fields`;
  const job = { waitMs: 60_000, leaseMs: 60_000, signal: new AbortController().signal, team: "billing" };
  await (await locker.acquire(key, job)).finish();
  check((await (await locker.tryAcquire(key, job))?.release()) === "released");
  await locker.withLock(key, job, () => {});
  await (await locker.lockAll([key], job)).finish();
  await locker.withLocks([key], job, () => {});
  const leadership = await locker.elect(key, "me", job);
  check((await locker.watch(key, job).next()).done === false);
  check((await locker.watchLeader(key, job).next()).done === false);
  await leadership.finish();
}

/** The work takes more than half of the maximum hold, and 4 s less than its budget. */
async function workWithinBudget(locker: Locker): Promise<void> {
  const options = { waitMs: 60_000, leaseMs: 60_000, renew: true, workBudgetMs: 10_000, maxHoldMs: 11_000 };
  await locker.withLock(`${prefix}budget`, options, async ({ signal }) => {
    await new Promise((resolve) => setTimeout(resolve, 6000));
    check(!signal.aborted);
  });
}

const config = { addresses: process.argv.slice(2), service: "billing" };
const [client, memory] = [new Client(config), new MemoryClient()];
await client.waitReady(60_000);
await Promise.all([client, memory].flatMap((locker) => [passFurtherFields(locker), workWithinBudget(locker)]));
await Promise.all([client.close(), memory.close()]);
