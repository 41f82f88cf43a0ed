/** Written against the TypeScript client of the release 4cd49f37. It must keep working, so do not update it. */

import {
  Client,
  ForbiddenError,
  MemoryClient,
  type OnceOptions,
  type OnceOutcome,
  type Run,
  type RunOutcome,
  type StickyGrant,
  type Ticket,
} from "ticketing-client";

declare const process: { readonly argv: string[]; readonly pid: number };

/** Records outlive the program, so each run has keys of its own. */
const PREFIX = `fifth-ts-${process.pid}-${Date.now()}-`;

/** A tick of each of these schedules. In 2023 the year began on a Sunday. */
const NEW_YEAR = new Date("2023-01-01T00:00Z");
const SCHEDULES = ["@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually", "@DAILY", " @daily "];
SCHEDULES.push("0 0 * * *", " 0  0\t1 jan sun ", "0/15 0-6 * * *");

/** It stops compiling if the type gains a member. */
const IS_SUCCESS: Record<RunOutcome, boolean> = { ok: true, failed: false, started: false };

/** These stop compiling if their types gain a required member. */
const OWN_VALUES: [Run, Run, StickyGrant, OnceOutcome<void>] = [
  { id: "1" },
  { id: "2", attempt: 1, lastSuccess: "1", due: NEW_YEAR },
  { token: 1n, remainingMs: 1, slot: 0 },
  { ran: false, label: "me ok", outcome: "ok" },
];

function check(isTrue: boolean): void {
  if (!isTrue) throw new Error("an expectation failed");
}

async function errorOf(call: () => unknown): Promise<unknown> {
  try {
    await call();
  } catch (error) {
    return error;
  }
  throw new Error("a call did not fail");
}

function fail(): never {
  throw new SyntaxError("the work failed");
}

async function runOf(client: Client | MemoryClient, key: string, options: OnceOptions): Promise<Run> {
  const result = await client.once(PREFIX + key, { waitMs: 60_000, ...options }, (ticket: Ticket) => ticket.run);
  if (!result.ran || !result.value || result.outcome !== "ok") throw new Error("the work did not get its run");
  return result.value;
}

async function useSlots(client: Client | MemoryClient): Promise<void> {
  const [key, other, three] = [`${PREFIX}pool`, `${PREFIX}other`, { waitMs: 60_000, permits: 3 }];
  await client.withLock(key, three, async (first) => {
    check(first.slot === 0 && first.run === undefined);
    const grant = await client.acquireSticky(key, "me", 600_000, three);
    check(grant.slot === 1 && Object.keys(grant).length === 2 && (await client.renewSticky(key, "me")).slot === 1);
    const slots: ReadonlyMap<string, number> = await client.withLocks([key, other], three, (both) => both.slots);
    check(slots.size === 2 && slots.get(key) === 2 && slots.get(other) === 0);
    check((await errorOf(() => client.acquireSticky(key, "me", 600_000))) instanceof ForbiddenError);
    await client.releaseSticky(key, "me");
  });
  const leadership = await client.elect(key, "me");
  check(leadership.slot === 0);
  await leadership.release();
}

async function useSchedules(client: Client | MemoryClient): Promise<void> {
  for (const [number, schedule] of SCHEDULES.entries()) {
    const options = { schedule, tz: "UTC", at: NEW_YEAR, waitMs: 60_000 };
    check((await runOf(client, `${number}`, options)).id === "2023-01-01T00:00Z");
    const skipped = await client.once(PREFIX + number, options, fail);
    check(!skipped.ran && IS_SUCCESS[skipped.outcome ?? "failed"] && Object.keys(skipped).length === 2);
  }

  const hourly = { schedule: "0 * * * *", tz: "Europe/Berlin", graceMs: 600_000, waitMs: 60_000, retryFailed: true };
  await runOf(client, "hourly", { ...hourly, at: 3_600_000 });
  check((await errorOf(() => client.once(`${PREFIX}hourly`, { ...hourly, at: 7_200_000 }, fail))) instanceof SyntaxError);
  const { id, attempt, lastSuccess, due } = await runOf(client, "hourly", { ...hourly, at: 7_200_000 });
  check(id === "1970-01-01T02:00Z" && attempt === 2 && lastSuccess === "1970-01-01T01:00Z" && !!due && due > NEW_YEAR);
  check((await runOf(client, "now", { schedule: "@yearly", tz: "UTC" })).attempt === 1);
}

async function usePeriods(client: Client | MemoryClient): Promise<void> {
  const period = { perMs: 3_600_000, at: 7_199_000, graceMs: 0, workBudgetMs: 5000, maxHoldMs: 600_000 };
  const run = await runOf(client, "period", period);
  check(run.id === "1" && run.lastSuccess === undefined && !!run.due && run.due > new Date());

  await errorOf(() => client.once(`${PREFIX}id`, { id: "v1" }, fail));
  check((await client.once(`${PREFIX}id`, { id: "v1" }, fail)).outcome === "failed");

  // Work that returns after its caller has aborted is not recorded.
  const controller = new AbortController();
  const options = { id: "v2", signal: controller.signal };
  check((await errorOf(() => client.once(`${PREFIX}id`, options, () => controller.abort("stop")))) === "stop");
  check((await runOf(client, "id", { id: "v2" })).due === undefined);
}

const real = new Client({ addresses: process.argv.slice(2) });
for (const bad of [{ schedule: "61 * * * *", tz: "UTC" }, { schedule: "@daily", tz: "Mars" }]) {
  check((await errorOf(() => real.once(`${PREFIX}bad`, bad, fail))) instanceof RangeError);
}
for (const client of [real, new MemoryClient()]) {
  await useSlots(client);
  await useSchedules(client);
  await usePeriods(client);
  await client.close();
}
check(OWN_VALUES.length === 4);
