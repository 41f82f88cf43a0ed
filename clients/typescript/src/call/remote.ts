/**
 * The backend for real servers. It passes acquires and releases straight to the dispatcher, which finds the leader.
 * Every other call becomes a query: a request that is safe to repeat at the next leader. The methods are documented in
 * `Backend`.
 */

import type {
  AcquireRequest,
  Answer,
  Backend,
  Cancel,
  Command,
  Holders,
  PollLimits,
  ReleaseOutcome,
  StepReply,
  StickyGrant,
} from "../backend.js";
import { numberOf } from "../connection/frames.js";
import type { Dispatcher } from "./dispatcher.js";
import { TicketingError } from "../errors.js";
import { type Grant, STALLED } from "../lease/grant.js";
import { HeldGrants } from "../lease/held.js";
import { elapsed } from "../lease/time.js";
import { commandQuery, lookUp, poll, renewal } from "./queries.js";
import type { Logger } from "../logger.js";

/**
 * The maximum number of tickets that watch their key for a release by force: a quarter of a session's 1,024 watches.
 */
export const TICKET_WATCHES_MAX = 256;

/**
 * If a renewal is still in progress this long after its time limit, its timer could not fire, so the process has
 * stalled.
 */
const STALL_MS_MIN = 1000;

export class Remote implements Backend {
  spareWatches = TICKET_WATCHES_MAX;
  readonly held = new HeldGrants();
  /** False once a server has reported that it forgets sticky locks and runs, and that was logged. */
  private isDurable = true;

  constructor(
    private readonly dispatcher: Dispatcher,
    readonly logger: Logger | undefined,
  ) {}

  get isClosing(): boolean {
    return this.dispatcher.isClosing;
  }

  acquire(request: AcquireRequest, answer: Answer<Grant>): Cancel {
    return this.dispatcher.acquire(request, answer);
  }

  /**
   * Renews the grant, and keeps `grant.obstacle` current. That function returns why the renewal has not succeeded, and
   * the grant calls it for the error message if its lease expires.
   */
  renew(grant: Grant, timeoutMs: number, answer: Answer<undefined>): Cancel {
    const { dispatcher } = this;
    const since = dispatcher.time.read();
    // A process that was paused has not read the reply, so its absence proves nothing about the cluster.
    const hasStalled = () => elapsed(since, dispatcher.time.read()) > timeoutMs + STALL_MS_MIN;
    const unanswered = () => (hasStalled() ? STALLED : dispatcher.unservedError().message);
    const answered: Answer<undefined> = (error) => {
      // The state of the connections explains a missing reply better than "the outcome is unknown".
      const cause = error && (error.code === "closed" || error.code === "unsupported" ? error.message : unanswered());
      grant.obstacle = cause === undefined ? undefined : () => cause;
      answer(error);
    };
    // The grant comes from a server of level 1, which cannot renew.
    if (!grant.claim.isStored) {
      answered(new TicketingError("unsupported"));
      return () => {};
    }
    grant.obstacle = unanswered;
    const cancel = dispatcher.submitQuery(renewal(grant, answered), timeoutMs);
    return () => {
      // A cancelled renewal has not failed, so it must not be blamed for a loss.
      if (grant.obstacle === unanswered) grant.obstacle = undefined;
      cancel();
    };
  }

  poll(key: string, version: bigint, limits: PollLimits, answer: Answer<Holders>): Cancel {
    return this.dispatcher.submitQuery(poll(key, version, limits, answer), limits.timeoutMs ?? Infinity);
  }

  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>, grant?: Grant, timeoutMs?: number): void {
    this.dispatcher.release(key, token, answer, grant, timeoutMs);
  }

  stick(command: Command, timeoutMs: number, answer: Answer<StickyGrant>): Cancel {
    const query = commandQuery(command, "S", (reply) => {
      if (reply instanceof TicketingError) return answer(reply);
      this.noteDurability(reply);
      // The server counts the time left from before the request was sent.
      const passedMs = elapsed(reply.sentAt, this.dispatcher.time.read());
      const slot = numberOf(reply.attributes?.slot);
      answer({ token: reply.token, remainingMs: Math.max(0, reply.leftMs - passedMs), slot });
    });
    return this.dispatcher.submitQuery(query, timeoutMs);
  }

  /** Looks up the token first. A release without one could arrive late, and end a grant that the name got since. */
  unstick(command: Command, timeoutMs: number, answer: Answer<ReleaseOutcome>): void {
    const query = lookUp(command, this.logger, (token) => {
      if (token instanceof TicketingError) answer(token);
      else if (token === undefined) answer("not_current");
      else this.releaseByName({ ...command, token }, timeoutMs, answer);
    });
    this.dispatcher.submitQuery(query, timeoutMs);
  }

  /** The second step of `unstick`: releases the grant whose token was looked up. */
  private releaseByName(command: Command, timeoutMs: number, answer: Answer<ReleaseOutcome>): void {
    const query = commandQuery(command, "d", (reply) => {
      if (reply instanceof TicketingError && !reply.definitive) {
        const remedy = "repeat releaseSticky until it has an answer, and only then acquire under that name again";
        return answer(new TicketingError(reply.code, remedy, reply.message));
      }
      if (reply instanceof TicketingError) return answer(reply);
      // If an earlier try lost its reply, that try may be what ended the grant.
      answer(reply.isReleased ? "released" : reply.wasTried ? "over" : "not_current");
    });
    this.dispatcher.submitQuery(query, timeoutMs);
  }

  step(command: Command, timeoutMs: number, answer: Answer<StepReply>): Cancel {
    const query = commandQuery(command, "U", (reply) => {
      if (reply instanceof TicketingError) return answer(reply);
      this.noteDurability(reply);
      answer(reply);
    });
    return this.dispatcher.submitQuery(query, timeoutMs);
  }

  /** Warns, once for each client, if the server keeps its state only in memory. */
  private noteDurability({ isDurable }: { readonly isDurable: boolean }): void {
    if (isDurable || !this.isDurable) return;
    this.isDurable = false;
    this.logger?.warn("ticketing: a single server forgets sticky locks and runs at a restart: use a one-node cluster");
  }

  /** Returns whether the client holds a lock or has a call pending. */
  isInDemand(): boolean {
    for (const grant of this.held) if (!grant.loss) return true;
    return !this.dispatcher.isIdle();
  }

  keepOpenFor(job: Grant): () => void {
    return this.dispatcher.keepOpenFor(job);
  }

  close(): Promise<void> {
    return this.dispatcher.close();
  }
}
