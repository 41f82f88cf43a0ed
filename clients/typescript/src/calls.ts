/**
 * The calls on their way from the caller to a connection, perhaps on to another one, and back.
 *
 * A call is in the dispatcher's queue until a connection takes it, and each caller gets one answer.
 */

import type { AcquireState } from "./acquire-state.js";
import type { AcquireRequest, Grant, ReleaseOutcome } from "./backend.js";
import type { TicketingError } from "./errors.js";
import type { Session } from "./session.js";
import type { ClockReading, Timer } from "./time.js";

/** An acquire without an answer. */
export class AcquireCall {
  state: AcquireState = "unsent";
  /** The connection that has it, and the time at which its frame was made. */
  sent: { readonly session: Session; readonly at: ClockReading } | undefined;
  /** The time in ms at which the server's wait for it is over. */
  waitEnd = 0;
  /** True if a server that led had the request in its queue before it refused the connection. */
  wasQueued = false;
  /** True if the request was lost with its connection, and another one was made for the call. */
  isRepeated = false;
  timer: Timer | undefined;

  constructor(
    /** The number of the request, by which its answer is found. */
    public owner: bigint,
    readonly request: AcquireRequest,
    /** Answers the caller. Further answers are ignored. */
    readonly answer: (answer: Grant | TicketingError) => void,
  ) {}

  /** Returns the wait for a frame that is sent at `now`: what is left, rounded up to seconds. */
  waitSeconds(now: number): number {
    if (this.request.isImmediate) return 0;
    return Math.min(255, Math.ceil((this.request.deadline - now) / 1000));
  }
}

/** A release without an answer. */
export class ReleaseCall {
  /** The connection that has it. */
  session: Session | undefined;
  /** True if an earlier try may have ended the grant. */
  wasTried = false;
  timer: Timer | undefined;

  constructor(
    readonly key: string,
    readonly token: bigint,
    /** Answers the caller. Further answers are ignored. */
    readonly answer: (answer: ReleaseOutcome | TicketingError) => void,
  ) {}
}

export type Call = AcquireCall | ReleaseCall;
