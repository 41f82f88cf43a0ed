/**
 * The signs of life in both directions of a connection on which an acquire or a watch waits. It handles:
 *
 * - A frozen client, whose acquires would each block their key for a lease. It pings, so the server can
 *   drop them.
 * - A connection that died without a reset, as when a firewall has forgotten it. Pings have no reply, so a
 *   quiet connection repeats its hello as a probe. A server answers that at once,
 *   without a commit and whatever the identity's rights. At level 1 the adapter's own probes do this job.
 * - A false alarm, which would fail the calls that do not retry. Any received byte counts as an answer, so
 *   a server with a backlog keeps its connection. The silence is counted in ticks, so a blocked event loop
 *   counts as one.
 * - An outdated connection whose machine was reset. It would never announce that its node now leads, so it
 *   gets one keep-alive, which that machine answers with a reset. Not at once: a former leader may be
 *   closing the connection, and a reset could discard its refusals.
 * - A keep-alive that is never acknowledged. The kernel then stops its own probes, and keeps the dead
 *   connection for minutes, until its node may lead again. So a connection that is still outdated, silent and
 *   idle 5 s later is replaced. That is safe: it has no call to lose, and a healthy node would have announced
 *   the new leader.
 */

import { HELLO_KEY, KEEP_ALIVE, PING, releaseFrame } from "./frames.js";
import type { Time, Timer } from "../lease/time.js";

/** The time between two ticks, and so between two pings. The server drops waiters after 3 s without a byte. */
const TICK_MS = 500;

/** The quiet ticks before a probe, which takes the place of a ping: 3 s. Every probe costs the leader a write. */
const PROBE_AFTER_TICKS = 6;

/** The same for the first request after an idle time, during which the connection may have died. */
const FIRST_PROBE_AFTER_TICKS = 2;

/** The ticks for which the answer is awaited: 5 s, as long as a release is tried. */
const ANSWER_TICKS = 10;

/** Its `H` needs no bookkeeping: a server may push one anyway. */
const PROBE = releaseFrame(0n, HELLO_KEY);

/** A session, as its heartbeat sees it. */
export interface Connection {
  readonly attempts: { readonly size: number };
  hasWatches(): boolean;
  isIdle(): boolean;
  /** Sends what is due. */
  write(): void;
  foundDead(): void;
  replaceIfOutdated(): void;
}

export class Heartbeat {
  /** The ping, probe or keep-alive that the next write begins with. */
  due: Buffer | undefined;
  private timer: Timer | undefined;
  private keepAliveTimer: Timer | undefined;
  private isPinging = false;
  private quietTicks = 0;
  /** True if no byte has arrived since the connection became outdated. */
  private isSilent = false;

  constructor(
    private readonly connection: Connection,
    private readonly time: Time,
  ) {}

  /** Appends a ping unless the session pings anyway, and starts the heartbeat. */
  beforeAcquire(frames: Buffer[]): void {
    if (!this.isPinging) {
      this.isPinging = true;
      frames.push(PING);
    }
    this.start();
  }

  /** Notes a request whose reply may take long. */
  start(): void {
    if (this.timer) return;
    this.quietTicks = PROBE_AFTER_TICKS - FIRST_PROBE_AFTER_TICKS;
    this.timer = this.time.after(TICK_MS, () => this.tick(), "background");
  }

  received(): void {
    this.quietTicks = 0;
    this.isSilent = false;
  }

  /** Writes a keep-alive after one tick, if the connection is idle then. */
  scheduleKeepAlive(): void {
    this.isSilent = true;
    this.keepAliveTimer?.cancel();
    this.keepAliveTimer = this.time.after(TICK_MS, () => this.keepAlive(), "background");
  }

  stop(): void {
    this.timer?.cancel();
    this.keepAliveTimer?.cancel();
  }

  private keepAlive(): void {
    if (!this.connection.isIdle()) return;
    this.due ??= KEEP_ALIVE;
    this.awaitByte(ANSWER_TICKS);
    this.connection.write();
  }

  private awaitByte(ticksLeft: number): void {
    if (!this.isSilent) return;
    if (ticksLeft > 0) {
      this.keepAliveTimer = this.time.after(TICK_MS, () => this.awaitByte(ticksLeft - 1), "background");
    } else if (this.connection.isIdle()) {
      this.connection.replaceIfOutdated();
    }
  }

  private tick(): void {
    const { connection } = this;
    this.timer = undefined;
    this.isPinging = connection.attempts.size > 0;
    if (connection.attempts.size === 0 && !connection.hasWatches()) return;
    this.quietTicks += 1;
    if (this.quietTicks >= PROBE_AFTER_TICKS + ANSWER_TICKS) return connection.foundDead();
    if (this.quietTicks === PROBE_AFTER_TICKS) this.due = PROBE;
    else if (this.isPinging) this.due ??= PING;
    this.timer = this.time.after(TICK_MS, () => this.tick(), "background");
    connection.write();
  }
}
