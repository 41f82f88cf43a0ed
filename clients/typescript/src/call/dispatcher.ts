/**
 * Gives each call to the connection of the node that leads, or queues it until there is one.
 *
 * A call is in one place: in the queue, or with one connection. A release is the exception: when
 * another node leads, it is tried there too, and the first answer counts. However often a token is
 * released, that ends at most one grant. The same holds for renewals, withdrawals and polls, which have a
 * queue of their own, so that no number of acquires delays them.
 */

import { type AcquireEvent, react } from "./acquire-state.js";
import { Acquisition, type AttemptDispatcher } from "./acquisition.js";
import { type AcquireRequest, type Answer, type Cancel, FINISH_TIMEOUT_MS, type ReleaseOutcome } from "../backend.js";
import { Backlog, failureText } from "./backlog.js";
import { AcquireAttempt, type Call, type Query, QueryCall, ReleaseCall } from "./calls.js";
import { type DisconnectReason, InvalidArgumentError, TicketingError, isDistrust, unsentError } from "../errors.js";
import type { QueryReply } from "../connection/frames.js";
import type { Claim } from "./claim.js";
import { mustNotRelease } from "../level1.js";
import { Grant } from "../lease/grant.js";
import { withdrawal } from "./queries.js";
import { Routes, UNLISTED } from "../connection/routes.js";
import { type Link, Session, type SessionEvents } from "../connection/session.js";
import { isAddress } from "../api/settings.js";
import type { Logger } from "../logger.js";
import type { Time, Timer } from "../lease/time.js";

/** The most acquires that can be under way. Servers take fewer of all their clients together. */
const ACQUIRES_MAX = 16_384;

/** The most releases that can be under way: as many as the locks that a cluster can hold. */
const RELEASES_MAX = 65_536;

/** The time for which a release or a withdrawal is tried, reconnects included. */
const RELEASE_TIMEOUT_MS = 5000;

/** The longest round trip for which a caller waits after its deadline. */
const ROUND_TRIP_MS_MAX = 500;

/** The time that a server has to answer a request without a caller, after the request's wait. */
const LATE_ANSWER_TIMEOUT_MS = 1500;

/** The time before the end of a frame's wait at which a longer call is repeated, to keep its place. */
const REPEAT_AHEAD_MS = 5000;

/** The longest time that closing takes. */
const CLOSE_TIMEOUT_MS = 5000;

/** The time that a leader has to reply after another node has named it. Then the former leader is checked. */
const HEARSAY_TIMEOUT_MS = 1000;

export interface DispatcherOptions {
  readonly followedMax?: number;
  /** True if a single server is to be refused. */
  readonly needsCluster?: boolean;
  readonly logger?: Logger;
  /** Are called when closing begins, and when no call and no connection is left. */
  readonly closing?: () => void;
  readonly closed?: () => void;
  /** Is called for each new call. */
  readonly demanded?: () => void;
  /** Reads the files of the credentials again, and returns whether they have changed. */
  readonly reread?: () => boolean;
}

export class Dispatcher implements SessionEvents, AttemptDispatcher {
  readonly routes: Routes<Session>;
  /** The calls that no connection has, in the order of their arrival. */
  private queue = new Set<Call>();
  private readonly queryQueue = new Set<QueryCall>();
  private readonly acquisitions = new Set<Acquisition>();
  private readonly queries = new Set<QueryCall>();
  private readonly attempts = new Set<AcquireAttempt>();
  private readonly releases = new Set<ReleaseCall>();
  private readonly backlog: Backlog;
  private nextOwner = 1n;
  private routeTimer: Timer | undefined;
  /** True once a node has accepted the credentials. From then on a refusal may be part of a rotation. */
  private wasAccepted = false;
  /** The newest refusal of the auth token, until a leader serves. */
  private authRefusal: DisconnectReason | undefined;
  private loggedLeader: string | undefined;
  /** The grants of the running jobs, for which a client that is closing stays connected. */
  private readonly jobs = new Set<Grant>();
  private closeTimer: Timer | undefined;
  isClosing = false;
  /** True once no call and no connection is left. */
  isClosed = false;
  private readonly closed: Promise<void>;
  private resolveClosed = () => {};

  /** `dialNow` is called when the node at an index is said to lead and is worth dialling. */
  constructor(
    addresses: readonly string[],
    readonly time: Time,
    private readonly dialNow: (index: number) => void,
    private readonly options: DispatcherOptions = {},
  ) {
    this.routes = new Routes(addresses, (former) => this.superseded(former), options.followedMax);
    this.backlog = new Backlog((query, timeoutMs) => this.submitQuery(query, timeoutMs), time, options.logger);
    this.closed = new Promise((resolve) => (this.resolveClosed = resolve));
  }

  /** Asks for a lock. */
  acquire(request: AcquireRequest, answer: Answer<Grant>): Cancel {
    if (this.isClosing || Math.max(this.attempts.size, this.acquisitions.size) >= ACQUIRES_MAX) {
      answer(new TicketingError(this.isClosing ? "closed" : "too_many_calls"));
      return () => {};
    }
    const acquisition = new Acquisition(request, answer, this, this.time);
    this.acquisitions.add(acquisition);
    acquisition.startNextAttempt();
    return () => acquisition.cancel();
  }

  startAttempt(attempt: AcquireAttempt): void {
    if (this.isClosing) return attempt.answer(new TicketingError("closed"));
    attempt.owner = this.newOwner();
    this.attempts.add(attempt);
    this.setAttemptTimer(attempt, attempt.request.deadline - this.time.now());
    this.submit(attempt);
  }

  abandonAttempt(attempt: AcquireAttempt): void {
    if (this.attempts.has(attempt)) this.applyEvent(attempt, "abandoned");
  }

  acquisitionEnded(acquisition: Acquisition): void {
    this.acquisitions.delete(acquisition);
    this.finishClosingIfIdle();
  }

  withdraw(claim: Claim): void {
    this.submitQuery(withdrawal(claim, this.backlog, this.options.logger), RELEASE_TIMEOUT_MS);
  }

  /** Sends a query to one leader after another, until it is answered. `timeoutMs` may be infinite. */
  submitQuery(query: Query, timeoutMs: number): Cancel {
    if (this.isClosed || (this.isClosing && !this.outlastsClosing(query))) {
      query.answer(new TicketingError("closed"));
      return () => {};
    }
    const call = new QueryCall(query);
    this.queries.add(call);
    this.limitQuery(call, this.isClosing ? Math.min(timeoutMs, FINISH_TIMEOUT_MS) : timeoutMs);
    call.searchStart = this.time.now();
    this.awaitContact(call, call.searchStart);
    this.submit(call);
    return () => {
      this.removeQuery(call);
      this.finishClosingIfIdle();
    };
  }

  /** Releases a grant. */
  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>, grant?: Grant, timeoutMs = RELEASE_TIMEOUT_MS) {
    if (mustNotRelease(grant)) return answer("not_current");
    if (this.isClosed || this.releases.size >= RELEASES_MAX) {
      return answer(new TicketingError(this.isClosed ? "closed" : "too_many_calls"));
    }
    const call = new ReleaseCall(key, token, answer, grant);
    this.releases.add(call);
    call.timer = this.time.after(timeoutMs, () => this.failRelease(call, this.unservedError()));
    this.submit(call);
  }

  /** Returns why requests get no answer. */
  unservedError(): TicketingError {
    // A node that is dialled again counts as connected until it has refused the token again.
    const isUnanswered = this.routes.sessions().every(({ replies }) => replies === 0);
    return this.authRefusal && isUnanswered ? unsentError(this.authRefusal) : this.routes.unservedError();
  }

  /** Returns whether the credentials have changed, and then dials the nodes that refused the former ones. */
  reread(): boolean {
    if (!this.options.reread?.()) return false;
    for (const index of this.routes.forgetDistrust()) this.dialNow(index);
    return true;
  }

  isIdle(): boolean {
    return [this.acquisitions, this.attempts, this.releases, this.queries].every(({ size }) => size === 0);
  }

  keepOpenFor(job: Grant): () => void {
    if (this.isClosing) throw new TicketingError("closed");
    this.jobs.add(job);
    return () => {
      this.jobs.delete(job);
      if (this.isClosing) this.startDraining();
    };
  }

  /**
   * Ends the acquires, finishes the releases and withdrawals, and closes the connections. Returns a
   * promise of the end of that. The connections of a client with running jobs close later, after the last one.
   */
  close(): Promise<void> {
    if (!this.isClosing) {
      this.isClosing = true;
      this.options.closing?.();
      this.backlog.close();
      const why = "the client was closed while the call was waiting for the lock";
      for (const acquisition of [...this.acquisitions]) acquisition.cancel(why);
      // Calls that were abandoned earlier get less time now.
      for (const attempt of [...this.attempts]) this.abandonAttempt(attempt);
      for (const call of [...this.queries]) {
        if (this.outlastsClosing(call.query)) this.limitQuery(call, FINISH_TIMEOUT_MS);
        else this.queryAnswered(call, new TicketingError("closed"));
      }
      this.startDraining();
    }
    return this.closed;
  }

  /** The node at `index` is connected. */
  connected(index: number, link: Link, roundTripMs: number): Session {
    const session = new Session(index, roundTripMs, link, this.time, this);
    this.routes.connected(index, session, this.time.now());
    this.sendQueued();
    return session;
  }

  /** The node at `index` can't be connected. */
  unreachable(index: number, reason: DisconnectReason): void {
    this.routes.disconnected(index, reason, this.time.now());
    this.sendQueued();
  }

  attemptSent(attempt: AcquireAttempt): void {
    if (!attempt.outlastsFrame) return;
    const ms = attempt.waitEnd - this.time.now();
    if (!attempt.sentUnder.isStored) return this.setAttemptTimer(attempt, ms);
    attempt.timer?.cancel();
    attempt.timer = this.time.after(ms - REPEAT_AHEAD_MS, () => this.abandonAttempt(attempt));
  }

  attemptAnswered(attempt: AcquireAttempt, answer: Grant | TicketingError): void {
    if (!(answer instanceof Grant)) {
      if (answer.definitive) attempt.sentUnder.attemptRefused();
      return this.applyEvent(attempt, answer.code === "timeout" ? "timed_out" : "busy", answer);
    }
    if (react(attempt.state, "granted") === "deliver") {
      this.removeCall(attempt);
      return attempt.answer(answer);
    }
    // First, so that a client that is being closed waits for it.
    answer.claim.grantUnused(answer.token);
    this.failAttempt(attempt, new TicketingError("indeterminate"));
  }

  attemptDropped(attempt: AcquireAttempt): void {
    attempt.wasQueued = true;
    attempt.sentUnder.attemptRefused();
    if (react(attempt.state, "session_refused") !== "reroute") return this.applyEvent(attempt, "session_refused");
    attempt.owner = this.newOwner();
    this.submit(this.markUnsent(attempt));
  }

  querySent(call: QueryCall): void {
    this.awaitContact(call, this.time.now() + (call.query.contact?.dueMs ?? 0));
  }

  queryAnswered(call: QueryCall, answer: QueryReply | TicketingError): void {
    const isUnanswered = answer instanceof TicketingError && call.session !== undefined;
    if (this.removeQuery(call)) {
      const mustReset = answer instanceof TicketingError && call.query.mustNotBeLate;
      if (mustReset) for (const session of this.routes.sessions()) session.endIfCarrying(call);
      call.query.answer(answer, call.wasTried || isUnanswered);
    }
    // Last, so that a client that is closing waits for the release that follows a look-up.
    this.finishClosingIfIdle();
  }

  unsupported(call: Call): void {
    if (call instanceof ReleaseCall) return this.releaseAnswered(call, call.wasTried ? "over" : "not_current");
    this.fail(call, new TicketingError("unsupported"));
  }

  renewalOverdue(session: Session): void {
    for (const other of this.routes.sessions()) if (other !== session) other.askIfLeading();
  }

  foundDead(session: Session): void {
    const address = this.routes.address(session.index);
    this.options.logger?.warn(`ticketing: no reply to a probe for 5 s, reconnecting to ${address}`);
    const replaced = { kind: "replaced", detail: "no answer in time" } as const;
    session.end(replaced);
    // A firewall that forgot one connection has probably forgotten all, unless another one has brought news
    // of a leader. Finding them dead one by one would take seconds for each.
    if (this.routes.leaderSession()) return;
    for (const other of this.routes.sessions()) if (other.isIdle()) other.end(replaced);
  }

  isOutdated(session: Session): boolean {
    return this.routes.isOutdated(session.index);
  }

  foundLeading(session: Session): void {
    this.leaderNamed(session, this.routes.address(session.index), this.routes.leaderSession());
    this.sendQueued();
  }

  releaseAnswered(call: ReleaseCall, outcome: ReleaseOutcome): void {
    this.removeCall(call);
    call.answer(outcome);
  }

  releaseStrayGrant(key: string, token: bigint): void {
    this.release(key, token, () => {});
  }

  served(session: Session): void {
    [this.wasAccepted, this.authRefusal] = [true, undefined];
    this.routes.answered(session.index);
    this.sendQueued();
  }

  leaderAnnounced(session: Session, address: string): boolean {
    const former = this.routes.leaderSession();
    const outdated = this.routes.compareAnnouncement(session.index, address, this.time.now());
    this.leaderNamed(session, address, former);
    for (const each of outdated) {
      each.heartbeat.scheduleKeepAlive();
      this.superseded(each);
    }
    this.sendQueued();
    return !this.routes.isOtherNode(session.index, address);
  }

  private leaderNamed(session: Session, address: string, former: Session | undefined): void {
    this.follow(address);
    const leader = this.routes.leaderAnnounced(session.index, address, this.time.now());
    if (leader !== undefined) this.dialNow(leader);
    const named = this.routes.leaderSession();
    if (former && named && named !== former && named !== session) this.checkFormerIfSilent(named, former);
  }

  singleServerError({ index }: Session): TicketingError | undefined {
    if (!this.options.needsCluster) return undefined;
    const problem = `${this.routes.address(index)} is a single server, which shares no locks with the other addresses`;
    return new InvalidArgumentError("unsupported", "list only that one, or run a cluster", problem);
  }

  refused(session: Session, address: string | undefined): void {
    if (address === undefined) return this.routes.noLeaderKnown();
    if (this.routes.isUnlisted(address) && address !== this.loggedLeader) {
      this.loggedLeader = address;
      this.options.logger?.warn(`ticketing: the leader is at ${address}, which ${UNLISTED}`);
    }
    this.follow(address);
    const leader = this.routes.redirected(session.index, address, this.time.now());
    if (leader !== undefined) this.dialNow(leader);
  }

  writable(): void {
    this.sendQueued();
  }

  ended(session: Session, reason: DisconnectReason): void {
    this.routes.disconnected(session.index, reason, this.time.now());
    this.wasAccepted ||= session.level > 0;
    if (reason.kind === "auth") this.authRefusal = reason;
    const event = endEvent(reason);
    const rerouted = new Set<Call>();
    const failed: AcquireAttempt[] = [];
    for (const attempt of session.attempts.values()) {
      if (attempt.sent && session.hasAnsweredSince(attempt.sent.at)) attempt.wasQueued = true;
      if (event !== "session_lost") attempt.sentUnder.attemptRefused();
      if (react(attempt.state, event) === "reroute") rerouted.add(this.markUnsent(attempt));
      else failed.push(attempt);
    }
    // A server that refuses the auth token has read nothing behind it, and one that does not lead has
    // done nothing.
    const mayBeDone = reason.kind !== "auth" && reason.kind !== "not_leading";
    for (const call of this.takeReleases(session, mayBeDone)) rerouted.add(call);
    // They are older than those in the queue.
    this.queue = new Set([...rerouted, ...this.queue]);
    this.requeueQueries(session, mayBeDone);
    const error = new TicketingError("indeterminate", reason.detail);
    for (const attempt of failed) if (this.attempts.has(attempt)) this.applyEvent(attempt, event, error);
    this.sendQueued();
  }

  private markUnsent(attempt: AcquireAttempt): AcquireAttempt {
    attempt.state = "unsent";
    this.setAttemptTimer(attempt, attempt.request.deadline - this.time.now());
    return attempt;
  }

  /** An outdated announcement may name a leader that has gone silent. The true one does not announce itself again. */
  private checkFormerIfSilent(named: Session, former: Session): void {
    const { replies } = named;
    const check = () => {
      const isSilent = this.routes.leaderSession() === named && named.replies === replies;
      if (isSilent && this.routes.announcesItself(former.index)) former.askIfLeading();
    };
    this.time.after(HEARSAY_TIMEOUT_MS, check, "background");
  }

  /**
   * Fails a query after this time, unless it has an earlier limit. The timer also keeps the process running for a
   * finish, which the connections of a closed client do not.
   */
  private limitQuery(call: QueryCall, ms: number): void {
    const deadline = this.time.now() + ms;
    if (deadline >= call.deadline) return;
    call.deadline = deadline;
    call.timer?.cancel();
    call.timer = this.time.after(ms, () => {
      const isUnknown = call.session !== undefined && !call.query.isReadOnly;
      this.queryAnswered(call, isUnknown ? new TicketingError("indeterminate") : this.unservedError());
    });
  }

  /** Fails the poll of a watch unless it is sent or answered soon after the time `from`. */
  private awaitContact(call: QueryCall, from: number): void {
    if (!call.query.contact) return;
    call.timer?.cancel();
    call.timer = this.time.after(Math.max(0, from + call.query.contact.ms - this.time.now()), () => {
      this.queryAnswered(call, new TicketingError("no_leader", undefined, this.unservedError().message));
    });
  }

  private follow(address: string): void {
    const index = isAddress(address) ? this.routes.follow(address) : undefined;
    if (index !== undefined) this.dialNow(index);
  }

  /**
   * Another node leads. An acquire stays, as the former leader may have granted it, unless it may be
   * repeated under its claim.
   */
  private superseded(former: Session): void {
    this.queue = new Set([...this.takeReleases(former, true), ...this.queue]);
    this.requeueQueries(former, true);
    for (const attempt of [...former.attempts.values()]) {
      if (attempt.sentUnder.isStored && attempt.request.retries && attempt.state === "sent") {
        this.abandonAttempt(attempt);
      }
    }
  }

  private requeueQueries(session: Session, mayBeDone: boolean): void {
    for (const { call } of session.queries.values()) {
      if (call.session !== session || !this.queries.has(call)) continue;
      call.session = undefined;
      call.wasTried ||= mayBeDone;
      this.queryQueue.add(call);
      if (session.hasServed) call.searchStart = this.time.now();
      this.awaitContact(call, call.searchStart);
    }
  }

  /** Returns the releases that a connection has, to be tried elsewhere. */
  private takeReleases(session: Session, mayBeDone: boolean): ReleaseCall[] {
    const calls: ReleaseCall[] = [];
    for (const { call } of session.releases) {
      if (!call || call.session !== session || !this.releases.has(call)) continue;
      call.session = undefined;
      call.wasTried ||= mayBeDone;
      calls.push(call);
    }
    return calls;
  }

  private submit(call: Call): void {
    if (call instanceof QueryCall) this.queryQueue.add(call);
    else this.queue.add(call);
    this.options.demanded?.();
    this.sendQueued(call);
  }

  /**
   * Returns whether a call keeps waiting although no address serves. No caller could retry a release or a
   * withdrawal, and the failure may be what made it necessary. Renewals, watches and acquires that retry
   * outlast a rotation. A client that was never accepted is misconfigured, and fails at once.
   */
  private outlastsFailure(call: Call, failure: DisconnectReason): boolean {
    if (!this.wasAccepted) return false;
    if (call instanceof ReleaseCall) return call.token !== 0n;
    if (call instanceof AcquireAttempt) return call.request.retries && isDistrust(failure);
    return call.query.isRelease || call.query.isBacklogged || (!call.query.failsOnDistrust && isDistrust(failure));
  }

  /** Gives the queued calls to the node that leads, if there is one and it takes them. `added` is a new one. */
  private sendQueued(added?: Call): void {
    if (this.queue.size === 0 && this.queryQueue.size === 0) return;
    const route = this.routes.choose(this.time.now());
    if ("session" in route) return route.session.write(this.queryQueue, this.queue);
    if ("failure" in route) {
      const queued = added ? [added] : [...this.queryQueue, ...this.queue];
      const calls = queued.filter((call) => !this.outlastsFailure(call, route.failure));
      if (calls.length === 0 || this.reread()) return;
      // An answer may start another call, which must not find these here again.
      for (const call of calls) (call instanceof QueryCall ? (this.queryQueue as Set<Call>) : this.queue).delete(call);
      for (const call of calls) this.fail(call, unsentError(route.failure));
      return;
    }
    this.routeTimer?.cancel();
    if (route.waitUntil === undefined) return;
    const ms = Math.max(0, route.waitUntil - this.time.now());
    this.routeTimer = this.time.after(ms, () => this.sendQueued());
  }

  /** Changes an acquire after an event that brings no grant. */
  private applyEvent(attempt: AcquireAttempt, event: AcquireEvent, error?: TicketingError): void {
    const action = react(attempt.state, event);
    switch (action) {
      case "fail_unserved":
        return this.failAttempt(attempt, this.unservedError());
      case "forget":
        return this.removeCall(attempt);
      case "await_refusal": {
        attempt.state = "late";
        const roundTripMs = attempt.sent?.session.roundTripMs ?? 0;
        return this.setAttemptTimer(attempt, Math.min(roundTripMs, ROUND_TRIP_MS_MAX));
      }
      case "cancel": {
        attempt.state = "cancelled";
        // A server's wait for the lock ends by itself. Closing does not take that long.
        const waitMs = this.isClosing ? 0 : Math.max(0, attempt.waitEnd - this.time.now());
        this.setAttemptTimer(attempt, waitMs + LATE_ANSWER_TIMEOUT_MS);
        return attempt.answer(new TicketingError("indeterminate"));
      }
      case "close_session":
        return attempt.sent?.session.end({ kind: "lost", detail: "no answer in time" });
      case "deliver":
      case "give_back":
      case "reroute":
        throw new Error(`${event} is handled where it comes from`);
      default:
        return this.failAttempt(attempt, error ?? new TicketingError(action.fail));
    }
  }

  private setAttemptTimer(attempt: AcquireAttempt, ms: number): void {
    attempt.timer?.cancel();
    if (ms === Infinity) return;
    attempt.timer = this.time.after(Math.max(0, ms), () => {
      // The wait in the frame was rounded up, so the server may owe its answer only later.
      const owedInMs = attempt.state === "sent" ? attempt.waitEnd - this.time.now() : 0;
      if (owedInMs > 0) this.setAttemptTimer(attempt, owedInMs);
      else this.applyEvent(attempt, "deadline");
    });
  }

  private fail(call: Call, error: TicketingError): void {
    if (call instanceof AcquireAttempt) this.failAttempt(call, error);
    else if (call instanceof ReleaseCall) this.failRelease(call, error);
    else this.queryAnswered(call, error);
  }

  private failAttempt(attempt: AcquireAttempt, error: TicketingError): void {
    this.removeCall(attempt);
    attempt.answer(error);
  }

  private failRelease(call: ReleaseCall, error: TicketingError): void {
    this.removeCall(call);
    // Token 0 changes nothing, so its outcome is never unknown.
    if (call.token === 0n) return call.answer(error);
    const failure = call.wasTried || call.session ? new TicketingError("indeterminate") : error;
    call.answer(failure);
    const release = `releasing ${JSON.stringify(call.key)} with token ${call.token}`;
    const continues = this.backlog.add(call.grant?.claim, call.token);
    this.options.logger?.warn(failureText(release, failure, continues));
  }

  private removeCall(call: AcquireAttempt | ReleaseCall): void {
    call.timer?.cancel();
    this.queue.delete(call);
    if (call instanceof AcquireAttempt) this.attempts.delete(call);
    else this.releases.delete(call);
    this.finishClosingIfIdle();
  }

  /** Returns whether the query was still in progress. */
  private removeQuery(call: QueryCall): boolean {
    call.timer?.cancel();
    this.queryQueue.delete(call);
    return this.queries.delete(call);
  }

  private outlastsClosing({ isRelease, renews }: Query): boolean {
    return Boolean(isRelease || (renews && this.jobs.has(renews)));
  }

  /** Gives the last requests their time. */
  private startDraining(): void {
    if (this.isClosed) return;
    this.closeTimer?.cancel();
    this.closeTimer = this.time.after(CLOSE_TIMEOUT_MS, () => this.finishClosing());
    this.finishClosingIfIdle();
  }

  private finishClosingIfIdle(): void {
    if (this.isClosing && this.isIdle()) this.finishClosing();
  }

  private finishClosing(): void {
    this.closeTimer?.cancel();
    if (this.jobs.size === 0) this.shutDown();
    this.resolveClosed();
  }

  /** Ends all calls and connections. */
  private shutDown(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.routeTimer?.cancel();
    for (const call of [...this.releases]) this.failRelease(call, new TicketingError("closed"));
    for (const call of [...this.queries]) this.queryAnswered(call, new TicketingError("closed"));
    for (const session of this.routes.sessions()) session.end({ kind: "closed" });
    this.options.closed?.();
  }

  newOwner(): bigint {
    return this.nextOwner++;
  }
}

/** Returns what the end of a connection means for the acquires on it. */
function endEvent({ kind }: DisconnectReason): AcquireEvent {
  return kind === "refused" || kind === "not_leading" || kind === "auth" ? "session_refused" : "session_lost";
}
