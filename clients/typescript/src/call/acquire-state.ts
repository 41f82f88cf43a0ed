/**
 * The life of one attempt, which is one acquire request, as a table: a state and an event give the next action. The
 * dispatcher reports the events, and carries out the actions. An attempt's caller is its acquire (acquisition.ts),
 * which may start another attempt instead of passing an error on to the program.
 *
 * Handles: a request that is sent twice; a caller that gets "not acquired" for a lock that was or will be granted to
 * it; a grant that no caller knows of.
 *
 * - A request that may have been sent is sent again only if the server has refused it without executing it.
 * - From `sent` on, only a reply is definitive. After a deadline, an abort or a lost connection, the outcome is
 *   unknown, and the caller gets `indeterminate`.
 * - The server's timeout may still be in transit at the caller's deadline. So the caller waits for one more round trip
 *   (`late`). In that time it can only learn that it does not have the lock: a grant is given back.
 * - A request whose caller is gone (`cancelled`) still gets a reply. If that is a grant, it is given back.
 */

import type { ErrorCode } from "../errors.js";

export type AcquireState =
  /** The attempt waits for a connection. No byte of it was sent. */
  | "unsent"
  /** The attempt may have been sent, and its caller is waiting. */
  | "sent"
  /** As `sent`, but the deadline has passed, and the caller waits only for a refusal. */
  | "late"
  /** The attempt may have been sent, and no caller waits for it any more. */
  | "cancelled";

export type AcquireEvent =
  /** The attempt's timer has fired: at the call's deadline, or at the later limit of `late` or `cancelled`. */
  | "deadline"
  /** The caller has aborted, the client is closing, or the call is about to replace this attempt. */
  | "abandoned"
  | "granted"
  /** The server replied that the wait has expired. */
  | "timed_out"
  /** The server refused the attempt for another cause. */
  | "busy"
  /** The server refused the whole connection, or dropped its waiters because their pings stopped. */
  | "session_refused"
  /** The connection ended in any other way. */
  | "session_lost";

export type AcquireAction =
  /** The attempt ends. Its caller, if one is waiting, gets this error. */
  | { readonly fail: ErrorCode }
  /** The attempt ends with the error that explains why no server accepted it. */
  | "fail_unserved"
  /** The attempt ends, and no caller is waiting for it. */
  | "forget"
  /** The attempt becomes `late`. */
  | "await_refusal"
  /** The attempt becomes `cancelled`. Its caller, if one is waiting, gets `indeterminate`. */
  | "cancel"
  /** The caller gets the grant. */
  | "deliver"
  /** The grant is given back. The caller, if one waits, gets `indeterminate`. */
  | "give_back"
  /** The attempt is queued again, for whichever connection leads. */
  | "reroute"
  /** The reply is overdue, so the connection is closed. */
  | "close_session";

/** The events that fail an attempt whose caller is waiting, before or after its deadline. */
const ANSWERED = {
  timed_out: { fail: "timeout" },
  busy: { fail: "busy" },
  session_lost: { fail: "indeterminate" },
} as const;

const TABLE: Record<AcquireState, Partial<Record<AcquireEvent, AcquireAction>>> = {
  unsent: { deadline: "fail_unserved", abandoned: "forget" },
  sent: {
    ...ANSWERED,
    deadline: "await_refusal",
    abandoned: "cancel",
    granted: "deliver",
    session_refused: "reroute",
  },
  late: {
    ...ANSWERED,
    deadline: "cancel",
    abandoned: "cancel",
    granted: "give_back",
    session_refused: "fail_unserved",
  },
  cancelled: {
    deadline: "close_session",
    abandoned: "cancel",
    granted: "give_back",
    timed_out: "forget",
    busy: "forget",
    session_refused: "forget",
    session_lost: "forget",
  },
};

/** Returns the action for an attempt in this state after this event. Throws if the pair cannot occur. */
export function react(state: AcquireState, event: AcquireEvent): AcquireAction {
  const action = TABLE[state][event];
  if (action === undefined) throw new Error(`an acquire that is ${state} can't be ${event}`);
  return action;
}
