/** The interface between a client and the source of its locks: real servers, or a table in memory. */

import type { TicketingError } from "./errors.js";
import type { ClockReading } from "./time.js";

/** A lock that the server gave to this client. */
export interface Grant {
  readonly key: string;
  readonly token: bigint;
  readonly leaseMs: number;
  /** A moment that is surely not after the grant. */
  readonly since: ClockReading;
  /** Is aborted if the backend ends the lease early. */
  readonly expired?: AbortSignal;
}

/**
 * The result of a release.
 *
 * - `released`: the release ended the grant: the lock was held until then.
 * - `not_current`: the grant had ended before: its lease was over, or its token had been released.
 * - `over`: the grant has ended, but it is unknown whether the lock was held until now. An earlier try
 *   of this release may have ended the grant; its answer was lost.
 */
export type ReleaseOutcome = "released" | "not_current" | "over";

/** What a caller asks for, checked. */
export interface AcquireRequest {
  readonly key: string;
  readonly leaseSeconds: number;
  /** True for one immediate try. */
  readonly isImmediate: boolean;
  /** The end of the call in ms, by the clock that ends calls. */
  readonly deadline: number;
  /** True if another request is made when a connection is lost before the answer came. */
  readonly asksAgain: boolean;
}

/** Takes the result of a call. */
export type Answer<T> = (answer: T | TicketingError) => void;

/** The key in probes. Any would do: token 0 never holds a key. */
export const PROBE_KEY = "probe";

/** A source of locks. All arguments are already checked. */
export interface Backend {
  /** Returns a function that withdraws the request. A grant that arrives after that is released. */
  acquire(request: AcquireRequest, answer: Answer<Grant>): () => void;
  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>, timeoutMs?: number): void;
  close(): Promise<void>;
}

/** Releases a grant, and returns a promise of the outcome. */
export function release(
  backend: Pick<Backend, "release">,
  key: string,
  token: bigint,
  timeoutMs?: number,
): Promise<ReleaseOutcome> {
  return new Promise((resolve, reject) => {
    const answer: Answer<ReleaseOutcome> = (outcome) =>
      typeof outcome === "string" ? resolve(outcome) : reject(outcome);
    backend.release(key, token, answer, timeoutMs);
  });
}
