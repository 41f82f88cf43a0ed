/**
 * The states of one attempt of an acquire, as a table: its state and an event give what is done next.
 *
 * Faults answered: a request that is sent twice; a caller that is told "not acquired" of a lock that
 * was or will be granted to it; a grant that no caller knows of.
 *
 * - A request that may have been sent is sent again only after the server refused it together with
 *   its whole connection.
 * - From `sent` on only an answer is definitive. After a deadline, an abort or a lost connection the
 *   outcome is unknown, and the caller is told so.
 * - The server's answer that the wait is over may still be on its way at the caller's deadline. So
 *   the caller waits for one round trip more (`late`). In this time it can only learn that it does
 *   not have the lock: a grant that comes then is given back.
 * - A request whose caller is gone (`cancelled`) still gets an answer, and a grant is given back.
 */

import type { ErrorCode } from "../errors.js";

export type AcquireState =
  /** It waits for a connection; no byte of it was sent. */
  | "unsent"
  /** A byte may have been sent, and its caller waits. */
  | "sent"
  /** As `sent`, but its deadline has passed, and the caller waits for a refusal. */
  | "late"
  /** A byte may have been sent, and no caller waits any more. */
  | "cancelled";

export type AcquireEvent =
  /** The deadline passed: that of the call, or the later one of a late or cancelled request. */
  | "deadline"
  /** The caller aborted it, or the client is being closed. */
  | "abandoned"
  | "granted"
  /** The server says that the wait is over. */
  | "timed_out"
  /** The server refused it for another cause. */
  | "busy"
  /** The server refused the connection with all that is unanswered on it, or dropped its waiters as silent. */
  | "session_refused"
  /** The connection ended in any other way. */
  | "session_lost";

export type AcquireAction =
  /** The request ends; its caller, if one waits, gets this error. */
  | { readonly fail: ErrorCode }
  /** The request ends because no server took it. */
  | "fail_unserved"
  /** The request ends, and no caller waits for it. */
  | "forget"
  /** The caller waits for a refusal for one round trip more. */
  | "await_refusal"
  /** The caller, if one waits, gets `indeterminate`. The answer is awaited in the background. */
  | "cancel"
  /** The caller gets the grant. */
  | "deliver"
  /** The grant is given back. The caller, if one waits, gets `indeterminate`. */
  | "give_back"
  /** The same request goes to another connection. */
  | "reroute"
  /** The answer is too late: the connection is closed. */
  | "close_session";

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

/** Returns what is done with an acquire in this state after this event. */
export function react(state: AcquireState, event: AcquireEvent): AcquireAction {
  const action = TABLE[state][event];
  if (action === undefined) throw new Error(`an acquire that is ${state} can't be ${event}`);
  return action;
}
