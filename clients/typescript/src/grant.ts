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
 * - `max_hold`: the last lease within the caller's or the identity's maximum hold has ended.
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
    return (this.#secret ??= randomBytes(CLAIM_BYTES));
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
  /** True once the maximum hold ends the renewals. */
  isLastTerm = false;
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
    const ms = this.msLeftOf(this.term);
    if (ms <= 0) this.lostBy ??= this.isLastTerm ? "max_hold" : "expired";
    return this.lostBy ? 0 : ms;
  }

  get loss(): Loss | undefined {
    return this.remainingMs() > 0 ? undefined : this.lostBy;
  }

  /** Applies the answer to a renewal. */
  extend(term: Term): void {
    if (this.loss) return;
    this.isLastTerm ||= term.ms < this.leaseMs;
    if (this.msLeftOf(term) > this.remainingMs()) this.term = term;
  }

  /** Ends the lease now. */
  end(loss: Loss): void {
    this.lostBy = this.loss ?? loss;
    for (const listener of [...this.listeners]) listener();
  }

  private msLeftOf({ since, ms }: Term): number {
    return ms - elapsed(since, this.time.read());
  }
}
