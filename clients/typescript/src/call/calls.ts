/**
 * The calls on their way from the caller to a connection, perhaps on to another one, and back.
 *
 * A call is in the dispatcher's queue until a connection takes it, and each caller gets one answer.
 */

import type { AcquireState } from "./acquire-state.js";
import type { AcquireRequest, ReleaseOutcome } from "../backend.js";
import type { DisconnectReason, TicketingError } from "../errors.js";
import { type QueryReply, WAIT_SECONDS_MAX } from "../connection/frames.js";
import type { Claim } from "./claim.js";
import type { Grant } from "../lease/grant.js";
import type { ClockReading, Timer } from "../lease/time.js";

/** What a call needs of the connection on which it was sent. */
export interface Carrier {
  readonly roundTripMs: number;
  end(reason: DisconnectReason): void;
}

/** One attempt of an acquire, without an answer. */
export class AcquireAttempt {
  state: AcquireState = "unsent";
  /** The connection that has it, and the time at which its frame was made. */
  sent: { readonly session: Carrier; readonly at: ClockReading } | undefined;
  /** The time in ms at which the server's wait for it is over. */
  waitEnd = 0;
  /** True if a server that led had the request in its queue before it refused the connection. */
  wasQueued = false;
  /** The claim under which it was last sent. */
  sentUnder: Claim;
  /** True if the call's wait is longer than that of the frame. */
  outlastsFrame = false;
  /** The number of the request, by which its answer is found. */
  owner = 0n;
  timer: Timer | undefined;

  constructor(
    readonly request: AcquireRequest,
    readonly claim: Claim,
    /** Answers the caller. Further answers are ignored. */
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

/** A release without an answer. */
export class ReleaseCall {
  /** The connection that has it. */
  session: Carrier | undefined;
  /** True if an earlier try may have ended the grant. */
  wasTried = false;
  timer: Timer | undefined;

  constructor(
    readonly key: string,
    readonly token: bigint,
    /** Answers the caller. Further answers are ignored. */
    readonly answer: (answer: ReleaseOutcome | TicketingError) => void,
    /** A ticket's grant, which is released by its token and claim. */
    readonly grant?: Grant,
  ) {}
}

/** A renewal, a withdrawal, a poll or a command: a request that is safe to repeat at the next leader. */
export interface Query {
  readonly key: string;
  /** The op of its answer, unless that is a refusal. */
  readonly op: "k" | "d" | "h" | "S" | "U";
  /** The time for which the server may hold it. */
  readonly waitMs?: number;
  /** The time without an answer after which the connection is suspect. */
  readonly patienceMs?: number;
  /** True if a refused token or certificate ends it. Other queries wait for the end of a rotation. */
  readonly failsOnDistrust?: boolean;
  /** The grant of a renewal. */
  readonly renews?: Grant;
  /** True for a withdrawal, a finish or a step of a release. It outlasts any outage, and closing waits for it. */
  readonly isRelease?: boolean;
  /** True if it comes from the backlog. It outlasts any outage too, but closing the client ends it. */
  readonly isBacklogged?: boolean;
  /** True for a release by name. If it arrived after its call has failed, it could end a grant that is in use again. */
  readonly mustNotBeLate?: boolean;
  /** True if it changes nothing, so that its outcome is never unknown. */
  readonly isReadOnly?: boolean;
  /** It fails if no leader has had it for `ms`, or if the answer, due after `dueMs`, is that late. */
  readonly contact?: { readonly ms: number; readonly dueMs: number };
  frame(owner: bigint, hasServed: boolean): Buffer;
  /** Gets each answer, also a late one, with the time before its request was sent. */
  replied?(reply: QueryReply, sentAt: ClockReading): void;
  /** Gets the first answer, or why there is none, and whether a try without an answer may have had effect. */
  answer(answer: QueryReply | TicketingError, wasTried?: boolean): void;
}

/** A query without an answer. */
export class QueryCall {
  /** The connection that has it. */
  session: Carrier | undefined;
  timer: Timer | undefined;
  /** The time at which it fails. */
  deadline = Infinity;
  /** The time since which no leader is known to have had it. */
  searchStart = 0;
  /** True if an earlier try may have had effect. */
  wasTried = false;

  constructor(readonly query: Query) {}
}

export type Call = AcquireAttempt | ReleaseCall | QueryCall;
