/**
 * The releases and withdrawals of calls with `retry` that got no answer in their 5 s.
 *
 * Handles: a key that stays locked for the rest of its lease, because its holder finished during an outage. The
 * request is repeated until a leader answers. It names the call's claim, so however late it arrives, it cannot end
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

/** The time for which a request continues. Well above the longest lease, which stands still without a leader. */
const BACKLOG_TIMEOUT_MS = 600_000;

/** The maximum number of waiting requests: as many as the locks that a cluster can hold. */
const BACKLOG_MAX = 65_536;

/** The maximum number in flight. Renewals share the server's 512 places with them. */
const IN_FLIGHT_MAX = 64;

export class Backlog {
  private readonly waiting: { readonly claim: Claim; readonly token: bigint; readonly deadline: number }[] = [];
  private inFlight = 0;
  private isClosed = false;

  /** `ask` repeats a query until it is answered. */
  constructor(
    private readonly submitQuery: (query: Query, timeoutMs: number) => void,
    private readonly time: Time,
    private readonly logger: Logger | undefined,
  ) {}

  /** Takes a release that got no answer, or with token 0 a withdrawal. Returns whether it continues. */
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

  /** Not at once, because a query can fail while the dispatcher iterates over its queue. */
  private sendSoon(): void {
    if (this.waiting.length > 0) this.time.after(0, () => this.sendNext(), "background");
  }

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

/** Returns the warning about a release or withdrawal that has failed. */
export function failureText(what: string, error: TicketingError, continues: boolean): string {
  const next = continues ? "retrying while the client is open" : "its lease will end it";
  return `ticketing: ${what} failed; ${next}: ${error.message}`;
}
