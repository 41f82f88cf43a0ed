/**
 * One caller's acquire, across its attempts.
 *
 * An attempt whose outcome is unknown is followed by another only if the caller asked for that. All
 * attempts share a claim, so the leader replaces a grant that nobody received, and the claim is
 * withdrawn if the call ends without a grant.
 */

import type { AcquireRequest, Answer } from "../backend.js";
import { AcquireCall } from "./calls.js";
import { ForbiddenError, HeldByNameError, TicketingError } from "../errors.js";
import { Claim } from "./claim.js";
import { Grant } from "../lease/grant.js";
import type { Time, Timer } from "../lease/time.js";

/** The first and the longest pause before an acquire is retried at a busy server. */
export const BUSY_PAUSE_MS_FIRST = 50;
export const BUSY_PAUSE_MS_MAX = 1000;

/** What an acquisition needs from the dispatcher. */
export interface Attempts {
  startAttempt(call: AcquireCall): void;
  abandonAttempt(call: AcquireCall): void;
  withdraw(claim: Claim): void;
  acquisitionEnded(acquisition: Acquisition): void;
}

export class Acquisition {
  private readonly claim: Claim;
  /** The newest attempt, until it is answered. Answers to the others are ignored. */
  private current: AcquireCall | undefined;
  private pause: Timer | undefined;
  private pauseMs = BUSY_PAUSE_MS_FIRST;
  /** True if a server that led had an attempt in its queue. */
  private wasQueued = false;
  private isEnded = false;

  constructor(
    private readonly request: AcquireRequest,
    private readonly answer: Answer<Grant>,
    private readonly attempts: Attempts,
    private readonly time: Time,
  ) {
    const hasBacklog = request.retries && !request.holder && !request.isJob;
    this.claim = new Claim(request.key, (claim) => attempts.withdraw(claim), hasBacklog);
  }

  /** Starts the next attempt. */
  attempt(): void {
    const call: AcquireCall = new AcquireCall(this.request, this.claim, (answer) => {
      if (call === this.current) this.answered(call, answer);
    });
    this.current = call;
    this.attempts.startAttempt(call);
  }

  /** Ends the call, because its caller is gone or the client closes. `why` explains an unknown outcome. */
  abandon(why?: string): void {
    if (this.isEnded) return;
    const call = this.current;
    const isSent = call !== undefined && call.state !== "unsent";
    this.current = undefined;
    if (call) this.attempts.abandonAttempt(call);
    const error = this.explain(new TicketingError(isSent ? "indeterminate" : "closed"));
    this.end(why && error.code === "indeterminate" ? new TicketingError("indeterminate", why) : error);
  }

  private answered(call: AcquireCall, answer: Grant | TicketingError): void {
    this.current = undefined;
    if (answer instanceof Grant) return this.end(answer);
    this.wasQueued ||= call.wasQueued;
    const leftMs = this.request.deadline - this.time.now();
    if (this.request.retries && leftMs > 0) {
      if (!answer.definitive || (answer.code === "timeout" && call.outlastsFrame)) return this.attempt();
      // A refusal without a cause may be one that waiting does not fix.
      const mayPass = ![undefined, "forbidden", "sticky_limit"].includes(answer.busyCause);
      if (mayPass && !this.request.isImmediate) return this.retryAfterPause(answer, leftMs);
    }
    if (answer.code === "indeterminate" && !this.request.retries) {
      answer = new TicketingError("indeterminate", "set `retry: true` to continue after a failover", answer.message);
    }
    this.end(this.explain(answer));
  }

  private retryAfterPause(busy: TicketingError, leftMs: number): void {
    const ms = this.pauseMs * (0.5 + 0.5 * Math.random());
    this.pauseMs = Math.min(2 * this.pauseMs, BUSY_PAUSE_MS_MAX);
    this.pause = this.time.after(Math.min(ms, leftMs), () => {
      if (ms < leftMs && this.time.now() < this.request.deadline) this.attempt();
      else this.end(this.explain(busy));
    });
  }

  /** Returns the error of the whole call, whose last attempt ended with `error`. */
  private explain(error: TicketingError): TicketingError {
    if (!error.definitive) return error;
    // A leader answers `T` only if the claim does not hold the key.
    const isSettled = error.code === "timeout" || error instanceof ForbiddenError || error instanceof HeldByNameError;
    if (this.claim.strayAttempts > 0 || (this.claim.openAttempts > 0 && !isSettled)) {
      const detail = `an earlier attempt had no answer, and then: ${error.message}`;
      return new TicketingError("indeterminate", detail);
    }
    const isUnserved = error.code === "no_leader" || error.code === "not_connected";
    return isUnserved && this.wasQueued ? new TicketingError("timeout") : error;
  }

  private end(answer: Grant | TicketingError): void {
    this.isEnded = true;
    this.pause?.cancel();
    if (answer instanceof TicketingError) this.claim.abandon();
    this.answer(answer);
    // Last, so that a client that is closing waits for what was given back.
    this.attempts.acquisitionEnded(this);
  }
}
