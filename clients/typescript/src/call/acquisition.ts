/**
 * One caller's acquire, across its attempts.
 *
 * An attempt whose outcome is unknown is followed by another only if the caller asked for that. All
 * attempts share a claim, so the leader replaces a grant that nobody received, and the claim is
 * withdrawn if the call ends without a grant.
 */

import type { AcquireRequest, Answer } from "../backend.js";
import { AcquireAttempt } from "./calls.js";
import { ForbiddenError, HeldByNameError, TicketingError } from "../errors.js";
import { Claim } from "./claim.js";
import { Grant } from "../lease/grant.js";
import type { Time, Timer } from "../lease/time.js";

/** The first and the longest pause before an acquire is retried at a busy server. */
export const BUSY_PAUSE_MS_FIRST = 50;
export const BUSY_PAUSE_MS_MAX = 1000;

/** What an acquisition needs from the dispatcher. */
export interface AttemptDispatcher {
  startAttempt(attempt: AcquireAttempt): void;
  abandonAttempt(attempt: AcquireAttempt): void;
  withdraw(claim: Claim): void;
  acquisitionEnded(acquisition: Acquisition): void;
}

export class Acquisition {
  private readonly claim: Claim;
  /** The newest attempt, until it is answered. Answers to the others are ignored. */
  private current: AcquireAttempt | undefined;
  private pause: Timer | undefined;
  private pauseMs = BUSY_PAUSE_MS_FIRST;
  /** True if a server that led had an attempt in its queue. */
  private wasQueued = false;
  private isEnded = false;

  constructor(
    private readonly request: AcquireRequest,
    private readonly answer: Answer<Grant>,
    private readonly dispatcher: AttemptDispatcher,
    private readonly time: Time,
  ) {
    const hasBacklog = request.retries && !request.holder && !request.isJob;
    this.claim = new Claim(request.key, (claim) => dispatcher.withdraw(claim), hasBacklog);
  }

  /** Starts the next attempt. */
  startNextAttempt(): void {
    const attempt: AcquireAttempt = new AcquireAttempt(this.request, this.claim, (answer) => {
      if (attempt === this.current) this.attemptEnded(attempt, answer);
    });
    this.current = attempt;
    this.dispatcher.startAttempt(attempt);
  }

  /** Ends the call, because its caller is gone or the client closes. `why` explains an unknown outcome. */
  cancel(why?: string): void {
    if (this.isEnded) return;
    const attempt = this.current;
    const isSent = attempt !== undefined && attempt.state !== "unsent";
    this.current = undefined;
    if (attempt) this.dispatcher.abandonAttempt(attempt);
    const error = this.errorOfCall(new TicketingError(isSent ? "indeterminate" : "closed"));
    this.endCall(why && error.code === "indeterminate" ? new TicketingError("indeterminate", why) : error);
  }

  private attemptEnded(attempt: AcquireAttempt, answer: Grant | TicketingError): void {
    this.current = undefined;
    if (answer instanceof Grant) return this.endCall(answer);
    this.wasQueued ||= attempt.wasQueued;
    const leftMs = this.request.deadline - this.time.now();
    if (this.request.retries && leftMs > 0) {
      if (!answer.definitive || (answer.code === "timeout" && attempt.outlastsFrame)) return this.startNextAttempt();
      // A refusal without a cause may be one that waiting does not fix.
      const isTransient = ![undefined, "forbidden", "sticky_limit"].includes(answer.busyCause);
      if (isTransient && !this.request.isImmediate) return this.retryAfterPause(answer, leftMs);
    }
    if (answer.code === "indeterminate" && !this.request.retries) {
      answer = new TicketingError("indeterminate", "set `retry: true` to continue after a failover", answer.message);
    }
    this.endCall(this.errorOfCall(answer));
  }

  private retryAfterPause(busy: TicketingError, leftMs: number): void {
    const ms = this.pauseMs * (0.5 + 0.5 * Math.random());
    this.pauseMs = Math.min(2 * this.pauseMs, BUSY_PAUSE_MS_MAX);
    this.pause = this.time.after(Math.min(ms, leftMs), () => {
      if (ms < leftMs && this.time.now() < this.request.deadline) this.startNextAttempt();
      else this.endCall(this.errorOfCall(busy));
    });
  }

  /** Returns the error of the whole call, whose last attempt ended with `error`. */
  private errorOfCall(error: TicketingError): TicketingError {
    if (!error.definitive) return error;
    // A leader answers `T` only if the claim does not hold the key.
    const provesNotHeld =
      error.code === "timeout" || error instanceof ForbiddenError || error instanceof HeldByNameError;
    if (this.claim.openLevel1Attempts > 0 || (this.claim.openAttempts > 0 && !provesNotHeld)) {
      const detail = `an earlier attempt had no answer, and then: ${error.message}`;
      return new TicketingError("indeterminate", detail);
    }
    const isUnserved = error.code === "no_leader" || error.code === "not_connected";
    return isUnserved && this.wasQueued ? new TicketingError("timeout") : error;
  }

  private endCall(answer: Grant | TicketingError): void {
    this.isEnded = true;
    this.pause?.cancel();
    if (answer instanceof TicketingError) this.claim.withdrawIfOpen();
    this.answer(answer);
    // Last, so that a client that is closing waits for what was given back.
    this.dispatcher.acquisitionEnded(this);
  }
}
