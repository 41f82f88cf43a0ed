/**
 * A grant's lease as the client counts it, and the claim under which it was acquired.
 *
 * A lease ends for the client no later than for the server: each term is counted from before its request
 * was sent, and only an answer extends it. A loss is final, because the holder may have acted on it.
 */

import { randomBytes } from "node:crypto";

import { type ClockReading, type Time, elapsed } from "./time.js";

const CLAIM_BYTES = 16;

/**
 * The reason why a lock was lost.
 *
 * - `expired`: the lease ended without a renewal that was answered in time.
 * - `refused`: the server refused a renewal, for example because the lock was released by force.
 * - `max_hold`: the caller's or the identity's maximum hold is reached.
 */
export type Loss = "expired" | "refused" | "max_hold";

/** Identifies one acquire across its attempts, so that a leader can replace or withdraw its grant. */
export class Claim {
  attempt = 0;
  /** The number of attempts that were sent and not refused. */
  openAttempts = 0;
  /** True from the start of a withdrawal until its answer, which covers every grant until then. */
  isWithdrawing = false;
  private isAbandoned = false;
  /** A private field, so that logging a ticket does not show it. */
  #secret: Uint8Array | undefined;

  constructor(
    readonly key: string,
    private readonly withdraw: (claim: Claim) => void,
  ) {}

  get secret(): Uint8Array {
    this.#secret ??= randomBytes(CLAIM_BYTES);
    return this.#secret;
  }

  /** The call has ended without a ticket: withdraws whatever may have been granted. */
  abandon(): void {
    this.isAbandoned = true;
    if (this.openAttempts === 0 || this.isWithdrawing) return;
    this.isWithdrawing = true;
    this.withdraw(this);
  }

  /** No caller took a grant. While the call lasts, its next attempt or its end takes care of that. */
  grantUnused(): void {
    if (this.isAbandoned) this.abandon();
  }
}

/** A time for which a grant lasts at least. */
export interface Term {
  readonly since: ClockReading;
  readonly ms: number;
}

/** A lock that the server gave to this client. */
export class Grant {
  /** True once the server has cut a renewal short at the identity's maximum hold. */
  private isLastTerm = false;
  /** The caller's maximum hold. */
  private hold: Term | undefined;
  /** They are called when the lease ends early. */
  readonly listeners = new Set<() => void>();
  private lostBy: Loss | undefined;

  constructor(
    readonly key: string,
    readonly token: bigint,
    readonly leaseMs: number,
    private term: Term,
    private readonly time: Time,
    readonly claim?: Claim,
  ) {}

  remainingMs(): number {
    const ms = Math.min(this.msLeftOf(this.term), this.msLeftOf(this.hold));
    if (ms <= 0) this.lostBy ??= this.isExtendable() ? "expired" : "max_hold";
    return this.lostBy ? 0 : ms;
  }

  /** Ends the lease after this time from now at the latest, however it is renewed. */
  limitHold(ms: number): void {
    if (ms !== Infinity) this.hold = { since: this.time.read(), ms };
  }

  /** Returns whether the lease ends before any maximum hold. */
  isExtendable(): boolean {
    return !this.isLastTerm && this.msLeftOf(this.term) < this.msLeftOf(this.hold);
  }

  /** Returns the lease for a renewal. The last one is shorter, so that it ends with the maximum hold. */
  nextLeaseSeconds(): number {
    return Math.max(1, Math.ceil(Math.min(this.leaseMs, this.msLeftOf(this.hold)) / 1000));
  }

  get loss(): Loss | undefined {
    return this.remainingMs() > 0 ? undefined : this.lostBy;
  }

  /** Applies the answer to a renewal that was sent after `since`. */
  extend(since: ClockReading, requestedMs: number, grantedMs: number): void {
    if (this.loss) return;
    this.isLastTerm ||= grantedMs < requestedMs;
    const term = { since, ms: Math.min(grantedMs, requestedMs) };
    if (this.msLeftOf(term) > this.msLeftOf(this.term)) this.term = term;
  }

  /** Ends the lease now. */
  end(loss: Loss): void {
    this.lostBy = this.loss ?? loss;
    for (const listener of [...this.listeners]) listener();
  }

  private msLeftOf(term: Term | undefined): number {
    return term ? term.ms - elapsed(term.since, this.time.read()) : Infinity;
  }
}
