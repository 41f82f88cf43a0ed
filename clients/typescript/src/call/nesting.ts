/**
 * Knows in whose work a caller runs, from the context that its promises, timers and callbacks inherit.
 *
 * Handles: work that waits for its own key, and would keep it for ever. Such a wait is not refused, because a task
 * that the work has started inherits the context too, and may outlive the work. So only a wait without a limit is cut
 * short, and only if the work still holds the key one lease later.
 */

import { AsyncLocalStorage } from "node:async_hooks";

import type { AcquireRequest, Answer, Backend, Cancel } from "../backend.js";
import { TicketingError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import type { Time } from "../lease/time.js";

/** The number of enclosing grants that are remembered. Work that schedules itself would add one each time. */
const NESTING_MAX = 64;

const context = new AsyncLocalStorage<readonly Grant[]>();

/** Returns the grants of the blocks and jobs in whose work the caller runs. */
export function enclosingGrants(): readonly Grant[] {
  return context.getStore() ?? [];
}

export function runUnder<A, R>(grants: readonly Grant[], work: (argument: A) => R, argument: A): R {
  return context.run([...enclosingGrants(), ...grants].slice(-NESTING_MAX), work, argument);
}

// A handler of `SIGTERM` is no step of any work, but inherits the context in which Node began to listen for the signal.
// Node does that in this listener, which ignores a second call, so the first is made from outside the work.
const listenIfSignal = process.listeners("newListener").find(({ name }) => name === "startListeningIfSignal");
process.prependListener("newListener", (event) => {
  if (listenIfSignal && enclosingGrants().length > 0) context.run([], listenIfSignal, event);
});

/** Acquires one key for a caller that runs under the grants `outer`. */
export function acquireUnder(
  outer: readonly Grant[],
  request: AcquireRequest,
  answer: Answer<Grant>,
  backend: Backend,
  time: Time,
): Cancel {
  const isHeld = (own: Grant) => backend.held.has(own) && !own.loss;
  const excludes = (own: Grant) => own.key === request.key && Math.min(own.limit, request.limit) === 1;
  const own = outer.find((each) => excludes(each) && isHeld(each));
  if (!own) return backend.acquire(request, answer);
  const cause = `an enclosing withLock or once holds ${JSON.stringify(request.key)} itself`;
  if (!request.isImmediate) backend.logger?.warn(`ticketing: a nested acquire waits: ${cause}`);
  const cutShort = () => {
    if (!isHeld(own)) return;
    // First, because cancelling answers too.
    answer(new TicketingError("timeout", cause));
    cancel();
  };
  const timer = request.isUnlimited ? time.after(own.leaseMs, cutShort, "background") : undefined;
  const cancel = backend.acquire(request, (result) => {
    timer?.cancel();
    const isOwnFault = result instanceof TicketingError && result.code === "timeout" && isHeld(own);
    answer(isOwnFault ? new TicketingError("timeout", cause) : result);
  });
  return () => {
    timer?.cancel();
    cancel();
  };
}
