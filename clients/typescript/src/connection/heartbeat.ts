/**
 * The signs of life on a session while an acquire or a watch waits there. A ping shows the server that the client is
 * alive, and has no reply. A probe shows the client that the connection is alive. Both are driven by a tick every
 * 500 ms. This handles:
 *
 * - A frozen client, whose acquires would each block their key for a lease. Its pings stop, so the server drops them.
 * - A connection that died without a reset, as when a firewall has forgotten it. After 3 s without a byte, the session
 *   repeats its hello as a probe. A server replies to that at once, without a commit and whatever the identity's
 *   rights. After another 5 s the connection is dead. At protocol level 1, the releases of token 0 that level1.ts sends
 *   do this job.
 * - A false alarm, which would fail the calls that do not retry. Any received byte counts as a reply, so a busy server
 *   keeps its connection. The silence is counted in ticks, so a blocked event loop counts as one tick.
 *
 * The keep-alive is a separate mechanism: one newline, which servers ignore. It is for an idle connection that is
 * outdated: its node still names a leader that has been replaced. It handles:
 *
 * - A machine that was rebooted, so that the old connection would never announce that its node now leads. The machine
 *   answers the keep-alive with a reset. The keep-alive waits one tick, because a former leader may be closing the
 *   connection, and a reset could discard its refusals.
 * - A keep-alive that is never acknowledged. While it retransmits that byte, the kernel sends no TCP keep-alive probes,
 *   and keeps the dead connection for minutes, while its node may become leader. So a connection that is still
 *   outdated, silent and idle 5 s later is replaced. That is safe: it has no call to lose, and a healthy node would
 *   have announced the new leader.
 */

import { HELLO_KEY, KEEP_ALIVE, PING, releaseFrame } from "./frames.js";
import type { Time, Timer } from "../lease/time.js";

/** The time between two ticks, and so between two pings. The server drops waiters after 3 s without a byte. */
const TICK_MS = 500;

/** The quiet ticks before a probe, which takes the place of a ping: 3 s. Every probe costs the leader a write. */
const PROBE_AFTER_TICKS = 6;

/** The quiet ticks before the first probe after an idle time, during which the connection may have died: 1 s. */
const FIRST_PROBE_AFTER_TICKS = 2;

/** The ticks for which a reply is awaited: 5 s, as long as a release is tried. */
const ANSWER_TICKS = 10;

/**
 * A hello, which asks for the server's protocol level. The session need not track its reply, because a server may
 * announce its level at any time.
 */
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
  /** True while acquires wait, so that each tick sends a ping. */
  private isPinging = false;
  /** The ticks since the last byte from the server. `start` sets it ahead, so that the first probe comes sooner. */
  private quietTicks = 0;
  /** True if no byte has arrived since the connection became outdated. */
  private isSilent = false;

  constructor(
    private readonly connection: Connection,
    private readonly time: Time,
  ) {}

  /** Starts the heartbeat for an acquire. Adds a ping to `frames`, unless the session is pinging already. */
  beforeAcquire(frames: Buffer[]): void {
    if (!this.isPinging) {
      this.isPinging = true;
      frames.push(PING);
    }
    this.start();
  }

  /** Starts the ticks for a request whose reply may take long, unless they are running. */
  start(): void {
    if (this.timer) return;
    this.quietTicks = PROBE_AFTER_TICKS - FIRST_PROBE_AFTER_TICKS;
    this.timer = this.time.after(TICK_MS, () => this.tick(), "background");
  }

  /** Notes that bytes have arrived from the server. */
  received(): void {
    this.quietTicks = 0;
    this.isSilent = false;
  }

  /** The connection has become outdated. Writes a keep-alive after one tick, if the connection is idle then. */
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

  /** Counts down the ticks after a keep-alive, and has the connection replaced if it stays silent and idle. */
  private awaitByte(ticksLeft: number): void {
    if (!this.isSilent) return;
    if (ticksLeft > 0) {
      this.keepAliveTimer = this.time.after(TICK_MS, () => this.awaitByte(ticksLeft - 1), "background");
    } else if (this.connection.isIdle()) {
      this.connection.replaceIfOutdated();
    }
  }

  /** Sends the ping or probe that is due, or reports a dead connection. The ticks stop when nothing waits. */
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
