/**
 * One acquire of one key, from its first attempt to its result. It decides whether another attempt follows.
 *
 * An attempt is one request to the server. All attempts of a call share a claim, which is a random secret. An attempt
 * is open if it was sent and no reply has refused it, so that it may hold the key.
 *
 * Suppose that the leader grants attempt 1, and the connection breaks before the reply arrives. With `retry`, the call
 * sends attempt 2, and the leader replaces the first grant because it has the same claim. Without `retry`, the call
 * fails as indeterminate, and withdraws its claim to free the key.
 */

import type { AcquireRequest, Answer } from "../backend.js";
import { AcquireAttempt } from "./calls.js";
import { ForbiddenError, HeldByNameError, TicketingError } from "../errors.js";
import { Claim } from "./claim.js";
import { Grant } from "../lease/grant.js";
import type { Time, Timer } from "../lease/time.js";

/** The first and the maximum pause before an acquire is retried at a busy server. */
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
  /** The newest attempt, until it has a result. The results of earlier attempts are ignored. */
  private current: AcquireAttempt | undefined;
  /** Runs during the pause after a busy server. Each such pause doubles `pauseMs`. */
  private pause: Timer | undefined;
  private pauseMs = BUSY_PAUSE_MS_FIRST;
  /** True if an attempt has waited in a leader's queue, which shows that others held the lock. */
  private wasQueued = false;
  private isEnded = false;

  /** `answer` receives the result of the whole call, exactly once. */
  constructor(
    private readonly request: AcquireRequest,
    private readonly answer: Answer<Grant>,
    private readonly dispatcher: AttemptDispatcher,
    private readonly time: Time,
  ) {
    // With `retry`, a release or withdrawal that gets no reply keeps trying in the background (backlog.ts). Sticky
    // locks, which have a `holder`, and jobs are left out: a late release could overtake a later step, such as a job's
    // finish.
    const hasBacklog = request.retries && !request.holder && !request.isJob;
    this.claim = new Claim(request.key, (claim) => dispatcher.withdraw(claim), hasBacklog);
  }

  /** Hands a new attempt to the dispatcher, which reports its result to `attemptEnded`. */
  startNextAttempt(): void {
    const attempt: AcquireAttempt = new AcquireAttempt(this.request, this.claim, (answer) => {
      if (attempt === this.current) this.attemptEnded(attempt, answer);
    });
    this.current = attempt;
    this.dispatcher.startAttempt(attempt);
  }

  /**
   * Fails the call, because its caller has aborted it or the client is closing. If the outcome is unknown, `why`
   * becomes the detail of the error.
   */
  cancel(why?: string): void {
    if (this.isEnded) return;
    const attempt = this.current;
    const isSent = attempt !== undefined && attempt.state !== "unsent";
    // This comes first, so that the error of the abandoned attempt cannot start another one.
    this.current = undefined;
    if (attempt) this.dispatcher.abandonAttempt(attempt);
    const error = this.errorOfCall(new TicketingError(isSent ? "indeterminate" : "closed"));
    this.endCall(why && error.code === "indeterminate" ? new TicketingError("indeterminate", why) : error);
  }

  /** Handles the result of the current attempt: ends the call, or retries it. */
  private attemptEnded(attempt: AcquireAttempt, answer: Grant | TicketingError): void {
    this.current = undefined;
    if (answer instanceof Grant) return this.endCall(answer);
    this.wasQueued ||= attempt.wasQueued;
    const leftMs = this.request.deadline - this.time.now();
    if (this.request.retries && leftMs > 0) {
      // After an unknown outcome, retry at once: the new attempt replaces any grant of the old one. A request can wait
      // for only 255 s, so also retry after its timeout if the call waits longer (`outlastsFrame`).
      if (!answer.definitive || (answer.code === "timeout" && attempt.outlastsFrame)) return this.startNextAttempt();
      // Retry a busy server only if the cause passes by itself, as a full queue does. A refusal without a cause may be
      // one that waiting does not fix.
      const isTransient = ![undefined, "forbidden", "sticky_limit"].includes(answer.busyCause);
      if (isTransient && !this.request.isImmediate) return this.retryAfterPause(answer, leftMs);
    }
    if (answer.code === "indeterminate" && !this.request.retries) {
      answer = new TicketingError("indeterminate", "set `retry: true` to continue after a failover", answer.message);
    }
    this.endCall(this.errorOfCall(answer));
  }

  /** Starts the next attempt after a random pause, or fails with `busy` if the call's wait ends first. */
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
    // A definitive error promises that the call holds nothing. So it needs the checks below, and any other error does
    // not.
    if (!error.definitive) return error;
    // A timeout from the leader proves that no earlier attempt holds the key, because the leader would have replaced
    // that grant instead. A refusal as forbidden or as held by the name is passed on too, for the caller to act on.
    const isConclusive =
      error.code === "timeout" || error instanceof ForbiddenError || error instanceof HeldByNameError;
    // Any other error would hide that an open attempt may hold the key. A server of level 1 stores no claim, so even a
    // timeout proves nothing about an attempt that was sent there.
    if (this.claim.openLevel1Attempts > 0 || (this.claim.openAttempts > 0 && !isConclusive)) {
      const detail = `an earlier attempt had no answer, and then: ${error.message}`;
      return new TicketingError("indeterminate", detail);
    }
    // The last attempt found no leader. But if an earlier one was queued, the call did wait for other holders.
    const isUnserved = error.code === "no_leader" || error.code === "not_connected";
    return isUnserved && this.wasQueued ? new TicketingError("timeout") : error;
  }

  /** Gives the caller its result. A failed call withdraws its claim, in case an attempt holds the key. */
  private endCall(answer: Grant | TicketingError): void {
    this.isEnded = true;
    this.pause?.cancel();
    if (answer instanceof TicketingError) this.claim.withdrawIfOpen();
    this.answer(answer);
    // This comes last, so that a client that is closing waits for the withdrawal, and for what `answer` gave back.
    this.dispatcher.acquisitionEnded(this);
  }
}
