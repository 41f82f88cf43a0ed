/** Acquires one or more keys in their order under one deadline, or gives all of them back, and runs work under them. */

import type { AcquireRequest, Backend, Cancel } from "../backend.js";
import { LockLostError, TicketingError, forCaller, timeoutError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import { IMMEDIATE_TIMEOUT_MS, type Plan } from "../api/options.js";
import { remainderOf } from "../api/result.js";
import { Hold, deliver as markDelivered, grantsOf, isInWork, startRenewing, stopRenewing } from "../api/ticket.js";
import type { Time, Timer } from "../lease/time.js";
import { acquireKey } from "./own-key.js";

const EARLIER_LOST = "an earlier key was lost while waiting for the next one";
const SET_RENEW = "set `renew: true` for work that can outlast its lease";
const CANNOT_RENEW = "the leader cannot renew a lease: finish upgrading the servers";

type HoldClass<H> = new (grants: readonly Grant[], backend: Backend, time: Time) => H;

/** Returns a promise of the ticket for `keys`, which are checked and sorted. */
export function acquire<H extends Hold>(
  kind: HoldClass<H>,
  keys: readonly string[],
  plan: Plan,
  backend: Backend,
  time: Time,
): Promise<H> {
  const { request, signal } = plan;
  signal?.throwIfAborted();
  // Callbacks, not `await`: a client that is closing waits only for what is given back at once.
  return new Promise((resolve, reject) => {
    const grants: Grant[] = [];
    /** Renews the grants so far while the next key is awaited. */
    let earlier: Hold | undefined;
    let cancel: Cancel | undefined;
    /** The maximum hold bounds the wait for later keys, and then begins anew for the work. */
    let holdTimer: Timer | undefined;
    let isEnded = false;

    const stopWaiting = () => {
      isEnded = true;
      holdTimer?.cancel();
      signal?.removeEventListener("abort", abort);
      earlier?.[stopRenewing]();
    };
    const giveBackAll = () => {
      stopWaiting();
      for (const grant of grants) grant.giveBack();
      cancel?.();
    };
    const fail = (error: unknown) => {
      if (isEnded) return;
      giveBackAll();
      reject(error);
    };
    const startOver = async () => {
      giveBackAll();
      if (request.isImmediate || time.now() >= request.deadline) throw timeoutError(keys[grants.length] as string);
      return acquire(kind, keys, plan, backend, time);
    };
    const abort = () => fail(signal?.reason);
    const earlierLost = () => fail(new LockLostError("lock_lost", undefined, EARLIER_LOST));

    const deliver = (hold: H) => {
      if (isEnded) return;
      const remainingMs = hold.remainingMs();
      // A server of level 1 cannot renew.
      const plainBudgetMs = grants.at(-1)?.claim.isStored ? undefined : request.plainBudgetMs;
      const [budgetMs, renews] = [plainBudgetMs ?? plan.budgetMs, request.renews && plainBudgetMs === undefined];
      if (remainingMs === 0 || remainingMs < budgetMs) return fail(new TicketingError("insufficient_lease"));
      stopWaiting();
      hold[markDelivered]();
      if (renews) hold[startRenewing](plan);
      else for (const grant of grants) grant.remedy = request.renews ? CANNOT_RENEW : SET_RENEW;
      resolve(hold);
    };
    const acquireNextKey = () => {
      const key = keys[grants.length];
      earlier?.[stopRenewing]();
      if (key === undefined) {
        const hold = new kind(grants, backend, time);
        if (grants.length === 1 || hold.remainingMs() >= plan.budgetMs) return deliver(hold);
        return void hold.renew().then(() => deliver(hold), () => deliver(hold));
      }
      // The key comes first, because V8 is slow to add a property to a copy.
      let keyRequest: AcquireRequest = { key, ...request };
      // The earlier keys need a leader that can renew them.
      if (key !== keys.at(-1)) keyRequest = { ...keyRequest, renews: true, plainBudgetMs: undefined };
      if (grants.length > 0) {
        const hold = new Hold([...grants], backend, time);
        earlier = hold;
        if (hold.loss) return earlierLost();
        hold[startRenewing]({ ...plan, budgetMs: 0, maxHoldMs: Infinity });
        if (plan.maxHoldMs < Infinity) holdTimer ??= time.after(plan.maxHoldMs, () => resolve(startOver()));
        hold.signal.addEventListener("abort", earlierLost);
        // The last grant may have come in the second by which its wait was rounded up.
        const now = time.now();
        if (now >= keyRequest.deadline) {
          keyRequest = { ...keyRequest, isImmediate: true, deadline: now + IMMEDIATE_TIMEOUT_MS };
        }
      }
      const index = grants.length;
      const answered = (answer: Grant | TicketingError) => {
        if (answer instanceof TicketingError) return fail(forCaller(answer));
        answer.limit = request.limit;
        grants.push(answer);
        acquireNextKey();
      };
      const cancelThis = acquireKey(keyRequest, answered, backend, time);
      // The answer may have come already, and with it the call for the next key.
      if (grants.length === index) cancel = cancelThis;
    };

    signal?.addEventListener("abort", abort);
    acquireNextKey();
  });
}

/** Repeats an acquire whose grant has too little left, because the process may have been paused as it arrived. */
export async function retryIfLate<H>(start: () => Promise<H>, { request }: Plan, time: Time, retriesMax: number) {
  for (let retries = 0; ; retries += 1) {
    try {
      return await start();
    } catch (error) {
      const isLate = error instanceof TicketingError && error.code === "insufficient_lease";
      if (!isLate || retries === retriesMax || request.isImmediate || time.now() >= request.deadline) throw error;
    }
  }
}

/** Does `work`, and releases the locks. It ends as the work did, unless they were lost. */
export async function runAndRelease<H extends Hold, T>(hold: H, work: (hold: H) => T | Promise<T>): Promise<T> {
  let done: T;
  hold[isInWork] = true;
  try {
    done = await work(hold);
    const remainder = remainderOf(done);
    if (remainder) done = await remainder;
  } catch (error) {
    hold[isInWork] = false;
    // The error may end the process, and with it a release in the background.
    await hold.release().catch(() => {});
    const isAbort = (error as Error | undefined)?.name === "AbortError";
    if (!isAbort || !hold.loss) throw error;
    const lost = await hold.finish().catch((loss) => loss);
    throw Object.assign(lost, { cause: error });
  }
  hold[isInWork] = false;
  for (const grant of hold[grantsOf]) grant.workEnded();
  await hold.finish();
  return done;
}
