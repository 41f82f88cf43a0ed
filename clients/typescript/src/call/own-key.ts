/**
 * Reports a wait for a key that the client itself holds.
 *
 * Handles: work that waits for its own key, and would hang silently. The wait is not refused, because the holder
 * may just as well be another task. Tasks that take turns are ordinary, so a short wait is not logged.
 */

import type { AcquireRequest, Answer, Backend, Cancel } from "../backend.js";
import { TicketingError, timeoutError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import type { Time } from "../lease/time.js";

/** The time for which a call waits behind one grant of its own client before that is logged. */
const WARN_AFTER_MS = 30_000;

const WARNING_END =
  "which this client holds itself. If the call is nested inside that lock, it cannot succeed, because locks are not " +
  "reentrant";

const TIMEOUT_NOTE =
  "; this client holds the key itself, perhaps in another task. If the call is nested inside that lock: locks are " +
  "not reentrant";

/** The grants that have had their warning. Each gets one, however many calls wait behind it. */
const logged = new WeakSet<Grant>();

/**
 * Acquires one key from the backend. If this client holds the key itself, a long wait is logged, and the error of a
 * timeout mentions it.
 */
export function acquireKey(request: AcquireRequest, answer: Answer<Grant>, backend: Backend, time: Time): Cancel {
  const ownGrant = () => backend.held.conflictingWith(request.key, request.limit);
  const own = request.isImmediate ? undefined : ownGrant();
  const warn = () => {
    // If the key has changed hands meanwhile, tasks are only taking turns.
    if (!own || own !== ownGrant() || logged.has(own)) return;
    logged.add(own);
    backend.logger?.warn(`ticketing: waited 30 s for ${JSON.stringify(request.key)}, ${WARNING_END}`);
  };
  const timer = own && time.after(WARN_AFTER_MS, warn, "background");
  return backend.acquire(request, (result) => {
    timer?.cancel();
    const isTimeout = result instanceof TicketingError && result.code === "timeout";
    answer(isTimeout ? timeoutError(request.key, ownGrant() && TIMEOUT_NOTE) : result);
  });
}
