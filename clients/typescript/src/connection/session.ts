/**
 * One connection: what was sent on it and has no answer yet.
 *
 * A lease counts from the latest moment that is surely before the grant. The server decides in the
 * order in which it answers. So if a release is answered before the grant, it was also sent before the
 * grant. While an acquire waits and no release is under way anyway, a probe is sent each second: a
 * release of token 0, which changes nothing. At level 2 the grant says how long its request waited.
 *
 * The level is negotiated when the connection gets its first call. An older node that does not lead
 * refuses a hello, so one on every new connection would end each of them.
 */

import { PROBE_KEY, type ReleaseOutcome } from "../backend.js";
import { AcquireCall, type Call, QueryCall, ReleaseCall } from "../call/calls.js";
import { type DisconnectReason, TicketingError, refusalError } from "../errors.js";
import {
  HELLO_KEY,
  MalformedFrame,
  type QueryReply,
  type Reply,
  ReplyDecoder,
  WAIT_SECONDS_MAX,
  acquireFrame,
  claimedFrame,
  releaseFrame,
} from "./frames.js";
import { Grant } from "../lease/grant.js";
import { type ClockReading, type Time, type Timer, elapsed, later } from "../lease/time.js";

/** The interval at which a connection with waiting acquires sends a release. */
const PROBE_INTERVAL_MS = 1000;

/** The time that a server has to answer a request that does not wait, before the connection is lost. */
const RELEASE_ANSWER_MS_MAX = 6500;

/** The shortest silence for which a renewal closes a connection on which acquires wait. */
const SILENCE_MS_MIN = 1500;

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
  /** Returns the number for a request. */
  newOwner(): bigint;
  acquireSent(call: AcquireCall): void;
  /** The lock table's answer to an acquire. */
  acquireAnswered(call: AcquireCall, answer: Grant | TicketingError): void;
  queryAnswered(call: QueryCall, reply: QueryReply): void;
  /** The call needs level 2, and was not sent. */
  unsupported(call: AcquireCall | QueryCall): void;
  /** A renewal has no answer, so another node may lead. */
  suspect(session: Session): void;
  /** The node has shown that it leads, though another one counts as the leader. */
  foundLeading(session: Session): void;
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

interface SentQuery {
  readonly call: QueryCall;
  readonly at: ClockReading;
  readonly timers: Timer[];
}

export class Session {
  /** The protocol level; 0 while it is unknown. */
  private level = 0;
  private hasSentHello = false;
  private wasOfferedLevel1 = false;
  /** True if a probe is to be sent, whose answer shows whether the node leads. */
  private wantsProbe = false;
  private isAskedIfLeading = false;
  private replies = 0;
  /** The number of acquires of level 1 without an answer. */
  private unclaimed = 0;
  /** The renewals, withdrawals and polls without an answer, by owner. */
  readonly queries = new Map<bigint, SentQuery>();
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

  /** Sends calls from the front of the queues, and a probe if one is due, unless bytes are on their way. */
  write(...queues: Set<Call>[]): void {
    const now = this.time.now();
    const isProbeDue = this.probeDue() <= now;
    const hasCalls = queues.some((queue) => queue.size > 0);
    if (this.isWriting || this.endReason || (!hasCalls && !isProbeDue)) return;
    const at = this.time.read();
    const frames: Buffer[] = [];
    if (isProbeDue) frames.push(this.releaseFrame(PROBE_KEY, 0n, undefined, now, at));
    if (hasCalls && !this.hasSentHello) frames.push(this.releaseFrame(HELLO_KEY, 0n, undefined, now, at));
    this.wantsProbe = false;
    this.hasSentHello ||= hasCalls;
    const unsupported: (AcquireCall | QueryCall)[] = [];
    let bytes = 0;
    for (const queue of this.level === 0 ? [] : queues) {
      for (const call of queue) {
        if (bytes >= WRITE_BYTES) break;
        // Its timer ends it in this moment.
        if (call instanceof AcquireCall && call.request.deadline <= now) continue;
        queue.delete(call);
        if (!(call instanceof ReleaseCall) && this.level < levelOf(call)) {
          unsupported.push(call);
          continue;
        }
        const frame = this.frameOf(call, now, at);
        bytes += frame.length;
        frames.push(frame);
      }
    }
    if (frames.length > 0) {
      this.isWriting = true;
      this.link.send(Buffer.concat(frames));
      this.setTick();
    }
    for (const call of unsupported) this.events.unsupported(call);
  }

  /** Sends a probe. A leader answers it, and a follower names the leader. */
  askIfLeading(): void {
    if (this.releases.size > 0) return;
    this.isAskedIfLeading = this.wantsProbe = true;
    this.write();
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
    for (const { timers } of this.queries.values()) timers.forEach((timer) => timer.cancel());
    this.link.close();
    this.events.ended(this, reason);
  }

  /** Returns whether the lock table answered a request that was sent after `at`. */
  hasAnsweredSince(at: ClockReading): boolean {
    return this.answered !== undefined && this.answered.awake > at.awake;
  }

  private frameOf(call: Call, now: number, at: ClockReading): Buffer {
    if (call instanceof AcquireCall) return this.acquireFrame(call, now, at);
    if (call instanceof QueryCall) return this.queryFrame(call, at);
    return this.releaseFrame(call.key, call.token, call, now, at);
  }

  private acquireFrame(call: AcquireCall, now: number, at: ClockReading): Buffer {
    const { request, claim, owner } = call;
    const wait = call.waitSeconds(now);
    call.state = "sent";
    call.sent = { session: this, at };
    call.waitEnd = now + wait * 1000;
    call.isClaimed = this.level >= 2;
    call.outlastsFrame = request.deadline - now > WAIT_SECONDS_MAX * 1000;
    this.acquires.set(owner, call);
    this.events.acquireSent(call);
    if (call.isClaimed) {
      claim.attempt += 1;
      claim.openAttempts += 1;
      return claimedFrame(wait, owner, claim.secret, claim.attempt, request);
    }
    if (this.unclaimed === 0) this.quietSince = now;
    this.unclaimed += 1;
    return acquireFrame(wait, request.leaseSeconds, owner, request.key);
  }

  private queryFrame(call: QueryCall, at: ClockReading): Buffer {
    const { waitMs = 0, patienceMs } = call.query;
    const [owner, replies] = [this.events.newOwner(), this.replies];
    const timers: Timer[] = [];
    // A server that still answers has a backlog, which sending everything again would only make longer.
    const endIfSilentFor = (ms: number, before: number) => {
      timers[0] = this.time.after(ms, () => {
        if (this.replies === before) this.endAsSilent();
        else endIfSilentFor(RELEASE_ANSWER_MS_MAX, this.replies);
      });
    };
    endIfSilentFor(waitMs + RELEASE_ANSWER_MS_MAX, replies);
    if (patienceMs !== undefined) {
      timers.push(this.time.after(patienceMs, () => this.suspect(replies, patienceMs)));
    }
    this.queries.set(owner, { call, at, timers });
    call.session = this;
    return call.query.frame(owner);
  }

  private suspect(replies: number, patienceMs: number): void {
    this.events.suspect(this);
    // A new connection helps if only this one is dead. It would end the acquires here as unknown, so a
    // short lease does not close it under them.
    const mayClose = this.acquires.size === 0 || patienceMs >= SILENCE_MS_MIN;
    if (this.replies === replies && mayClose) this.endAsSilent();
  }

  private endAsSilent(): void {
    this.end({ kind: "lost", detail: "no answer in time" });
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
    this.replies += 1;
    if (reply.op >= "a" && this.level < 2) throw new MalformedFrame("a level that was not offered");
    switch (reply.op) {
      case "A":
      case "g":
        return this.takeGrant(reply);
      case "T":
        return this.takeRefusal(reply, new TicketingError("timeout"));
      case "B":
        return this.takeRefusal(reply, new TicketingError("busy"));
      case "b":
        if (this.acquires.has(reply.owner)) return this.takeRefusal(reply, refusalError(reply.cause));
        return this.takeQueryReply(reply);
      case "k":
      case "d":
      case "h":
        return this.takeQueryReply(reply);
      case "H":
        return this.takeLevel(reply.level);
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

  private takeLevel(level: number): void {
    if (!this.hasSentHello) throw new MalformedFrame("an answer without a request");
    const hello = this.takeRelease(0n, HELLO_KEY);
    if (hello?.call) this.events.releaseAnswered(hello.call, "not_current");
    if (level >= 2 || this.hasServed) return this.setLevel(Math.min(level, 2));
    // A follower may lag behind the leader, whose level alone counts. Only a leader answers a probe.
    this.wasOfferedLevel1 = this.wantsProbe = true;
    this.write();
  }

  private setLevel(level: number): void {
    if (level <= this.level) return;
    this.level = level;
    this.events.writable(this);
  }

  private takeGrant(reply: Reply & { readonly op: "A" | "g" }): void {
    const { key, token } = reply;
    const call = this.takeAcquire(reply.owner, key);
    if (!call?.sent) return this.events.strayGrant(key, token);
    const leaseMs = call.request.leaseSeconds * 1000;
    const { at } = call.sent;
    const term =
      reply.op === "g"
        ? { since: at, ms: leaseMs + Math.min(reply.waitedMs, elapsed(at, this.time.read())) }
        : { since: later(at, this.answered), ms: leaseMs };
    const claim = call.isClaimed ? call.claim : undefined;
    this.events.acquireAnswered(call, new Grant(key, token, leaseMs, term, this.time, claim));
    this.served();
  }

  private takeRefusal(reply: { readonly owner: bigint; readonly key: string }, error: TicketingError): void {
    const call = this.takeAcquire(reply.owner, reply.key);
    if (!call) throw new MalformedFrame("an answer without a request");
    this.events.acquireAnswered(call, error);
    this.served();
  }

  private takeQueryReply(reply: QueryReply): void {
    const sent = this.queries.get(reply.owner);
    if (sent?.call.query.key !== reply.key || (reply.op !== "b" && reply.op !== sent.call.query.op)) {
      throw new MalformedFrame("an answer without a request");
    }
    this.queries.delete(reply.owner);
    for (const timer of sent.timers) timer.cancel();
    sent.call.query.replied?.(reply, sent.at);
    this.events.queryAnswered(sent.call, reply);
    this.served();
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
      case "bad_limit":
      case "bad_claim":
      case "bad_label":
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
    if (!call.isClaimed) this.unclaimed -= 1;
    return call;
  }

  private takeReleased(reply: Reply & { readonly op: "R" | "N" }): void {
    const sent = this.takeRelease(reply.token, reply.key);
    if (!sent) throw new MalformedFrame("an answer without a request");
    this.answered = later(sent.at, this.answered);
    if (sent.call) {
      const ended = sent.wasTriedBefore ? "over" : "not_current";
      this.events.releaseAnswered(sent.call, reply.op === "R" ? "released" : ended);
    }
    this.setTick();
    this.served();
    if (this.wasOfferedLevel1 || sent.key === HELLO_KEY) this.setLevel(1);
    if (this.isAskedIfLeading && !this.endReason) this.events.foundLeading(this);
    this.isAskedIfLeading = false;
  }

  private takeRelease(token: bigint, key: string): SentRelease | undefined {
    // Answers come in the order of sending, so it is nearly always the first.
    for (const sent of this.releases) {
      if (sent.token !== token || sent.key !== key) continue;
      this.releases.delete(sent);
      this.roundTripMs = this.time.now() - sent.at.awake;
      return sent;
    }
    return undefined;
  }

  private served(): void {
    if (this.hasServed) return;
    this.hasServed = true;
    this.events.served(this);
  }

  /** Returns the time at which the next probe is due, if one is needed. */
  private probeDue(): number {
    if (this.wantsProbe) return -Infinity;
    const isNeeded = this.unclaimed > 0 && this.releases.size === 0;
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
    if (oldest && oldest.due <= this.time.now()) return this.endAsSilent();
    this.write();
    this.setTick();
  }
}

/** Returns the level without which a call is not sent. */
function levelOf(call: AcquireCall | QueryCall): number {
  return call instanceof QueryCall || call.request.renews || call.request.limit > 1 ? 2 : 1;
}
