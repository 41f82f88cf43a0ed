/**
 * The calls for sticky locks, which belong to a name and outlive their process.
 *
 * A caller may die while it waits, and must not leave a lock behind that lasts for days. So it waits for an ordinary
 * grant with a lease of 10 s, called the short grant, and then converts that grant into a sticky one. The conversion
 * removes the grant's claim, which is the secret of the call. So withdrawing the claim is always safe: it ends the
 * short grant or nothing.
 */

import { type AcquireOptions, IMMEDIATE_TIMEOUT_MS, checkKey, plan, wholeSeconds } from "../api/options.js";
import { checkShape } from "../api/shape.js";
import { type AcquireRequest, type Backend, type Command, DETAILS, type StickyGrant, promised } from "../backend.js";
import { FOREVER, STICKY_SECONDS_MAX } from "../connection/frames.js";
import { ForbiddenError, HeldByNameError, LockLostError, TicketingError, reworded, timeoutError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import type { Time } from "../lease/time.js";
import { acquireKey } from "./own-key.js";

const HOLDER_BYTES_MAX = 64;

/** The lease of the grant that is converted. */
const SHORT_LEASE_MS = 10_000;

export type StickyOptions = Pick<AcquireOptions, "waitMs" | "label" | "shared" | "permits" | "signal">;

/**
 * Checks the arguments, and returns the command that extends (`"s"`) or releases (`"x"`) the lock of a name. An
 * extension without `leaseMs` uses the lease that the grant already has.
 */
export function byName(op: "s" | "x", key: string, name: string, leaseMs?: number): Command {
  if (typeof name !== "string" || !/^[^ \n\ud800-\udfff]+$/u.test(name) || Buffer.byteLength(name) > HOLDER_BYTES_MAX) {
    throw new RangeError(`a holder has 1 to ${HOLDER_BYTES_MAX} bytes and no space or newline: "${name}"`);
  }
  // With details, the reply has the slot, or the server's message about a refusal.
  const command = { op, key: checkKey(key), name, ...(op === "s" && { attributes: DETAILS }) };
  if (leaseMs === undefined) return command;
  const seconds = leaseMs === Infinity ? FOREVER : wholeSeconds("leaseMs", leaseMs, 1, STICKY_SECONDS_MAX);
  return { ...command, seconds };
}

/**
 * Acquires the sticky lock that `named` describes. Each round first extends the grant that the name may have already.
 * If there is none, it waits for a short grant, and converts that.
 */
export async function acquireSticky(named: Command, options: StickyOptions, backend: Backend, time: Time) {
  checkShape(options, { waitMs: "number", label: "string", shared: "boolean", permits: "number", signal: "signal" });
  if (!named.seconds) throw new RangeError("a sticky lock needs leaseMs: Infinity has no end");
  const shortOptions = { ...options, leaseMs: SHORT_LEASE_MS, retry: true };
  const { request: checked, signal } = plan(shortOptions, time.now());
  const command = { ...named, label: options.label };
  let request: AcquireRequest = { ...checked, key: named.key, holder: named.name };
  const stick = (each: Command, ms: number) => promised<StickyGrant>((done) => backend.stick(each, ms, done), signal);
  /** Swallows an error after which the loop continues, and throws any other. */
  const startOver = (error: unknown): undefined => {
    // Check this first: if the caller passed a ticket's signal, its reason is a `LockLostError` too.
    signal?.throwIfAborted();
    // The grant to extend or convert does not exist, or the name got the key through another call.
    if (error instanceof LockLostError || error instanceof HeldByNameError) return undefined;
    if (!(error instanceof TicketingError) || error.code !== "indeterminate") throw error;
    throw new TicketingError("indeterminate", "repeat the call, or release by name", error.message);
  };
  /** Extends the name's grant, provided that it is at least as strict as this call asks. */
  const extend = (ms: number) =>
    stick({ ...command, limit: request.limit }, ms).catch((error) => {
      throw error instanceof HeldByNameError ? lessStrictError(named) : error;
    });
  /** Makes the short grant sticky. It tries for as long as that grant lasts, and for at least 5 s. */
  const convert = (short: Grant) => {
    const ms = Math.max(short.remainingMs(), IMMEDIATE_TIMEOUT_MS);
    return stick({ ...command, token: short.token, claim: short.claim.secret }, ms).catch((error) => {
      // The short grant may still be held, unless the server has replied that it has ended.
      if (signal?.aborted || !(error instanceof LockLostError)) short.giveBack();
      throw error;
    });
  };
  // From the second round on, the extension gets time for a reply even if the wait has expired.
  for (let leastMs = 0; ; leastMs = IMMEDIATE_TIMEOUT_MS) {
    const held = await extend(Math.max(request.deadline - time.now(), leastMs)).catch(startOver);
    if (held) return held;
    // If the wait has expired before this round could ask for the key, the call still gets one immediate try.
    if (time.now() >= request.deadline) {
      if (request.isImmediate) throw timeoutError(named.key);
      request = { ...request, isImmediate: true, deadline: time.now() + IMMEDIATE_TIMEOUT_MS };
    }
    const short = promised<Grant>((answer) => acquireKey(request, answer, backend, time), signal);
    const converted = await short.then(convert).catch(startOver);
    if (converted) return converted;
  }
}

function lessStrictError({ key, name }: Command): ForbiddenError {
  const holds = `${JSON.stringify(name)} already holds ${JSON.stringify(key)}`;
  const message = `${holds} in a less strict mode (shared, or with more permits): release it first`;
  return reworded(new ForbiddenError(), message);
}
