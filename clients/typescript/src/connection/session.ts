/**
 * One connection: what was sent on it and has no answer yet.
 *
 * A lease counts from before its request was sent, plus the time that the grant reports as waited.
 *
 * A cluster's leader announces itself before it decides an acquire. So a grant or a `T` without any announcement
 * proves a single server, which is an error if the client has other addresses: they would each grant the same lock.
 *
 * The level is negotiated when the connection gets its first call. A node of level 1 that does not lead
 * refuses a hello, so one on every new connection would end each of them.
 */

import { DETAILS, LEADER_CHECK_KEY, type ReleaseOutcome } from "../backend.js";
import { AcquireAttempt, type Call, QueryCall, type ReleaseCall } from "../call/calls.js";
import { type DisconnectReason, TicketingError, isRefusal, namedRefusal, refusalError } from "../errors.js";
import {
  HELLO_KEY,
  LEVEL,
  MalformedFrame,
  type QueryReply,
  type Reply,
  ReplyDecoder,
  WAIT_SECONDS_MAX,
  claimedFrame,
  numberOf,
  releaseFrame,
  withAttributes,
  withdrawFrame,
} from "./frames.js";
import { Heartbeat } from "./heartbeat.js";
import { Adapter } from "../level1.js";
import { Grant } from "../lease/grant.js";
import { type ClockReading, type Time, type Timer, elapsed } from "../lease/time.js";

/** The time that a server has to answer a request that does not wait, before the connection is lost. */
const REPLY_TIMEOUT_MS = 6500;

/** The shortest silence for which a renewal closes a connection on which acquires wait. */
const SILENCE_MS_MIN = 1500;

/** The approximate number of bytes that are written at once. */
const WRITE_BYTES = 16 * 1024;

/** The sending end of a connection. */
export interface Link {
  /** Sends bytes, and calls {@link Session.written} when more can be sent. */
  send(bytes: Uint8Array): void;
  /** A reset discards any bytes that have not been delivered. */
  close(how: "orderly" | "reset"): void;
}

/** What a session tells the dispatcher. */
export interface SessionEvents {
  /** Returns the number for a request. */
  newOwner(): bigint;
  attemptSent(attempt: AcquireAttempt): void;
  /** The lock table's answer to an acquire. */
  attemptAnswered(attempt: AcquireAttempt, answer: Grant | TicketingError): void;
  queryAnswered(call: QueryCall, reply: QueryReply): void;
  /** The server dropped a queued acquire, because the connection was silent. */
  attemptDropped(attempt: AcquireAttempt): void;
  querySent(call: QueryCall): void;
  /** The node is too old for the call, which was not sent. */
  unsupported(call: Call): void;
  /** A renewal has no answer, so another node may lead. */
  renewalOverdue(session: Session): void;
  /** Replaces a connection whose probe got no answer. */
  foundDead(session: Session): void;
  isOutdated(session: Session): boolean;
  /** The node has shown that it leads, though another one counts as the leader. */
  foundLeading(session: Session): void;
  releaseAnswered(call: ReleaseCall, outcome: ReleaseOutcome): void;
  /** There is a grant that belongs to no request. */
  releaseStrayGrant(key: string, token: bigint): void;
  /** The first answer from the lock table came. */
  served(session: Session): void;
  /** Returns the error for an acquire that a single server has decided, unless the client may use one. */
  singleServerError(session: Session): TicketingError | undefined;
  /** The node announces a leader. Returns whether that may be this node. */
  leaderAnnounced(session: Session, address: string): boolean;
  /** The node refuses the session; the leader is at `address`, if it knows one. */
  refused(session: Session, address: string | undefined): void;
  /** The connection takes bytes again. */
  writable(): void;
  ended(session: Session, reason: DisconnectReason): void;
}

/** A release that was sent; without a call it is a hello, a check of the leader, or for a single server's grant. */
export interface SentRelease {
  readonly key: string;
  readonly token: bigint;
  readonly at: ClockReading;
  readonly due: number;
  readonly call: ReleaseCall | undefined;
  readonly wasTriedBefore: boolean;
  /** The number of the request, if it was sent with a claim. */
  readonly owner: bigint | undefined;
}

interface SentQuery {
  readonly call: QueryCall;
  readonly at: ClockReading;
  readonly timers: Timer[];
}

export class Session {
  /** The protocol level in use: 1 or {@link LEVEL}, and 0 while it is unknown. */
  level = 0;
  private hasSentHello = false;
  private wasOfferedLess = false;
  /** True if a release of token 0 is to be sent, whose answer shows whether the node leads. */
  private wantsCheck = false;
  private isAskedIfLeading = false;
  readonly heartbeat: Heartbeat;
  /** The number of replies so far. */
  replies = 0;
  private readonly level1: Adapter;
  /** The releases that were sent with a claim, by owner. They are in `releases` too. */
  private readonly claimedReleases = new Map<bigint, SentRelease>();
  /** The renewals, withdrawals and polls without an answer, by owner. */
  readonly queries = new Map<bigint, SentQuery>();
  /** The acquires without an answer, by owner. */
  readonly attempts = new Map<bigint, AcquireAttempt>();
  /** The releases without an answer, in the order of sending. */
  readonly releases = new Set<SentRelease>();
  /** True once the lock table has answered. */
  hasServed = false;
  /** The time at which the newest answered release was sent. */
  answeredSentAt: ClockReading | undefined;
  /** True if the node may have announced itself as the leader, which it does before it serves. */
  private mayHaveLed = false;
  private hasAnnounced = false;
  private isWriting = false;
  /** The reason why the connection ended, once it has. */
  endReason: DisconnectReason | undefined;
  private releaseTimer: Timer | undefined;
  private readonly decoder = new ReplyDecoder();

  /** `roundTripMs` is that of the handshake at first, then that of the newest release. */
  constructor(
    readonly index: number,
    public roundTripMs: number,
    private readonly link: Link,
    private readonly time: Time,
    private readonly events: SessionEvents,
  ) {
    this.level1 = new Adapter(this, time, (key, token) => events.releaseStrayGrant(key, token));
    this.heartbeat = new Heartbeat(this, time);
  }

  /** Sends calls from the front of the queues, and a ping or a check if one is due, unless bytes are on their way. */
  write(...queues: Set<Call>[]): void {
    const hasCalls = queues.some((queue) => queue.size > 0);
    const { heartbeat } = this;
    if (this.isWriting || this.endReason || !(hasCalls || this.wantsCheck || heartbeat.due)) return;
    const [now, at] = [this.time.now(), this.time.read()];
    const frames: Buffer[] = heartbeat.due ? [heartbeat.due] : [];
    if (this.wantsCheck) frames.push(this.releaseFrame(LEADER_CHECK_KEY, 0n, undefined, now, at));
    if (hasCalls && !this.hasSentHello) frames.push(this.releaseFrame(HELLO_KEY, 0n, undefined, now, at));
    [this.wantsCheck, heartbeat.due] = [false, undefined];
    this.hasSentHello ||= hasCalls;
    const unsupported: Call[] = [];
    let bytes = 0;
    for (const queue of this.level === 0 ? [] : queues) {
      for (const call of queue) {
        if (bytes >= WRITE_BYTES) break;
        // Its timer ends it in this moment.
        if (call instanceof AcquireAttempt && call.request.deadline <= now) continue;
        queue.delete(call);
        if (this.level1.refuses(call)) {
          unsupported.push(call);
          continue;
        }
        if (call instanceof AcquireAttempt && !this.level1.isNeeded) heartbeat.beforeAcquire(frames);
        else if (call instanceof QueryCall && call.query.op === "h") heartbeat.start();
        const frame = this.frameOf(call, now, at);
        bytes += frame.length;
        frames.push(frame);
      }
    }
    if (frames.length > 0) {
      this.isWriting = true;
      this.link.send(Buffer.concat(frames));
      this.startReleaseTimer();
    }
    for (const call of unsupported) this.events.unsupported(call);
  }

  /** Moves the client here if this node leads. A follower names the leader. */
  askIfLeading(): void {
    this.isAskedIfLeading ||= this.releases.size === 0;
    this.checkLeader();
  }

  checkLeader(): void {
    this.wantsCheck ||= this.releases.size === 0;
    this.write();
  }

  hasWatches(): boolean {
    return this.hasQuery(({ query }) => query.op === "h");
  }

  /** Ends the connection if this query is unanswered on it. */
  endIfCarrying(call: QueryCall): void {
    if (this.hasQuery((each) => each === call)) this.endAsSilent();
  }

  private hasQuery(matches: (call: QueryCall) => boolean | undefined): boolean {
    for (const { call } of this.queries.values()) if (matches(call)) return true;
    return false;
  }

  isIdle(): boolean {
    return this.attempts.size + this.queries.size + this.releases.size === 0;
  }

  foundDead(): void {
    this.events.foundDead(this);
  }

  replaceIfOutdated(): void {
    // Only this one: the others work, and a name server may have failed with the leader.
    if (this.events.isOutdated(this)) this.end({ kind: "replaced", detail: "no answer in time" });
  }

  /** The bytes of the last write are sent. */
  written(): void {
    this.isWriting = false;
    this.events.writable();
    this.write();
  }

  /** Bytes have arrived. */
  received(bytes: Buffer): void {
    this.heartbeat.received();
    try {
      for (const reply of this.decoder.decode(bytes)) {
        if (this.endReason) return;
        if (reply.op >= "a" && this.level < LEVEL) throw new MalformedFrame("a level that was not offered");
        this.handleReply(this.level1.translate(reply));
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
    this.releaseTimer?.cancel();
    this.heartbeat.stop();
    this.level1.end();
    for (const { timers } of this.queries.values()) for (const timer of timers) timer.cancel();
    // After a plain close the kernel keeps sending. That is useful for a release, but an acquire could be granted
    // after an outage, when its call has ended, and a release by name could arrive after the name has acquired again.
    const mustDiscard = this.attempts.size > 0 || this.hasQuery(({ query }) => query.mustNotBeLate);
    const isRefused = isRefusal(reason) || reason.kind === "auth";
    this.link.close(mustDiscard && !isRefused ? "reset" : "orderly");
    this.events.ended(this, reason);
  }

  /** Returns whether the lock table answered a request that was sent after `at`. */
  hasAnsweredSince(at: ClockReading): boolean {
    return this.answeredSentAt !== undefined && this.answeredSentAt.awake > at.awake;
  }

  private frameOf(call: Call, now: number, at: ClockReading): Buffer {
    if (call instanceof AcquireAttempt) return this.acquireFrame(call, now, at);
    if (call instanceof QueryCall) return this.queryFrame(call, at);
    return this.releaseFrame(call.key, call.token, call, now, at);
  }

  private acquireFrame(attempt: AcquireAttempt, now: number, at: ClockReading): Buffer {
    const { request, claim, owner } = attempt;
    const wait = attempt.waitSeconds(now);
    attempt.state = "sent";
    attempt.sent = { session: this, at };
    attempt.waitEnd = now + wait * 1000;
    attempt.outlastsFrame = request.deadline - now > WAIT_SECONDS_MAX * 1000;
    this.attempts.set(owner, attempt);
    let frame: Buffer;
    if (this.level1.isNeeded) {
      frame = this.level1.acquire(attempt, wait, at);
    } else {
      attempt.sentUnder = claim;
      claim.attemptNumber += 1;
      claim.openAttempts += 1;
      frame = claimedFrame(wait, owner, claim.secret, claim.attemptNumber, request);
      if (request.limit > 1) frame = withAttributes(frame, DETAILS);
    }
    this.events.attemptSent(attempt);
    return frame;
  }

  private queryFrame(call: QueryCall, at: ClockReading): Buffer {
    const { waitMs = 0, patienceMs } = call.query;
    const [owner, replies] = [this.events.newOwner(), this.replies];
    const timers: Timer[] = [];
    // A server that still answers has a backlog, which sending everything again would only make longer.
    const endIfSilentFor = (ms: number, before: number) => {
      timers[0] = this.time.after(ms, () => {
        if (this.replies === before) this.endAsSilent();
        else endIfSilentFor(REPLY_TIMEOUT_MS, this.replies);
      });
    };
    endIfSilentFor(waitMs + REPLY_TIMEOUT_MS, replies);
    if (patienceMs !== undefined) {
      timers.push(this.time.after(patienceMs, () => this.renewalOverdue(replies, patienceMs)));
    }
    this.queries.set(owner, { call, at, timers });
    call.session = this;
    this.events.querySent(call);
    return call.query.frame(owner, this.hasServed);
  }

  private renewalOverdue(replies: number, patienceMs: number): void {
    this.events.renewalOverdue(this);
    // A new connection helps if only this one is dead. It would end the acquires here as unknown, so a
    // short lease does not close it under them.
    const mayClose = this.attempts.size === 0 || patienceMs >= SILENCE_MS_MIN;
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
    grant = call?.grant,
  ): Buffer {
    const due = now + REPLY_TIMEOUT_MS;
    const claim = grant?.claim.isStored && !this.level1.isNeeded ? grant.claim : undefined;
    const owner = claim && this.events.newOwner();
    const sent = { key, token, at, due, call, owner, wasTriedBefore: call?.wasTried ?? false };
    this.releases.add(sent);
    if (call) call.session = this;
    if (!claim || owner === undefined) return releaseFrame(token, key);
    this.claimedReleases.set(owner, sent);
    return withdrawFrame(owner, token, claim.secret, key);
  }

  private handleReply(reply: Reply): void {
    // A node whose lock table is stuck still answers probes, so they must not count as progress.
    if (reply.op !== "H" || this.level === 0) this.replies += 1;
    switch (reply.op) {
      case "g":
        return this.handleGrant(reply);
      case "T":
        return this.handleRefusal(reply, this.singleServerError() ?? new TicketingError("timeout"));
      case "b": {
        if (!this.attempts.has(reply.owner)) return this.handleQueryReply(reply);
        const error = reply.cause === "silent" ? undefined : refusalError(reply.cause);
        return this.handleRefusal(reply, namedRefusal(reply.attributes) ?? error);
      }
      case "k":
      case "d":
      case "h":
      case "S":
      case "U":
        return this.handleQueryReply(reply);
      case "H":
        return this.handleLevel(reply.level);
      case "R":
      case "N":
        return this.handleReleaseReply(this.findRelease(reply.token, reply.key), reply.op === "R");
      case "L":
        this.hasAnnounced = true;
        if (this.events.leaderAnnounced(this, reply.address)) this.mayHaveLed = true;
        return;
      case "M":
        this.events.refused(this, reply.address);
        return this.end({ kind: this.mayHaveLed ? "refused" : "not_leading" });
      case "E":
        return this.handleError(reply.reason);
    }
  }

  private handleLevel(level: number): void {
    if (!this.hasSentHello) throw new MalformedFrame("an answer without a request");
    const hello = this.findRelease(0n, HELLO_KEY);
    if (hello) this.removeRelease(hello);
    if (hello?.call) this.events.releaseAnswered(hello.call, "not_current");
    if (level >= LEVEL) return this.setLevel(LEVEL);
    if (this.hasServed) return this.setLevel(1);
    // A follower may lag behind the leader, whose level alone counts and which alone answers a release.
    this.wasOfferedLess = true;
    this.checkLeader();
  }

  private setLevel(level: number): void {
    if (level <= this.level) return;
    this.level = level;
    this.events.writable();
  }

  private handleGrant(reply: Reply & { readonly op: "g" }): void {
    const { key, token } = reply;
    const attempt = this.removeAttempt(reply.owner, key);
    if (!attempt?.sent) return this.events.releaseStrayGrant(key, token);
    const leaseMs = attempt.request.leaseSeconds * 1000;
    const { at } = attempt.sent;
    const term = { since: at, ms: leaseMs + Math.min(reply.waitedMs, elapsed(at, this.time.read())) };
    const grant = new Grant(attempt.sentUnder, token, leaseMs, term, this.time);
    // An exclusive request does not ask for its slot.
    if (grant.claim.isStored) grant.slot = attempt.request.limit === 1 ? 0 : numberOf(reply.attributes?.slot);
    const error = this.singleServerError();
    // Here, because no other address knows this grant.
    if (error) this.giveBack(grant);
    this.events.attemptAnswered(attempt, error ?? grant);
    this.markServed();
  }

  private singleServerError(): TicketingError | undefined {
    return this.hasAnnounced ? undefined : this.events.singleServerError(this);
  }

  /** Writes at once, because the error of its call may end the program. */
  private giveBack(grant: Grant): void {
    const { key, token } = grant;
    this.isWriting = true;
    this.link.send(this.releaseFrame(key, token, undefined, this.time.now(), this.time.read(), grant));
    this.startReleaseTimer();
  }

  /** Without an error the acquire was dropped as silent. */
  private handleRefusal(reply: { readonly owner: bigint; readonly key: string }, error?: TicketingError): void {
    const attempt = this.removeAttempt(reply.owner, reply.key);
    if (!attempt) throw new MalformedFrame("an answer without a request");
    if (error) this.events.attemptAnswered(attempt, error);
    else this.events.attemptDropped(attempt);
    this.markServed();
  }

  private handleQueryReply(reply: QueryReply): void {
    const release = this.claimedReleases.get(reply.owner);
    if (release?.key === reply.key && (reply.op === "d" || reply.op === "b")) {
      return this.handleReleaseReply(release, reply.op === "d" && reply.isReleased);
    }
    const sent = this.queries.get(reply.owner);
    if (sent?.call.query.key !== reply.key || (reply.op !== "b" && reply.op !== sent.call.query.op)) {
      throw new MalformedFrame("an answer without a request");
    }
    this.queries.delete(reply.owner);
    for (const timer of sent.timers) timer.cancel();
    sent.call.query.replied?.(reply, sent.at);
    this.events.queryAnswered(sent.call, reply);
    this.markServed();
  }

  private handleError(reason: string): void {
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
      case "bad_holder":
        return this.end({ kind: "protocol", detail: reason });
      default:
        // A newer server may have new reasons. They refuse nothing. Nor does "bad_request", which
        // comes when the link or this process stood still inside a frame.
        return this.end({ kind: "lost", detail: `the server said ${reason}` });
    }
  }

  private removeAttempt(owner: bigint, key: string): AcquireAttempt | undefined {
    const attempt = this.attempts.get(owner);
    if (attempt?.request.key !== key) return undefined;
    this.attempts.delete(owner);
    return attempt;
  }

  private handleReleaseReply(sent: SentRelease | undefined, isReleased: boolean): void {
    if (!sent) throw new MalformedFrame("an answer without a request");
    this.removeRelease(sent);
    if (!this.hasAnsweredSince(sent.at)) this.answeredSentAt = sent.at;
    if (sent.call) {
      const ended = sent.wasTriedBefore ? "over" : "not_current";
      this.events.releaseAnswered(sent.call, isReleased ? "released" : ended);
    }
    this.markServed();
    // A leader that knows only level 1 answers the hello like any release.
    if (this.wasOfferedLess || sent.key === HELLO_KEY) this.setLevel(1);
    if (this.isAskedIfLeading && !this.endReason) this.events.foundLeading(this);
    this.isAskedIfLeading = false;
  }

  private findRelease(token: bigint, key: string): SentRelease | undefined {
    // Answers come in the order of sending, so it is nearly always the first.
    for (const sent of this.releases) {
      if (sent.token === token && sent.key === key && sent.owner === undefined) return sent;
    }
    return undefined;
  }

  private removeRelease(sent: SentRelease): void {
    this.releases.delete(sent);
    if (sent.owner !== undefined) this.claimedReleases.delete(sent.owner);
    this.roundTripMs = this.time.now() - sent.at.awake;
  }

  private markServed(): void {
    if (this.hasServed) return;
    this.hasServed = true;
    this.events.served(this);
  }

  /** Ends the connection when the oldest release is overdue. One timer serves all of them. */
  private startReleaseTimer(): void {
    if (this.endReason || this.releaseTimer) return;
    const [oldest] = this.releases;
    if (!oldest) return;
    const ms = oldest.due - this.time.now();
    this.releaseTimer = this.time.after(Math.max(0, ms), () => {
      this.releaseTimer = undefined;
      if (this.releases.has(oldest)) this.endAsSilent();
      else this.startReleaseTimer();
    });
  }
}
