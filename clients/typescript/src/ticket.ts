/** A lock that is held. */

import { type Backend, type Grant, type ReleaseOutcome, release } from "./backend.js";
import { TicketingError } from "./errors.js";
import { type Time, type Timer, elapsed } from "./time.js";

declare global {
  /** As in TypeScript 5.2 and later, so that older compilers accept this package. */
  interface SymbolConstructor {
    readonly asyncDispose: unique symbol;
  }
}

/** The interval at which the clock is read. Timers stop while the machine sleeps, the clock doesn't. */
const LEASE_CHECK_MS = 1000;

/** A lock that this client holds until {@link remainingMs} is zero. */
export class Ticket {
  private over: AbortController | undefined;
  private timer: Timer | undefined;
  private released: Promise<ReleaseOutcome> | undefined;
  private isReleasedInTime = false;

  /** Tickets come from `Client.acquire`. */
  constructor(
    private readonly grant: Grant,
    private readonly backend: Pick<Backend, "release">,
    private readonly time: Time,
  ) {}

  /** The lock's name. */
  get key(): string {
    return this.grant.key;
  }

  /**
   * The fencing token. Pass it with each write to what the lock protects. The receiver must refuse a
   * token that is less than one it has seen.
   */
  get token(): bigint {
    return this.grant.token;
  }

  /**
   * Returns the time in ms for which the lock is surely still held. It is counted from before the
   * server granted the lock, on a clock that goes on while the machine sleeps. It is 0 once a release has
   * started.
   */
  remainingMs(): number {
    if (this.released || this.grant.expired?.aborted) return 0;
    return Math.max(0, this.grant.leaseMs - elapsed(this.grant.since, this.time.read()));
  }

  /**
   * Is aborted when the lease is over by the client's own clock, so that work can be cancelled in time:
   * pass it to `fetch`, for example. After a sleep of the machine that is noticed within a second. After
   * a release it is not aborted any more.
   */
  get signal(): AbortSignal {
    if (!this.over) {
      const over = (this.over = new AbortController());
      this.grant.expired?.addEventListener("abort", () => this.checkLease(over));
      this.checkLease(over);
    }
    return this.over.signal;
  }

  /**
   * Releases the lock. This is tried for 5 s, over new connections if necessary. If it fails, the lease
   * ends the grant. Further calls return the same promise.
   */
  release(): Promise<ReleaseOutcome> {
    if (!this.released) {
      this.isReleasedInTime = this.remainingMs() > 0;
      this.timer?.cancel();
      this.released = release(this.backend, this.key, this.token);
    }
    return this.released;
  }

  /**
   * Releases the lock unless that was done already. Is rejected with `lock_lost` if another client may
   * have held it before the release. A release that fails within the lease is no error.
   */
  async finish(): Promise<void> {
    // The server's answer decides. Without one the client's own clock does.
    const outcome = await this.release().catch(() => "over" as const);
    const wasHeld = outcome === "over" ? this.isReleasedInTime : outcome === "released";
    if (!wasHeld) throw new TicketingError("lock_lost");
  }

  /** Calls {@link finish} at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.finish();
  }

  private checkLease(over: AbortController): void {
    if (this.isReleasedInTime) return;
    const ms = this.remainingMs();
    if (ms === 0) return over.abort(new TicketingError("lease_over"));
    const check = () => this.checkLease(over);
    this.timer = this.time.after(Math.min(ms, LEASE_CHECK_MS), check, "background");
  }
}
