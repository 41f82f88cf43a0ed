/**
 * Renews a lease in the background.
 *
 * - If the leader fails, a renewal that starts after a third of the time until the lock is lost has two
 *   thirds to find the next.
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

/** The time for which {@link soon} collects its callbacks. It is a small part of the default lease. */
const COLLECT_MS = 250;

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
    this.schedule(0);
    if (grant.limit === 1) this.watchTimer = time.after(WATCH_AFTER_MS, () => this.startWatch(), "background");
  }

  stop(): void {
    this.isStopped = true;
    this.timer?.cancel();
    this.cancelRenewal?.();
    this.stopWatch();
  }

  private schedule(pauseMs: number): void {
    const { grant } = this;
    // At the maximum hold no renewal is due. The timer then only reports the loss, so it must not be early.
    const aheadMs = grant.isExtendable() ? ((grant.leaseMs - grant.marginMs) * 2) / 3 : -RETRY_PAUSE_MS;
    const ms = grant.loss ? 0 : Math.max(pauseMs, grant.untilLostMs() - aheadMs);
    this.timer = this.time.after(ms, () => this.renew(), "background");
  }

  private renew(): void {
    const { grant } = this;
    this.timer?.cancel();
    if (grant.loss || !this.isWanted()) return this.stop();
    this.isRenewing = true;
    this.cancelRenewal = this.backend.renew(grant, grant.untilLostMs(), (error) => {
      this.isRenewing = false;
      if (this.isStopped || error?.code === "closed") this.stop();
      else this.schedule(error ? RETRY_PAUSE_MS * (0.5 + 0.5 * Math.random()) : 0);
    });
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
