/**
 * Renews the lease of one grant in the background. None of its timers keeps the process running.
 *
 * A lock counts as lost one margin before its lease ends. With a lease of 30 s and the default margin of 10 s, that is
 * 20 s after the last renewal. The ticket's signal then tells the work to stop. The margin is the default one if the
 * caller set no work budget. This handles:
 *
 * - A leader that fails. A renewal starts after a third of those 20 s, which leaves two thirds to find the next leader.
 * - A process that stalls, and resumes inside the default margin, say 24 s after the last renewal. Nothing shows that
 *   the cluster is out of reach, so that margin applies only after a try: up to 2 s in which a renewal got no reply
 *   while the process ran. The try is counted in timer ticks, and a stall is only one tick. This is safe, because the
 *   end of the lease still ends the lock. A holder that is cut off has used up its ticks long before the margin, so it
 *   gets the signal no later. After a stall, the ticks leave the work at least half of the remaining time to stop. A
 *   holder that checks its lock inside the margin does not wait for them.
 * - An operator who releases the lock by force. A watch shows that the token is gone, and a renewal confirms it at
 *   once. The watch alone proves nothing, because a deposed leader may have answered it. Only exclusive locks are
 *   watched: n holders of a shared one would each receive n entries at every change.
 */

import { type Backend, type Cancel, WATCH_WAIT_SECONDS } from "../backend.js";
import { TicketingError } from "../errors.js";
import type { Grant } from "./grant.js";
import type { Time, Timer } from "./time.js";

/** The time for which a lock is held before it is watched. Most locks are released earlier. */
const WATCH_AFTER_MS = 1000;

/** The time between two polls of a watch. */
const WATCH_PAUSE_MS = 100;

/** The maximum pause before a renewal that failed is retried. */
const RETRY_PAUSE_MS = 200;

/** The maximum length of a try, which covers a new connection, and the number of ticks that count it. */
const TRY_MS_MAX = 2000;
const TRY_TICKS = 4;

/** The time for which {@link soon} collects its callbacks. */
const COLLECT_MS = 250;

/**
 * The shortest lease whose renewal may start through {@link soon}. The margin is at most half of the lease, and a
 * renewal is due after a third of the rest. That is a sixth of the lease at the earliest, and it must be set up by
 * then.
 */
export const SOON_LEASE_MS_MIN = 6 * COLLECT_MS;

/** For each client, the callbacks that {@link soon} has yet to call. */
const collected = new WeakMap<Backend, Set<() => void>>();

/**
 * Calls `start` within 250 ms, with one timer for all callers. Most calls of `withLock` have ended by then, and so
 * never need timers of their own.
 */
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
  /** Fires when the next renewal is due. */
  private timer: Timer | undefined;
  private watchTimer: Timer | undefined;
  /** Counts the ticks of a try. It stays set from the start of a renewal until one succeeds. */
  private tryTimer: Timer | undefined;
  /** True if the caller set no work budget. Only then does the margin wait for a try. */
  private readonly hasDefaultMargin: boolean;
  private cancelRenewal: Cancel | undefined;
  private cancelPoll: Cancel | undefined;
  /** True while a renewal is in flight. */
  private isRenewing = false;
  /** True while this grant uses one of the client's limited number of watches. */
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

  /** Sets the timer for the next renewal, at least `pauseMs` from now. */
  private schedule(pauseMs: number): void {
    const { grant } = this;
    // A renewal is due when two thirds of the time from a renewal to the lost signal are left: with a lease of 30 s and
    // a margin of 10 s, 6.7 s after the last one. At the maximum hold none is due. The timer then only reports the
    // loss, so it must not be early.
    const dueMs = grant.isExtendable()
      ? grant.remainingMs() - grant.marginMs - ((grant.leaseMs - grant.marginMs) * 2) / 3
      : grant.untilLostMs() + RETRY_PAUSE_MS;
    this.timer = this.time.after(grant.loss ? 0 : Math.max(pauseMs, dueMs), () => this.renew(), "background");
  }

  /** Sends one renewal, and schedules the next when it has succeeded or failed. */
  private renew(): void {
    const { grant } = this;
    this.timer?.cancel();
    if (grant.loss || !this.isWanted()) return this.stop();
    this.isRenewing = true;
    // The try gets at most a quarter of the time from a renewal to the margin. Suppose that this time is 20 s, and a
    // renewal that was sent after 6.7 s succeeds just before the 20 s have passed. The next margin then begins 6.7 s
    // later, a third of that time, so the next try still ends before it.
    const tryMs = Math.min(TRY_MS_MAX, (grant.leaseMs - grant.marginMs) / 4);
    if (this.hasDefaultMargin && !this.tryTimer) this.countTicks(TRY_TICKS, tryMs / TRY_TICKS);
    // Keep trying until the margin begins. After a stall it has begun already, and the renewal gets one try.
    const timeoutMs = Math.min(grant.untilLostMs(), Math.max(grant.remainingMs() - grant.marginMs, tryMs));
    this.cancelRenewal = this.backend.renew(grant, timeoutMs, (error) => {
      this.isRenewing = false;
      if (this.isStopped || error?.code === "closed") return this.stop();
      if (error) return this.schedule(RETRY_PAUSE_MS * (0.5 + 0.5 * Math.random()));
      // The server has replied, so the next renewal gets a new try.
      this.tryTimer?.cancel();
      [this.tryTimer, grant.isMarginSuspended] = [undefined, this.hasDefaultMargin];
      this.schedule(0);
    });
  }

  /** Lets the margin apply after `left` more ticks. Together they take at most half of the remaining lease. */
  private countTicks(left: number, tickMs: number): void {
    if (left === 0) return this.grant.resumeMargin();
    const ms = Math.min(tickMs, Math.floor(this.grant.remainingMs() / 2 / left));
    this.tryTimer = this.time.after(ms, () => this.countTicks(left - 1, ms), "background");
  }

  /** Starts to watch the key for a release by force, unless the client has too many watches. */
  private startWatch(): void {
    if (this.backend.spareWatches === 0) return;
    this.backend.spareWatches -= 1;
    this.isWatching = true;
    this.poll(0n);
  }

  /** Waits for the holders to differ from the version `known`, and renews at once if this token is missing. */
  private poll(known: bigint): void {
    const { key, token } = this.grant;
    this.cancelPoll = this.backend.poll(key, known, { waitSeconds: WATCH_WAIT_SECONDS }, (state) => {
      // Without the right to watch, the next renewal reports a forced release.
      if (state instanceof TicketingError) return this.stopWatch();
      const isMissing = !state.holders.some((holder) => holder.token === token);
      // A renewal in flight may have been decided before the release. So poll again with version 0, which gets an
      // immediate reply, until a new renewal can be sent.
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
