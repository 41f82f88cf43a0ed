/**
 * One connection: what was sent on it and has no answer yet.
 *
 * A lease counts from the latest moment that is surely before the grant. The server decides in the
 * order in which it answers. So if a release is answered before the grant, it was also sent before the
 * grant. While an acquire waits and no release is under way anyway, a probe is sent each second: a
 * release of token 0, which changes nothing.
 */

import { type Grant, PROBE_KEY, type ReleaseOutcome } from "./backend.js";
import { AcquireCall, type Call, type ReleaseCall } from "./calls.js";
import type { DisconnectReason } from "./errors.js";
import {
  type Reply,
  MalformedFrame,
  ReplyDecoder,
  acquireFrame,
  releaseFrame,
} from "./frames.js";
import { type ClockReading, type Time, type Timer, later } from "./time.js";

/** The interval at which a connection with waiting acquires sends a release. */
const PROBE_INTERVAL_MS = 1000;

/** The time that a server has to answer a release before the connection counts as lost. */
const RELEASE_ANSWER_MS_MAX = 6500;

/** The approximate number of bytes that are written at once. */
const WRITE_BYTES = 16 * 1024;

/** The sending end of a connection. */
export interface Link {
  /** Sends bytes, and calls {@link Session.written} when more can be sent. */
  send(bytes: Uint8Array): void;
  close(): void;
}

/** What a session tells the dispatcher. */
export interface SessionEvents {
  /** The lock table's answer to an acquire. `grant` is missing if it was not granted. */
  acquireAnswered(call: AcquireCall, answer: Grant | "timed_out" | "busy"): void;
  releaseAnswered(call: ReleaseCall, outcome: ReleaseOutcome): void;
  /** There is a grant that belongs to no request. */
  strayGrant(key: string, token: bigint): void;
  /** The first answer from the lock table came. */
  served(session: Session): void;
  /** The node announces a leader. Returns whether that may be this node. */
  leaderAnnounced(session: Session, address: string): boolean;
  /** The node refuses the session; the leader is at `address`, if it knows one. */
  refused(session: Session, address: string | undefined): void;
  /** The connection takes bytes again. */
  writable(session: Session): void;
  ended(session: Session, reason: DisconnectReason): void;
}

/** A release that was sent; without a call it is a probe. */
export interface SentRelease {
  readonly key: string;
  readonly token: bigint;
  readonly at: ClockReading;
  readonly due: number;
  readonly call: ReleaseCall | undefined;
  readonly wasTriedBefore: boolean;
}

export class Session {
  /** The acquires without an answer, by owner. */
  readonly acquires = new Map<bigint, AcquireCall>();
  /** The releases without an answer, in the order of sending. */
  readonly releases = new Set<SentRelease>();
  /** True once the lock table has answered. */
  hasServed = false;
  /** The time at which the newest answered release was sent. */
  private answered: ClockReading | undefined;
  /** True if the node may have announced itself as the leader, which it does before it serves. */
  private mayHaveLed = false;
  private isWriting = false;
  /** The reason why the connection ended, once it has. */
  endReason: DisconnectReason | undefined;
  /** The time of the newest release, or that of the first acquire after a time without any. */
  private quietSince = 0;
  private tickTimer: { readonly at: number; readonly timer: Timer } | undefined;
  private readonly decoder = new ReplyDecoder();

  /** `roundTripMs` is that of the handshake at first, then that of the newest release. */
  constructor(
    readonly index: number,
    public roundTripMs: number,
    private readonly link: Link,
    private readonly time: Time,
    private readonly events: SessionEvents,
  ) {}

  /** Sends calls from the front of `queue`, and a probe if one is due, unless bytes are on their way. */
  write(queue: Set<Call> = new Set()): void {
    const now = this.time.now();
    const isProbeDue = this.probeDue() <= now;
    if (this.isWriting || this.endReason || (queue.size === 0 && !isProbeDue)) return;
    const at = this.time.read();
    const frames: Buffer[] = [];
    if (isProbeDue) frames.push(this.releaseFrame(PROBE_KEY, 0n, undefined, now, at));
    let bytes = 0;
    for (const call of queue) {
      if (bytes >= WRITE_BYTES) break;
      // Its timer ends it in this moment.
      if (call instanceof AcquireCall && call.request.deadline <= now) continue;
      queue.delete(call);
      const frame =
        call instanceof AcquireCall
          ? this.acquireFrame(call, now, at)
          : this.releaseFrame(call.key, call.token, call, now, at);
      bytes += frame.length;
      frames.push(frame);
    }
    if (frames.length === 0) return;
    this.isWriting = true;
    this.link.send(Buffer.concat(frames));
    this.setTick();
  }

  /** The bytes of the last write are sent. */
  written(): void {
    this.isWriting = false;
    this.events.writable(this);
    this.write();
    this.setTick();
  }

  /** Bytes have arrived. */
  received(bytes: Buffer): void {
    try {
      for (const reply of this.decoder.decode(bytes)) {
        if (this.endReason) return;
        this.take(reply);
      }
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.end({ kind: "protocol", detail: error.message });
    }
  }

  /** Ends the connection. */
  end(reason: DisconnectReason): void {
    if (this.endReason) return;
    this.endReason = reason;
    this.tickTimer?.timer.cancel();
    this.link.close();
    this.events.ended(this, reason);
  }

  /** Returns whether the lock table answered a request that was sent after `at`. */
  hasAnsweredSince(at: ClockReading): boolean {
    return this.answered !== undefined && this.answered.awake > at.awake;
  }

  private acquireFrame(call: AcquireCall, now: number, at: ClockReading): Buffer {
    if (this.acquires.size === 0) this.quietSince = now;
    const wait = call.waitSeconds(now);
    call.state = "sent";
    call.sent = { session: this, at };
    call.waitEnd = now + wait * 1000;
    this.acquires.set(call.owner, call);
    return acquireFrame(wait, call.request.leaseSeconds, call.owner, call.request.key);
  }

  private releaseFrame(
    key: string,
    token: bigint,
    call: ReleaseCall | undefined,
    now: number,
    at: ClockReading,
  ): Buffer {
    const due = now + RELEASE_ANSWER_MS_MAX;
    this.releases.add({ key, token, at, due, call, wasTriedBefore: call?.wasTried ?? false });
    if (call) call.session = this;
    this.quietSince = now;
    return releaseFrame(token, key);
  }

  private take(reply: Reply): void {
    switch (reply.op) {
      case "A": {
        const call = this.takeAcquire(reply.owner, reply.key);
        if (!call?.sent) return this.events.strayGrant(reply.key, reply.token);
        const since = later(call.sent.at, this.answered);
        const { key, token } = reply;
        const grant = { key, token, leaseMs: call.request.leaseSeconds * 1000, since };
        this.events.acquireAnswered(call, grant);
        return this.served();
      }
      case "T":
      case "B": {
        const call = this.takeAcquire(reply.owner, reply.key);
        if (!call) return this.end({ kind: "protocol", detail: "an answer without a request" });
        this.events.acquireAnswered(call, reply.op === "T" ? "timed_out" : "busy");
        return this.served();
      }
      case "R":
      case "N":
        return this.takeReleased(reply);
      case "L":
        if (this.events.leaderAnnounced(this, reply.address)) this.mayHaveLed = true;
        return;
      case "M":
        this.events.refused(this, reply.address);
        return this.end({ kind: this.mayHaveLed ? "refused" : "not_leading" });
      case "E":
        return this.takeError(reply.reason);
    }
  }

  private takeError(reason: string): void {
    switch (reason) {
      case "no_leader":
        this.events.refused(this, undefined);
        return this.end({ kind: this.mayHaveLed ? "refused" : "not_leading" });
      case "not_active":
        return this.end({ kind: "refused" });
      case "auth_failed":
        return this.end({ kind: "auth" });
      case "bad_op":
      case "bad_lease":
      case "bad_key":
      case "line_too_long":
        return this.end({ kind: "protocol", detail: reason });
      default:
        // A newer server may have new reasons. They refuse nothing. Nor does "bad_request", which
        // comes when the link or this process stood still inside a frame.
        return this.end({ kind: "lost", detail: `the server said ${reason}` });
    }
  }

  private takeAcquire(owner: bigint, key: string): AcquireCall | undefined {
    const call = this.acquires.get(owner);
    if (call?.request.key !== key) return undefined;
    this.acquires.delete(owner);
    return call;
  }

  private takeReleased(reply: Reply & { readonly op: "R" | "N" }): void {
    // Answers come in the order of sending, so it is nearly always the first.
    for (const sent of this.releases) {
      if (sent.token !== reply.token || sent.key !== reply.key) continue;
      this.releases.delete(sent);
      this.answered = later(sent.at, this.answered);
      this.roundTripMs = this.time.now() - sent.at.awake;
      if (sent.call) {
        const ended = sent.wasTriedBefore ? "over" : "not_current";
        this.events.releaseAnswered(sent.call, reply.op === "R" ? "released" : ended);
      }
      this.setTick();
      return this.served();
    }
    this.end({ kind: "protocol", detail: "an answer without a request" });
  }

  private served(): void {
    if (this.hasServed) return;
    this.hasServed = true;
    this.events.served(this);
  }

  /** Returns the time at which the next probe is due, if one is needed. */
  private probeDue(): number {
    const isNeeded = this.acquires.size > 0 && this.releases.size === 0;
    return isNeeded ? this.quietSince + PROBE_INTERVAL_MS : Infinity;
  }

  /** Sets the timer for the next probe, or for the end of a server's time to answer a release. */
  private setTick(): void {
    const [oldest] = this.releases;
    // A probe whose time has come waits for the connection to take bytes.
    const at = Math.min(oldest?.due ?? Infinity, this.isWriting ? Infinity : this.probeDue());
    // A timer that is set to an earlier time is left alone.
    if (this.endReason || at === Infinity || (this.tickTimer && this.tickTimer.at <= at)) return;
    this.tickTimer?.timer.cancel();
    const timer = this.time.after(Math.max(0, at - this.time.now()), () => this.tick());
    this.tickTimer = { at, timer };
  }

  private tick(): void {
    this.tickTimer = undefined;
    const [oldest] = this.releases;
    if (oldest && oldest.due <= this.time.now()) {
      return this.end({ kind: "lost", detail: "no answer in time" });
    }
    this.write();
    this.setTick();
  }
}
