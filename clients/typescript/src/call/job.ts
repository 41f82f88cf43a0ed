/**
 * The options of `once`, their defaults, and the run that a call belongs to. once.ts then carries out the call.
 *
 * A job is a key. A run is one execution of it, and has an id. The cluster keeps a record of each run under `key@id`,
 * which makes later callers skip it. The id comes from one of three options:
 *
 * - `id` gives it directly.
 * - `perMs` makes it the number of the period since 1970, which this file computes.
 * - `schedule` makes it the time of a tick, which is a moment at which the schedule fires. Only servers parse
 *   schedules, so an extra request asks one for the id. That is called naming the run.
 */

import { hostname } from "node:os";

import { type AcquireOptions, type Plan, plan, wholeSeconds } from "../api/options.js";
import { type Shape, checkShape, refuseNull } from "../api/shape.js";
import { type Attributes, type Command, Step } from "../backend.js";
import { LABEL_BYTES_MAX, STICKY_SECONDS_MAX, keyFault, numberOf } from "../connection/frames.js";
import { TicketingError } from "../errors.js";

/** The minimum time for which a run is remembered, unless `rememberMs` is set. */
export const REMEMBER_PERIOD_MS_MIN = 300_000;

/** A call up to this long before a period belongs to it, as timers can fire early. At most a tenth of the period. */
const EARLY_MS_MAX = 5000;

/** The time for which a call without `waitMs` waits for a server to name the run of its schedule. */
const NAMING_WAIT_MS = 300_000;

/** The maximum size of a schedule, and of its zone. Both fit into the attributes of one request. */
const SCHEDULE_BYTES_MAX = 480;

/** A time in 1973. Any time in Unix seconds before the year 5000 is less, so a smaller `at` has the wrong unit. */
const AT_MS_MIN = 1e11;

/** The last second of the year 9999. */
const TIME_SECONDS_MAX = 253_402_300_799;

const AT_NEEDS_REMEMBER =
  "at needs rememberMs, the time for which the run's record is kept. It must cover two intervals of the job and the " +
  "longest backlog, and each run keeps a place on the cluster for that long. A call for the latest run needs no at";

/**
 * One of `schedule`, `perMs` and `id` is needed. Unless set, `waitMs` lasts until the next tick, for one period, or
 * without a limit for `id`. `leaseMs` is the time within which another caller takes over. `label` names the runner,
 * by default as host and process id.
 */
export interface OnceOptions extends Pick<AcquireOptions, "waitMs" | "leaseMs" | "label"> {
  /**
   * Cancels the whole call, the work included: it aborts `ticket.signal`, and the run gets no record. If the work has
   * ended, its record gets another 5 s. To limit only the wait, use `waitMs`, not `AbortSignal.timeout`.
   *
   * If the work returns all the same, the call is rejected with the code `indeterminate`. That error is named
   * `AbortError`, or `TimeoutError` after a timeout, and its `cause` is the signal's reason.
   */
  readonly signal?: AbortSignal;
  /**
   * The job runs for each tick of this cron schedule: five fields, or a macro such as `@daily`. A call belongs to the
   * latest tick, or sleeps until one that is about to come.
   */
  readonly schedule?: string;
  /** The zone of the schedule, such as `Europe/Berlin` or `UTC`. A schedule needs one. */
  readonly tz?: string;
  /** The time by which the next tick's or period's run may be late before the job is overdue: five minutes. */
  readonly graceMs?: number;
  /**
   * The job runs in each period of this length: whole seconds up to 366 days, counted from 1970 in UTC. A call up to
   * 5 s early, and at most a tenth of the period, belongs to the next one, and sleeps until that begins.
   */
  readonly perMs?: number;
  /**
   * For a task that was queued or is retried: the time that it was scheduled for, as a date or Unix time in ms.
   * Monday's task then does Monday's run, even on Wednesday. A call for the latest run needs no `at`, however late it
   * is, so do not pass the current time.
   *
   * A call with `at` never sleeps. With `perMs`, it belongs to the period that contains `at`. With `schedule`, it
   * belongs to the latest tick before `at`, or to a tick up to 30 s after it. With `id`, `at` has no effect.
   *
   * This option needs a `rememberMs` that covers two intervals of the job and the longest backlog. Each run keeps a
   * place on the cluster for that long.
   */
  readonly at?: Date | number;
  /** Names the run, such as a release. */
  readonly id?: string;
  /**
   * The time for which the record lasts: two ticks or periods, and at least five minutes. `id` and `at` need it.
   * A call that has waited this long and finds no record is rejected with `timeout`.
   */
  readonly rememberMs?: number;
  /** Records the run before it starts, so nobody takes over from a runner that dies. */
  readonly atMostOnce?: boolean;
  /** Leaves a run that throws to the next caller. */
  readonly retryFailed?: boolean;
  /**
   * The time that the work needs to finish a step or to stop. If renewals fail or `maxHoldMs` is near, the ticket's
   * signal is aborted this long before the lock ends, but the work always gets one full budget first. Unless set, the
   * budget is a third of the lease, but at most half of `maxHoldMs`.
   */
  readonly workBudgetMs?: number;
  /**
   * The time after which the run is lost and its lease is no longer renewed, to bound work that hangs. A standby takes
   * over from such work when the last lease ends: with a hold of 6 s and the default lease, that is after 30 s.
   */
  readonly maxHoldMs?: number;
}

const SHAPE: Shape<OnceOptions> = {
  schedule: "string",
  tz: "string",
  graceMs: "number",
  perMs: "number",
  at: "other",
  id: "string",
  rememberMs: "number",
  atMostOnce: "boolean",
  retryFailed: "boolean",
  waitMs: "number",
  leaseMs: "number",
  workBudgetMs: "number",
  maxHoldMs: "number",
  label: "string",
  signal: "signal",
};

/** The fields that all steps of a run share. `name` is the run's id. */
export interface RunRecord extends Command {
  /** The time for which the cluster keeps the record. */
  readonly seconds: number;
  /** The Unix time in seconds by which the next run should begin. The work sees it as `Run.due`. */
  readonly due?: number | undefined;
  /** The seconds by which the next run may be late before the job is overdue. */
  readonly grace: number | undefined;
  /**
   * The attributes by which the cluster orders the job's runs: this run's time, the next one's, and when that is due.
   */
  readonly ticks?: Attributes | undefined;
  /** With a schedule, the request that names the run. The other fields are provisional until its reply arrives. */
  readonly naming?: Command | undefined;
  /** The Unix time in ms at which the call began. */
  readonly calledAtMs: number;
  /** The time by which the call came before its tick or period, and for which it sleeps. */
  readonly earlyMs: number;
}

/** Returns the run's record and the acquire of its key, or throws a `RangeError`. The wait starts at `now`. */
export function planRun(key: string, options: OnceOptions, now: number): [RunRecord, Plan] {
  checkShape(options, SHAPE);
  const { schedule, tz, graceMs, perMs, at, id, rememberMs, atMostOnce, retryFailed, ...holds } = options;
  if (atMostOnce && retryFailed) throw new RangeError("atMostOnce and retryFailed exclude each other");
  // With `perMs` or `id`, a `null` gets the default wait. With a schedule, `nameRun` would take it for a wait that the
  // caller has set, and the call would end after `NAMING_WAIT_MS`.
  if (schedule) refuseNull("waitMs", holds.waitMs);
  const record = recordOf(key, options);
  const label = holds.label || fitLabel(`${hostname()}:${process.pid}`, "");
  const waitMs = holds.waitMs ?? (schedule ? NAMING_WAIT_MS : Infinity);
  const { request, ...planned } = plan({ ...holds, waitMs, label, renew: true, retry: true }, now, "block");
  // If the caller gave `perMs` and no `waitMs`, the wait is one period. It is set after `plan`, because it may exceed
  // any valid `waitMs`. The sleep of an early call does not count towards the wait.
  const deadline = record.earlyMs + (perMs && waitMs !== holds.waitMs ? now + perMs : request.deadline);
  return [record, { ...planned, request: { ...request, deadline, isJob: true } }];
}

/**
 * Completes a record with the server's reply to `record.naming`. Also returns the default wait in ms, which lasts until
 * the next tick.
 */
export function withRunName(record: RunRecord, options: OnceOptions, reply: Attributes = {}): [RunRecord, number] {
  const [remember, due] = [numberOf(reply.remember), numberOf(reply.due)];
  const { id, tick, next } = reply;
  // The reply must have all five: the run's id, its tick, the following tick, the seconds for which to keep the record,
  // and the time at which the next run is due.
  if (!id || !tick || !next || !remember || !due || remember > STICKY_SECONDS_MAX || due > TIME_SECONDS_MAX) {
    throw new TicketingError("protocol", JSON.stringify(reply), "the server did not name the run");
  }
  const [name, seconds] = [checkId(record.key, id), options.rememberMs ? record.seconds : remember];
  // The reply has `not_before` if the call came shortly before its tick.
  const startMs = Math.max(record.calledAtMs, (numberOf(reply.not_before) ?? 0) * 1000);
  const earlyMs = startMs - record.calledAtMs;
  // The reply may also say how late the call is. Passing that on would ask for a warning if the call skips its run, and
  // a service that calls its job at each start would get one each time.
  const ticks = { due: next, tick, next };
  const complete = { ...record, name, seconds, due, ticks, earlyMs, naming: undefined };
  return [complete, (due - Math.floor(startMs / 1000)) * 1000];
}

/** Returns the `ticks` of period number `period`. The next run is due by the end of the following period. */
function periodTicks(period: number, seconds: number): Attributes {
  const start = (later: number) => String(Math.min((period + later) * seconds, TIME_SECONDS_MAX));
  return { due: start(2), tick: start(0), next: start(1) };
}

/** Checks the options that choose the run, and returns the run that a call belongs to now. */
function recordOf(key: string, { schedule, tz, graceMs, perMs, at, id, rememberMs }: OnceOptions): RunRecord {
  if ([schedule, perMs, id].filter((each) => each !== undefined).length !== 1) {
    throw new RangeError("once needs a schedule, or else either perMs or id");
  }
  if ((schedule === undefined) !== (tz === undefined)) {
    throw new RangeError('schedule and tz need each other, so that all hosts name the same run: for example tz: "UTC"');
  }
  if (graceMs !== undefined && id !== undefined) {
    throw new RangeError("graceMs needs schedule or perMs: a job with an id is never due");
  }
  if (perMs !== undefined && !(perMs > 0 && perMs % 1000 === 0)) {
    throw new RangeError(`perMs must be a positive whole number of seconds, not ${perMs}`);
  }
  if (perMs && perMs > STICKY_SECONDS_MAX * 1000) {
    throw new RangeError(`perMs must be at most 366 days, not ${perMs}: a longer period would outlast its record`);
  }
  if (id === undefined && checkTime(at) !== undefined && !rememberMs) throw new RangeError(AT_NEEDS_REMEMBER);
  // By default a record lasts for two periods. With a schedule, the server's value replaces this.
  const usualMs = Math.max(2 * (perMs ?? 0), REMEMBER_PERIOD_MS_MIN);
  const ms = rememberMs ?? Math.min(usualMs, STICKY_SECONDS_MAX * 1000);
  const grace = graceMs === undefined ? graceMs : wholeSeconds("graceMs", graceMs, 0, STICKY_SECONDS_MAX);
  const [seconds, calledAtMs] = [wholeSeconds("rememberMs", ms, 1, STICKY_SECONDS_MAX), Date.now()];
  const record = { op: "u", key, seconds, grace, calledAtMs, earlyMs: 0 } as const;
  if (schedule !== undefined) {
    // The id is a placeholder until the server has named the run.
    return { ...record, name: checkId(key, "-"), naming: namingOf(key, schedule, tz, calledAtMs, at) };
  }
  if (!perMs) {
    const name = checkId(key, id);
    if (rememberMs) return { ...record, name };
    const example = "rememberMs: 30 * 86_400_000, or up to 366 days";
    throw new RangeError(`id needs rememberMs, because the job runs again once its record has expired: ${example}`);
  }
  // Moving the clock forward puts a call that is slightly early into the coming period.
  const nowMs = calledAtMs + Math.min(EARLY_MS_MAX, perMs / 10);
  const period = Math.floor((checkTime(at) ?? nowMs) / perMs);
  const name = checkId(key, String(period));
  // The next run may begin at any time in its period, so it is due only when that period ends: two periods after the
  // start of the current one.
  const due = (Math.floor(nowMs / perMs) + 2) * (perMs / 1000);
  const earlyMs = checkTime(at) === undefined ? Math.max(0, Math.floor(nowMs / perMs) * perMs - calledAtMs) : 0;
  return { ...record, name, earlyMs, due, ticks: periodTicks(period, perMs / 1000) };
}

/** Returns the request that asks the server which run of `schedule` belongs to `at`, or else to `nowMs`. */
function namingOf(key: string, schedule: string, tz: unknown, nowMs: number, at: OnceOptions["at"]): Command {
  const attributes: Record<string, string> = {};
  for (const [name, text] of Object.entries({ schedule, tz })) {
    if (typeof text !== "string" || !/^[^\n]+$/.test(text) || Buffer.byteLength(text) > SCHEDULE_BYTES_MAX) {
      throw new RangeError(`${name} has 1 to ${SCHEDULE_BYTES_MAX} bytes and no newline: "${text}"`);
    }
    attributes[name] = text;
  }
  for (const [name, ms] of Object.entries({ now: nowMs, at: checkTime(at) })) {
    if (ms !== undefined) attributes[name] = String(Math.floor(ms / 1000));
  }
  // The request needs no grant and changes nothing, so its id, lease and claim are placeholders.
  const claim = new Uint8Array(16).fill(1);
  return { op: "u", step: Step.Begin, key, name: "-", seconds: 1, claim, attributes };
}

/** Returns `name` if it can be the id of a run of the job `key`, and otherwise throws a `RangeError`. */
function checkId(key: string, name: unknown): string {
  if (typeof name !== "string" || !/^[^@]+$/.test(name)) throw new RangeError(`an id is text without @, not "${name}"`);
  const fault = keyFault(`${key}@${name}`);
  if (fault) throw new RangeError(`an id is part of the key "${key}@${name}": ${fault}`);
  return name;
}

/** Returns `at` as Unix time in ms, or throws a `RangeError` if it is out of range. */
function checkTime(at: OnceOptions["at"]): number | undefined {
  // Fake timers may put the clock itself into 1970, and a small `at` is then no mistake.
  const [ms, msMin] = [at?.valueOf(), Date.now() < AT_MS_MIN ? 0 : AT_MS_MIN];
  if (ms === undefined || (Number.isFinite(ms) && ms >= msMin && ms <= TIME_SECONDS_MAX * 1000)) return ms;
  throw new RangeError(`at must be a Date or Unix time in ms, from 1973 to 9999, not the ${typeof at} ${at}`);
}

/** Returns `who` followed by `outcome`, with `who` shortened so that the whole fits into a label. */
export function fitLabel(who: string, outcome: string): string {
  const { read } = new TextEncoder().encodeInto(who, new Uint8Array(LABEL_BYTES_MAX - outcome.length));
  return who.slice(0, read) + outcome;
}
