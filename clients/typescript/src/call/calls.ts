/**
 * The records of requests in progress, which the dispatcher and the sessions share.
 *
 * There are three kinds: an attempt of an acquire, a release, and a query, which is any other request that is safe to
 * repeat. Each stays in the dispatcher's queue until a session writes it, and may later move to another session.
 *
 * A session is one connection. A claim is the secret that all attempts of one acquire share, and a withdrawal ends
 * whatever a claim holds or waits for. A finish is the step that records a job's run and releases its key.
 */

import type { AcquireState } from "./acquire-state.js";
import type { AcquireRequest, ReleaseOutcome } from "../backend.js";
import type { DisconnectReason, TicketingError } from "../errors.js";
import { type QueryReply, WAIT_SECONDS_MAX } from "../connection/frames.js";
import type { Claim } from "./claim.js";
import type { Grant } from "../lease/grant.js";
import type { ClockReading, Timer } from "../lease/time.js";

/** A session, as the requests on it see it. */
export interface Carrier {
  readonly roundTripMs: number;
  end(reason: DisconnectReason): void;
}

/** One request of an acquire. The acquire makes several if it retries. */
export class AcquireAttempt {
  state: AcquireState = "unsent";
  /** The session on which it was last sent, and the time just before that. */
  sent: { readonly session: Carrier; readonly at: ClockReading } | undefined;
  /** The time in ms at which the server's wait for this attempt expires. */
  waitEnd = 0;
  /** True if the attempt has waited in a leader's queue, and was then dropped or lost its connection. */
  wasQueued = false;
  /**
   * The claim under which it was last sent: the call's own, or a stand-in at a server of protocol level 1, which stores
   * no claims.
   */
  sentUnder: Claim;
  /** True if the call waits longer than the 255 s that one request can. */
  outlastsFrame = false;
  /** The id of the request, which the server repeats in its reply. */
  owner = 0n;
  timer: Timer | undefined;

  constructor(
    readonly request: AcquireRequest,
    readonly claim: Claim,
    /** Reports the result to the acquire, which ignores all but the first. */
    readonly answer: (answer: Grant | TicketingError) => void,
  ) {
    this.sentUnder = claim;
  }

  /** Returns the wait for a frame that is sent at `now`: what is left, rounded up to seconds. */
  waitSeconds(now: number): number {
    if (this.request.isImmediate) return 0;
    return Math.min(WAIT_SECONDS_MAX, Math.ceil((this.request.deadline - now) / 1000));
  }
}

/** A release that has no reply yet. */
export class ReleaseCall {
  /** The session that carries it, unless it is queued. */
  session: Carrier | undefined;
  /** True if an earlier try may have ended the grant. */
  wasTried = false;
  timer: Timer | undefined;

  constructor(
    readonly key: string,
    readonly token: bigint,
    /** Reports the result to the caller, which ignores all but the first. */
    readonly answer: (answer: ReleaseOutcome | TicketingError) => void,
    /** A ticket's grant, which is released by its token and claim. */
    readonly grant?: Grant,
  ) {}
}

/**
 * Describes a request that is safe to repeat at the next leader: a renewal, a withdrawal, a poll of a watch, or a step
 * of a sticky lock or a run.
 */
export interface Query {
  readonly key: string;
  /** The op of the expected reply, as frames.ts defines it. A refusal is always accepted too. */
  readonly op: "k" | "d" | "h" | "S" | "U";
  /** The time for which the server may delay its reply on purpose. */
  readonly waitMs?: number;
  /** The time without a reply after which the client asks whether another node leads, and may reconnect. */
  readonly patienceMs?: number;
  /** True if it fails when the auth token or a certificate is refused. Other queries wait for new credentials. */
  readonly failsOnDistrust?: boolean;
  /** The grant that it renews, if it is a renewal. */
  readonly renews?: Grant;
  /**
   * True for a withdrawal, a finish, or a step of a release by name. A client that is closing still sends it. Once a
   * node has accepted the client, it also keeps waiting through any outage, until its time limit.
   */
  readonly isRelease?: boolean;
  /**
   * True if it repeats a release or withdrawal that has timed out (backlog.ts). It keeps waiting like a release, but
   * closing the client ends it.
   */
  readonly isBacklogged?: boolean;
  /** True for a release by name. If it arrived after its call has failed, it could end a grant that is in use again. */
  readonly mustNotBeLate?: boolean;
  /** True if it changes nothing, so that its outcome is never unknown. */
  readonly isReadOnly?: boolean;
  /** Only for a watch: it fails after `ms` without a leader, or if its reply, due after `dueMs`, is `ms` late. */
  readonly contact?: { readonly ms: number; readonly dueMs: number };
  /** Encodes the request. `hasServed` is true if the node has already replied as the leader on this session. */
  frame(owner: bigint, hasServed: boolean): Buffer;
  /** Receives every reply, even one after the query has ended, with the time just before its request was sent. */
  replied?(reply: QueryReply, sentAt: ClockReading): void;
  /** Receives the first reply, or the error. `wasTried` is true if a try without a reply may have taken effect. */
  answer(answer: QueryReply | TicketingError, wasTried?: boolean): void;
}

/** A query that has no reply yet. */
export class QueryCall {
  /** The session that carries it, unless it is queued. */
  session: Carrier | undefined;
  timer: Timer | undefined;
  /** The time at which it fails. */
  deadline = Infinity;
  /** The time from which the `contact` limit counts while the query is queued. */
  searchStart = 0;
  /** True if an earlier try may have had effect. */
  wasTried = false;

  constructor(readonly query: Query) {}
}

/** Any request that the dispatcher can pass to a session. */
export type Call = AcquireAttempt | ReleaseCall | QueryCall;
