/** Arguments of the wrong type, as plain JavaScript can pass them. */

import assert from "node:assert/strict";
import test from "node:test";

import { Client, MemoryClient } from "../src/index.js";
import { Service } from "./loopback.js";

const NUMBER = 120_000 as never;
const FALSE = "false" as never;
const NEEDS_DURATION = /`workBudgetMs`.*`leaseMs`.*`renew: true`/;

function work(): void {}

async function client(options: object): Promise<void> {
  const service = new Service(false);
  try {
    await new Client({ addresses: [await service.listen()], ...options }).close();
  } finally {
    service.close();
  }
}

const REFUSED: Record<string, [(client: MemoryClient) => unknown, RegExp]> = {
  "a number for acquire": [(client) => client.acquire("k", NUMBER), /an object with .*leaseMs.*type number/],
  "a number for tryAcquire": [(client) => client.tryAcquire("k", NUMBER), /an object/],
  "a number for withLock": [(client) => client.withLock("k", NUMBER, work), /an object/],
  "a number for lockAll": [(client) => client.lockAll(["k"], NUMBER), /an object/],
  "a number for withLocks": [(client) => client.withLocks(["k"], NUMBER, work), /an object/],
  "a number for elect": [(client) => client.elect("k", "me", NUMBER), /an object/],
  "a number for acquireSticky": [(client) => client.acquireSticky("k", "me", 1000, NUMBER), /an object/],
  "a number for watchLeader": [(client) => client.watchLeader("k", NUMBER).next(), /an object/],
  "a number for expire": [(client) => client.expire(NUMBER), /key/],
  "a callback for acquire": [(client) => client.acquire("k", work as never), /type function/],
  "a signal for the options": [(client) => client.acquire("k", new AbortController().signal as never), /AbortSignal/],
  "a controller for signal": [(client) => client.acquire("k", { signal: new AbortController() as never }), /signal/],
  "a promise for the work": [(client) => client.once("k", { perMs: 1000 }, Promise.resolve() as never), /a function/],
  "text for shared": [(client) => client.acquire("k", { shared: FALSE }), /shared must be true or false/],
  "text for atMostOnce": [(client) => client.once("k", { perMs: 1000, atMostOnce: FALSE }, work), /atMostOnce must/],
  "text for perMs": [(client) => client.once("k", { perMs: "1000" as never }, work), /perMs must be a number/],
  "text for permits": [(client) => client.acquire("k", { permits: "3" as never }), /permits .*type string/],
  "text for a sticky lease": [(client) => client.acquireSticky("k", "me", "1000" as never), /leaseMs must be a number/],
  "text for followLeader": [() => client({ followLeader: FALSE }), /followLeader must be true or false/],
  "a bigint": [(client) => client.acquire("k", { workBudgetMs: 1000n as never }), /workBudgetMs .*type bigint/],
  autoRenew: [(client) => client.acquire("k", { autoRenew: true } as never), /"autoRenew".* renew,/],
  askAgain: [(client) => client.acquire("k", { askAgain: true } as never), /"askAgain".* retry,/],
  "shared for elect": [(client) => client.elect("k", "me", { shared: true } as never), /"shared"/],
  "no options for acquire": [(client) => client.acquire("k", undefined as never), NEEDS_DURATION],
  "no options for tryAcquire": [(client) => client.tryAcquire("k", undefined as never), NEEDS_DURATION],
  "no options for lockAll": [(client) => client.lockAll(["k"], undefined as never), NEEDS_DURATION],
  "only a wait": [(client) => client.acquire("k", { waitMs: 1000, retry: true }), NEEDS_DURATION],
  "only renew: false": [(client) => client.tryAcquire("k", { renew: false }), NEEDS_DURATION],
  "only a budget of null": [(client) => client.lockAll(["k"], { workBudgetMs: null as never }), NEEDS_DURATION],
  cafile: [() => client({ cafile: "ca.pem" }), /"cafile".* caFile,/],
  "caFile inside tls": [() => client({ tls: { caFile: "ca.pem" } }), /"tls.caFile"/],
};

for (const [name, [call, message]] of Object.entries(REFUSED)) {
  test(`${name} is refused before anything is locked`, async () => {
    const memory = new MemoryClient();
    await assert.rejects((async () => call(memory))(), { name: "RangeError", message });
    assert.deepEqual(await memory.holders("k"), []);
  });
}

test("an option may be undefined, and the options may be an instance of a class", async () => {
  class Options {
    readonly shared = false;
    readonly renew = undefined as never;
  }
  assert.equal(await new MemoryClient().withLock("k", new Options(), () => "done"), "done");
});

test("a budget, a lease or renewal is enough for a bare acquire, and a block needs none", async () => {
  const client = new MemoryClient();
  for (const options of [{ workBudgetMs: 5000 }, { leaseMs: 60_000 }, { renew: true }]) {
    await (await client.acquire("k", options)).finish();
    await (await client.tryAcquire("k", options))?.finish();
    await (await client.lockAll(["k"], options)).finish();
  }
  for (const options of [{}, { renew: false }]) await client.withLocks(["k"], options, work);
});

test("a lease above 250 s suggests renew", async () => {
  const asked = new MemoryClient().acquire("k", { leaseMs: 250_001 });
  await assert.rejects(asked, { name: "RangeError", message: /`renew: true`/ });
});
