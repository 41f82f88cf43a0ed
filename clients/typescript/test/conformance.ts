/** The adapter for `ticketing conformance client`, see docs/reference/CONFORMANCE.md. */

import { createInterface } from "node:readline";

import { Client, type ReleaseOutcome, TicketingError } from "../src/index.js";

/** A line from the standard input. */
interface Instruction {
  readonly call: string;
  readonly do: "acquire" | "release" | "release_token" | "cancel";
  readonly key: string;
  readonly token: string;
  readonly wait_s: number;
  readonly lease_s: number;
}

/** The means to end a call. */
interface Call {
  readonly cancelling: AbortController;
  readonly release: () => void;
}

const broker = Client.fromEnv();

function report(call: string, outcome: string, details: object = {}): void {
  process.stdout.write(`${JSON.stringify({ call, outcome, ...details })}\n`);
}

function reportRelease(call: string, outcome: ReleaseOutcome, details: object = {}): void {
  report(call, outcome === "over" ? "indeterminate" : outcome, details);
}

function outcomeOf({ code, definitive }: TicketingError): string {
  if (code === "timeout") return "timed_out";
  if (code === "busy") return "busy";
  return definitive ? "refused" : "indeterminate";
}

/** Acquires a lock, and holds it until it is released or its lease is over. */
async function hold(
  { call, key, wait_s, lease_s }: Instruction,
  cancelling: AbortSignal,
  releasing: Promise<void>,
): Promise<void> {
  try {
    const options = { waitMs: wait_s * 1000, leaseMs: lease_s * 1000, signal: cancelling };
    const ticket = await broker.acquire(key, options);
    const remaining_ms = Math.floor(ticket.remainingMs());
    report(call, "granted", { token: String(ticket.token), remaining_ms });
    ticket.signal.addEventListener("abort", () => report(call, "lost"));
    await releasing;
    reportRelease(call, await ticket.release(), { remaining_ms: Math.ceil(ticket.remainingMs()) });
  } catch (error) {
    if (cancelling.aborted) return report(call, "cancelled");
    if (!(error instanceof TicketingError)) throw error;
    report(call, outcomeOf(error), { reason: error.message });
  }
}

const calls = new Map<string, Call>();
for await (const line of createInterface({ input: process.stdin })) {
  const instruction = JSON.parse(line) as Instruction;
  const call = calls.get(instruction.call);
  if (instruction.do === "cancel") {
    call?.cancelling.abort();
  } else if (instruction.do === "release") {
    call?.release();
  } else if (instruction.do === "release_token") {
    broker.release(instruction.key, BigInt(instruction.token)).then(
      (outcome) => reportRelease(instruction.call, outcome),
      (error) => report(instruction.call, error instanceof RangeError ? "refused" : outcomeOf(error)),
    );
  } else {
    const cancelling = new AbortController();
    const releasing = new Promise<void>((release) => {
      calls.set(instruction.call, { cancelling, release });
    });
    void hold(instruction, cancelling.signal, releasing);
  }
}
await broker.close();
process.exit(0);
