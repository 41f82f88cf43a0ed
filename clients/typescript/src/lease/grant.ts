/**
 * One lock as the server granted it, with its lease as the client counts it. A ticket reads its state from here.
 *
 * A lease ends for the client no later than for the server: each term is counted from before its request was sent, and
 * only a reply extends it. A loss is final, because the holder may have acted on it.
 *
 * The deadline is the end of the lease, or of the maximum hold if that is earlier. A renewed lock counts as lost one
 * margin before its deadline, so that the work has time to stop. With a lease of 30 s and a margin of 10 s, that is
 * 20 s after the last renewal. `graceLeftMs` has the exceptions. A grant has no timer: a loss is noticed when its state
 * is read.
 *
 * The margin comes from the work budget, which is the time that the work needs to stop. If the caller sets no budget,
 * the lock has the default margin: a third of the lease, and at most half of the maximum hold.
 */

import type { Claim } from "../call/claim.js";
import { type ClockReading, type Time, elapsed } from "./time.js";

/**
 * The reason why a lock was lost.
 *
 * - `expired`: no renewal was answered in time.
 * - `refused`: the server refused a renewal, for example because the lock was released by force.
 * - `max_hold`: the caller's or the identity's maximum hold is reached.
 * - `released`: the leader resigned.
 */
export type Loss = "expired" | "refused" | "max_hold" | "released";

export const LOSSES: Record<Loss, string> = {
  expired: "the lease was not renewed in time",
  refused: "the server refused to renew the lease",
  max_hold: "the maximum hold was reached",
  released: "the lock was given up",
};

export const STALLED = "the process was paused, or its event loop was blocked";

/** A span of time: `ms` from `since`. */
export interface Term {
  readonly since: ClockReading;
  readonly ms: number;
}

/** A lock that the server gave to this client. */
export class Grant {
  /** True once the server has cut a renewal short at the identity's maximum hold. */
  private isLastTerm = false;
  /** The caller's maximum hold. */
  private maxHold: Term | undefined;
  /** These are called when a loss may come sooner than their timers expect. */
  readonly listeners = new Set<() => void>();
  private lostBy: Loss | undefined;
  readonly key: string;
  /** The maximum number of holders that its acquire accepted: 1 for an exclusive lock. */
  limit = 1;
  slot: number | undefined;
  /** The time before the deadline at which the lock counts as lost, so that the work has time to stop. */
  marginMs = 0;
  /**
   * The first work budget after the work starts. During it, a maximum hold that is near does not make the lock lost
   * ahead of its deadline.
   */
  grace: Term | undefined;
  /** True if `grace` suspends the margin of the lease too, because a block or a job has declared that budget. */
  hasFullGrace = false;
  /**
   * True while the default margin is on hold, so that a process that resumes from a stall inside the margin can still
   * renew. The margin applies again once a renewal has had time to fail (see renewal.ts), or the holder checks its lock
   * inside the margin.
   */
  isMarginSuspended = false;
  /** The advice to add to the error after an expiry, if nothing renews the lease, in the background or by hand. */
  remedy: string | undefined;
  /** Returns why the latest renewal has not succeeded. It is unset after a success. */
  obstacle: (() => string) | undefined;
  /** Describes the loss, once there is one. */
  explanation: string | undefined;
  /** Is set while a ticket holds the grant and no loss has been logged. */
  logger: { warn(message: string): void } | undefined;

  /** `leaseMs` is the lease that was requested. `term` is the time for which the server surely keeps the lock. */
  constructor(
    readonly claim: Claim,
    readonly token: bigint,
    readonly leaseMs: number,
    private term: Term,
    private readonly time: Time,
  ) {
    this.key = claim.key;
  }

  /** Returns the time until the deadline, or 0 once the lock is lost. This is where an expiry is recorded. */
  remainingMs(): number {
    const ms = Math.min(this.msLeftOf(this.term), this.msLeftOf(this.maxHold));
    // The lock is lost at its deadline, or inside the margin once no grace is left.
    const isDue = ms <= 0 || (ms <= this.marginMs && this.graceLeftMs() <= 0);
    if (isDue) this.recordLoss(this.isExtendable() ? "expired" : "max_hold");
    return this.lostBy ? 0 : ms;
  }

  /** Returns the time until the lock is lost unless it is renewed. */
  untilLostMs(): number {
    const ms = this.remainingMs();
    // That is the start of the margin, or the end of the grace if that is later, but at most the deadline.
    return Math.max(0, ms - this.marginMs, Math.min(ms, this.graceLeftMs()));
  }

  /**
   * Returns whether the server may have let the lease expire. Neither the margin nor the caller's maximum hold counts,
   * because the server knows neither.
   */
  hasLeaseEnded(): boolean {
    return this.msLeftOf(this.term) <= 0;
  }

  /** Makes the lock lost after this time from now at the latest. The server keeps it until the last lease ends. */
  limitHold(ms: number): void {
    if (ms !== Infinity) this.maxHold = { since: this.time.read(), ms };
  }

  /** Returns whether a renewal could move the deadline, because the lease ends before any maximum hold. */
  isExtendable(): boolean {
    // One reading for both, or the answer could change back and forth while the two ends are close.
    const now = this.time.read();
    return !this.isLastTerm && this.msLeftOf(this.term, now) < this.msLeftOf(this.maxHold, now);
  }

  /** Returns the lease for a renewal. The last one is shorter, so that it ends with the maximum hold. */
  nextLeaseSeconds(): number {
    return Math.max(1, Math.ceil(Math.min(this.leaseMs, this.msLeftOf(this.maxHold)) / 1000));
  }

  get loss(): Loss | undefined {
    return this.remainingMs() > 0 ? undefined : this.lostBy;
  }

  /** Applies the reply to a renewal that was sent after `since`. It never shortens the lease, or undoes a loss. */
  extend(since: ClockReading, requestedMs: number, grantedMs: number): void {
    if (this.loss) return;
    // The server grants less than was requested only at the identity's maximum hold.
    this.isLastTerm ||= grantedMs < requestedMs;
    const term = { since, ms: Math.min(grantedMs, requestedMs) };
    if (this.msLeftOf(term) > this.msLeftOf(this.term)) this.term = term;
  }

  /** Makes the lock lost now, and notifies the ticket. An earlier loss keeps its reason. */
  endAsLost(loss: Loss): void {
    this.recordLoss(this.loss ?? loss);
    this.notify();
  }

  /** Lets the default margin apply again, which may make the lock lost at once. */
  resumeMargin(): void {
    this.isMarginSuspended = false;
    this.notify();
  }

  /**
   * Handles the holder's check for a loss. Inside a suspended margin, the check makes the lock lost, because the holder
   * may next start a step that needs the whole margin.
   */
  holderChecks(): void {
    if (!this.isMarginSuspended || this.remainingMs() > this.marginMs) return;
    this.obstacle = () => STALLED;
    this.resumeMargin();
  }

  /**
   * Drops the margin, because the work is done and needs no time to stop. Work that blocked the event loop got no
   * renewal and no signal, but has succeeded if it ended before the deadline.
   */
  workEnded(): void {
    this.marginMs = 0;
  }

  /** Ends, in the background, a grant that no caller has received. */
  giveBack(): void {
    // The first call withdraws the claim, the acquire's secret that the server stores with the grant, and that ends the
    // grant. A server of level 1 stores no claim, so there the second call releases it by its token.
    this.claim.withdrawIfOpen();
    this.claim.grantUnused(this.token);
  }

  /** Logs that the holder has lost the lock, at most once. */
  logLoss(text: string): void {
    const { logger } = this;
    this.logger = undefined;
    logger?.warn(`ticketing: lost ${JSON.stringify(this.key)} with token ${this.token}: ${text}`);
  }

  private notify(): void {
    for (const listener of [...this.listeners]) listener();
  }

  /** Records and logs the first loss, with its explanation. */
  private recordLoss(loss: Loss): void {
    if (this.lostBy) return;
    this.lostBy = loss;
    const detail = loss === "expired" && (this.obstacle?.() ?? this.remedy);
    this.explanation = detail ? `${LOSSES[loss]}: ${detail}` : LOSSES[loss];
    this.logLoss(this.explanation);
  }

  /** Returns the time for which the margin does not apply. The deadline applies regardless. */
  private graceLeftMs(): number {
    // Only a lock that is renewed in the background has a grace, or a margin.
    if (!this.grace) return 0;
    // The first budget counts if a block or a job has declared it, or if the deadline is a maximum hold.
    if (this.hasFullGrace || !this.isExtendable()) return this.msLeftOf(this.grace);
    return this.isMarginSuspended ? Infinity : 0;
  }

  /** Returns the time until the end of `term`, which is infinite if there is none. */
  private msLeftOf(term: Term | undefined, now?: ClockReading): number {
    return term ? term.ms - elapsed(term.since, now ?? this.time.read()) : Infinity;
  }
}
