/**
 * Passes each request to the session of the node that leads, or queues it until there is one.
 *
 * Requests come from the backend. `Routes` chooses the session, which is one authenticated connection, and the session
 * reports back through `SessionEvents`. The dispatcher owns each request's timer, and decides what happens to the
 * request when its session ends or another node leads:
 *
 * - An attempt, which is one request of an acquire, is in one place: the queue or a session. Once it is sent, it may
 *   have been granted, so it moves only if the server refuses it. acquire-state.ts has the rules.
 * - A release is sent to the new leader too, and the first reply counts. However often a token is released, that ends
 *   at most one grant.
 * - A query, such as a renewal, a withdrawal or a poll, is also safe to repeat, and moves like a release. Queries have
 *   their own queue, so that no number of acquires delays them.
 *
 * A claim is the random secret that all attempts of one acquire share. A withdrawal ends whatever a claim holds or
 * waits for. Servers of protocol level 1 store no claims. The backlog (backlog.ts) keeps trying some releases and
 * withdrawals after they have timed out here.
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

/** The maximum number of acquires in progress. By default, a server queues fewer from all its clients together. */
const ACQUIRES_MAX = 16_384;

/** The maximum number of releases in progress: as many as the locks that a cluster can hold. */
const RELEASES_MAX = 65_536;

/** The time for which a release or a withdrawal is tried, reconnects included. */
const RELEASE_TIMEOUT_MS = 5000;

/** The maximum time for which a caller waits after its deadline, for a refusal that is in transit. */
const ROUND_TRIP_MS_MAX = 500;

/** The time that a server has to reply to an abandoned attempt, after the attempt's wait has expired. */
const LATE_ANSWER_TIMEOUT_MS = 1500;

/** How long before a request's wait expires a longer call sends its next attempt, to keep its place in the queue. */
const REPEAT_AHEAD_MS = 5000;

/** The maximum time that closing takes. */
const CLOSE_TIMEOUT_MS = 5000;

/** The time that a leader has to reply after another node has named it. Then the former leader is checked. */
const HEARSAY_TIMEOUT_MS = 1000;

export interface DispatcherOptions {
  /** The maximum number of leaders' addresses to dial beside the configured ones. */
  readonly followedMax?: number;
  /** True if a single server is to be refused. */
  readonly needsCluster?: boolean;
  readonly logger?: Logger;
  /** Is called when closing begins. */
  readonly closing?: () => void;
  /** Is called when no request and no connection is left. */
  readonly closed?: () => void;
  /** Is called for each new request, so that a connector can end its pause. */
  readonly demanded?: () => void;
  /** Reads the files of the credentials again, and returns whether they have changed. */
  readonly reread?: () => boolean;
}

export class Dispatcher implements SessionEvents, AttemptDispatcher {
  readonly routes: Routes<Session>;
  /** The attempts and releases that wait for a session, in the order of their arrival. */
  private queue = new Set<Call>();
  /** The queries that wait for a session. They are written first. */
  private readonly queryQueue = new Set<QueryCall>();
  /** The acquires whose callers are waiting. One may have no attempt, while it pauses before a retry. */
  private readonly acquisitions = new Set<Acquisition>();
  // The requests in progress, whether queued or sent. An abandoned attempt stays until its reply arrives.
  private readonly queries = new Set<QueryCall>();
  private readonly attempts = new Set<AcquireAttempt>();
  private readonly releases = new Set<ReleaseCall>();
  private readonly backlog: Backlog;
  private nextOwner = 1n;
  /** Fires when the routes are willing to try a node although none is known to lead. */
  private routeTimer: Timer | undefined;
  /** True once a node has accepted the credentials. From then on a refusal may be part of a rotation. */
  private wasAccepted = false;
  /** The newest refusal of the auth token, until a leader serves. */
  private authRefusal: DisconnectReason | undefined;
  /** The unlisted leader that was logged last, so that the warning is not repeated. */
  private loggedLeader: string | undefined;
  /** The grants of the running jobs, for which a client that is closing stays connected. */
  private readonly jobs = new Set<Grant>();
  private closeTimer: Timer | undefined;
  isClosing = false;
  /** True once no request and no connection is left. */
  isClosed = false;
  private readonly closed: Promise<void>;
  private resolveClosed = () => {};

  /** `dialNow` is called when the node at an index is reported to lead, or is otherwise worth dialling at once. */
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

  /** Starts an acquire, and returns the function that cancels it. */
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

  /** Queues an attempt, with a timer for the deadline of its call. */
  startAttempt(attempt: AcquireAttempt): void {
    if (this.isClosing) return attempt.answer(new TicketingError("closed"));
    attempt.owner = this.newOwner();
    this.attempts.add(attempt);
    this.setAttemptTimer(attempt, attempt.request.deadline - this.time.now());
    this.submit(attempt);
  }

  /** Stops waiting for an attempt. If it was sent, it stays on its session, and a grant is given back. */
  abandonAttempt(attempt: AcquireAttempt): void {
    if (this.attempts.has(attempt)) this.applyEvent(attempt, "abandoned");
  }

  acquisitionEnded(acquisition: Acquisition): void {
    this.acquisitions.delete(acquisition);
    this.finishClosingIfIdle();
  }

  /** Asks the leader, in the background, to end whatever the claim holds or waits for. */
  withdraw(claim: Claim): void {
    this.submitQuery(withdrawal(claim, this.backlog, this.options.logger), RELEASE_TIMEOUT_MS);
  }

  /** Sends a query to one leader after another, until it gets a reply. `timeoutMs` may be infinite. */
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

  /** Releases a grant by its token, and also by its claim if `grant` is given. */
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

  /** Returns the error that explains why no leader is serving requests. */
  unservedError(): TicketingError {
    // A server does not confirm a good auth token, so a node that has refused ours looks connected after each new dial,
    // until it refuses again. So keep reporting the refusal while every open session is still without a reply.
    const isUnanswered = this.routes.sessions().every(({ replies }) => replies === 0);
    return this.authRefusal && isUnanswered ? unsentError(this.authRefusal) : this.routes.unservedError();
  }

  /** Reads the credentials again, and returns whether they have changed. If so, dials the nodes that refused them. */
  reread(): boolean {
    if (!this.options.reread?.()) return false;
    for (const index of this.routes.forgetDistrust()) this.dialNow(index);
    return true;
  }

  isIdle(): boolean {
    return [this.acquisitions, this.attempts, this.releases, this.queries].every(({ size }) => size === 0);
  }

  /** Keeps a client that is closing connected for a running job, until the returned function is called. */
  keepOpenFor(job: Grant): () => void {
    if (this.isClosing) throw new TicketingError("closed");
    this.jobs.add(job);
    return () => {
      this.jobs.delete(job);
      if (this.isClosing) this.startDraining();
    };
  }

  /**
   * Ends the acquires, finishes the releases and withdrawals, and closes the connections. The promise
   * resolves after that. The connections of a client with running jobs close later, after the last one.
   */
  close(): Promise<void> {
    if (!this.isClosing) {
      this.isClosing = true;
      this.options.closing?.();
      this.backlog.close();
      const why = "the client was closed while the call was waiting for the lock";
      for (const acquisition of [...this.acquisitions]) acquisition.cancel(why);
      // Abandoning an attempt again shortens its timer, now that the client is closing.
      for (const attempt of [...this.attempts]) this.abandonAttempt(attempt);
      for (const call of [...this.queries]) {
        if (this.outlastsClosing(call.query)) this.limitQuery(call, FINISH_TIMEOUT_MS);
        else this.queryAnswered(call, new TicketingError("closed"));
      }
      this.startDraining();
    }
    return this.closed;
  }

  /** Starts a session on a new connection to the node at `index`. */
  connected(index: number, link: Link, roundTripMs: number): Session {
    const session = new Session(index, roundTripMs, link, this.time, this);
    this.routes.connected(index, session, this.time.now());
    this.sendQueued();
    return session;
  }

  /** Handles a failed dial. The queued requests may now fail, if that was the last address to try. */
  unreachable(index: number, reason: DisconnectReason): void {
    this.routes.disconnected(index, reason, this.time.now());
    this.sendQueued();
  }

  /**
   * Handles an attempt that was just sent. One request can wait for at most 255 s. If the call waits longer
   * (`outlastsFrame`), the attempt's timer moves from the call's deadline to the end of this request's wait, or with a
   * claim to 5 s before that.
   */
  attemptSent(attempt: AcquireAttempt): void {
    if (!attempt.outlastsFrame) return;
    const ms = attempt.waitEnd - this.time.now();
    // Level 1 has no claim that could keep the place, so the attempt runs until its timeout.
    if (!attempt.sentUnder.isStored) return this.setAttemptTimer(attempt, ms);
    attempt.timer?.cancel();
    // Abandoning the attempt makes the call start the next one, which takes over its place in the server's queue.
    attempt.timer = this.time.after(ms - REPEAT_AHEAD_MS, () => this.abandonAttempt(attempt));
  }

  /** Handles the leader's grant or refusal of an attempt. */
  attemptAnswered(attempt: AcquireAttempt, answer: Grant | TicketingError): void {
    if (!(answer instanceof Grant)) {
      // A definitive error means that this attempt holds nothing, so its claim need not be withdrawn for it.
      if (answer.definitive) attempt.sentUnder.attemptRefused();
      return this.applyEvent(attempt, answer.code === "timeout" ? "timed_out" : "busy", answer);
    }
    if (react(attempt.state, "granted") === "deliver") {
      this.removeCall(attempt);
      return attempt.answer(answer);
    }
    // The grant came too late for this attempt, so it is given back, or replaced by the next attempt. Start that before
    // failing the attempt, or a client that is closing could find itself idle, and disconnect.
    answer.claim.grantUnused(answer.token);
    this.failAttempt(attempt, new TicketingError("indeterminate"));
  }

  /** The server dropped the attempt from its queue because pings stopped. Sends it again if its caller is waiting. */
  attemptDropped(attempt: AcquireAttempt): void {
    attempt.wasQueued = true;
    attempt.sentUnder.attemptRefused();
    if (react(attempt.state, "session_refused") !== "reroute") return this.applyEvent(attempt, "session_refused");
    attempt.owner = this.newOwner();
    this.submit(this.markUnsent(attempt));
  }

  /**
   * Handles a query that was just sent. For a watch, the limit of `awaitContact` now counts from the time at which the
   * reply is due.
   */
  querySent(call: QueryCall): void {
    this.awaitContact(call, this.time.now() + (call.query.contact?.dueMs ?? 0));
  }

  /** Ends a query with a reply or an error, unless it has ended already. */
  queryAnswered(call: QueryCall, answer: QueryReply | TicketingError): void {
    // A query that fails while it is on a session was sent, and so may have taken effect.
    const isUnanswered = answer instanceof TicketingError && call.session !== undefined;
    if (this.removeQuery(call)) {
      // Only the release of a sticky lock by name has `mustNotBeLate`: if it arrived after its call has failed, it
      // could end a grant that is in use again. So reset its connections, which discards what the kernel has not yet
      // delivered.
      const mustReset = answer instanceof TicketingError && call.query.mustNotBeLate;
      if (mustReset) for (const session of this.routes.sessions()) session.endIfCarrying(call);
      call.query.answer(answer, call.wasTried || isUnanswered);
    }
    // This comes last, so that a client that is closing waits for any query that `answer` has started. A release by
    // name does that: it looks up the token, and then releases it.
    this.finishClosingIfIdle();
  }

  /** Ends a request that the leader is too old for. A release comes here only if its grant is already lost. */
  unsupported(call: Call): void {
    if (call instanceof ReleaseCall) return this.releaseAnswered(call, call.wasTried ? "over" : "not_current");
    this.fail(call, new TicketingError("unsupported"));
  }

  /** Asks every other node whether it leads, because a renewal on `session` has no reply. */
  renewalOverdue(session: Session): void {
    for (const other of this.routes.sessions()) if (other !== session) other.askIfLeading();
  }

  /** Replaces a connection that stayed silent after its probe, a repeated request for the protocol level. */
  foundDead(session: Session): void {
    const address = this.routes.address(session.index);
    this.options.logger?.warn(`ticketing: no reply to a probe for 5 s, reconnecting to ${address}`);
    const replaced = { kind: "replaced", detail: "no answer in time" } as const;
    session.end(replaced);
    // A firewall that forgot one connection has probably forgotten all, and finding them dead one by one would take
    // seconds for each. So replace the idle ones too, unless another connection now counts as the leader's.
    if (this.routes.leaderSession()) return;
    for (const other of this.routes.sessions()) if (other.isIdle()) other.end(replaced);
  }

  isOutdated(session: Session): boolean {
    return this.routes.isOutdated(session.index);
  }

  /** The node has replied as only a leader does, so it counts as having announced itself. */
  foundLeading(session: Session): void {
    this.leaderNamed(session, this.routes.address(session.index), this.routes.leaderSession());
    this.sendQueued();
  }

  releaseAnswered(call: ReleaseCall, outcome: ReleaseOutcome): void {
    this.removeCall(call);
    call.answer(outcome);
  }

  /** Releases, in the background, a grant that no caller will receive. */
  releaseStrayGrant(key: string, token: bigint): void {
    this.release(key, token, () => {});
  }

  /** Notes that a session's node has replied as the leader for the first time, so the credentials work. */
  served(session: Session): void {
    [this.wasAccepted, this.authRefusal] = [true, undefined];
    this.routes.answered(session.index);
    this.sendQueued();
  }

  /**
   * Handles a node's announcement that `address` leads, and moves requests accordingly. Returns whether that may be the
   * node itself.
   */
  leaderAnnounced(session: Session, address: string): boolean {
    const former = this.routes.leaderSession();
    const outdated = this.routes.compareAnnouncement(session.index, address, this.time.now());
    this.leaderNamed(session, address, former);
    // These sessions still name the former leader. Test that they are alive, and move their requests.
    for (const each of outdated) {
      each.heartbeat.scheduleKeepAlive();
      this.superseded(each);
    }
    this.sendQueued();
    return !this.routes.isOtherNode(session.index, address);
  }

  /**
   * The part that `leaderAnnounced` and `foundLeading` share: records that `address` leads according to `session`, and
   * dials it. `former` counted as the leader until now.
   */
  private leaderNamed(session: Session, address: string, former: Session | undefined): void {
    this.follow(address);
    const leader = this.routes.leaderAnnounced(session.index, address, this.time.now());
    if (leader !== undefined) this.dialNow(leader);
    const named = this.routes.leaderSession();
    // The client has changed leaders on the word of a node other than the new leader, and that node's news may be old.
    if (former && named && named !== former && named !== session) this.checkFormerIfSilent(named, former);
  }

  /** Returns the error for an acquire that a single server has decided, unless the client may use one. */
  singleServerError({ index }: Session): TicketingError | undefined {
    if (!this.options.needsCluster) return undefined;
    const problem = `${this.routes.address(index)} is a single server, which shares no locks with the other addresses`;
    return new InvalidArgumentError("unsupported", "list only that one, or run a cluster", problem);
  }

  /** Handles a node's refusal of its session. `address` is the leader, if the node knows one. */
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

  /** Handles the end of a session: queues again what is safe to repeat, and fails the other attempts. */
  ended(session: Session, reason: DisconnectReason): void {
    this.routes.disconnected(session.index, reason, this.time.now());
    // A level is known only after a reply to the hello, so the node has accepted the auth token.
    this.wasAccepted ||= session.level > 0;
    if (reason.kind === "auth") this.authRefusal = reason;
    const event = endEvent(reason);
    const rerouted = new Set<Call>();
    const failed: AcquireAttempt[] = [];
    for (const attempt of session.attempts.values()) {
      // The node replied as the leader to a later request, so this attempt was waiting in its queue.
      if (attempt.sent && session.hasAnsweredSince(attempt.sent.at)) attempt.wasQueued = true;
      // The server refused the session, which proves that this attempt holds nothing.
      if (event !== "session_lost") attempt.sentUnder.attemptRefused();
      if (react(attempt.state, event) === "reroute") rerouted.add(this.markUnsent(attempt));
      else failed.push(attempt);
    }
    // The node may have executed the releases and queries, with two exceptions: it refused the auth token, or it
    // refused the session as a follower that never led during this connection.
    const mayBeDone = reason.kind !== "auth" && reason.kind !== "not_leading";
    for (const call of this.takeReleases(session, mayBeDone)) rerouted.add(call);
    // These requests are older than those in the queue, so they go first.
    this.queue = new Set([...rerouted, ...this.queue]);
    this.requeueQueries(session, mayBeDone);
    // Fail the others only now, because a call that retries queues its next attempt at once.
    const error = new TicketingError("indeterminate", reason.detail);
    for (const attempt of failed) if (this.attempts.has(attempt)) this.applyEvent(attempt, event, error);
    this.sendQueued();
  }

  /** Makes an attempt that the server did not execute ready for the queue again, and returns it. */
  private markUnsent(attempt: AcquireAttempt): AcquireAttempt {
    attempt.state = "unsent";
    this.setAttemptTimer(attempt, attempt.request.deadline - this.time.now());
    return attempt;
  }

  /**
   * Asks the former leader whether it still leads, if the newly named one stays silent. An outdated announcement may
   * name a node that is gone, and the true leader does not announce itself again.
   */
  private checkFormerIfSilent(named: Session, former: Session): void {
    const { replies } = named;
    const check = () => {
      const isSilent = this.routes.leaderSession() === named && named.replies === replies;
      if (isSilent && this.routes.announcesItself(former.index)) former.askIfLeading();
    };
    this.time.after(HEARSAY_TIMEOUT_MS, check, "background");
  }

  /**
   * Fails a query after `ms`, unless it has an earlier limit. The timer also keeps the process running for the finish
   * of a job, which the connections of a closed client do not.
   */
  private limitQuery(call: QueryCall, ms: number): void {
    const deadline = this.time.now() + ms;
    if (deadline >= call.deadline) return;
    call.deadline = deadline;
    call.timer?.cancel();
    call.timer = this.time.after(ms, () => {
      // The outcome is unknown if the query is in flight and can change something.
      const isUnknown = call.session !== undefined && !call.query.isReadOnly;
      this.queryAnswered(call, isUnknown ? new TicketingError("indeterminate") : this.unservedError());
    });
  }

  /**
   * Sets the timer by which a watch notices an outage: its poll fails `contact.ms` after the time `from`. While the
   * poll is queued, that is the start of its search for a leader. Once it is sent, it is the time at which its reply is
   * due. Other queries have no `contact`.
   */
  private awaitContact(call: QueryCall, from: number): void {
    if (!call.query.contact) return;
    call.timer?.cancel();
    call.timer = this.time.after(Math.max(0, from + call.query.contact.ms - this.time.now()), () => {
      this.queryAnswered(call, new TicketingError("no_leader", undefined, this.unservedError().message));
    });
  }

  /** Dials a leader's address that is not configured, if the client may follow leaders and has room for it. */
  private follow(address: string): void {
    const index = isAddress(address) ? this.routes.follow(address) : undefined;
    if (index !== undefined) this.dialNow(index);
  }

  /**
   * Moves the requests of a session whose node no longer counts as the leader. An attempt stays, because that node may
   * have granted it. But if its call retries, it is abandoned, so that the next attempt goes to the new leader and
   * replaces any such grant. That takes a claim, so an attempt at level 1 always stays.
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

  /** Moves a session's queries back to the queue. `mayBeDone` is true if its node may have executed them. */
  private requeueQueries(session: Session, mayBeDone: boolean): void {
    for (const { call } of session.queries.values()) {
      // A session keeps a query until the reply, even if the query has moved or ended meanwhile.
      if (call.session !== session || !this.queries.has(call)) continue;
      call.session = undefined;
      call.wasTried ||= mayBeDone;
      this.queryQueue.add(call);
      // Restart a watch's search for a leader only if this node has replied as the leader. Otherwise each follower that
      // refuses the poll would restart it, and the watch would never notice the outage.
      if (session.hasServed) call.searchStart = this.time.now();
      this.awaitContact(call, call.searchStart);
    }
  }

  /** Detaches and returns a session's releases. `mayBeDone` is true if its node may have executed them. */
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

  /** Queues a request, and sends it at once if there is a leader. */
  private submit(call: Call): void {
    if (call instanceof QueryCall) this.queryQueue.add(call);
    else this.queue.add(call);
    this.options.demanded?.();
    this.sendQueued(call);
  }

  /**
   * Returns whether a request keeps waiting although every address has failed, at least one of them for a lasting
   * reason such as a refused auth token.
   *
   * Releases and withdrawals do: no caller could retry them, and the failure may be what made them necessary. Renewals,
   * watches and acquires with `retry` wait for a rotation of the credentials to finish. A client that was never
   * accepted is misconfigured, so all its requests fail at once.
   */
  private outlastsFailure(call: Call, failure: DisconnectReason): boolean {
    if (!this.wasAccepted) return false;
    // A release of token 0 only checks for a leader, and its caller wants to know about the failure.
    if (call instanceof ReleaseCall) return call.token !== 0n;
    if (call instanceof AcquireAttempt) return call.request.retries && isDistrust(failure);
    // A query that ends a lock keeps waiting. The others do so only after a refused auth token or certificate
    // (`isDistrust`), and single polls such as `holders` fail even then (`failsOnDistrust`).
    return call.query.isRelease || call.query.isBacklogged || (!call.query.failsOnDistrust && isDistrust(failure));
  }

  /**
   * Passes the queued requests to the leader's session. Without one they keep waiting, or fail if waiting cannot help.
   * `added` is the request that was just queued, if that is the only change.
   */
  private sendQueued(added?: Call): void {
    if (this.queue.size === 0 && this.queryQueue.size === 0) return;
    const route = this.routes.choose(this.time.now());
    if ("session" in route) return route.session.write(this.queryQueue, this.queue);
    if ("failure" in route) {
      const queued = added ? [added] : [...this.queryQueue, ...this.queue];
      const calls = queued.filter((call) => !this.outlastsFailure(call, route.failure));
      // New credentials in the files may fix the failure, so try those before failing anything.
      if (calls.length === 0 || this.reread()) return;
      // Dequeue all of them first. A failure may start another call, which must not find these here again.
      for (const call of calls) (call instanceof QueryCall ? (this.queryQueue as Set<Call>) : this.queue).delete(call);
      for (const call of calls) this.fail(call, unsentError(route.failure));
      return;
    }
    this.routeTimer?.cancel();
    if (route.waitUntil === undefined) return;
    const ms = Math.max(0, route.waitUntil - this.time.now());
    this.routeTimer = this.time.after(ms, () => this.sendQueued());
  }

  /** Carries out the action that the table of states gives for an attempt. Grants and rerouting do not come here. */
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
        // The server replies when its wait expires at the latest. A client that is closing cannot wait that long.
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

  /** Replaces the attempt's timer with one that raises the event `deadline` after `ms`. */
  private setAttemptTimer(attempt: AcquireAttempt, ms: number): void {
    attempt.timer?.cancel();
    if (ms === Infinity) return;
    attempt.timer = this.time.after(Math.max(0, ms), () => {
      // The wait in the request was rounded up to seconds, so the server's reply may not be due yet.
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

  /** Fails a release and logs that. The release continues in the backlog if its grant's claim allows that. */
  private failRelease(call: ReleaseCall, error: TicketingError): void {
    this.removeCall(call);
    // Token 0 changes nothing, so its outcome is never unknown.
    if (call.token === 0n) return call.answer(error);
    // A release that is in flight, or that an earlier node may have executed, has an unknown outcome.
    const failure = call.wasTried || call.session ? new TicketingError("indeterminate") : error;
    call.answer(failure);
    const release = `releasing ${JSON.stringify(call.key)} with token ${call.token}`;
    const continues = this.backlog.add(call.grant?.claim, call.token);
    this.options.logger?.warn(failureText(release, failure, continues));
  }

  /** Removes an attempt or a release from the dispatcher, without reporting a result. */
  private removeCall(call: AcquireAttempt | ReleaseCall): void {
    call.timer?.cancel();
    this.queue.delete(call);
    if (call instanceof AcquireAttempt) this.attempts.delete(call);
    else this.releases.delete(call);
    this.finishClosingIfIdle();
  }

  /** Removes a query without reporting a result. Returns whether it was still in progress. */
  private removeQuery(call: QueryCall): boolean {
    call.timer?.cancel();
    this.queryQueue.delete(call);
    return this.queries.delete(call);
  }

  /** Returns whether a client that is closing still sends this query: it ends a lock, or renews a running job's. */
  private outlastsClosing({ isRelease, renews }: Query): boolean {
    return Boolean(isRelease || (renews && this.jobs.has(renews)));
  }

  /** Gives the remaining requests of a client that is closing 5 s to finish. */
  private startDraining(): void {
    if (this.isClosed) return;
    this.closeTimer?.cancel();
    this.closeTimer = this.time.after(CLOSE_TIMEOUT_MS, () => this.finishClosing());
    this.finishClosingIfIdle();
  }

  private finishClosingIfIdle(): void {
    if (this.isClosing && this.isIdle()) this.finishClosing();
  }

  /** Resolves the promise of `close`. The connections close too, unless a running job still needs them. */
  private finishClosing(): void {
    this.closeTimer?.cancel();
    if (this.jobs.size === 0) this.shutDown();
    this.resolveClosed();
  }

  /** Fails the remaining releases and queries, and closes all connections. */
  private shutDown(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.routeTimer?.cancel();
    for (const call of [...this.releases]) this.failRelease(call, new TicketingError("closed"));
    for (const call of [...this.queries]) this.queryAnswered(call, new TicketingError("closed"));
    for (const session of this.routes.sessions()) session.end({ kind: "closed" });
    this.options.closed?.();
  }

  /** Returns the id for a new request, which the server repeats in its reply. */
  newOwner(): bigint {
    return this.nextOwner++;
  }
}

/** Returns what the end of a session means for the attempts on it. Only a refusal proves that none was granted. */
function endEvent({ kind }: DisconnectReason): AcquireEvent {
  return kind === "refused" || kind === "not_leading" || kind === "auth" ? "session_refused" : "session_lost";
}
