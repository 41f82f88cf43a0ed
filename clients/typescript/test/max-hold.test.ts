/** The moment at which a maximum hold signals, against a scripted server and a clock that the test moves. */

import assert from "node:assert/strict";
import test from "node:test";

import type { BaseClient } from "../src/api/client.js";
import type { Ticket, TicketSet } from "../src/index.js";
import { Cluster } from "./cluster.js";

interface Script {
  /** The identity's maximum hold, at which the server cuts renewals short. */
  readonly holdMs?: number;
  /** The time that the key "late" takes to be granted. */
  readonly lateMs?: number;
  readonly ignoresRenewals?: boolean;
}

type Call = (client: BaseClient) => Promise<Ticket | TicketSet>;

const STEP_MS = 100;

/** Returns the time at which the ticket's signal is aborted, and the reason. */
async function signalOf(call: Call, { holdMs = Infinity, lateMs = 0, ignoresRenewals }: Script): Promise<unknown[]> {
  const cluster = new Cluster(1, 4);
  const [peer, { time }] = [cluster.connect(0), cluster];
  const outcome: unknown[] = [];
  void call(cluster.client).then((ticket) => {
    ticket.signal.addEventListener("abort", () => outcome.push(time.now(), ticket.loss));
  });
  while (outcome.length === 0 && time.now() < 60_000) {
    const requests = peer.take();
    for (const request of requests) {
      const waitMs = request.key === "late" ? lateMs : 0;
      if (request.op === "a") time.after(waitMs, () => peer.grant(request.owner, request, waitMs));
      if (request.op === "r" && !ignoresRenewals) {
        peer.renew(request, Math.min(request.lease * 1000, holdMs - time.now()));
      }
    }
    for (let turn = 0; turn < 10; turn += 1) await undefined;
    time.pass(requests.length > 0 ? 0 : STEP_MS);
  }
  return outcome;
}

function one(leaseMs: number, workBudgetMs: number, maxHoldMs = Infinity): Call {
  return (client) => client.acquire("k", { renew: true, leaseMs, workBudgetMs, maxHoldMs });
}

const several: Call = (client) => client.lockAll(["k", "late"], { renew: true, workBudgetMs: 6000, maxHoldMs: 8000 });
const election: Call = (client) => client.elect("k", "me", { leaseMs: 8000, workBudgetMs: 6000 });

const CASES: [string, Call, Script, number][] = [
  ["the caller's waits for one budget", one(30_000, 6000, 8000), {}, 6000],
  ["it does so after a renewal", one(7000, 6000, 8000), {}, 6000],
  ["it does so if the lease ends just after it", one(9000, 6000, 8000), {}, 6000],
  ["one that is shorter than the budget signals at its deadline", one(30_000, 6000, 4000), {}, 4000],
  ["a long one keeps its margin", one(30_000, 6000, 20_000), {}, 14_000],
  ["the identity's waits for one budget", one(8000, 6000), { holdMs: 8000 }, 6000],
  ["the identity's keeps its margin if it is long", one(8000, 2000), { holdMs: 20_000 }, 18_000],
  ["the budget of several keys counts from the last grant", several, { lateMs: 1000 }, 7000],
  ["so does their maximum hold", several, { lateMs: 7000 }, 13_000],
  ["an election gets its whole budget", election, { holdMs: 8000 }, 6000],
];

for (const [name, call, script, ms] of CASES) {
  test(`maximum hold: ${name}`, async () => {
    assert.deepEqual(await signalOf(call, script), [ms, "max_hold"]);
  });
}

test("a lease that is not renewed keeps its margin within the first budget", async () => {
  assert.deepEqual(await signalOf(one(7000, 6000, 8000), { ignoresRenewals: true }), [3500, "expired"]);
});
