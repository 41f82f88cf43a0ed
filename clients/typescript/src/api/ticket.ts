/**
 * Tickets: the objects through which a program holds its locks.
 *
 * A `Hold` has the grants behind one ticket or ticket set, from their delivery to their release or loss. Each grant
 * counts its own lease (lease/grant.ts). The hold adds the lost signal, which is the `AbortSignal` that tells the work
 * to stop. It also starts and stops the renewals, and releases.
 *
 * Reading the state can change it. If a stall ends when the lost signal is already due, a renewal may get a short try
 * to save the lock. A check by the program ends that try, because the program is about to rely on the result.
 * `peekRemainingMs` and `lossBeforeRelease` read the state without counting as such a check.
 */

import { type Backend, type ReleaseOutcome, promised } from "../backend.js";
import { LockLostError } from "../errors.js";
import { type Grant, LOSSES, type Loss } from "../lease/grant.js";
import type { Plan } from "./options.js";
import { Renewal, SOON_LEASE_MS_MIN, soon } from "../lease/renewal.js";
import type { Time, Timer } from "../lease/time.js";

declare global {
  /** As in TypeScript 5.2 and later, so that older compilers accept this package. */
  interface SymbolConstructor {
    readonly asyncDispose: unique symbol;
  }
}

/** The interval at which the clock is read. Timers stop while the machine sleeps, the clock doesn't. */
const LEASE_CHECK_MS = 1000;

/** The time for which a call of `renew` is tried. */
const RENEW_TIMEOUT_MS = 5000;

const ENDS_WITH_WORK =
  "this lock belongs to a block or a job, and ends with it: return from the work of withLock or once, abort that " +
  "work, or use a bare acquire";

/** Logs the tickets that a program has dropped. A renewed ticket is never collected: its renewal refers to it. */
const forgotten = new FinalizationRegistry<readonly [Backend, readonly Grant[]]>(([backend, grants]) => {
  for (const grant of grants) {
    backend.held.delete(grant);
    grant.logLoss("its ticket was garbage collected without a release, so it ends with its lease");
  }
});

/** The names of methods that only this package calls. */
export const abortWork = Symbol("abortWork");
export const deliver = Symbol("deliver");
export const grantsOf = Symbol("grantsOf");
export const isInWork = Symbol("isInWork");
export const releaseBy = Symbol("releaseBy");
export const startRenewing = Symbol("startRenewing");
export const stopRenewing = Symbol("stopRenewing");

/** One or more locks that this client holds until {@link remainingMs} is zero. */
export class Hold {
  /** The source of {@link signal}. It is created on first use, so a ticket without one needs no timer for it. */
  private controller: AbortController | undefined;
  /** True once a loss has aborted the signal. */
  private isSignalled = false;
  /** Fires for the next `checkLease`. */
  private timer: Timer | undefined;
  private renewals: Renewal[] = [];
  private renewalDelay: Timer | undefined;
  /** True while the work of a block (`withLock`, `withLocks`) or of a job (`once`) runs. */
  [isInWork] = false;
  /** The result of the release, from the moment that it starts. */
  private released: Promise<ReleaseOutcome> | undefined;
  /** The grant that was lost first, before any release. */
  private lostGrant: Grant | undefined;
  private readonly check = () => this.checkLease();

  /** Tickets come from `Client.acquire`. */
  constructor(
    protected readonly grants: readonly Grant[],
    private readonly backend: Backend,
    private readonly time: Time,
  ) {}

  /**
   * Returns the time in ms for which the lock is certain to remain held, even if no further renewal succeeds. The
   * result is 0 once the lock is lost or a release has started. This call is a check for a loss, like {@link loss}.
   *
   * The time counts from before the server granted or last renewed the lock, on a clock that continues while the
   * machine sleeps.
   */
  remainingMs(): number {
    this.noteCheck();
    return this.peekRemainingMs();
  }

  /**
   * The reason why the lock was lost, or `undefined` while it is held and after a release in time. A lost lock stays
   * lost. This check sends no request, so you can make one before every step, even in a busy loop.
   *
   * With the default lease of 30 s, a renewed lock is lost once 20 s have passed since the last renewal. The remaining
   * 10 s are the work budget. A lock that is not renewed is lost when its lease ends.
   *
   * No renewal is sent while the event loop is blocked. Suppose that `execSync` returns 24 s after the last renewal.
   * The client then tries to renew, for at most half of the 6 s that are left, and the work continues if that succeeds.
   * But a check cannot wait for the reply: if you check first, the lock is lost. If `workBudgetMs` is set, the client
   * does not make that late try.
   */
  get loss(): Loss | undefined {
    this.noteCheck();
    return this.lossBeforeRelease;
  }

  /** The loss that came before any release. Unlike {@link loss}, it does not count as a check by the program. */
  protected get lossBeforeRelease(): Loss | undefined {
    if (!this.released) this.lostGrant ??= this.grants.find((grant) => grant.loss);
    return this.lostGrant?.loss;
  }

  /**
   * Is aborted when the lock is lost, so that the work can stop in time. Pass it to `fetch`, for example. After the
   * machine has slept, the client notices a loss within a second. Resigning aborts the signal too, and a release does
   * not. In `once`, the option `signal` also aborts this signal, and passes on its reason.
   *
   * Reading `aborted` or calling `throwIfAborted` is a check for a loss, like {@link loss}. So is passing the signal to
   * a call, because the call reads `aborted`. A listener for `abort` is not a check.
   */
  get signal(): AbortSignal {
    if (!this.controller) {
      this.controller = new AbortController();
      const { signal } = this.controller;
      // A busy loop gives the timer no chance to fire, so reading `aborted` checks the clock itself.
      const isAborted = () => {
        if (this.loss) this.checkLease();
        return Reflect.get(AbortSignal.prototype, "aborted", signal) as boolean;
      };
      const throwIfAborted = () => {
        if (isAborted()) throw signal.reason;
      };
      Object.defineProperties(signal, { aborted: { get: isAborted }, throwIfAborted: { value: throwIfAborted } });
      for (const grant of this.grants) grant.listeners.add(this.check);
      this.checkLease();
    }
    return this.controller.signal;
  }

  /**
   * Starts a new lease under the same token. This is tried for 5 s. Is rejected with `lock_lost` if the
   * lock is no longer held. After any other error the current lease still counts.
   */
  async renew(): Promise<void> {
    const timeoutMs = Math.min(RENEW_TIMEOUT_MS, this.peekRemainingMs());
    // `remedy` is the advice to set `renew: true`, for the error after an expiry. Drop it: a holder that renews by hand
    // may want a stall to end its lock, and `renew: true` could keep the lock through it.
    if (timeoutMs > 0) for (const grant of this.grants) grant.remedy = undefined;
    const renew = (grant: Grant) => promised<undefined>((answer) => this.backend.renew(grant, timeoutMs, answer));
    const results = await Promise.allSettled(timeoutMs > 0 ? this.grants.map(renew) : []);
    if (this.peekRemainingMs() === 0) {
      throw new LockLostError("lock_lost", this.lossText() ?? "it was released", "the lock is no longer held");
    }
    for (const result of results) if (result.status === "rejected") throw result.reason;
  }

  /**
   * Releases the lock. This is tried for 5 s, over new connections if necessary. If it fails, the lease
   * ends the grant, or with `retry` the release continues in the background. A lock that was already lost is
   * `not_current`, whatever the server replies. If it was not lost, and the server no longer has the grant, the result
   * is `not_current` while the lease lasts, and `over` if the reply arrives after the lease has ended. Further calls
   * return the same promise.
   *
   * While the work of `withLock`, `withLocks` or `once` runs, this is rejected with a `RangeError`, whoever calls it,
   * and the lock stays held. So are {@link finish} and `await using`.
   */
  release(): Promise<ReleaseOutcome> {
    if (this[isInWork]) return Promise.reject(new RangeError(ENDS_WITH_WORK));
    return this[releaseBy]((grant) => releaseGrant(grant, this.backend));
  }

  /** Releases each grant with `send`, unless a release has started already. A job passes its finish as `send`. */
  [releaseBy](send: (grant: Grant) => Promise<ReleaseOutcome>): Promise<ReleaseOutcome> {
    if (!this.released) {
      const { backend, grants, lossBeforeRelease: loss } = this;
      // A job sends its record from here, when its work has ended but this flag is still set.
      this[isInWork] = false;
      const release = (grant: Grant) => {
        backend.held.delete(grant);
        grant.logger = undefined;
        return send(grant);
      };
      this.released = Promise.allSettled(grants.map(release)).then((results) => {
        // A known loss is reported whatever the server replies.
        const outcome = loss ? "not_current" : combine(results);
        if (outcome === "not_current" && !loss) {
          backend.logger?.warn(
            `ticketing: lost ${this.describeLocks()}: the server no longer had the grant at its release`,
          );
        }
        return outcome;
      });
      forgotten.unregister(this);
      this[stopRenewing]();
      if (loss) this.checkLease();
    }
    return this.released;
  }

  /**
   * Releases the lock unless that was done already. Is rejected with `lock_lost` if the lock was lost before this
   * call, or if the release finds, within the lease, that the grant has ended. A release that began in time is no error
   * if it gets no reply, or gets one only after the lease has ended.
   */
  async finish(): Promise<void> {
    if (this[isInWork]) throw new RangeError(ENDS_WITH_WORK);
    const outcome = await this.release().catch(() => "over");
    if (outcome === "not_current") throw new LockLostError("lock_lost", this.lossText());
  }

  /** Calls {@link finish} at the end of `await using`, which needs Node.js 24, or TypeScript 5.2 and Node.js 18.18. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.finish();
  }

  /** What `console.log` shows instead of the internals. */
  [Symbol.for("nodejs.util.inspect.custom")](): string {
    return `${this.constructor.name} { ${this.describeLocks()}, remainingMs: ${Math.floor(this.peekRemainingMs())} }`;
  }

  get [grantsOf](): readonly Grant[] {
    return this.grants;
  }

  /** Aborts {@link signal} although the lock is still held. */
  [abortWork](reason: unknown): void {
    if (!this.signal.aborted) this.controller?.abort(reason);
  }

  /** Marks the grants as held by the program. From now on a loss is logged, and so is a forgotten ticket. */
  [deliver](): void {
    for (const grant of this.grants) {
      grant.logger = this.backend.logger;
      this.backend.held.add(grant);
    }
    forgotten.register(this, [this.backend, this.grants], this);
  }

  /** Sets each grant's margin and maximum hold from the plan, and starts to renew in the background. */
  [startRenewing]({ budgetMs, graceMs, hasDefaultMargin, isScoped, maxHoldMs, request }: Plan): void {
    const { backend, grants, time } = this;
    for (const grant of grants) {
      grant.limitHold(maxHoldMs);
      // The lock counts as lost one margin before it ends. The margin takes at most half of the lease, which leaves the
      // other half for renewing.
      grant.marginMs = Math.min(budgetMs, grant.leaseMs / 2, maxHoldMs / 2);
      // Two exceptions delay that loss, at most until the lease or the maximum hold ends. First, the margin of a
      // maximum hold does not apply during the first `graceMs` of the work. Nor does that of the lease, if a block or a
      // job has set its own budget. Second, a default margin, which the caller did not set, waits until a renewal has
      // had time to fail.
      grant.grace = { since: time.read(), ms: graceMs };
      grant.hasFullGrace = isScoped && !hasDefaultMargin;
      grant.isMarginSuspended = hasDefaultMargin;
    }
    const start = () => {
      this.renewals = grants.map((grant) => new Renewal(backend, grant, time, () => this.peekRemainingMs() > 0));
    };
    // Only a block that renews by default has a `plainBudgetMs`. It is usually short, so its renewal is set up only if
    // it still runs a moment later.
    if (request.plainBudgetMs === undefined || request.leaseSeconds * 1000 < SOON_LEASE_MS_MIN) start();
    else this.renewalDelay = soon(backend, time, start);
  }

  /** Stops renewing and checking the lease. */
  [stopRenewing](): void {
    this.timer?.cancel();
    this.renewalDelay?.cancel();
    for (const grant of this.grants) grant.listeners.delete(this.check);
    for (const renewal of this.renewals.splice(0)) renewal.stop();
  }

  /** Reports to the grants that the program has checked for a loss. */
  private noteCheck(): void {
    if (!this.released) for (const grant of this.grants) grant.holderChecks();
  }

  /** Like {@link remainingMs}, but it does not count as a check by the program. */
  private peekRemainingMs(): number {
    return this.released ? 0 : Math.min(...this.grants.map((grant) => grant.remainingMs()));
  }

  /** Aborts the signal if a lock is lost, and otherwise schedules the next check. */
  private checkLease(): void {
    this.timer?.cancel();
    const ms = this.released ? 0 : Math.min(LEASE_CHECK_MS, ...this.grants.map((grant) => grant.untilLostMs()));
    if (ms > 0) this.timer = this.time.after(ms, this.check, "background");
    if (!this.controller || this.isSignalled || !this.lossBeforeRelease) return;
    // Set this first, because an abort listener that reads `aborted` calls this method again.
    this.isSignalled = true;
    this.controller.abort(new LockLostError("lease_over", this.lossText()));
  }

  private lossText(): string | undefined {
    return this.lossBeforeRelease && this.lostGrant?.explanation;
  }

  private describeLocks(): string {
    return this.grants.map(({ key, token }) => `${JSON.stringify(key)}: ${token}n`).join(", ");
  }
}

/** The run that the work of `once` is to do. A field is undefined if it is unknown. */
export interface Run {
  /** The tick in UTC, such as `2027-03-28T23:30Z`, the number of the period, or the caller's `id`. */
  readonly id: string;
  /** The number of this attempt, from 1. */
  readonly attempt?: number | undefined;
  /** The id of the job's last successful run, from which an incremental job can resume. */
  readonly lastSuccess?: string | undefined;
  /**
   * The time by which the job's next run should begin: the next tick, or the end of the next period. "Next" counts from
   * the time of the call, and not from `at`. So if Monday's daily run is made up on Wednesday, this is Thursday's tick.
   */
  readonly due?: Date | undefined;
}

/** A lock that this client holds until {@link remainingMs} is zero. */
export class Ticket extends Hold {
  /** The run, if `once` holds this ticket. */
  declare readonly run?: Run;

  /** The lock's name. */
  get key(): string {
    return (this.grants[0] as Grant).key;
  }

  /**
   * The fencing token. Pass it with each write to what the lock protects. The receiver must refuse a
   * token that is less than one it has seen.
   */
  get token(): bigint {
    return (this.grants[0] as Grant).token;
  }

  /**
   * The lowest number from 0 that no other holder had, which is below `permits`. Use it to choose a resource from a
   * pool. It is undefined if the cluster does not offer protocol level 4.
   */
  get slot(): number | undefined {
    return (this.grants[0] as Grant).slot;
  }
}

/** Several locks. They are lost when one of them is, and released together. */
export class TicketSet extends Hold {
  /** The fencing token of each key. */
  get tokens(): ReadonlyMap<string, bigint> {
    return new Map(this.grants.map(({ key, token }) => [key, token]));
  }

  /** The slot of each key that has one, see {@link Ticket.slot}. */
  get slots(): ReadonlyMap<string, number> {
    return new Map(this.grants.flatMap(({ key, slot }) => (slot === undefined ? [] : [[key, slot] as const])));
  }
}

/** A won election, which renews itself. */
export class Leadership extends Ticket {
  private hasResigned = false;

  override get loss(): Loss | undefined {
    return this.hasResigned ? "released" : super.loss;
  }

  /** Aborts {@link signal}, and then lets the next candidate lead. */
  resign(): Promise<ReleaseOutcome> {
    return this.release();
  }

  override release(): Promise<ReleaseOutcome> {
    // A leadership that was already lost keeps that reason.
    this.hasResigned ||= !this.lossBeforeRelease;
    // The lost signal comes first, so that no work continues beside the next leader.
    if (this.hasResigned) this[abortWork](new LockLostError("lease_over", undefined, LOSSES.released));
    return super.release();
  }
}

/**
 * Releases the grant of a ticket.
 *
 * A release that an outage has delayed past the lease finds no grant, even if the work ended in time. That reply says
 * nothing about the time of the work, so it counts as `over`. Each reply is judged as it arrives: while a set waits for
 * its slowest key, the lease of a key that was released by force may end too.
 */
export function releaseGrant(grant: Grant, backend: Backend): Promise<ReleaseOutcome> {
  return promised((answer) => {
    const judge: typeof answer = (reply) => answer(reply === "not_current" && grant.hasLeaseEnded() ? "over" : reply);
    backend.release(grant.key, grant.token, judge, grant);
  });
}

/** Returns the outcome of several releases: the worst among them. */
function combine(results: readonly PromiseSettledResult<ReleaseOutcome>[]): ReleaseOutcome {
  const outcomes = results.map((result) => (result.status === "fulfilled" ? result.value : undefined));
  if (outcomes.includes("not_current")) return "not_current";
  for (const result of results) if (result.status === "rejected") throw result.reason;
  return outcomes.includes("over") ? "over" : "released";
}
