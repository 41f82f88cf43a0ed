/**
 * The adapter for servers below protocol level 4, to which the client speaks level 1. Each session has one, so that the
 * rest of the library can assume claims: the secrets by which a server recognizes the attempts of one call.
 *
 * A server of level 1 stores no claim. So a grant is given back and released by its token alone, and nothing can be
 * renewed, shared or watched. The adapter encodes acquires for level 1, and translates that level's grants and refusals
 * to those of level 4.
 *
 * A grant of level 1 does not report how long its request waited, so a lease of 30 s would seem spent after a wait of
 * 30 s. But servers reply in the order in which they decide. So if the reply to a release arrives before the grant, the
 * lease began after that release was sent. While an acquire waits, the adapter sends a probe each second: a release of
 * token 0, which changes nothing. The lease counts from the time at which the newest release with a reply was sent.
 */

import { type AcquireAttempt, type Call, QueryCall, ReleaseCall } from "./call/calls.js";
import { Claim } from "./call/claim.js";
import { type Reply, type WireReply, emptyFrame } from "./connection/frames.js";
import type { Grant } from "./lease/grant.js";
import type { ClockReading, Time, Timer } from "./lease/time.js";

/** The interval at which a connection with waiting acquires sends a probe. */
const PROBE_INTERVAL_MS = 1000;

type Release = (key: string, token: bigint) => void;

/** A session, as the adapter sees it. */
export interface Connection {
  readonly level: number;
  /** The time at which the newest answered release was sent. */
  readonly answeredSentAt: ClockReading | undefined;
  /** Sends a release of token 0, unless a release is in flight. */
  checkLeader(): void;
}

/**
 * Stands in for the claim of a call during one attempt at level 1. It counts that attempt as one that no withdrawal
 * reaches, and gives back an unused grant by its token.
 */
class Unclaimed extends Claim {
  override readonly isStored = false;

  constructor(
    private readonly callClaim: Claim,
    private readonly release: Release,
  ) {
    super(callClaim.key, () => {});
    callClaim.openLevel1Attempts += 1;
  }

  override attemptRefused(): void {
    this.callClaim.openLevel1Attempts -= 1;
  }

  override grantUnused(token: bigint): void {
    this.release(this.key, token);
  }
}

/** The part of one session that deals with level 1. `release` gets the grants that no caller takes. */
export class Adapter {
  /** The time at which each attempt without a reply was sent, by its owner id. */
  private readonly sentAt = new Map<bigint, ClockReading>();
  private timer: Timer | undefined;

  constructor(
    private readonly connection: Connection,
    private readonly time: Time,
    private readonly release: Release,
  ) {}

  get isNeeded(): boolean {
    return this.connection.level === 1;
  }

  /** Returns whether the request needs more than this server offers, and so must end without being sent. */
  refuses(call: Call): boolean {
    if (call instanceof ReleaseCall) return mustNotRelease(call.grant, this.isNeeded);
    // Level 1 has no queries, such as renewals or polls. Level 4 accepts everything.
    if (!this.isNeeded || call instanceof QueryCall) return this.isNeeded;
    const { renews, plainBudgetMs, limit, holder } = call.request;
    // An acquire needs level 4 if it must be renewed, or is shared (`limit`) or sticky (`holder`). A call such as
    // `withLock` that renews only by default has a `plainBudgetMs`, and makes do with one lease.
    return (renews && plainBudgetMs === undefined) || limit > 1 || holder !== undefined;
  }

  /** Returns the frame for an attempt, and starts the probes. The label is dropped, because level 1 has none. */
  acquire(attempt: AcquireAttempt, wait: number, at: ClockReading): Buffer {
    attempt.sentUnder = new Unclaimed(attempt.claim, this.release);
    this.sentAt.set(attempt.owner, at);
    this.timer ??= this.time.after(PROBE_INTERVAL_MS, () => this.probe());
    return acquireFrame(wait, attempt.request.leaseSeconds, attempt.owner, attempt.request.key);
  }

  /** Returns the reply as a server of level 4 would have sent it. */
  translate(reply: WireReply): Reply {
    // Only the replies to an acquire matter here: a grant, busy, and a timeout.
    if (reply.op !== "A" && reply.op !== "B" && reply.op !== "T") return reply;
    const [at, { answeredSentAt }] = [this.sentAt.get(reply.owner), this.connection];
    this.sentAt.delete(reply.owner);
    if (reply.op !== "A") return reply.op === "T" ? reply : { ...reply, op: "b", cause: undefined };
    // The request waited at least until the newest answered release was sent.
    return { ...reply, op: "g", waitedMs: at && answeredSentAt ? Math.max(0, answeredSentAt.awake - at.awake) : 0 };
  }

  end(): void {
    this.timer?.cancel();
  }

  /** Sends a probe and schedules the next one, as long as an attempt is waiting. */
  private probe(): void {
    this.timer = undefined;
    if (this.sentAt.size === 0) return;
    this.timer = this.time.after(PROBE_INTERVAL_MS, () => this.probe());
    this.connection.checkLeader();
  }
}

/** Returns the frame that asks for a lock. `wait` and `lease` are in seconds. */
export function acquireFrame(wait: number, lease: number, owner: bigint, key: string): Buffer {
  const frame = emptyFrame("A", 10, key);
  frame[1] = wait;
  frame[2] = lease;
  frame.writeBigUInt64BE(owner, 3);
  return frame;
}

/**
 * Returns whether a grant is lost, and could be released only by its token. That could end a successor's grant, because
 * a single server that restarts reuses tokens.
 */
export function mustNotRelease(grant: Grant | undefined, isLevel1 = false): boolean {
  return grant !== undefined && (isLevel1 || !grant.claim.isStored) && grant.loss !== undefined;
}
