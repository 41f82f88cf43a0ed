/**
 * Turns grants into a ticket, and runs work under that ticket. The client's calls continue here once their arguments
 * are checked.
 *
 * A grant is one lock as the server gave it. A hold is the ticket or ticket set that the caller receives. The keys of a
 * set are acquired one by one, in sorted order and under one deadline. While the call waits for a later key, it renews
 * the earlier ones. If it fails, it gives all of them back.
 *
 * A block is the work of `withLock` or `withLocks`. The work budget is the time that work needs to finish a step or to
 * stop. The lost signal is the hold's `signal`, which is aborted when a lock is lost.
 */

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

/** The class of the result: `Ticket`, `TicketSet` or `Leadership`. */
type HoldClass<H> = new (grants: readonly Grant[], backend: Backend, time: Time) => H;

/** Acquires `keys`, which are already checked and sorted, and resolves to a hold of the class `kind`. */
export function acquire<H extends Hold>(
  kind: HoldClass<H>,
  keys: readonly string[],
  plan: Plan,
  backend: Backend,
  time: Time,
): Promise<H> {
  const { request, signal } = plan;
  signal?.throwIfAborted();
  // This uses callbacks, not `await`, because a client that is closing waits only for grants that are given back
  // synchronously.
  return new Promise((resolve, reject) => {
    const grants: Grant[] = [];
    /** Renews the keys that are already granted, while the call waits for the next one. */
    let earlier: Hold | undefined;
    /** Cancels the acquire of the key that the call is waiting for. */
    let cancel: Cancel | undefined;
    /** Limits the wait for later keys to the maximum hold, which then starts again for the work. */
    let holdTimer: Timer | undefined;
    /** True once this round has delivered its hold, failed, or started over. */
    let isEnded = false;

    /** Stops everything that runs only during the wait. The grants stay held. */
    const stopWaiting = () => {
      isEnded = true;
      holdTimer?.cancel();
      signal?.removeEventListener("abort", abort);
      earlier?.[stopRenewing]();
    };
    /** Gives back the keys that are granted, and cancels the wait for the next one. */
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
    /** Runs when the first key has been held for the maximum hold. Frees all keys, and queues again if time is left. */
    const startOver = async () => {
      giveBackAll();
      if (request.isImmediate || time.now() >= request.deadline) throw timeoutError(keys[grants.length] as string);
      return acquire(kind, keys, plan, backend, time);
    };
    const abort = () => fail(signal?.reason);
    const earlierLost = () => fail(new LockLostError("lock_lost", undefined, EARLIER_LOST));

    /** Gives the hold to the caller, unless less than the work budget is left of its lease. */
    const deliver = (hold: H) => {
      if (isEnded) return;
      const remainingMs = hold.remainingMs();
      // A server of level 1 stores no claim, and cannot renew. A block that renews only by default then gets one lease
      // without renewal, and its budget is `plainBudgetMs`: the caller's own, or else 0. For any other call, that field
      // is unset.
      const plainBudgetMs = grants.at(-1)?.claim.isStored ? undefined : request.plainBudgetMs;
      const [budgetMs, renews] = [plainBudgetMs ?? plan.budgetMs, request.renews && plainBudgetMs === undefined];
      if (remainingMs === 0 || remainingMs < budgetMs) return fail(new TicketingError("insufficient_lease"));
      stopWaiting();
      hold[markDelivered]();
      // If nothing renews the lease, the error after its expiry explains how to get it renewed.
      if (renews) hold[startRenewing](plan);
      else for (const grant of grants) grant.remedy = request.renews ? CANNOT_RENEW : SET_RENEW;
      resolve(hold);
    };
    /** Requests the first key that is not granted yet, or delivers the hold if there is none. */
    const acquireNextKey = () => {
      const key = keys[grants.length];
      earlier?.[stopRenewing]();
      if (key === undefined) {
        const hold = new kind(grants, backend, time);
        if (grants.length === 1 || hold.remainingMs() >= plan.budgetMs) return deliver(hold);
        // The earlier keys have used up part of their leases during the wait. Renew once, and let `deliver` judge what
        // is left, whether or not that succeeds.
        return void hold.renew().then(() => deliver(hold), () => deliver(hold));
      }
      // The key comes first, because V8 is slow to add a property to a copy.
      let keyRequest: AcquireRequest = { key, ...request };
      // Every key but the last must be renewed during the wait, so turn off the fallback to one unrenewed lease. A
      // leader of level 1 then fails the call as unsupported.
      if (key !== keys.at(-1)) keyRequest = { ...keyRequest, renews: true, plainBudgetMs: undefined };
      if (grants.length > 0) {
        const hold = new Hold([...grants], backend, time);
        earlier = hold;
        if (hold.loss) return earlierLost();
        // No work runs yet, so the lost signal need not come ahead of the lease's end. `holdTimer` enforces the maximum
        // hold.
        hold[startRenewing]({ ...plan, budgetMs: 0, maxHoldMs: Infinity });
        if (plan.maxHoldMs < Infinity) holdTimer ??= time.after(plan.maxHoldMs, () => resolve(startOver()));
        hold.signal.addEventListener("abort", earlierLost);
        // The server's wait is rounded up to seconds, so the previous grant may have arrived after the deadline. The
        // next key then still gets one immediate try.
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
      // A backend can grant synchronously. `cancel` then belongs to a later key, and must not be overwritten.
      if (grants.length === index) cancel = cancelThis;
    };

    signal?.addEventListener("abort", abort);
    acquireNextKey();
  });
}

/**
 * Calls `start`, and repeats it up to `retriesMax` times if its grant arrives with less than the work budget left. That
 * can happen if the process was paused just as the grant arrived.
 */
export async function retryIfLate<H>(start: () => Promise<H>, { request }: Plan, time: Time, retriesMax: number) {
  for (let retries = 0; ; retries += 1) {
    try {
      return await start();
    } catch (error) {
      const isLate = error instanceof TicketingError && error.code === "insufficient_lease";
      // Only a late grant is retried, and only while the call has retries and waiting time left.
      if (!isLate || retries === retriesMax || request.isImmediate || time.now() >= request.deadline) throw error;
    }
  }
}

/** Runs `work`, and then releases the hold. Returns or throws as the work did, unless a lock was lost. */
export async function runAndRelease<H extends Hold, T>(hold: H, work: (hold: H) => T | Promise<T>): Promise<T> {
  let done: T;
  hold[isInWork] = true;
  try {
    done = await work(hold);
    // Work that returns an array of promises has not ended yet.
    const remainder = remainderOf(done);
    if (remainder) done = await remainder;
  } catch (error) {
    hold[isInWork] = false;
    // Wait for the release, because the error may end the process, and with it a release in the background.
    await hold.release().catch(() => {});
    const isAbort = (error as Error | undefined)?.name === "AbortError";
    if (!isAbort || !hold.loss) throw error;
    // The work stopped because of the lost signal, so report the loss, with the abort as its cause.
    const lost = await hold.finish().catch((loss) => loss);
    throw Object.assign(lost, { cause: error });
  }
  hold[isInWork] = false;
  for (const grant of hold[grantsOf]) grant.workEnded();
  // This throws if a lock was lost before the work ended.
  await hold.finish();
  return done;
}
