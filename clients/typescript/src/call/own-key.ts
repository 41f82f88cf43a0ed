/**
 * Reports a wait for a key that the client itself holds.
 *
 * Handles: work that waits for its own key, and would hang without a word. The wait is not refused, because the holder
 * may just as well be another task. Tasks that take turns are ordinary, so a short wait is not logged.
 */

import type { AcquireRequest, Answer, Backend, Cancel } from "../backend.js";
import { TicketingError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import type { Time } from "../lease/time.js";

/** The time for which a call waits behind one grant of its own client before that is logged. */
const WARN_AFTER_MS = 500;

/** A grant is logged once, however many calls wait behind it. */
const logged = new WeakSet<Grant>();

export function acquireKey(request: AcquireRequest, answer: Answer<Grant>, backend: Backend, time: Time): Cancel {
  const ownGrant = () => backend.held.excluding(request.key, request.limit);
  const cause = () => `this client itself holds ${JSON.stringify(request.key)}, and locks are not reentrant`;
  const own = request.isImmediate ? undefined : ownGrant();
  const warn = () => {
    if (!own || own !== ownGrant() || logged.has(own)) return;
    logged.add(own);
    backend.logger?.warn(`ticketing: an acquire is waiting: ${cause()}`);
  };
  const timer = own && time.after(WARN_AFTER_MS, warn, "background");
  return backend.acquire(request, (result) => {
    timer?.cancel();
    const isOwnFault = result instanceof TicketingError && result.code === "timeout" && ownGrant();
    answer(isOwnFault ? new TicketingError("timeout", cause()) : result);
  });
}
