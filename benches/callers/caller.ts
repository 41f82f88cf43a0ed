/** The TypeScript client, as benches/callers/README.md describes. */

import { createInterface } from "node:readline";
import { setTimeout } from "node:timers";

import { Client, MemoryClient, type Ticket } from "../../clients/typescript/src/index.js";

const RUN_MS = 1500;
const WAIT_MS = 30_000;
const AWAITS = 200_000;
const AWAIT_ROUNDS = 15;
const IS_BLOCK = process.argv[2] === "block";

/** The library's declarations of Node.js have only what it uses itself. */
interface CpuMeter {
  cpuUsage(): { readonly user: number; readonly system: number };
}

async function work(client: Client, key: string): Promise<number[]> {
  const acquires: number[] = [];
  for (const began = performance.now(); performance.now() - began < RUN_MS; ) {
    const asked = performance.now();
    const note = (): number => acquires.push(Math.round(1000 * (performance.now() - asked)));
    if (IS_BLOCK) {
      await client.withLock(key, { waitMs: WAIT_MS }, note);
      continue;
    }
    const ticket = await client.acquire(key, { waitMs: WAIT_MS, leaseMs: WAIT_MS });
    note();
    await ticket.release();
  }
  return acquires;
}

async function rate(client: Client, tasks: number): Promise<object> {
  const began = performance.now();
  const results = await Promise.all(Array.from({ length: tasks }, (_, task) => work(client, `rate-${task}`)));
  return { acquires_us: results.flat(), seconds: (performance.now() - began) / 1000 };
}

async function hold(client: Client, prefix: string): Promise<object> {
  const tickets: Ticket[] = [];
  for (let number = 0; number < 8; number += 1) {
    tickets.push(await client.acquire(`${prefix}-${number}`, { waitMs: WAIT_MS, leaseMs: 3000, renew: true }));
    await new Promise<void>((resolve) => setTimeout(resolve, 125));
  }
  process.stdout.write("\n");
  for await (const _ of createInterface({ input: process.stdin }));
  const outcomes = await Promise.all(tickets.map((ticket) => ticket.release()));
  return { lost: outcomes.filter((outcome) => outcome !== "released").length };
}

/** Returns the CPU time of one `await` in the fastest round, which other processes and the JIT have disturbed least. */
async function awaitNs(): Promise<number> {
  const cpuUs = (): number => {
    const { user, system } = (process as unknown as CpuMeter).cpuUsage();
    return user + system;
  };
  const rounds: number[] = [];
  while (rounds.length < AWAIT_ROUNDS) {
    const began = cpuUs();
    for (let count = 0; count < AWAITS; count += 1) await count;
    rounds.push((1000 * (cpuUs() - began)) / AWAITS);
  }
  return Math.min(...rounds);
}

async function awaitCosts(): Promise<void> {
  const before = await awaitNs();
  await new MemoryClient().withLock("await", {}, () => {});
  process.stdout.write(`${JSON.stringify({ before_ns: before, after_ns: await awaitNs() })}\n`);
}

async function main(mode: string, argument: string): Promise<void> {
  if (mode === "await") return awaitCosts();
  const client = Client.fromEnv();
  if (mode !== "hold") await rate(client, Number(argument));
  const result = await (mode === "hold" ? hold(client, argument) : rate(client, Number(argument)));
  process.stdout.write(`${JSON.stringify(result)}\n`);
  await client.close();
}

void main(String(process.argv[2]), String(process.argv[3]));
