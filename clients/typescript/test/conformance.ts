/** The adapter for `ticketing conformance client`, see docs/reference/CONFORMANCE.md. */

import { createInterface } from "node:readline";
import { setTimeout } from "node:timers";

import {
  type AcquireOptions,
  Client,
  ForbiddenError,
  type Leadership,
  LockLostError,
  type OnceOptions,
  type StickyGrant,
  type TicketSet,
  type ReleaseOutcome,
  type Ticket,
  TicketingError,
} from "../src/index.js";

/** The limit that stands for a shared lock. */
const SHARED = 1024;

const WORK_FAILED = new Error("the work failed");

/** A line from the standard input. */
interface Instruction {
  readonly call: string;
  readonly do: string;
  readonly key: string;
  readonly keys: string[];
  readonly token: string;
  readonly wait_s?: number | null;
  readonly lease_s?: number | null;
  readonly holder: string;
  readonly id?: string;
  readonly per_s?: number;
  readonly at_ms?: number;
  readonly remember_s?: number;
  readonly work_budget_s?: number;
  readonly work_s?: number;
  readonly until_stopped?: boolean;
  readonly at_most_once?: boolean;
  readonly retry_failed?: boolean;
  readonly fail?: boolean;
  readonly label?: string;
  readonly limit?: number;
  readonly retry?: boolean;
  readonly renew?: boolean;
  readonly max_hold_s?: number;
}

const tickets = new Map<string, Ticket | TicketSet>();
const cancelling = new Map<string, AbortController>();
/** Ends the work of each block. */
const leaving = new Map<string, () => void>();
const client = Client.fromEnv();

function report(call: string, outcome: string, details: object = {}): void {
  process.stdout.write(`${JSON.stringify({ call, outcome, ...details })}\n`);
}

function reportRelease(call: string, outcome: ReleaseOutcome, details: object = {}): void {
  report(call, outcome === "over" ? "indeterminate" : outcome, details);
}

function reportSticky(call: string, { token, remainingMs, slot }: StickyGrant): void {
  // JSON has null for Infinity.
  report(call, "granted", { token: String(token), remaining_ms: Math.floor(remainingMs), slot });
}

function msOf(seconds: number | null | undefined): number {
  return (seconds ?? Infinity) * 1000;
}

function outcomeOf(error: unknown, verb: string): string {
  if (error === WORK_FAILED) return "failed";
  if (error instanceof LockLostError && (verb === "once" || verb === "renew_sticky")) return "lost";
  if (error instanceof RangeError) return "refused";
  if (!(error instanceof TicketingError)) throw error;
  if (error instanceof ForbiddenError) return "forbidden";
  if (error.code === "timeout") return "timed_out";
  if (error.code === "not_recorded") return error.code;
  if (error.code === "busy") return "busy";
  if (error.code === "unsupported") return "old_server";
  return error.definitive ? "refused" : "indeterminate";
}

function optionsOf(instruction: Instruction, signal: AbortSignal): AcquireOptions {
  const { wait_s, lease_s, label = "", limit = 1, retry = false, renew = false, max_hold_s } = instruction;
  return {
    waitMs: msOf(wait_s),
    leaseMs: msOf(lease_s),
    retry,
    label,
    renew,
    signal,
    ...(limit === SHARED ? { shared: true } : { permits: limit }),
    ...(max_hold_s && { maxHoldMs: max_hold_s * 1000 }),
  };
}

/** Leaves out what the instruction does, so that the library's defaults apply. */
function givenOptionsOf(instruction: Instruction, signal: AbortSignal): OnceOptions & AcquireOptions {
  const ms = (seconds: number | null | undefined) => (seconds === undefined ? seconds : msOf(seconds));
  const options = {
    id: instruction.id,
    perMs: ms(instruction.per_s),
    at: instruction.at_ms,
    rememberMs: ms(instruction.remember_s),
    waitMs: ms(instruction.wait_s),
    leaseMs: ms(instruction.lease_s),
    workBudgetMs: ms(instruction.work_budget_s),
    maxHoldMs: ms(instruction.max_hold_s),
    atMostOnce: instruction.at_most_once,
    retryFailed: instruction.retry_failed,
    renew: instruction.renew,
    label: instruction.label,
    signal,
  };
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined));
}

function remaining(call: string): object {
  return { remaining_ms: Math.floor(tickets.get(call)!.remainingMs()) };
}

function granted(call: string, ticket: Ticket | TicketSet, tokens: object): void {
  tickets.set(call, ticket);
  report(call, "granted", { ...tokens, ...remaining(call) });
  ticket.signal.addEventListener("abort", () => report(call, "lost"));
}

/** Stays in a block until it is told to leave, or loses its lock. */
async function stay(instruction: Instruction, signal: AbortSignal): Promise<void> {
  const { call, key } = instruction;
  const work = (ticket: Ticket) =>
    new Promise<void>((leave) => {
      leaving.set(call, leave);
      granted(call, ticket, { token: String(ticket.token) });
      ticket.signal.addEventListener("abort", () => leave());
    });
  try {
    await client.withLock(key, givenOptionsOf(instruction, signal), work);
    report(call, "released");
  } catch (error) {
    if (!(error instanceof LockLostError)) throw error;
  }
}

async function follow(instruction: Instruction, signal: AbortSignal): Promise<void> {
  const { call, key, holder, label, lease_s, token } = instruction;
  const waiting = { waitMs: msOf(instruction.wait_s), signal, ...(label !== undefined && { label }) };
  switch (instruction.do) {
    case "acquire": {
      const ticket = await client.acquire(key, optionsOf(instruction, signal));
      return granted(call, ticket, { token: String(ticket.token), slot: ticket.slot });
    }
    case "acquire_all": {
      const all = await client.lockAll(instruction.keys, optionsOf(instruction, signal));
      const tokens = [...all.tokens].map(([name, token]) => [name, String(token)]);
      return granted(call, all, { tokens: Object.fromEntries(tokens) });
    }
    case "block":
      return stay(instruction, signal);
    case "elect": {
      const leadership = await client.elect(key, "adapter", { leaseMs: msOf(lease_s), signal });
      return granted(call, leadership, { token: String(leadership.token) });
    }
    case "resign":
      return reportRelease(call, await (tickets.get(call) as Leadership).resign());
    case "close":
      return client.close();
    case "release":
      if (leaving.has(call)) return leaving.get(call)?.();
      return reportRelease(call, await tickets.get(call)!.release(), remaining(call));
    case "release_token":
      return reportRelease(call, await client.release(key, BigInt(token)));
    case "renew":
      return tickets.get(call)!.renew().then(
        () => report(call, "renewed", remaining(call)),
        () => report(call, "not_renewed"),
      );
    case "remaining":
      return report(call, "remaining", remaining(call));
    case "watch":
      for await (const list of client.watch(key, { signal })) {
        report(call, "holders", { holders: list.map(({ token, label }) => ({ token: String(token), label })) });
      }
      return;
    case "acquire_sticky":
      return reportSticky(call, await client.acquireSticky(key, holder, msOf(lease_s), waiting));
    case "renew_sticky":
      return reportSticky(call, await client.renewSticky(key, holder, lease_s === undefined ? lease_s : msOf(lease_s)));
    case "release_sticky":
      return reportRelease(call, await client.releaseSticky(key, holder, token ? BigInt(token) : undefined));
    case "once": {
      const outcome = await client.once(key, givenOptionsOf(instruction, signal), async (ticket) => {
        report(call, "working");
        if (instruction.until_stopped) {
          await new Promise((stop) => {
            for (const each of [signal, ticket.signal]) each.addEventListener("abort", stop);
          });
        }
        if (instruction.work_s) await new Promise<void>((done) => setTimeout(done, msOf(instruction.work_s)));
        if (instruction.fail) throw WORK_FAILED;
      });
      return outcome.ran ? report(call, "ran") : report(call, "skipped", { label: outcome.label });
    }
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
    report(call, signal.aborted ? "cancelled" : outcomeOf(error, instruction.do), { reason: error.message });
  });
}
await client.close();
