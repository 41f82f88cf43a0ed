/**
 * A claim: the random secret that all attempts of one acquire share, and that its renewals and its release name.
 *
 * The leader stores the claim with a grant. So a later attempt can replace a grant whose reply was lost, and a call
 * that fails can withdraw whatever it holds or waits for, without knowing a token.
 */

import { randomFillSync } from "node:crypto";

const CLAIM_BYTES = 16;

/** Random bytes are drawn for many claims at once, because each draw costs more than the rest of a call. */
const POOL_BYTES = 256 * CLAIM_BYTES;

let pool: Uint8Array = new Uint8Array(0);

/** The secret of one call, and the count of its attempts that may hold the key. */
export class Claim {
  /** True if the server stores the claim, and so replaces, renews and releases by it. Level 1 does not. */
  readonly isStored: boolean = true;
  /** The number of the newest attempt that was sent. The leader lets a higher number replace a lower one. */
  attemptNumber = 0;
  /** The number of attempts that were sent and not refused, and so may hold the key. */
  openAttempts = 0;
  /** The number of such attempts at servers of level 1, which a withdrawal cannot reach. */
  openLevel1Attempts = 0;
  /** True until a withdrawal has its result. A grant that arrives meanwhile needs no second one. */
  isWithdrawing = false;
  /** True once the call has ended without a ticket. */
  private isUnwanted = false;
  /** A private field, so that logging a ticket does not show it. */
  #secret: Uint8Array | undefined;

  constructor(
    readonly key: string,
    private readonly withdraw: (claim: Claim) => void,
    /** True if a release or withdrawal that gets no reply keeps trying in the background: see backlog.ts. */
    readonly hasBacklog: boolean = false,
  ) {}

  /** The claim's bytes, which are drawn at their first use. */
  get secret(): Uint8Array {
    if (!this.#secret) {
      if (pool.length === 0) pool = randomFillSync(new Uint8Array(POOL_BYTES));
      [this.#secret, pool] = [pool.slice(0, CLAIM_BYTES), pool.subarray(CLAIM_BYTES)];
    }
    return this.#secret;
  }

  /** Notes that an attempt holds nothing, and never will. */
  attemptRefused(): void {
    this.openAttempts -= 1;
  }

  /** Notes that the call has ended without a ticket, and withdraws whatever may have been granted. */
  withdrawIfOpen(): void {
    this.isUnwanted = true;
    if (this.openAttempts === 0 || this.isWithdrawing) return;
    this.isWithdrawing = true;
    this.withdraw(this);
  }

  /**
   * Handles a grant that no caller will receive. While the call lasts, nothing is needed: its next attempt replaces the
   * grant, or its failure withdraws it. Only the subclass for level 1 uses the token.
   */
  grantUnused(_token: bigint): void {
    if (this.isUnwanted) this.withdrawIfOpen();
  }
}
