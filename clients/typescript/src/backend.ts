/**
 * The interface between a client and the source of its locks: real servers (call/remote.ts), or a table in memory
 * (api/memory.ts). Everything above it, such as tickets, renewal and `once`, is the same for both.
 *
 * A backend reports each result to a callback, the `Answer`, and may do so before the method returns.
 *
 * A sticky lock belongs to a name. It starts as a short grant, an ordinary one with a lease of 10 s, which is then
 * converted. A run is one execution of a job of `once`, and its record makes other callers skip it.
 */

import { TicketingError, forCaller } from "./errors.js";
import type { Grant } from "./lease/grant.js";
import type { HeldGrants } from "./lease/held.js";
import type { Logger } from "./logger.js";

/** One holder of a lock. */
export interface Holder {
  readonly token: bigint;
  /** The label of its acquire; empty if it had none. */
  readonly label: string;
}

/** The holders of a key in the order of their tokens, and their version, which is never 0. */
export interface Holders {
  readonly version: bigint;
  readonly holders: Holder[];
}

/**
 * The result of a release.
 *
 * - `released`: the release ended the grant: the lock was held until then.
 * - `not_current`: the grant had ended before: its lease had expired, or its token had been released.
 * - `over`: the grant has ended, but it is unknown whether the lock was held until now. An earlier try
 *   of this release may have ended the grant; its reply was lost. Or a ticket's release began in time, and the reply
 *   that the grant had ended arrived only after the end of its lease.
 */
export type ReleaseOutcome = "released" | "not_current" | "over";

/** A lock that belongs to a name. Nothing renews or releases it by itself. */
export interface StickyGrant {
  /** The fencing token. */
  readonly token: bigint;
  /** The time that was surely left when the call returned; `Infinity` if the lease has no end. */
  readonly remainingMs: number;
  /** See `Ticket.slot`. */
  readonly slot?: number | undefined;
}

/** The names and values that accompany a frame. A flag has the empty value. */
export type Attributes = Readonly<Record<string, string>>;

/** Asks for the attributes of the reply. */
export const DETAILS: Attributes = { details: "" };

/** The reply to a step of a run. */
export interface StepReply {
  /** The label of the run's record, if it has one that makes this caller skip the work. */
  readonly label?: string | undefined;
  readonly attributes?: Attributes;
}

/** The checked options of an acquire of one key. */
export interface AcquireRequest {
  readonly key: string;
  readonly leaseSeconds: number;
  /** True for one immediate try. */
  readonly isImmediate: boolean;
  /** The end of the call in ms, by the clock that ends calls. It may be infinite. */
  readonly deadline: number;
  /** True if another attempt follows an unknown outcome or a busy server. */
  readonly retries: boolean;
  readonly label: string;
  /** The maximum number of holders, this one included: 1 for an exclusive lock. */
  readonly limit: number;
  /** True if the grant is to be renewed. */
  readonly renews: boolean;
  /**
   * Is set for a call of `withLock` or `withLocks` that renews only by default. A server of protocol level 1 cannot
   * renew, so there the call gets one lease instead of failing. This much of that lease must be left when it arrives.
   */
  readonly plainBudgetMs?: number | undefined;
  /** For a sticky acquire: the name that the grant will then be converted for. */
  readonly holder?: string;
  /** True if this acquires the key of a job, for `once`. */
  readonly isJob?: boolean;
}

/** The steps of a run. A begin checks for a record, and a finish writes it and releases the job's key. */
export enum Step {
  Begin = 1,
  /** A begin that also writes the record, so that no caller takes over if the runner dies. */
  BeginAtMostOnce = 2,
  Finish = 3,
}

/** A request about a sticky lock or a run. A number or claim that is missing is sent as zero. */
export interface Command {
  /** `"s"` extends or converts a sticky lock, `"x"` releases one, and `"u"` is a step of a run. */
  readonly op: "s" | "x" | "u";
  readonly key: string;
  /** The holder's name, or the run's id. */
  readonly name: string;
  /** The lease of the sticky lock, or the time for which the run's record is kept. */
  readonly seconds?: number;
  /** Without one the label stays as it is. */
  readonly label?: string | undefined;
  /** The grant that the command is about. A conversion and the steps of a run also send its `claim`, as proof. */
  readonly token?: bigint;
  readonly claim?: Uint8Array;
  readonly step?: Step;
  /**
   * Makes an extension an acquire with this limit, which the name's grant must satisfy. It replaces token and claim.
   */
  readonly limit?: number;
  readonly attributes?: Attributes;
}

/** Receives the result of a call, or its error. */
export type Answer<T> = (answer: T | TicketingError) => void;

/** Ends a call whose caller is gone. It does nothing after the answer. */
export type Cancel = () => void;

/** The time for which the server holds one poll of a watch. */
export const WATCH_WAIT_SECONDS = 30;

/** The key in a release of token 0, which changes nothing and which only a leader answers. Any key would do. */
export const LEADER_CHECK_KEY = "leader";

/** The time for which a finish is sent, unless the call's wait is longer and the client stays open. */
export const FINISH_TIMEOUT_MS = 600_000;

/** The limits of a poll. */
export interface PollLimits {
  /** The time for which the server may hold it. */
  readonly waitSeconds: number;
  /** The time limit of the call. A watch has none. */
  readonly timeoutMs?: number;
  /** The poll fails with `no_leader` after this time without a leader, or if its reply is this late. */
  readonly contactMs?: number;
}

/** A source of locks. All arguments are already checked. */
export interface Backend {
  /** The number of tickets that may still start to watch their key, by which they notice a release by force. */
  spareWatches: number;
  readonly logger?: Logger | undefined;
  /** The grants of this client's tickets. */
  readonly held: HeldGrants;
  /** True once {@link close} has been called. */
  readonly isClosing: boolean;
  /** A call that is cancelled is answered with an error, and a grant that still arrives is released. */
  acquire(request: AcquireRequest, answer: Answer<Grant>): Cancel;
  /** Extends or ends the grant, according to the server's reply. If there is none, `answer` gets an error. */
  renew(grant: Grant, timeoutMs: number, answer: Answer<undefined>): Cancel;
  /** Answers with the holders once their version differs from `version`, or after `waitSeconds`. */
  poll(key: string, version: bigint, limits: PollLimits, answer: Answer<Holders>): Cancel;
  /** Releases by token. With `grant` it ends that grant only, even if another one has the same token. */
  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>, grant?: Grant, timeoutMs?: number): void;
  /**
   * Extends the name's grant, or converts a short one. It fails with `lock_lost` if there is neither, and with a
   * `HeldByNameError` if the name's grant has a larger limit than the command.
   */
  stick(command: Command, timeoutMs: number, answer: Answer<StickyGrant>): Cancel | void;
  /** Releases the sticky grant of a name. `timeoutMs` applies to each request that this takes. */
  unstick(command: Command, timeoutMs: number, answer: Answer<ReleaseOutcome>): void;
  /**
   * Takes a step of a run. With the attribute `schedule` it only asks for the run's id, and every error is definitive.
   */
  step(command: Command, timeoutMs: number, answer: Answer<StepReply>): Cancel | void;
  /**
   * Lets a running job's renewals and its finish outlast {@link close}, until the returned function is called. Throws
   * if the client is closed already.
   */
  keepOpenFor(job: Grant): () => void;
  close(): Promise<void>;
}

/** Starts a call, and returns a promise of its answer. `signal` cancels it. */
export function promised<T>(start: (answer: Answer<T>) => Cancel | void, signal?: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const abort = () => {
      reject(signal?.reason);
      cancel?.();
    };
    signal?.addEventListener("abort", abort);
    const cancel = start((answer) => {
      signal?.removeEventListener("abort", abort);
      if (answer instanceof TicketingError) reject(forCaller(answer));
      else resolve(answer);
    });
  });
}
