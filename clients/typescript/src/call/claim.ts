/** The claim that ties the attempts of one acquire together. */

import { randomFillSync } from "node:crypto";

const CLAIM_BYTES = 16;

/** Random bytes are drawn for many claims at once, because each draw costs more than the rest of a call. */
const POOL_BYTES = 256 * CLAIM_BYTES;

let pool: Uint8Array = new Uint8Array(0);

/** Identifies one acquire across its attempts, so that a leader can replace or withdraw its grant. */
export class Claim {
  /** True if the server stores the claim, and so replaces, renews and releases by it. */
  readonly isStored: boolean = true;
  attemptNumber = 0;
  /** The number of attempts that were sent and not refused. */
  openAttempts = 0;
  /** The same for attempts that no withdrawal reaches. */
  openLevel1Attempts = 0;
  /** True from the start of a withdrawal until its answer, which covers every grant until then. */
  isWithdrawing = false;
  private isUnwanted = false;
  /** A private field, so that logging a ticket does not show it. */
  #secret: Uint8Array | undefined;

  constructor(
    readonly key: string,
    private readonly withdraw: (claim: Claim) => void,
    /** True if a release or withdrawal that gets no answer continues in the backlog. */
    readonly hasBacklog: boolean = false,
  ) {}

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

  /** The call has ended without a ticket: withdraws whatever may have been granted. */
  withdrawIfOpen(): void {
    this.isUnwanted = true;
    if (this.openAttempts === 0 || this.isWithdrawing) return;
    this.isWithdrawing = true;
    this.withdraw(this);
  }

  /** No caller took a grant. While the call lasts, its next attempt or its end takes care of that. */
  grantUnused(_token: bigint): void {
    if (this.isUnwanted) this.withdrawIfOpen();
  }
}
