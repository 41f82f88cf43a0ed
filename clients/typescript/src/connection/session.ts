/**
 * One authenticated connection, with the requests on it that have no reply yet.
 *
 * The dispatcher passes its queues to `write`. The session encodes the requests, matches each reply to its request, and
 * reports the result through `SessionEvents`. There are three kinds of request: attempts of acquires, releases, and
 * queries, such as renewals and polls. Most replies repeat the request's id, which is called its owner.
 *
 * A release of token 0 changes nothing, so the session uses it for two questions of its own:
 *
 * - The hello asks for the protocol level. It is not sent until the connection gets its first call. A node of level 1
 *   that does not lead refuses a hello, so one on every new connection would end each of them.
 * - The leader check shows whether the node leads, because only a leader replies to it. Any other node refuses the
 *   session.
 *
 * A cluster's leader announces itself before it decides an acquire. So a grant or a timeout without any announcement
 * proves a single server, which is an error if the client has other addresses: they would each grant the same lock.
 *
 * The level is the version of the protocol. From level 4 on, this client sends claims: secrets by which a server
 * recognizes the attempts and the grant of one call. Below that, `level1` adapts the requests and replies.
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

/** The time that a server has to reply to a request that does not wait. Then the connection counts as lost. */
const REPLY_TIMEOUT_MS = 6500;

/** The shortest silence after which an overdue renewal closes a connection on which acquires wait. */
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

/** What a session reports to the dispatcher. */
export interface SessionEvents {
  /** Returns the id for a new request. */
  newOwner(): bigint;
  attemptSent(attempt: AcquireAttempt): void;
  /** The leader has granted or refused an attempt. */
  attemptAnswered(attempt: AcquireAttempt, answer: Grant | TicketingError): void;
  queryAnswered(call: QueryCall, reply: QueryReply): void;
  /** The server dropped a queued acquire, because the connection was silent. */
  attemptDropped(attempt: AcquireAttempt): void;
  querySent(call: QueryCall): void;
  /** The node is too old for the call, which was not sent. */
  unsupported(call: Call): void;
  /** A renewal is overdue, so another node may lead. */
  renewalOverdue(session: Session): void;
  /** The connection stayed silent after the heartbeat had repeated the hello as a probe, and must be replaced. */
  foundDead(session: Session): void;
  /** Returns whether the node still names a leader that another node has reported as replaced. */
  isOutdated(session: Session): boolean;
  /** The node has shown that it leads, though another one counts as the leader. */
  foundLeading(session: Session): void;
  releaseAnswered(call: ReleaseCall, outcome: ReleaseOutcome): void;
  /** Releases a grant that no caller will receive. */
  releaseStrayGrant(key: string, token: bigint): void;
  /** The node has replied as the leader for the first time on this session. */
  served(session: Session): void;
  /** Returns the error for an acquire that a single server has decided, unless the client may use one. */
  singleServerError(session: Session): TicketingError | undefined;
  /** The node announces a leader. Returns whether that may be this node. */
  leaderAnnounced(session: Session, address: string): boolean;
  /** The node refuses the session; the leader is at `address`, if it knows one. */
  refused(session: Session, address: string | undefined): void;
  /** The session can accept more requests. */
  writable(): void;
  ended(session: Session, reason: DisconnectReason): void;
}

/** A release that was sent, and has no reply yet. */
export interface SentRelease {
  readonly key: string;
  readonly token: bigint;
  /** The time just before it was sent. */
  readonly at: ClockReading;
  /** The time at which its reply is overdue. */
  readonly due: number;
  /** Is missing for the session's own releases: a hello, a leader check, or giving back a single server's grant. */
  readonly call: ReleaseCall | undefined;
  /** True if an earlier try may have ended the grant. */
  readonly wasTriedBefore: boolean;
  /** The id of the request, if it was sent with a claim. Otherwise the reply is matched by key and token. */
  readonly owner: bigint | undefined;
}

/** A query that was sent after `at`, with the timers that notice a missing reply. */
interface SentQuery {
  readonly call: QueryCall;
  readonly at: ClockReading;
  readonly timers: Timer[];
}

export class Session {
  /** The protocol level in use: 1 or {@link LEVEL}, and 0 while it is unknown. */
  level = 0;
  private hasSentHello = false;
  /** True if the node has offered a level below ours. That counts only once the node has shown that it leads. */
  private wasOfferedLess = false;
  /** True if the next write is to include a leader check. */
  private wantsCheck = false;
  /** True if the next reply to a release is to make this node the client's leader. */
  private isAskedIfLeading = false;
  readonly heartbeat: Heartbeat;
  /** The number of replies so far. Timers compare it to notice a silent server. */
  replies = 0;
  private readonly level1: Adapter;
  /** The releases that were sent with a claim, by owner. They are in `releases` too. */
  private readonly claimedReleases = new Map<bigint, SentRelease>();
  /** The queries without a reply, by owner. */
  readonly queries = new Map<bigint, SentQuery>();
  /** The attempts without a reply, by owner. */
  readonly attempts = new Map<bigint, AcquireAttempt>();
  /** The releases without a reply, in the order of sending. */
  readonly releases = new Set<SentRelease>();
  /** True once the node has given a reply that only a leader gives. */
  hasServed = false;
  /** The time at which the newest release that has a reply was sent. */
  answeredSentAt: ClockReading | undefined;
  /**
   * True if the node may have announced itself as the leader, which it does before it serves. If it has not, and
   * then refuses the session as a follower, it has executed none of the releases and queries. `not_active` does not
   * prove that, because a single server serves without an announcement.
   */
  private mayHaveLed = false;
  /** True once the node has announced any leader, which shows that it belongs to a cluster. */
  private hasAnnounced = false;
  /** True until the socket has accepted the last write. Meanwhile requests collect in the dispatcher's queues. */
  private isWriting = false;
  /** The reason why the connection ended, once it has. */
  endReason: DisconnectReason | undefined;
  private releaseTimer: Timer | undefined;
  private readonly decoder = new ReplyDecoder();

  /** `index` is the node's number in the routes. `roundTripMs` is that of the handshake, then of the newest release. */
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

  /**
   * Removes requests from the front of the queues, and sends them in one write, together with any ping, leader check or
   * hello that is due. Does nothing while an earlier write is in progress.
   */
  write(...queues: Set<Call>[]): void {
    const hasCalls = queues.some((queue) => queue.size > 0);
    const { heartbeat } = this;
    // Continue only if the connection is open and free, and there is something to send.
    if (this.isWriting || this.endReason || !(hasCalls || this.wantsCheck || heartbeat.due)) return;
    const [now, at] = [this.time.now(), this.time.read()];
    const frames: Buffer[] = heartbeat.due ? [heartbeat.due] : [];
    if (this.wantsCheck) frames.push(this.releaseFrame(LEADER_CHECK_KEY, 0n, undefined, now, at));
    if (hasCalls && !this.hasSentHello) frames.push(this.releaseFrame(HELLO_KEY, 0n, undefined, now, at));
    [this.wantsCheck, heartbeat.due] = [false, undefined];
    this.hasSentHello ||= hasCalls;
    const unsupported: Call[] = [];
    let bytes = 0;
    // The encoding depends on the level, so requests stay queued until the hello has its reply.
    for (const queue of this.level === 0 ? [] : queues) {
      for (const call of queue) {
        if (bytes >= WRITE_BYTES) break;
        // This attempt's wait has expired, and its timer is about to fail it.
        if (call instanceof AcquireAttempt && call.request.deadline <= now) continue;
        queue.delete(call);
        if (this.level1.refuses(call)) {
          unsupported.push(call);
          continue;
        }
        // Acquires and the polls of watches (op "h") may wait long for their replies, so they need the heartbeat.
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
    // This comes after the write, because failing a call can start another one.
    for (const call of unsupported) this.events.unsupported(call);
  }

  /**
   * Like `checkLeader`, but a reply also counts as the node's announcement that it leads, so the client moves here. It
   * is for a node that may lead although the client sends its requests elsewhere. A follower refuses the session
   * instead, and names the leader if it knows one. While a release is in flight, this asks nothing.
   */
  askIfLeading(): void {
    this.isAskedIfLeading ||= this.releases.size === 0;
    this.checkLeader();
  }

  /**
   * Sends a leader check, unless a release is in flight, whose reply shows the same. Level 1 needs that reply to
   * confirm the level and to count leases. Unlike `askIfLeading`, this does not make the reply count as an
   * announcement.
   */
  checkLeader(): void {
    this.wantsCheck ||= this.releases.size === 0;
    this.write();
  }

  /** Returns whether the poll of a watch is waiting for its reply. */
  hasWatches(): boolean {
    return this.hasQuery(({ query }) => query.op === "h");
  }

  /** Ends the connection if this query has no reply on it yet. */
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

  /** Ends a connection that stayed silent after a keep-alive, if its node still names a former leader. */
  replaceIfOutdated(): void {
    // Unlike `foundDead`, leave the other connections alone. They work, and if the former leader's machine also ran the
    // name server, the client could not dial them again.
    if (this.events.isOutdated(this)) this.end({ kind: "replaced", detail: "no answer in time" });
  }

  /** Continues to write, now that the socket has accepted the last write. */
  written(): void {
    this.isWriting = false;
    this.events.writable();
    this.write();
  }

  /** Handles bytes from the server. A malformed frame ends the session. */
  received(bytes: Buffer): void {
    this.heartbeat.received();
    try {
      for (const reply of this.decoder.decode(bytes)) {
        if (this.endReason) return;
        // Ops in lower case belong to the levels above 1.
        if (reply.op >= "a" && this.level < LEVEL) throw new MalformedFrame("a level that was not offered");
        this.handleReply(this.level1.translate(reply));
      }
    } catch (error) {
      if (!(error instanceof MalformedFrame)) throw error;
      this.end({ kind: "protocol", detail: error.message });
    }
  }

  /** Closes the connection, and leaves its unanswered requests to the dispatcher. */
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
    // A server that has refused the session grants nothing more on it, so a plain close will do.
    const isRefused = isRefusal(reason) || reason.kind === "auth";
    this.link.close(mustDiscard && !isRefused ? "reset" : "orderly");
    this.events.ended(this, reason);
  }

  /** Returns whether the node has replied to a release that was sent after `at`. */
  hasAnsweredSince(at: ClockReading): boolean {
    return this.answeredSentAt !== undefined && this.answeredSentAt.awake > at.awake;
  }

  /**
   * Encodes a request, and registers it as sent. `now` is the time for deadlines, and `at` is the same moment on the
   * clocks that count leases.
   */
  private frameOf(call: Call, now: number, at: ClockReading): Buffer {
    if (call instanceof AcquireAttempt) return this.acquireFrame(call, now, at);
    if (call instanceof QueryCall) return this.queryFrame(call, at);
    return this.releaseFrame(call.key, call.token, call, now, at);
  }

  /** Encodes an attempt, and counts it as open: from now on it may hold the key. */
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
      // Each holder of a shared lock or a permit has a number, its slot. The grant reports it only if the request asks
      // for details.
      if (request.limit > 1) frame = withAttributes(frame, DETAILS);
    }
    this.events.attemptSent(attempt);
    return frame;
  }

  /** Encodes and registers a query, and starts the timers that notice a missing reply. */
  private queryFrame(call: QueryCall, at: ClockReading): Buffer {
    const { waitMs = 0, patienceMs } = call.query;
    const [owner, replies] = [this.events.newOwner(), this.replies];
    const timers: Timer[] = [];
    // A server that replies to other requests is only busy, and sending everything again would add to its load.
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

  /** Handles a renewal that has had no reply for `patienceMs`. `replies` is the count from when it was sent. */
  private renewalOverdue(replies: number, patienceMs: number): void {
    this.events.renewalOverdue(this);
    // A new connection helps if only this one is dead. But closing makes the outcome of its attempts unknown. So a
    // connection with attempts is closed only if the silence was long enough, which it is not with a short lease.
    const mayClose = this.attempts.size === 0 || patienceMs >= SILENCE_MS_MIN;
    if (this.replies === replies && mayClose) this.endAsSilent();
  }

  private endAsSilent(): void {
    this.end({ kind: "lost", detail: "no answer in time" });
  }

  /** Encodes and registers a release. The session's own releases have no `call`. */
  private releaseFrame(
    key: string,
    token: bigint,
    call: ReleaseCall | undefined,
    now: number,
    at: ClockReading,
    grant = call?.grant,
  ): Buffer {
    const due = now + REPLY_TIMEOUT_MS;
    // Name the claim if possible, because a single server reuses tokens after a restart.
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
    // The heartbeat repeats the hello as a probe, and even a node whose lock table is stuck replies with its level
    // ("H"). So that reply counts as progress only while the level is unknown.
    if (reply.op !== "H" || this.level === 0) this.replies += 1;
    switch (reply.op) {
      case "g": // A grant.
        return this.handleGrant(reply);
      case "T": // A timeout.
        return this.handleRefusal(reply, this.singleServerError() ?? new TicketingError("timeout"));
      case "b": { // A refusal of one request.
        if (!this.attempts.has(reply.owner)) return this.handleQueryReply(reply);
        // "silent" means that the server dropped the attempt because pings stopped, which is no error for the caller. A
        // cause in the attributes (`namedRefusal`) replaces the one in the header.
        const error = reply.cause === "silent" ? undefined : refusalError(reply.cause);
        return this.handleRefusal(reply, namedRefusal(reply.attributes) ?? error);
      }
      case "k": // Renewed.
      case "d": // Withdrawn, or released by claim or by name.
      case "h": // The holders of a key.
      case "S": // A sticky grant.
      case "U": // A step of a run is done.
        return this.handleQueryReply(reply);
      case "H":
        return this.handleLevel(reply.level);
      case "R": // Released by token.
      case "N": // The token is not current.
        return this.handleReleaseReply(this.findRelease(reply.token, reply.key), reply.op === "R");
      case "L": // An announcement of the leader.
        this.hasAnnounced = true;
        if (this.events.leaderAnnounced(this, reply.address)) this.mayHaveLed = true;
        return;
      case "M": // A refusal of the session that names the leader.
        this.events.refused(this, reply.address);
        return this.end({ kind: this.mayHaveLed ? "refused" : "not_leading" });
      case "E":
        return this.handleError(reply.reason);
    }
  }

  /** Handles the server's offer of a level. That is the reply to a hello or a probe, or comes unasked. */
  private handleLevel(level: number): void {
    if (!this.hasSentHello) throw new MalformedFrame("an answer without a request");
    const hello = this.findRelease(0n, HELLO_KEY);
    if (hello) this.removeRelease(hello);
    // A caller's own release of token 0 under the hello's key gets this reply too.
    if (hello?.call) this.events.releaseAnswered(hello.call, "not_current");
    if (level >= LEVEL) return this.setLevel(LEVEL);
    if (this.hasServed) return this.setLevel(1);
    // A follower may lag behind the leader, and only the leader's level counts. So accept level 1 only after a leader
    // check has succeeded.
    this.wasOfferedLess = true;
    this.checkLeader();
  }

  /** Raises the level, which never falls, and lets the queued requests be written. */
  private setLevel(level: number): void {
    if (level <= this.level) return;
    this.level = level;
    this.events.writable();
  }

  /** Turns the server's grant into a `Grant`. One that matches no attempt is released. */
  private handleGrant(reply: Reply & { readonly op: "g" }): void {
    const { key, token } = reply;
    const attempt = this.removeAttempt(reply.owner, key);
    if (!attempt?.sent) return this.events.releaseStrayGrant(key, token);
    const leaseMs = attempt.request.leaseSeconds * 1000;
    const { at } = attempt.sent;
    // The lease counts from before the request was sent, plus its time in the server's queue. That time cannot exceed
    // what has passed here.
    const term = { since: at, ms: leaseMs + Math.min(reply.waitedMs, elapsed(at, this.time.read())) };
    const grant = new Grant(attempt.sentUnder, token, leaseMs, term, this.time);
    // The only holder of an exclusive lock has slot 0, so its request did not ask. Level 1 has no slots.
    if (grant.claim.isStored) grant.slot = attempt.request.limit === 1 ? 0 : numberOf(reply.attributes?.slot);
    const error = this.singleServerError();
    // Release it on this connection, because no other address knows this grant.
    if (error) this.giveBack(grant);
    this.events.attemptAnswered(attempt, error ?? grant);
    this.markServed();
  }

  /** Returns an error if this node is a single server, and the client needs a cluster. */
  private singleServerError(): TicketingError | undefined {
    return this.hasAnnounced ? undefined : this.events.singleServerError(this);
  }

  /** Releases a grant at once, bypassing the queue, because the error of its call may end the program. */
  private giveBack(grant: Grant): void {
    const { key, token } = grant;
    this.isWriting = true;
    this.link.send(this.releaseFrame(key, token, undefined, this.time.now(), this.time.read(), grant));
    this.startReleaseTimer();
  }

  /** Handles a reply that refuses an attempt. Without `error`, the server dropped it because pings stopped. */
  private handleRefusal(reply: { readonly owner: bigint; readonly key: string }, error?: TicketingError): void {
    const attempt = this.removeAttempt(reply.owner, reply.key);
    if (!attempt) throw new MalformedFrame("an answer without a request");
    if (error) this.events.attemptAnswered(attempt, error);
    else this.events.attemptDropped(attempt);
    this.markServed();
  }

  /** Handles the reply to a query, or to a release with a claim, which gets the same replies as a withdrawal. */
  private handleQueryReply(reply: QueryReply): void {
    const release = this.claimedReleases.get(reply.owner);
    if (release?.key === reply.key && (reply.op === "d" || reply.op === "b")) {
      return this.handleReleaseReply(release, reply.op === "d" && reply.isReleased);
    }
    const sent = this.queries.get(reply.owner);
    // The reply must have the key of a query in flight, and be a refusal ("b") or the reply that this query expects.
    if (sent?.call.query.key !== reply.key || (reply.op !== "b" && reply.op !== sent.call.query.op)) {
      throw new MalformedFrame("an answer without a request");
    }
    this.queries.delete(reply.owner);
    for (const timer of sent.timers) timer.cancel();
    sent.call.query.replied?.(reply, sent.at);
    this.events.queryAnswered(sent.call, reply);
    this.markServed();
  }

  /** Handles an error frame, which always ends the session. Its reason decides what the requests' outcome is. */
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
        // A newer server may have new reasons, which do not prove that a request was refused. Neither does
        // "bad_request", which comes when the link or this process has stalled inside a frame.
        return this.end({ kind: "lost", detail: `the server said ${reason}` });
    }
  }

  /** Removes and returns the attempt that a reply belongs to, if there is one. */
  private removeAttempt(owner: bigint, key: string): AcquireAttempt | undefined {
    const attempt = this.attempts.get(owner);
    if (attempt?.request.key !== key) return undefined;
    this.attempts.delete(owner);
    return attempt;
  }

  /** Handles the reply to a release, which also proves that the node leads. */
  private handleReleaseReply(sent: SentRelease | undefined, isReleased: boolean): void {
    if (!sent) throw new MalformedFrame("an answer without a request");
    this.removeRelease(sent);
    if (!this.hasAnsweredSince(sent.at)) this.answeredSentAt = sent.at;
    if (sent.call) {
      // If an earlier try lost its reply, that try may be what ended the grant.
      const ended = sent.wasTriedBefore ? "over" : "not_current";
      this.events.releaseAnswered(sent.call, isReleased ? "released" : ended);
    }
    this.markServed();
    // The leader has offered a lower level, or knows only level 1 and treats the hello like any release.
    if (this.wasOfferedLess || sent.key === HELLO_KEY) this.setLevel(1);
    if (this.isAskedIfLeading && !this.endReason) this.events.foundLeading(this);
    this.isAskedIfLeading = false;
  }

  /** Returns the oldest unanswered release without a claim that has this token and key. */
  private findRelease(token: bigint, key: string): SentRelease | undefined {
    // Replies arrive in the order of sending, so it is nearly always the first.
    for (const sent of this.releases) {
      if (sent.token === token && sent.key === key && sent.owner === undefined) return sent;
    }
    return undefined;
  }

  /** Removes a release that has its reply, and measures the round trip by it. */
  private removeRelease(sent: SentRelease): void {
    this.releases.delete(sent);
    if (sent.owner !== undefined) this.claimedReleases.delete(sent.owner);
    this.roundTripMs = this.time.now() - sent.at.awake;
  }

  /** Reports to the dispatcher, the first time only, that the node has replied as the leader. */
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
