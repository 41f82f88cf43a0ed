/**
 * The releases and withdrawals of calls with `retry` that got no reply in their first 5 s.
 *
 * Handles: a key that stays locked for the rest of its lease, because its holder finished during an outage. The
 * request is repeated until a leader replies. It names the call's claim, so however late it arrives, it cannot end
 * another call's grant.
 *
 * Sticky locks and runs stay out: a late release could overtake a finish, and cost the record. Closing does not
 * wait for the backlog, and leaves no timer that keeps the process running.
 */

import type { Query } from "./calls.js";
import type { Claim } from "./claim.js";
import { TicketingError } from "../errors.js";
import { withdrawFrame } from "../connection/frames.js";
import type { Logger } from "../logger.js";
import type { Time } from "../lease/time.js";

/** The time for which a request is repeated. It is well above the longest lease, which pauses without a leader. */
const BACKLOG_TIMEOUT_MS = 600_000;

/** The maximum number of waiting requests: as many as the locks that a cluster can hold. */
const BACKLOG_MAX = 65_536;

/** The maximum number in flight. The server has room for 512 such requests, and renewals need that room too. */
const IN_FLIGHT_MAX = 64;

export class Backlog {
  private readonly waiting: { readonly claim: Claim; readonly token: bigint; readonly deadline: number }[] = [];
  private inFlight = 0;
  private isClosed = false;

  /** `submitQuery` sends a request to one leader after another, until it gets a reply or times out. */
  constructor(
    private readonly submitQuery: (query: Query, timeoutMs: number) => void,
    private readonly time: Time,
    private readonly logger: Logger | undefined,
  ) {}

  /** Adds a release that got no reply, or a withdrawal if `token` is 0. Returns whether the backlog accepted it. */
  add(claim: Claim | undefined, token: bigint): boolean {
    if (!claim?.hasBacklog || this.isClosed || this.waiting.length >= BACKLOG_MAX) return false;
    this.waiting.push({ claim, token, deadline: this.time.now() + BACKLOG_TIMEOUT_MS });
    this.sendSoon();
    return true;
  }

  close(): void {
    this.isClosed = true;
    this.waiting.length = 0;
  }

  /** Defers the sending, because a request can arrive here while the dispatcher iterates over its queue. */
  private sendSoon(): void {
    if (this.waiting.length > 0) this.time.after(0, () => this.sendNext(), "background");
  }

  /** Sends the oldest waiting request, if there is room. Each reply makes room for another. */
  private sendNext(): void {
    const next = this.inFlight < IN_FLIGHT_MAX && this.waiting.shift();
    if (!next) return;
    const { key, secret } = next.claim;
    const query: Query = {
      key,
      op: "d",
      isBacklogged: true,
      frame: (owner) => withdrawFrame(owner, next.token, secret, key),
      answer: (reply) => {
        this.inFlight -= 1;
        this.sendSoon();
        if (this.isClosed || !(reply instanceof TicketingError)) return;
        this.logger?.warn(failureText(`releasing ${JSON.stringify(key)}`, reply, false));
      },
    };
    this.inFlight += 1;
    this.submitQuery(query, Math.max(0, next.deadline - this.time.now()));
  }
}

/** Returns the warning about a failed release or withdrawal. `continues` is true if the backlog has it now. */
export function failureText(what: string, error: TicketingError, continues: boolean): string {
  const next = continues ? "retrying while the client is open" : "its lease will end it";
  return `ticketing: ${what} failed; ${next}: ${error.message}`;
}
