/**
 * Renews a lease in the background.
 *
 * - If the leader fails, a renewal that starts after a third of the time until the lock is lost has two
 *   thirds to find the next.
 * - If the process stalls past the default margin, nothing says that the cluster is out of reach. So that margin
 *   applies only once a renewal has gone unanswered while the process ran. This is counted in ticks, and a stall is
 *   one tick. It is safe, because the deadline still ends the lock. A holder that is cut off has used up its ticks
 *   long before the margin, so it is told no later. After a stall, the ticks leave the work at least half of the time
 *   until the deadline to stop. A holder that checks its lock inside the margin does not wait for them.
 * - If an operator releases the lock by force, a watch shows that the token is gone, and a renewal confirms
 *   it at once. The watch alone proves nothing, as a deposed leader may have answered it. Only exclusive
 *   locks are watched: n holders of a shared one would each receive n entries at every change.
 *
 * None of its timers keeps the process running.
 */

import { type Backend, type Cancel, WATCH_WAIT_SECONDS } from "../backend.js";
import { TicketingError } from "../errors.js";
import type { Grant } from "./grant.js";
import type { Time, Timer } from "./time.js";

/** The time for which a lock is held before it is watched. Most locks are released earlier. */
const WATCH_AFTER_MS = 1000;

/** The time between two polls of a watch. */
const WATCH_PAUSE_MS = 100;

/** The longest pause before a renewal that failed is retried. */
const RETRY_PAUSE_MS = 200;

/** The longest time that a renewal gets after a stall, which covers a new connection, and the ticks that count it. */
const TRY_MS_MAX = 2000;
const TRY_TICKS = 4;

/** The time for which {@link soon} collects its callbacks. */
const COLLECT_MS = 250;

/** The shortest lease whose renewal may start through {@link soon}. A renewal is due after a sixth at the earliest. */
export const SOON_LEASE_MS_MIN = 6 * COLLECT_MS;

const collected = new WeakMap<Backend, Set<() => void>>();

/** Calls `start` shortly, with one timer for all callers. Most blocks have ended by then, and need no other. */
export function soon(backend: Backend, time: Time, start: () => void): Timer {
  const starts = collected.get(backend) ?? new Set();
  if (!collected.has(backend)) {
    collected.set(backend, starts);
    const startAll = () => {
      collected.delete(backend);
      for (const each of starts) each();
    };
    time.after(COLLECT_MS, startAll, "background");
  }
  starts.add(start);
  return { cancel: () => starts.delete(start) };
}

/** Renews one grant until it is lost, `isWanted` returns false, or {@link stop} is called. */
export class Renewal {
  private timer: Timer | undefined;
  private watchTimer: Timer | undefined;
  /** Is set from the first try of a renewal until one succeeds. */
  private tryTimer: Timer | undefined;
  private readonly hasDefaultMargin: boolean;
  private cancelRenewal: Cancel | undefined;
  private cancelPoll: Cancel | undefined;
  private isRenewing = false;
  private isWatching = false;
  private isStopped = false;

  constructor(
    private readonly backend: Backend,
    private readonly grant: Grant,
    private readonly time: Time,
    private readonly isWanted: () => boolean,
  ) {
    this.hasDefaultMargin = grant.isMarginSuspended;
    this.schedule(0);
    if (grant.limit === 1) this.watchTimer = time.after(WATCH_AFTER_MS, () => this.startWatch(), "background");
  }

  stop(): void {
    this.isStopped = true;
    this.timer?.cancel();
    this.cancelRenewal?.();
    this.stopWatch();
    this.tryTimer?.cancel();
    this.grant.resumeMargin();
  }

  private schedule(pauseMs: number): void {
    const { grant } = this;
    // At the maximum hold no renewal is due. The timer then only reports the loss, so it must not be early.
    const dueMs = grant.isExtendable()
      ? grant.remainingMs() - grant.marginMs - ((grant.leaseMs - grant.marginMs) * 2) / 3
      : grant.untilLostMs() + RETRY_PAUSE_MS;
    this.timer = this.time.after(grant.loss ? 0 : Math.max(pauseMs, dueMs), () => this.renew(), "background");
  }

  private renew(): void {
    const { grant } = this;
    this.timer?.cancel();
    if (grant.loss || !this.isWanted()) return this.stop();
    this.isRenewing = true;
    // A renewal that is answered in time leaves a third of the time until the next margin, and the try must fit in.
    const tryMs = Math.min(TRY_MS_MAX, (grant.leaseMs - grant.marginMs) / 4);
    if (this.hasDefaultMargin && !this.tryTimer) this.countTicks(TRY_TICKS, tryMs / TRY_TICKS);
    const timeoutMs = Math.min(grant.untilLostMs(), Math.max(grant.remainingMs() - grant.marginMs, tryMs));
    this.cancelRenewal = this.backend.renew(grant, timeoutMs, (error) => {
      this.isRenewing = false;
      if (this.isStopped || error?.code === "closed") return this.stop();
      if (error) return this.schedule(RETRY_PAUSE_MS * (0.5 + 0.5 * Math.random()));
      this.tryTimer?.cancel();
      [this.tryTimer, grant.isMarginSuspended] = [undefined, this.hasDefaultMargin];
      this.schedule(0);
    });
  }

  private countTicks(left: number, tickMs: number): void {
    if (left === 0) return this.grant.resumeMargin();
    const ms = Math.min(tickMs, Math.floor(this.grant.remainingMs() / 2 / left));
    this.tryTimer = this.time.after(ms, () => this.countTicks(left - 1, ms), "background");
  }

  private startWatch(): void {
    if (this.backend.spareWatches === 0) return;
    this.backend.spareWatches -= 1;
    this.isWatching = true;
    this.poll(0n);
  }

  private poll(known: bigint): void {
    const { key, token } = this.grant;
    this.cancelPoll = this.backend.poll(key, known, { waitSeconds: WATCH_WAIT_SECONDS }, (state) => {
      // Without the right to watch, the next renewal reports a forced release.
      if (state instanceof TicketingError) return this.stopWatch();
      const isMissing = !state.holders.some((holder) => holder.token === token);
      // A renewal in flight may have been decided before the release, so check again after it.
      const next = isMissing && this.isRenewing ? 0n : state.version;
      this.watchTimer = this.time.after(WATCH_PAUSE_MS, () => this.poll(next), "background");
      if (isMissing && !this.isRenewing) this.renew();
    });
  }

  private stopWatch(): void {
    this.watchTimer?.cancel();
    this.cancelPoll?.();
    if (this.isWatching) this.backend.spareWatches += 1;
    this.isWatching = false;
  }
}
