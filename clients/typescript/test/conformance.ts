/** The adapter for `ticketing conformance client`, see docs/reference/CONFORMANCE.md. */

import { createInterface } from "node:readline";

import {
  type AcquireOptions,
  Client,
  ForbiddenError,
  type TicketSet,
  type ReleaseOutcome,
  type Ticket,
  TicketingError,
} from "../src/index.js";

/** The limit that stands for a shared lock. */
const SHARED = 1024;

/** A line from the standard input. */
interface Instruction {
  readonly call: string;
  readonly do: string;
  readonly key: string;
  readonly keys: string[];
  readonly token: string;
  readonly wait_s: number | null;
  readonly lease_s: number;
  readonly label?: string;
  readonly limit?: number;
  readonly retry?: boolean;
  readonly renew?: boolean;
  readonly max_hold_s?: number;
}

const tickets = new Map<string, Ticket | TicketSet>();
const cancelling = new Map<string, AbortController>();
const broker = Client.fromEnv();

function report(call: string, outcome: string, details: object = {}): void {
  process.stdout.write(`${JSON.stringify({ call, outcome, ...details })}\n`);
}

function reportRelease(call: string, outcome: ReleaseOutcome, details: object = {}): void {
  report(call, outcome === "over" ? "indeterminate" : outcome, details);
}

function outcomeOf(error: unknown): string {
  if (error instanceof RangeError) return "refused";
  if (!(error instanceof TicketingError)) throw error;
  if (error instanceof ForbiddenError) return "forbidden";
  if (error.code === "timeout") return "timed_out";
  if (error.code === "busy") return "busy";
  if (error.code === "unsupported") return "old_server";
  return error.definitive ? "refused" : "indeterminate";
}

function optionsOf(instruction: Instruction, signal: AbortSignal): AcquireOptions {
  const { wait_s, lease_s, label = "", limit = 1, retry = false, renew = false, max_hold_s } = instruction;
  return {
    waitMs: (wait_s ?? Infinity) * 1000,
    leaseMs: lease_s * 1000,
    retry,
    label,
    renew,
    signal,
    ...(limit === SHARED ? { shared: true } : { permits: limit }),
    ...(max_hold_s && { maxHoldMs: max_hold_s * 1000 }),
  };
}

function remaining(call: string): object {
  return { remaining_ms: Math.floor(tickets.get(call)!.remainingMs()) };
}

function granted(call: string, ticket: Ticket | TicketSet, tokens: object): void {
  tickets.set(call, ticket);
  report(call, "granted", { ...tokens, ...remaining(call) });
  ticket.signal.addEventListener("abort", () => report(call, "lost"));
}

async function follow(instruction: Instruction, signal: AbortSignal): Promise<void> {
  const { call, key } = instruction;
  switch (instruction.do) {
    case "acquire": {
      const ticket = await broker.acquire(key, optionsOf(instruction, signal));
      return granted(call, ticket, { token: String(ticket.token) });
    }
    case "acquire_all": {
      const all = await broker.lockAll(instruction.keys, optionsOf(instruction, signal));
      const tokens = [...all.tokens].map(([name, token]) => [name, String(token)]);
      return granted(call, all, { tokens: Object.fromEntries(tokens) });
    }
    case "release":
      return reportRelease(call, await tickets.get(call)!.release(), remaining(call));
    case "release_token":
      return reportRelease(call, await broker.release(key, BigInt(instruction.token)));
    case "renew":
      return tickets.get(call)!.renew().then(
        () => report(call, "renewed", remaining(call)),
        () => report(call, "not_renewed"),
      );
    case "remaining":
      return report(call, "remaining", remaining(call));
    case "watch":
      for await (const list of broker.watch(key, { signal })) {
        report(call, "holders", { holders: list.map(({ token, label }) => ({ token: String(token), label })) });
      }
      return;
    case "cancel":
      return cancelling.get(call)?.abort();
    default:
      return report(call, "unsupported");
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const instruction = JSON.parse(line) as Instruction;
  const { call } = instruction;
  if (!cancelling.has(call)) cancelling.set(call, new AbortController());
  const { signal } = cancelling.get(call)!;
  follow(instruction, signal).catch((error: Error) => {
    report(call, signal.aborted ? "cancelled" : outcomeOf(error), { reason: error.message });
  });
}
await broker.close();
