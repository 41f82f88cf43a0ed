/**
 * The options of an acquire, and the checks that every argument passes before anything is sent. `plan` turns the
 * options into a `Plan`, with all defaults filled in and one deadline for the whole call.
 */

import type { AcquireRequest } from "../backend.js";
import { HOLDERS_MAX, WAIT_SECONDS_MAX, keyFault, labelFault } from "../connection/frames.js";
import { TIMER_MS_MAX } from "../lease/time.js";
import { type Shape, checkShape, refuseNull } from "./shape.js";

export const LEASE_SECONDS_MAX = 250;

const WAIT_MS_DEFAULT = 10_000;
const LEASE_MS_DEFAULT = 30_000;

/** The maximum number of keys in one call. */
const KEYS_MAX = 16;

/** The time limit of an immediate try, which the server answers at once. */
export const IMMEDIATE_TIMEOUT_MS = 5000;

const NEEDS_DURATION =
  "nothing renews this lock, so say how long it is needed: set `workBudgetMs` to the longest time that the work " +
  "takes, `leaseMs` to the time after which the lock ends, or `renew: true` to keep it until its release. " +
  "withLock needs none of them";

const LONG_WORK =
  "Long work needs no long lease: withLock, withLocks, once and elect renew it, and so does acquire with " +
  "`renew: true`. To limit the work, set `maxHoldMs`. For a lock that outlives the process, use acquireSticky";

/** `acquire`, `tryAcquire` and `lockAll` need `workBudgetMs`, `leaseMs` or `renew: true`. */
export interface AcquireOptions {
  /**
   * The time limit of the whole call: 0 to 255 s, fractions of a second rounded up; 10 s unless set. 0
   * is one immediate try, whose answer may take 5 s. The server counts whole seconds, so after a slow
   * connect the call can end up to a second later. With `retry` it may be up to 24 days, or `Infinity`.
   * Locks are not reentrant, so work that waits for its own key without a limit never ends.
   */
  readonly waitMs?: number;
  /**
   * The duration of the grant, and of each renewal: 1 to 250 s, rounded up to seconds; 30 s unless set. If the holder
   * dies, its key is free when the last lease ends. `withLock` and `withLocks` renew the lease, so set `maxHoldMs` to
   * limit their work. Any other lock ends with its lease, unless `renew` is set.
   */
  readonly leaseMs?: number;
  /**
   * The time that the work needs to finish a step or to stop, including its longest pause and its commit or rollback.
   * If a grant arrives with less than this left of its lease, the client gives it back, and the call is rejected.
   *
   * A renewed lock counts as lost one budget before its lease or its maximum hold ends. With a lease of 30 s and a
   * budget of 5 s, the ticket's signal is aborted 25 s after the last renewal that succeeded. The signal is never early
   * by more than half the lease, or half of `maxHoldMs`. Unless set, the budget of a renewed lock is a third of its
   * lease, and that of any other lock is 0.
   *
   * The work of `withLock` always gets the budget that you set before the signal, and so does any ticket that reaches
   * its maximum hold. Setting a budget also changes what happens after a stall: see `Ticket.loss`.
   */
  readonly workBudgetMs?: number;
  /** Withdraws the request, and gives back a grant that still comes. It has no effect on work that has begun. */
  readonly signal?: AbortSignal;
  /**
   * Retries within the same wait after a failover, and while the server is busy. That never makes two
   * holders.
   */
  readonly retry?: boolean;
  /** Shown to everyone who lists or watches the holders: up to 128 bytes without a newline. */
  readonly label?: string;
  /**
   * Renews the lease in the background until the ticket is released or the client is closed, even if the program
   * forgets the ticket. `withLock` and `withLocks` renew unless this is false. Other calls renew only if it is true.
   */
  readonly renew?: boolean;
  /**
   * The time after the grant beyond which the client does not renew the lock, even if its work hangs. The ticket's
   * signal is aborted one work budget earlier. The key of work that hangs is free when the last lease ends, which is
   * never before the end of the first: with a hold of 6 s and the default lease, it is free after 30 s.
   *
   * Outside `withLock` and `withLocks`, this option needs `renew: true`.
   */
  readonly maxHoldMs?: number;
  /** Shares the lock with other callers that set this, as readers do. */
  readonly shared?: boolean;
  /** Takes one of this many permits: 1 to 1,024. */
  readonly permits?: number;
}

export const ACQUIRE_SHAPE: Shape<AcquireOptions> = {
  waitMs: "number",
  leaseMs: "number",
  workBudgetMs: "number",
  signal: "signal",
  retry: "boolean",
  label: "string",
  renew: "boolean",
  maxHoldMs: "number",
  shared: "boolean",
  permits: "number",
};

/** Checked options: the request for each key, and what is done with the grants. */
export interface Plan {
  readonly request: Omit<AcquireRequest, "key">;
  /**
   * The work budget: the time that a grant must have left on delivery. It also sets the margin, which is how long
   * before its end a renewed lock counts as lost.
   */
  readonly budgetMs: number;
  /** The time that the work gets before a maximum hold may signal a loss ahead of its deadline: see `Grant.grace`. */
  readonly graceMs: number;
  /** True if the caller gave no work budget. */
  readonly hasDefaultMargin: boolean;
  /** True for the lock of a block (`withLock`, `withLocks`) or of a job (`once`). */
  readonly isScoped: boolean;
  readonly maxHoldMs: number;
  readonly signal: AbortSignal | undefined;
}

/**
 * Checks the options of an acquire, and throws a `RangeError` for an invalid one. The wait starts at `now`. `form` is
 * "block" for `withLock`, `withLocks` and `once`, and makes renewal the default.
 */
export function plan(given: AcquireOptions | undefined, now: number, form?: "block"): Plan {
  const options = given === undefined ? {} : given;
  checkShape(options, ACQUIRE_SHAPE);
  const { waitMs = WAIT_MS_DEFAULT, leaseMs = LEASE_MS_DEFAULT, workBudgetMs } = options;
  const { retry = false, label = "", maxHoldMs, signal } = options;
  const hasDefaultMargin = typeof workBudgetMs !== "number";
  const isScoped = form === "block";
  const renew = options.renew ?? isScoped;
  refuseNull("waitMs", waitMs);
  const waitSeconds = checkWait(waitMs, retry);
  if (leaseMs > LEASE_SECONDS_MAX * 1000) {
    throw new RangeError(`leaseMs must be 1000 to ${LEASE_SECONDS_MAX * 1000}, not ${leaseMs}. ${LONG_WORK}`);
  }
  const leaseSeconds = wholeSeconds("leaseMs", leaseMs, 1, LEASE_SECONDS_MAX);
  if (maxHoldMs !== undefined && !renew) throw new RangeError("maxHoldMs needs `renew: true`");
  if (maxHoldMs !== undefined && !(maxHoldMs > 0)) {
    throw new RangeError(`maxHoldMs must be positive, not ${maxHoldMs}`);
  }
  // Without a budget, a renewed lock gets a third of its lease, but at most half of its maximum hold.
  const budgetMs = workBudgetMs ?? (renew ? Math.min((leaseSeconds * 1000) / 3, (maxHoldMs ?? Infinity) / 2) : 0);
  if (!(budgetMs >= 0 && budgetMs <= leaseSeconds * 1000)) {
    throw new RangeError(`workBudgetMs must be 0 to the lease, not ${budgetMs}`);
  }
  refuse(labelFault(label));
  const request = {
    leaseSeconds,
    isImmediate: waitSeconds === 0,
    deadline: now + (waitSeconds * 1000 || IMMEDIATE_TIMEOUT_MS),
    retries: retry,
    label,
    limit: checkLimit(options),
    renews: renew,
    // A block that renews only by default can fall back to one plain lease at a server that cannot renew. A maximum
    // hold counts as asking for renewal.
    plainBudgetMs: renew && !options.renew && maxHoldMs === undefined ? (workBudgetMs ?? 0) : undefined,
  };
  // A bare acquire must state at least one of these: renewal, a work budget or a lease.
  if (!isScoped && !renew && hasDefaultMargin && options.leaseMs === undefined) throw new RangeError(NEEDS_DURATION);
  return { request, budgetMs, graceMs: budgetMs, hasDefaultMargin, isScoped, maxHoldMs: maxHoldMs ?? Infinity, signal };
}

export function checkKey(key: string): string {
  refuse(keyFault(key));
  return key;
}

/** Returns the distinct keys in the order in which every client acquires them, so that callers cannot deadlock. */
export function checkKeys(keys: Iterable<string>): string[] {
  if (typeof keys === "string") throw new RangeError("keys must be a list, not a string");
  const distinct = [...new Set(keys)].map(checkKey);
  if (distinct.length < 1 || distinct.length > KEYS_MAX) {
    throw new RangeError(`1 to ${KEYS_MAX} keys are needed, not ${distinct.length}`);
  }
  // Sort by UTF-8 bytes. Strings compare by UTF-16, which orders some characters differently.
  return distinct.sort((one, other) => Buffer.compare(Buffer.from(one), Buffer.from(other)));
}

/** Refuses a generator function, because calling it runs none of its body. */
export function checkWork(work: unknown): void {
  if (typeof work !== "function") throw new RangeError(`the work must be a function, not of type ${typeof work}`);
  if (!Object.prototype.toString.call(work).endsWith("GeneratorFunction]")) return;
  throw new RangeError("the work is a generator function, whose body would run after the lock is released");
}

export function checkToken(token: bigint): bigint {
  if (typeof token === "bigint" && BigInt.asUintN(64, token) === token) return token;
  throw new RangeError(`a token is an unsigned 64-bit bigint, not the ${typeof token} ${String(token)}`);
}

export function checkTimeout(timeoutMs: number): number {
  if (typeof timeoutMs === "number" && timeoutMs > 0 && timeoutMs <= TIMER_MS_MAX) return timeoutMs;
  throw new RangeError(`timeoutMs must be 1 to ${TIMER_MS_MAX}, not the ${typeof timeoutMs} ${timeoutMs}`);
}

/** Returns the wait in whole seconds. Without `retry`, it must fit into one request. */
function checkWait(waitMs: number, retry: boolean): number {
  if (retry) {
    const secondsMax = Math.floor(TIMER_MS_MAX / 1000);
    return waitMs === Infinity ? waitMs : wholeSeconds("waitMs", waitMs, 0, secondsMax);
  }
  if (waitMs > WAIT_SECONDS_MAX * 1000) {
    throw new RangeError(`waitMs must be 0 to ${WAIT_SECONDS_MAX * 1000} without retry, not ${waitMs}`);
  }
  return wholeSeconds("waitMs", waitMs, 0, WAIT_SECONDS_MAX);
}

/** Returns the maximum number of holders that the options accept: 1 for an exclusive lock. */
function checkLimit({ shared, permits }: AcquireOptions): number {
  if (permits === undefined) return shared ? HOLDERS_MAX : 1;
  if (shared) throw new RangeError("shared and permits exclude each other");
  if (Number.isInteger(permits) && permits >= 1 && permits <= HOLDERS_MAX) return permits;
  throw new RangeError(`permits must be a whole number from 1 to ${HOLDERS_MAX}, not ${permits}`);
}

function refuse(fault: string | undefined): void {
  if (fault !== undefined) throw new RangeError(fault);
}

/** Returns `ms` in whole seconds, rounded up. Throws a `RangeError` for the option `what` if that is out of range. */
export function wholeSeconds(what: string, ms: number, min: number, max: number): number {
  if (typeof ms !== "number") throw new RangeError(`${what} must be a number, not the ${typeof ms} ${ms}`);
  const seconds = Math.ceil(ms / 1000);
  if (ms >= 0 && seconds >= min && seconds <= max) return seconds;
  throw new RangeError(`${what} must be ${min * 1000} to ${max * 1000}, not ${ms}`);
}
