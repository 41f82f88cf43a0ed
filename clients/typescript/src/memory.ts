/** A client whose locks live in memory, for testing programs that use locks. */

import type { AcquireRequest, Answer, Backend, Grant, ReleaseOutcome } from "./backend.js";
import { BaseClient } from "./client.js";
import { TicketingError } from "./errors.js";
import { type Timer, systemTime } from "./time.js";

/**
 * A client with a lock table of its own. It is a real client in everything but the network. Leases
 * expire in real time, or when the test calls {@link expire}.
 */
export class MemoryClient extends BaseClient {
  private readonly table: MemoryTable;

  constructor() {
    const table = new MemoryTable();
    super(table);
    this.table = table;
  }

  /** Ends the lease on `key` now, as if its time had passed. Returns whether the lock was held. */
  expire(key: string): boolean {
    return this.table.expire(key);
  }
}

interface Holder {
  readonly token: bigint;
  readonly expiring: AbortController;
  readonly timer: Timer;
}

interface Waiter {
  readonly request: AcquireRequest;
  readonly answer: Answer<Grant>;
  readonly timer: Timer;
}

class MemoryTable implements Backend {
  private readonly held = new Map<string, Holder>();
  /** The waiters of all keys, in the order of their arrival. */
  private readonly waiters = new Set<Waiter>();
  private token = 0n;
  private isClosed = false;

  acquire(request: AcquireRequest, answer: Answer<Grant>): () => void {
    const waitMs = request.deadline - systemTime.now();
    const timer = systemTime.after(waitMs, () => this.fail(waiter, "timeout"));
    const waiter = { request, answer, timer };
    this.waiters.add(waiter);
    if (this.isClosed) this.fail(waiter, "closed");
    else if (!this.held.has(request.key)) this.grant(waiter);
    else if (request.isImmediate) this.fail(waiter, "timeout");
    return () => this.remove(waiter);
  }

  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>): void {
    if (this.isClosed) return answer(new TicketingError("closed"));
    const isCurrent = this.held.get(key)?.token === token;
    if (isCurrent) this.free(key);
    answer(isCurrent ? "released" : "not_current");
  }

  expire(key: string): boolean {
    const holder = this.held.get(key);
    if (!holder) return false;
    this.free(key);
    holder.expiring.abort();
    return true;
  }

  async close(): Promise<void> {
    this.isClosed = true;
    for (const waiter of this.waiters) this.fail(waiter, "closed");
  }

  private free(key: string): void {
    this.held.get(key)?.timer.cancel();
    this.held.delete(key);
    const next = [...this.waiters].find(({ request }) => request.key === key);
    if (next) this.grant(next);
  }

  private grant(waiter: Waiter): void {
    this.remove(waiter);
    const { key, leaseSeconds } = waiter.request;
    const [token, leaseMs, expiring] = [++this.token, leaseSeconds * 1000, new AbortController()];
    const timer = systemTime.after(leaseMs, () => this.expire(key), "background");
    this.held.set(key, { token, expiring, timer });
    waiter.answer({ key, token, leaseMs, since: systemTime.read(), expired: expiring.signal });
  }

  private fail(waiter: Waiter, code: "timeout" | "closed"): void {
    this.remove(waiter);
    waiter.answer(new TicketingError(code));
  }

  private remove(waiter: Waiter): void {
    waiter.timer.cancel();
    this.waiters.delete(waiter);
  }
}
