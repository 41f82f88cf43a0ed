/** The backend for real servers. It passes each call to the dispatcher. */

import type { AcquireRequest, Answer, Backend, Cancel, Holders, ReleaseOutcome } from "../backend.js";
import type { Dispatcher } from "./dispatcher.js";
import { TicketingError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import { poll, renewal } from "./queries.js";
import type { Logger } from "../api/settings.js";

/** The maximum number of tickets that watch their key: a quarter of what a session may have. */
export const TICKET_WATCHES_MAX = 256;

export class Remote implements Backend {
  spareWatches = TICKET_WATCHES_MAX;

  constructor(
    private readonly dispatcher: Dispatcher,
    readonly logger: Logger | undefined,
    private readonly stopDialling: () => void,
  ) {}

  acquire(request: AcquireRequest, answer: Answer<Grant>): Cancel {
    return this.dispatcher.acquire(request, answer);
  }

  giveBack(grant: Grant): void {
    this.dispatcher.giveBack(grant);
  }

  renew(grant: Grant, timeoutMs: number, answer: Answer<undefined>): Cancel {
    if (grant.claim) return this.dispatcher.ask(renewal(grant, grant.claim, answer), timeoutMs);
    answer(new TicketingError("unsupported"));
    return () => {};
  }

  poll(key: string, version: bigint, waitSeconds: number, timeoutMs: number, answer: Answer<Holders>): Cancel {
    return this.dispatcher.ask(poll(key, version, waitSeconds, answer), timeoutMs);
  }

  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>, timeoutMs?: number): void {
    this.dispatcher.release(key, token, answer, timeoutMs);
  }

  async close(): Promise<void> {
    await this.dispatcher.close();
    this.stopDialling();
  }
}
