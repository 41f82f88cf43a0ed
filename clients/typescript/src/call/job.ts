/** The options of `once`, their defaults, and the run that a call belongs to. */

import { hostname } from "node:os";

import { type AcquireOptions, type Plan, checkNames, plan, wholeSeconds } from "../api/options.js";
import type { Command } from "../backend.js";
import { LABEL_BYTES_MAX, STICKY_SECONDS_MAX, keyFault } from "../connection/frames.js";
import type { Logger } from "../logger.js";

/** The time for which a run is remembered unless set: at least this for a period, and this for an id. */
const REMEMBER_PERIOD_MS_MIN = 300_000;
const REMEMBER_ID_MS = 86_400_000;

/** The time by which a timer may fire before its period begins, but at most a tenth of the period. */
const EARLY_MS_MAX = 5000;

/**
 * Either `perMs` or `id` is needed. `waitMs` is one period unless set, and has no limit for `id`. `leaseMs` is
 * the time within which another caller takes over. `label` names the runner, by default as host and process id.
 */
export interface OnceOptions extends Pick<AcquireOptions, "waitMs" | "leaseMs" | "label" | "signal"> {
  /**
   * The job runs in each period of this length: whole seconds, counted from 1970 in UTC. A call up to 5 s early,
   * and at most a tenth of the period, belongs to the next one.
   */
  readonly perMs?: number;
  /**
   * The time that the task was scheduled for, as a date or Unix time in ms. The run is the period that contains it.
   * Make `rememberMs` cover the longest backlog. It has no effect with `id`.
   */
  readonly at?: Date | number;
  /** Names the run, such as a release. */
  readonly id?: string;
  /**
   * The time for which the record lasts: two periods and at least five minutes, or a day for `id`. A call that has
   * waited this long and finds no record is rejected with `timeout`.
   */
  readonly rememberMs?: number;
  /** Records the run before it starts, so nobody takes over from a runner that dies. */
  readonly atMostOnce?: boolean;
  /** Leaves a run that throws to the next caller. */
  readonly retryFailed?: boolean;
  /**
   * The time that the work needs to stop. The lock counts as lost that long before its lease or maximum hold ends.
   * Unless set, it is a third of the lease, but at most half of `maxHoldMs`.
   */
  readonly workBudgetMs?: number;
  /** The time after which the run is lost and its lease is no longer renewed, to bound work that hangs. */
  readonly maxHoldMs?: number;
}

const OPTIONS = "perMs at id rememberMs atMostOnce retryFailed waitMs leaseMs workBudgetMs maxHoldMs label signal";

/** The part of a `u` that all steps of a run share. */
export type RunRecord = Command & { readonly seconds: number };

/** Returns the run's record and the acquire of its key, or throws a `RangeError`. The wait starts at `now`. */
export function planRun(key: string, options: OnceOptions, now: number, logger: Logger | undefined): [RunRecord, Plan] {
  checkNames(options, OPTIONS.split(" "));
  const { perMs, at, id, rememberMs, atMostOnce, retryFailed, ...holds } = options;
  if (atMostOnce && retryFailed) throw new RangeError("atMostOnce and retryFailed exclude each other");
  const record = recordOf(key, options);
  const label = holds.label || cut(`${hostname()}:${process.pid}`, "");
  const waitMs = holds.waitMs ?? Infinity;
  const { request, ...planned } = plan({ ...holds, waitMs, label, renew: true, retry: true }, now, logger);
  const budgetMs = holds.workBudgetMs ?? Math.min((request.leaseSeconds * 1000) / 3, planned.maxHoldMs / 2);
  // The default wait is one period, which may be longer than any valid `waitMs`.
  const deadline = perMs && waitMs !== holds.waitMs ? now + perMs : request.deadline;
  if (perMs && perMs > STICKY_SECONDS_MAX * 1000) {
    const ends = "ends before its period does, after 366 days at most";
    logger?.warn(`ticketing: the record of ${JSON.stringify(key)} ${ends}: it may run again`);
  }
  return [record, { ...planned, budgetMs, graceMs: budgetMs, request: { ...request, deadline, level: 3 } }];
}

/** Returns the run that a call belongs to now. */
function recordOf(key: string, { perMs, at, id, rememberMs }: OnceOptions): RunRecord {
  if ((perMs === undefined) === (id === undefined)) throw new RangeError("once needs either perMs or id");
  if (perMs !== undefined && !(perMs > 0 && perMs % 1000 === 0)) {
    throw new RangeError(`perMs must be a positive whole number of seconds, not ${perMs}`);
  }
  const name = perMs ? String(periodOf(perMs, at)) : id;
  if (typeof name !== "string" || !/^[^@]+$/.test(name)) throw new RangeError(`an id is text without @, not "${name}"`);
  const fault = keyFault(`${key}@${name}`);
  if (fault) throw new RangeError(`an id is part of the key "${key}@${name}": ${fault}`);
  const usualMs = perMs ? Math.max(2 * perMs, REMEMBER_PERIOD_MS_MIN) : REMEMBER_ID_MS;
  const ms = rememberMs ?? Math.min(usualMs, STICKY_SECONDS_MAX * 1000);
  return { op: "u", key, name, seconds: wholeSeconds("rememberMs", ms, 1, STICKY_SECONDS_MAX) };
}

function periodOf(perMs: number, at: Date | number | undefined): number {
  const ms = at?.valueOf() ?? Date.now() + Math.min(EARLY_MS_MAX, perMs / 10);
  if (Number.isFinite(ms) && ms >= 0) return Math.floor(ms / perMs);
  throw new RangeError(`at must be a Date or Unix time in ms, from 1970 on, not the ${typeof at} ${at}`);
}

/** Returns a label of the first characters of `who` and all of `outcome`. */
export function cut(who: string, outcome: string): string {
  const { read } = new TextEncoder().encodeInto(who, new Uint8Array(LABEL_BYTES_MAX - outcome.length));
  return who.slice(0, read) + outcome;
}
