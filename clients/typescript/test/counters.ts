/** Holds one renewed lock and increments counters under others until its input ends, see clients/README.md. */

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers";

import { Client, type Ticket, TicketingError } from "../src/index.js";

const KEYS = 8;
const TASKS = 24;
const OPTIONS = { waitMs: 5000, leaseMs: 3000, retry: true };

/** What one lock protects. It does nothing for a holder that was too slow and lost the lock. */
class Counter {
  value = 0;
  operations = 0;
  private fence = 0n;

  read(ticket: Ticket): number {
    if (ticket.remainingMs() === 0) return 0;
    assert(ticket.token > this.fence, "a later holder has a greater token");
    this.fence = ticket.token;
    return this.value;
  }

  write(ticket: Ticket, value: number): void {
    if (ticket.remainingMs() === 0) return;
    assert(ticket.token === this.fence, "two hold the lock at once");
    this.value = value;
    this.operations += 1;
  }
}

const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));

const client = Client.fromEnv();
const counters = Array.from({ length: KEYS }, () => new Counter());
let isOver = false;

async function work(task: number): Promise<void> {
  for (let operation = task; !isOver; operation += 1) {
    const index = operation % KEYS;
    const counter = counters[index]!;
    try {
      const ticket = await client.acquire(`counter-${index}`, OPTIONS);
      const value = counter.read(ticket);
      await sleep(1);
      counter.write(ticket, value + 1);
      await ticket.release();
    } catch (error) {
      // The leader was killed.
      if (!(error instanceof TicketingError)) throw error;
      await sleep(10);
    }
  }
}

const renewing = { waitMs: 60_000, leaseMs: 10_000, label: "counters", renew: true, retry: true };
const renewed = await client.acquire("renewed", renewing);
const token = String(renewed.token);
process.stdout.write(`${JSON.stringify({ holding: token })}\n`);
const working = Promise.all(Array.from({ length: TASKS }, (_, task) => work(task)));
for await (const _ of createInterface({ input: process.stdin }));
isOver = true;
await working;
assert.equal(renewed.loss, undefined);
assert((await renewed.release()) !== "not_current", "the renewed lock had ended");
await client.close();
assert(counters.every(({ value, operations }) => value === operations), "every counter is exact");
const operations = counters.reduce((sum, counter) => sum + counter.operations, 0);
process.stdout.write(`${JSON.stringify({ operations, token })}\n`);
