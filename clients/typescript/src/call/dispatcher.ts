/**
 * Gives each call to the connection of the node that leads, or queues it until there is one.
 *
 * A call is in one place: in the queue, or with one connection. A release is the exception: when
 * another node leads, it is tried there too, and the first answer counts. However often a token is
 * released, that ends at most one grant. The same holds for renewals, withdrawals and polls, which have a
 * queue of their own, so that no number of acquires delays them.
 */

import { type AcquireEvent, react } from "./acquire-state.js";
import { Acquisition, type Attempts } from "./acquisition.js";
import type { AcquireRequest, Answer, Cancel, ReleaseOutcome } from "../backend.js";
import { AcquireCall, type Call, type Query, QueryCall, ReleaseCall } from "./calls.js";
import { type DisconnectReason, TicketingError, unsentError } from "../errors.js";
import type { QueryReply } from "../connection/frames.js";
import { type Claim, Grant } from "../lease/grant.js";
import { withdrawal } from "./queries.js";
import { Routes } from "../connection/routes.js";
import { type Link, Session, type SessionEvents } from "../connection/session.js";
import { type Logger, isAddress } from "../api/settings.js";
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

export class Dispatcher implements SessionEvents, Attempts {
  private readonly routes: Routes<Session>;
  /** The calls that no connection has, in the order of their arrival. */
  private queue = new Set<Call>();
  private readonly queryQueue = new Set<QueryCall>();
  private readonly acquisitions = new Set<Acquisition>();
  private readonly queries = new Set<QueryCall>();
  private readonly acquires = new Set<AcquireCall>();
  private readonly releases = new Set<ReleaseCall>();
  private nextOwner = 1n;
  private routeTimer: Timer | undefined;
  private isClosing = false;
  /** True once no call and no connection is left. */
  isClosed = false;
  private readonly closed: Promise<void>;
  private resolveClosed = () => {};

  /** `dialNow` is called when the node at an index is said to lead and is worth dialling. */
  constructor(
    addresses: readonly string[],
    private readonly time: Time,
    private readonly dialNow: (index: number) => void,
    private readonly options: { readonly followedMax?: number; readonly logger?: Logger } = {},
  ) {
    this.routes = new Routes(addresses, (former) => this.superseded(former), options.followedMax);
    this.closed = new Promise((resolve) => (this.resolveClosed = resolve));
  }

  /** Asks for a lock. */
  acquire(request: AcquireRequest, answer: Answer<Grant>): Cancel {
    if (this.isClosing || Math.max(this.acquires.size, this.acquisitions.size) >= ACQUIRES_MAX) {
      answer(new TicketingError(this.isClosing ? "closed" : "too_many_calls"));
      return () => {};
    }
    const acquisition = new Acquisition(request, answer, this, this.time);
    this.acquisitions.add(acquisition);
    acquisition.attempt();
    return () => acquisition.abandon();
  }

  startAttempt(call: AcquireCall): void {
    if (this.isClosing) return call.answer(new TicketingError("closed"));
    call.owner = this.newOwner();
    this.acquires.add(call);
    this.setDeadline(call, call.request.deadline - this.time.now());
    this.submit(call);
  }

  abandonAttempt(call: AcquireCall): void {
    if (this.acquires.has(call)) this.happen(call, "abandoned");
  }

  acquisitionEnded(acquisition: Acquisition): void {
    this.acquisitions.delete(acquisition);
    this.endIfIdle();
  }

  withdraw(claim: Claim): void {
    this.ask(withdrawal(claim, this.options.logger), RELEASE_TIMEOUT_MS);
  }

  /** Sends a query to one leader after another, until it is answered. `timeoutMs` may be infinite. */
  ask(query: Query, timeoutMs: number): Cancel {
    if (this.isClosed || (this.isClosing && query.op !== "d")) {
      query.answer(new TicketingError("closed"));
      return () => {};
    }
    const call = new QueryCall(query);
    this.queries.add(call);
    if (timeoutMs !== Infinity) {
      call.timer = this.time.after(timeoutMs, () => {
        // A poll changes nothing, so its outcome is never unknown.
        const isUnknown = call.session !== undefined && query.op !== "h";
        this.queryAnswered(call, isUnknown ? new TicketingError("indeterminate") : this.routes.unserved());
      });
    }
    this.queryQueue.add(call);
    this.sendQueued();
    return () => void this.endQuery(call);
  }

  /** Releases a grant. */
  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>, timeoutMs = RELEASE_TIMEOUT_MS) {
    if (this.isClosed || this.releases.size >= RELEASES_MAX) {
      return answer(new TicketingError(this.isClosed ? "closed" : "too_many_calls"));
    }
    const call = new ReleaseCall(key, token, answer);
    this.releases.add(call);
    call.timer = this.time.after(timeoutMs, () => {
      if (call.session) call.wasTried = true;
      this.failRelease(call, this.routes.unserved());
    });
    this.submit(call);
  }

  /** Releases a grant that no caller has. If that fails, its lease ends it. */
  giveBack({ key, token, claim }: Grant): void {
    if (claim) claim.abandon();
    else this.release(key, token, () => {});
  }

  /**
   * Ends the acquires, finishes the releases and withdrawals, and closes the connections. Returns a
   * promise of the end of that.
   */
  close(): Promise<void> {
    if (!this.isClosing) {
      this.isClosing = true;
      for (const acquisition of [...this.acquisitions]) acquisition.abandon();
      // Calls that were abandoned earlier get less time now.
      for (const call of [...this.acquires]) this.abandonAttempt(call);
      for (const call of [...this.queries]) {
        if (call.query.op !== "d") this.queryAnswered(call, new TicketingError("closed"));
      }
      const timer = this.time.after(CLOSE_TIMEOUT_MS, () => this.endAll());
      void this.closed.then(() => timer.cancel());
      this.endIfIdle();
    }
    return this.closed;
  }

  address(index: number): string {
    return this.routes.address(index);
  }

  /** Drops a followed address that cannot be dialled, unless it is needed. Returns whether it did. */
  stopFollowing(index: number): boolean {
    return this.routes.stopFollowing(index);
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

  acquireSent(call: AcquireCall): void {
    if (!call.outlastsFrame) return;
    const ms = call.waitEnd - this.time.now();
    if (!call.isClaimed) return this.setDeadline(call, ms);
    call.timer?.cancel();
    call.timer = this.time.after(ms - REPEAT_AHEAD_MS, () => this.abandonAttempt(call));
  }

  acquireAnswered(call: AcquireCall, answer: Grant | TicketingError): void {
    if (!(answer instanceof Grant)) {
      if (call.isClaimed && answer.definitive) call.claim.openAttempts -= 1;
      return this.happen(call, answer.code === "timeout" ? "timed_out" : "busy", answer);
    }
    if (react(call.state, "granted") === "deliver") {
      this.endAcquire(call);
      return call.answer(answer);
    }
    // First, so that a client that is being closed waits for it.
    if (answer.claim) answer.claim.grantUnused();
    else this.giveBack(answer);
    this.failAcquire(call, new TicketingError("indeterminate"));
  }

  queryAnswered(call: QueryCall, answer: QueryReply | TicketingError): void {
    if (this.endQuery(call)) call.query.answer(answer);
  }

  unsupported(call: AcquireCall | QueryCall): void {
    this.fail(call, new TicketingError("unsupported"));
  }

  suspect(session: Session): void {
    for (const other of this.routes.sessions()) if (other !== session) other.askIfLeading();
  }

  foundLeading(session: Session): void {
    this.leaderAnnounced(session, this.address(session.index));
  }

  releaseAnswered(call: ReleaseCall, outcome: ReleaseOutcome): void {
    this.endRelease(call);
    call.answer(outcome);
  }

  strayGrant(key: string, token: bigint): void {
    this.release(key, token, () => {});
  }

  served(session: Session): void {
    this.routes.answered(session.index);
    this.sendQueued();
  }

  leaderAnnounced(session: Session, address: string): boolean {
    this.follow(address);
    const leader = this.routes.leaderAnnounced(session.index, address, this.time.now());
    if (leader !== undefined) this.dialNow(leader);
    this.sendQueued();
    return !this.routes.isOtherNode(session.index, address);
  }

  refused(session: Session, address: string | undefined): void {
    if (address === undefined) return this.routes.noLeaderKnown();
    this.follow(address);
    const leader = this.routes.moved(session.index, address, this.time.now());
    if (leader !== undefined) this.dialNow(leader);
  }

  writable(): void {
    this.sendQueued();
  }

  ended(session: Session, reason: DisconnectReason): void {
    this.routes.disconnected(session.index, reason, this.time.now());
    const event = endEvent(reason);
    const rerouted = new Set<Call>();
    const failed: AcquireCall[] = [];
    for (const call of session.acquires.values()) {
      if (call.sent && session.hasAnsweredSince(call.sent.at)) call.wasQueued = true;
      if (call.isClaimed && event !== "session_lost") call.claim.openAttempts -= 1;
      if (react(call.state, event) !== "reroute") {
        failed.push(call);
        continue;
      }
      call.state = "unsent";
      this.setDeadline(call, call.request.deadline - this.time.now());
      rerouted.add(call);
    }
    // A server that refuses the auth token has read nothing behind it, and one that does not lead has
    // done nothing.
    const mayBeDone = reason.kind !== "auth" && reason.kind !== "not_leading";
    for (const call of this.takeReleases(session, mayBeDone)) rerouted.add(call);
    // They are older than those in the queue.
    this.queue = new Set([...rerouted, ...this.queue]);
    this.requeueQueries(session);
    const error = new TicketingError(event === "auth_refused" ? "auth" : "indeterminate", reason.detail);
    for (const call of failed) if (this.acquires.has(call)) this.happen(call, event, error);
    this.sendQueued();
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
    this.requeueQueries(former);
    for (const call of [...former.acquires.values()]) {
      if (call.isClaimed && call.request.asksAgain && call.state === "sent") this.abandonAttempt(call);
    }
  }

  private requeueQueries(session: Session): void {
    for (const { call } of session.queries.values()) {
      if (call.session !== session || !this.queries.has(call)) continue;
      call.session = undefined;
      this.queryQueue.add(call);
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
    this.queue.add(call);
    this.sendQueued();
  }

  /** Gives the queued calls to the node that leads, if there is one and it takes them. */
  private sendQueued(): void {
    if (this.queue.size === 0 && this.queryQueue.size === 0) return;
    const route = this.routes.choose(this.time.now());
    if ("session" in route) return route.session.write(this.queryQueue, this.queue);
    if ("failure" in route) {
      // No caller could retry a withdrawal, and the failure may be what made it necessary. So it waits.
      const queries = [...this.queryQueue].filter(({ query }) => query.op !== "d");
      const calls = [...queries, ...this.queue];
      // An answer may start another call, which must not find these here again.
      for (const call of queries) this.queryQueue.delete(call);
      this.queue.clear();
      for (const call of calls) this.fail(call, unsentError(route.failure));
      return;
    }
    this.routeTimer?.cancel();
    if (route.waitUntil === undefined) return;
    const ms = Math.max(0, route.waitUntil - this.time.now());
    this.routeTimer = this.time.after(ms, () => this.sendQueued());
  }

  /** Changes an acquire after an event that brings no grant. */
  private happen(call: AcquireCall, event: AcquireEvent, error?: TicketingError): void {
    const action = react(call.state, event);
    switch (action) {
      case "fail_unserved":
        return this.failAcquire(call, this.routes.unserved());
      case "forget":
        return this.endAcquire(call);
      case "await_refusal": {
        call.state = "late";
        const roundTripMs = call.sent?.session.roundTripMs ?? 0;
        return this.setDeadline(call, Math.min(roundTripMs, ROUND_TRIP_MS_MAX));
      }
      case "cancel": {
        call.state = "cancelled";
        // A server's wait for the lock ends by itself. Closing does not take that long.
        const waitMs = this.isClosing ? 0 : Math.max(0, call.waitEnd - this.time.now());
        this.setDeadline(call, waitMs + LATE_ANSWER_TIMEOUT_MS);
        return call.answer(new TicketingError("indeterminate"));
      }
      case "close_session":
        return call.sent?.session.end({ kind: "lost", detail: "no answer in time" });
      case "deliver":
      case "give_back":
      case "reroute":
        throw new Error(`${event} is handled where it comes from`);
      default:
        return this.failAcquire(call, error ?? new TicketingError(action.fail));
    }
  }

  private setDeadline(call: AcquireCall, ms: number): void {
    call.timer?.cancel();
    if (ms === Infinity) return;
    call.timer = this.time.after(Math.max(0, ms), () => {
      // The wait in the frame was rounded up, so the server may owe its answer only later.
      const owedInMs = call.state === "sent" ? call.waitEnd - this.time.now() : 0;
      if (owedInMs > 0) this.setDeadline(call, owedInMs);
      else this.happen(call, "deadline");
    });
  }

  private fail(call: Call, error: TicketingError): void {
    if (call instanceof AcquireCall) this.failAcquire(call, error);
    else if (call instanceof ReleaseCall) this.failRelease(call, error);
    else this.queryAnswered(call, error);
  }

  private failAcquire(call: AcquireCall, error: TicketingError): void {
    this.endAcquire(call);
    call.answer(error);
  }

  private failRelease(call: ReleaseCall, error: TicketingError): void {
    this.endRelease(call);
    // Token 0 changes nothing, so its outcome is never unknown.
    if (call.token === 0n) return call.answer(error);
    const failure = call.wasTried ? new TicketingError("indeterminate") : error;
    call.answer(failure);
    const release = `releasing ${JSON.stringify(call.key)} with token ${call.token}`;
    this.options.logger?.warn(`ticketing: ${release} failed; its lease will end it: ${failure.message}`);
  }

  private endAcquire(call: AcquireCall): void {
    call.timer?.cancel();
    this.queue.delete(call);
    this.acquires.delete(call);
    this.endIfIdle();
  }

  private endRelease(call: ReleaseCall): void {
    call.timer?.cancel();
    this.queue.delete(call);
    this.releases.delete(call);
    this.endIfIdle();
  }

  /** Returns whether the query was still in progress. */
  private endQuery(call: QueryCall): boolean {
    call.timer?.cancel();
    this.queryQueue.delete(call);
    const wasInProgress = this.queries.delete(call);
    this.endIfIdle();
    return wasInProgress;
  }

  private endIfIdle(): void {
    if (!this.isClosing) return;
    const calls = [this.acquisitions, this.acquires, this.releases, this.queries];
    if (calls.every(({ size }) => size === 0)) this.endAll();
  }

  /** Ends all calls and connections. */
  private endAll(): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.routeTimer?.cancel();
    for (const call of [...this.releases]) {
      if (call.session) call.wasTried = true;
      this.failRelease(call, new TicketingError("closed"));
    }
    for (const call of [...this.queries]) this.queryAnswered(call, new TicketingError("closed"));
    for (const session of this.routes.sessions()) session.end({ kind: "closed" });
    this.resolveClosed();
  }

  newOwner(): bigint {
    const owner = this.nextOwner;
    this.nextOwner += 1n;
    return owner;
  }
}

/** Returns what the end of a connection means for the acquires on it. */
function endEvent({ kind }: DisconnectReason): AcquireEvent {
  if (kind === "refused" || kind === "not_leading") return "session_refused";
  return kind === "auth" ? "auth_refused" : "session_lost";
}
