/** The client in memory, and through it what all clients offer on top of acquire and release. */

import assert from "node:assert/strict";
import { hostname } from "node:os";
import test from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

import { Client, ForbiddenError, type Locker, LockLostError, MemoryClient } from "../src/index.js";
import { elapsed, systemTime } from "../src/lease/time.js";
import { LEASE } from "./cluster.js";
import { until } from "./loopback.js";
import { atAServer, both } from "./subjects.js";

const rememberMs = 3_600_000;

function aborted(signal: AbortSignal): Promise<unknown> {
  return until(() => signal.aborted);
}

both("a held lock is no error for a try", async ({ client }) => {
  assert(await client.tryAcquire("k", LEASE));
  assert.equal(await client.tryAcquire("k", LEASE), undefined);
});

both("waiters are served in order, and an aborted one is skipped", async ({ client }) => {
  const holder = await client.acquire("k", LEASE);
  const aborting = new AbortController();
  const first = client.acquire("k", { ...LEASE, signal: aborting.signal });
  const [second, third] = [client.acquire("k", LEASE), client.acquire("k", LEASE)];
  aborting.abort(new Error("changed my mind"));
  await assert.rejects(first, /changed my mind/);
  await client.holders("k");
  await holder.release();
  await (await second).release();
  assert.deepEqual([(await second).token, (await third).token], [holder.token + 1n, holder.token + 2n]);
});

test("a test can end a lease", async () => {
  const client = new MemoryClient();
  const lost = client.withLock("k", {}, (ticket) => {
    const { signal } = ticket;
    assert(client.expire("k") && !client.expire("k"));
    assert.deepEqual([signal.aborted, ticket.remainingMs()], [true, 0]);
  });
  await assert.rejects(lost, { code: "lock_lost" });
});

test("disposing releases a ticket, reports a lost lock, and closes a client", async () => {
  const client = new MemoryClient();
  await (await client.acquire("k", LEASE))[Symbol.asyncDispose]();
  const ticket = await client.acquire("k", { ...LEASE, waitMs: 0 });
  client.expire("k");
  await assert.rejects(ticket[Symbol.asyncDispose](), { code: "lock_lost" });
  await client[Symbol.asyncDispose]();
  await assert.rejects(client.acquire("k", LEASE), { code: "closed" });
});

both("readers share, permits are counted, and a waiting writer is not overtaken", async ({ client }) => {
  const share = (label: string) => client.acquire("k", { ...LEASE, shared: true, label });
  const readers = await Promise.all(["one", "two"].map(share));
  const token = readers[0]?.token ?? 0n;
  assert.deepEqual(await client.holders("k"), [{ token, label: "one" }, { token: token + 1n, label: "two" }]);
  const writer = client.acquire("k", { ...LEASE, waitMs: Infinity, retry: true });
  assert.equal(await client.tryAcquire("k", { ...LEASE, shared: true }), undefined);
  await Promise.all(readers.map((reader) => reader.release()));
  assert.equal((await writer).token, token + 2n);
  const permits = await Promise.all([1, 2, 3].map(() => client.tryAcquire("p", { ...LEASE, permits: 2 })));
  assert.deepEqual(permits.map(Boolean), [true, true, false]);
});

both("the next candidate leads when the leader resigns or is deposed", async ({ client, forceRelease }) => {
  const leaders = client.watchLeader("e");
  assert.equal((await leaders.next()).value, undefined);
  const first = await client.elect("e", "first");
  const second = client.elect("e", "second");
  assert.deepEqual((await leaders.next()).value, { token: first.token, label: "first" });
  const change = leaders.next();
  await first.resign();
  const successor = (await change).value ?? (await leaders.next()).value;
  assert.deepEqual(successor, { token: first.token + 1n, label: "second" });
  const { signal } = await second;
  await forceRelease("e");
  await aborted(signal);
  assert.deepEqual([signal.aborted, (await second).loss, await client.leader("e")], [true, "refused", undefined]);
  assert.deepEqual([first.signal.aborted, first.loss], [true, "released"]);
});

test("a signal ends a watch", async () => {
  const aborting = new AbortController();
  const stream = new MemoryClient().watch("k", { signal: aborting.signal });
  await stream.next();
  const next = stream.next();
  aborting.abort(new Error("seen enough"));
  await assert.rejects(next, /seen enough/);
});

test("several keys are acquired in the order of their bytes, and lost together", async () => {
  const client = new MemoryClient();
  const work = client.withLocks(["😀", "\uff5e", "😀"], {}, async (tickets) => {
    const [first = 0n] = tickets.tokens.values();
    assert.deepEqual([...tickets.tokens], [["\uff5e", first], ["😀", first + 1n]]);
    await tickets.renew();
    client.expire("😀");
    assert.deepEqual([tickets.signal.aborted, tickets.remainingMs()], [true, 0]);
  });
  await assert.rejects(work, { code: "lock_lost" });
  assert.deepEqual(await client.holders("\uff5e"), []);
});

test("a call for several keys that fails holds none", async () => {
  const client = new MemoryClient();
  const holder = await client.acquire("b", LEASE);
  await assert.rejects(client.lockAll(["a", "b"], { ...LEASE, waitMs: 0 }), { code: "timeout" });
  const aborting = new AbortController();
  const aborted = client.lockAll(["a", "b"], { ...LEASE, signal: aborting.signal });
  aborting.abort(new Error("changed my mind"));
  await assert.rejects(aborted, /changed my mind/);
  assert.deepEqual(await client.holders("a"), []);
  const lost = client.lockAll(["a", "b"], LEASE);
  client.expire("a");
  await assert.rejects(lost, { code: "lock_lost" });
  await holder.release();
  assert.deepEqual(await client.holders("b"), []);
});

both("bad options are named", async ({ client }) => {
  for (const [options, message] of [
    [{ waitMs: Infinity }, /without retry/],
    [{ waitMs: 2 ** 32, retry: true }, /waitMs/],
    [{ maxHoldMs: 5 }, /needs `renew: true`/],
    [{ renew: true, maxHoldMs: 0 }, /maxHoldMs must/],
    [{ label: "a\nb" }, /a label/],
    [{ label: "ä".repeat(65) }, /a label/],
    [{ permits: 0 }, /permits must/],
    [{ permits: 2.5 }, /permits must/],
    [{ permits: 2, shared: true }, /exclude/],
  ] as const) {
    await assert.rejects(client.acquire("k", options), { name: "RangeError", message });
  }
  for (const keys of [[], "ab", Array.from({ length: 17 }, (_, number) => `k${number}`)]) {
    await assert.rejects(client.lockAll(keys, LEASE), { name: "RangeError", message: /keys/ });
  }
});

test("every call refuses an unknown option", async () => {
  const client = new MemoryClient();
  const calls: Record<string, (key: string, options: object) => Promise<unknown>> = {
    acquire: (key, options) => client.acquire(key, options).then((ticket) => ticket.release()),
    tryAcquire: (key, options) => client.tryAcquire(key, options).then((ticket) => ticket?.release()),
    withLock: (key, options) => client.withLock(key, options, () => {}),
    lockAll: (key, options) => client.lockAll([key], options).then((tickets) => tickets.release()),
    withLocks: (key, options) => client.withLocks([key], options, () => {}),
    elect: (key, options) => client.elect(key, "me", options).then((leadership) => leadership.resign()),
    watch: (key, options) => client.watch(key, options).next(),
    watchLeader: (key, options) => client.watchLeader(key, options).next(),
    acquireSticky: (key, options) => client.acquireSticky(key, "me", 60_000, options),
    once: (key, options) => client.once(key, { perMs: 1000, ...options }, () => {}),
    MemoryClient: async (_, options) => new MemoryClient(options),
  };
  for (const call of Object.values(calls)) await assert.rejects(call("k", { team: "" }), /unknown option "team"/);
});

both("a ticket that does not watch learns of a forced release only when it asks", async (subject) => {
  for (const options of [{}, { renew: true, shared: true }]) {
    const ticket = await subject.client.acquire("k", { leaseMs: 250_000, ...options });
    await subject.forceRelease("k");
    assert.equal(ticket.loss, undefined);
    await assert.rejects(ticket.finish(), LockLostError);
    assert.equal(subject.warnings.splice(0).length, 1);
  }
});

both("a lock that is lost early is held until its release, which reports the loss", async ({ client, warnings }) => {
  const ticket = await client.acquire("k", { leaseMs: 250_000, renew: true, maxHoldMs: 10 });
  await aborted(ticket.signal);
  assert.equal((await client.holders("k")).length, 1);
  assert.deepEqual([await ticket.release(), await client.holders("k"), warnings.length], ["not_current", [], 1]);
});

both("work that its signal aborts ends with the loss, not with an AbortError", async ({ client, forceRelease }) => {
  const work = client.withLock("k", { renew: true }, async ({ signal }) => {
    await forceRelease("k");
    await aborted(signal);
    assert(signal.reason instanceof LockLostError);
    throw new DOMException("The operation was aborted", "AbortError");
  });
  await assert.rejects(work, { code: "lock_lost", message: /refused to renew/ });
});

both("the signal is current in a busy loop", async ({ client }) => {
  const { signal } = await client.acquire("k", { renew: true, maxHoldMs: 50 });
  const end = performance.now() + 10_000;
  while (!signal.aborted && performance.now() < end);
  assert.throws(() => signal.throwIfAborted(), LockLostError);
});

both("a wait for the client's own key says so when it times out, whoever waits", async ({ client, warnings }) => {
  const ownKey = { code: "timeout", message: /"k"; this client holds the key itself, perhaps in another task/ };
  const nested = () => client.withLock("k", { waitMs: 0 }, () => {});
  await assert.rejects(client.withLock("k", { leaseMs: 250_000 }, nested), ownKey);
  await client.acquire("k", { leaseMs: 250_000, renew: true });
  await assert.rejects(client.acquireSticky("k", "me", 60_000, { waitMs: 0 }), ownKey);
  await assert.rejects(client.acquire("k", { ...LEASE, waitMs: 2000 }), ownKey);
  assert.deepEqual(warnings.filter((line) => line.includes("itself")), []);
});

both("tasks that take turns are not logged, and a released key is not blamed", async ({ client, warnings }) => {
  const holder = await client.acquire("k", LEASE);
  await Promise.all([client.withLock("k", {}, () => {}), holder.release()]);
  assert.deepEqual(warnings, []);
  await client.acquireSticky("k", "other", 600_000);
  await assert.rejects(client.acquire("k", { ...LEASE, waitMs: 0 }), { message: 'timed out waiting for "k"' });
});

test("tokens start at the clock, and a later client's are greater even if that has stopped", async () => {
  const [tokens, nowMs, { now }] = [[] as bigint[], Date.now(), Date];
  for (const _ of [1, 2]) {
    Date.now = () => nowMs;
    const client = new MemoryClient();
    Date.now = now;
    for (const key of ["a", "b"]) tokens.push(await client.withLock(key, {}, ({ token }) => token));
  }
  const before = [BigInt(nowMs) * 1000n, ...tokens];
  assert(tokens.every((token, index) => token > (before[index] as bigint)), tokens.join());
});

both("a ticket that is collected without a release is logged", async ({ client, warnings }) => {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  await client.withLock("released", {}, () => {});
  await client.acquire("dropped", { leaseMs: 250_000 }).then(() => {});
  await until(() => {
    collect();
    return warnings.length > 0;
  });
  assert(/^ticketing: lost "dropped"[^"]*garbage collected[^"]*$/.test(warnings.join()), warnings.join());
});

both(
  "busy has a cause, and a retry outlasts it",
  async ({ client, makeBusy }) => {
    const end = await makeBusy("k");
    await assert.rejects(client.acquire("k", LEASE), { code: "busy", busyCause: "limit", definitive: true });
    await Promise.all([client.acquire("k", { ...LEASE, waitMs: 60_000, retry: true }), end()]);
  },
  { MAX_WAITERS: "1" },
);

both("an unknown outcome is not definitive", async ({ acquireWithoutAnswer }) => {
  await assert.rejects(acquireWithoutAnswer("k"), { code: "indeterminate", definitive: false });
});

both("a key that reaches its maximum hold in the wait for the next is given back and retaken", async ({ client }) => {
  const blocker = await client.acquire("b", { leaseMs: 250_000 });
  const options = { waitMs: 60_000, leaseMs: 250_000, renew: true, maxHoldMs: 500 };
  await assert.rejects(client.lockAll(["A", "b"], { ...options, waitMs: 1000 }), { code: "timeout" });
  const call = client.lockAll(["a", "b"], options);
  const between = await client.acquire("a", { ...LEASE, waitMs: 60_000 });
  await Promise.all([blocker.release(), between.release()]);
  assert(((await call).tokens.get("a") ?? 0n) > between.token);
});

both("a maximum hold does not signal before the work budget has passed", async ({ client }) => {
  const start = systemTime.read();
  const ticket = await client.acquire("k", { leaseMs: 250_000, renew: true, workBudgetMs: 600, maxHoldMs: 800 });
  await aborted(ticket.signal);
  // A lower bound only, which a slow machine cannot break.
  assert(elapsed(start, systemTime.read()) >= 550);
  assert.equal(ticket.loss, "max_hold");
});

/** Lets the calls that have started reach the queue. */
async function settle(client: Locker): Promise<void> {
  for (let round = 0; round < 4; round += 1) await client.holders("other");
}

both("a sticky lock is repeated, renewed and released by its name", async ({ client, warnings }) => {
  const { token, remainingMs } = await client.acquireSticky("k", "me", 7_200_000, { label: "first" });
  assert(remainingMs > 7_000_000 && remainingMs <= 7_200_000, String(remainingMs));
  assert.equal((await client.acquireSticky("k", "me", 60_000, { waitMs: 0 })).token, token);
  assert((await client.renewSticky("k", "me")).remainingMs > 7_000_000);
  assert.deepEqual(await client.renewSticky("k", "me", Infinity), { token, remainingMs: Infinity, slot: 0 });
  assert.deepEqual(await client.holders("k"), [{ token, label: "first" }]);
  const repeated = await client.acquireSticky("k", "me", 60_000, { label: "" });
  assert.deepEqual(repeated, { token, remainingMs: Infinity, slot: 0 });
  assert.deepEqual(await client.holders("k"), [{ token, label: "" }]);
  await assert.rejects(client.acquireSticky("k", "other", 60_000, { waitMs: 0 }), { code: "timeout" });
  assert.equal(await client.releaseSticky("k", "other"), "not_current");
  assert.equal(await client.releaseSticky("k", "me", token + 1n), "not_current");
  assert.equal(await client.releaseSticky("k", "me", token), "released");
  await assert.rejects(client.renewSticky("k", "me"), LockLostError);
  assert.deepEqual(warnings.map((line) => /one-node cluster/.test(line)), client instanceof Client ? [true] : []);
});

both("racing acquires of one name take one permit", async ({ client }) => {
  for (const permits of [2, 1]) {
    const key = `k${permits}`;
    const blocker = await client.acquire(key, LEASE);
    const race = () => client.acquireSticky(key, "me", 600_000, { waitMs: 60_000, permits });
    const racing = Promise.all([race(), race()]);
    await settle(client);
    await blocker.release();
    const [{ token }, second] = await racing;
    assert.deepEqual([second.token, await client.holders(key)], [token, [{ token, label: "" }]]);
  }
});

both("a name cannot acquire in a stricter mode than it holds, and keeps its grant", async ({ client }) => {
  for (const [key, held, stricter] of [
    ["shared", { shared: true }, {}],
    ["permits", { permits: 3 }, { permits: 2 }],
  ] as const) {
    const { token } = await client.acquireSticky(key, "me", 600_000, { ...held, label: "old" });
    await assert.rejects(client.acquireSticky(key, "me", Infinity, { ...stricter, label: "new" }), ForbiddenError);
    assert.deepEqual(await client.holders(key), [{ token, label: "old" }]);
    for (const options of [held, { shared: true }]) {
      const repeated = await client.acquireSticky(key, "me", 600_000, options);
      assert(repeated.token === token && repeated.remainingMs <= 600_000);
    }
  }
});

both("a queued acquire is refused when its name gets the key in a less strict mode", async ({ client }) => {
  // The exclusive one is still queued when the name gets the key, and the other one has a short grant by then.
  for (const permits of [1, 2]) {
    const key = `k${permits}`;
    const blocker = await client.acquire(key, LEASE);
    const first = client.acquireSticky(key, "me", 600_000, { waitMs: 60_000, permits: 3 });
    await settle(client);
    const second = client.acquireSticky(key, "me", 600_000, { waitMs: 60_000, permits });
    const refused = assert.rejects(second, ForbiddenError);
    await settle(client);
    await blocker.release();
    await refused;
    assert.deepEqual(await client.holders(key), [{ token: (await first).token, label: "" }]);
  }
});

both("a sticky acquire that is aborted in the queue leaves nothing held", async ({ client }) => {
  const [blocker, aborting] = [await client.acquire("k", LEASE), new AbortController()];
  const call = client.acquireSticky("k", "me", Infinity, { waitMs: 60_000, signal: aborting.signal });
  await settle(client);
  // As the signal of another ticket would.
  aborting.abort(new LockLostError("lease_over", "changed my mind"));
  await assert.rejects(call, /changed my mind/);
  await settle(client);
  await blocker.release();
  assert.equal((await client.acquire("k", { ...LEASE, waitMs: 0 })).token, blocker.token + 1n);
});

both("one caller runs a job for each id, and the others get its label", async ({ client, warnings }) => {
  const key = "k".repeat(120);
  const deploy = (id: string) =>
    client.once(key, { id, rememberMs, label: "ä".repeat(64) }, () => settle(client).then(() => id));
  const skipped = { ran: false, label: `${"ä".repeat(62)} ok`, outcome: "ok" } as const;
  const outcomes = await Promise.all(["v1", "v1", "v2", "v1"].map(deploy));
  const ran = (value: string) => ({ ran: true, value, outcome: "ok" });
  assert.deepEqual(outcomes, [ran("v1"), skipped, ran("v2"), skipped]);
  assert.deepEqual([await client.holders(key), warnings.filter((line) => /lost/.test(line))], [[], []]);
  await client.releaseSticky(`${key}@v1`, "once");
  assert((await deploy("v1")).ran);
});

both("a period is an id", async ({ client }) => {
  const yearly = { perMs: 365 * 86_400_000, rememberMs: 366 * 86_400_000 };
  assert((await client.once("k", { ...yearly, at: new Date("1975-06-01") }, () => {})).ran);
  const label = `${hostname()}:${process.pid} ok`;
  assert.deepEqual(await client.once("k", { id: "5", rememberMs }, () => {}), { ran: false, label, outcome: "ok" });
  assert((await client.renewSticky("k@5", "once")).remainingMs > 365 * 86_400_000);
});

both("a waiter takes over from a lost or aborted runner, unless at most once", async ({ client, forceRelease }) => {
  for (const atMostOnce of [false, true]) {
    for (const id of ["lost", "aborted", "returned"]) {
      const [key, aborting] = [`k${atMostOnce}`, new AbortController()];
      const options = { id, rememberMs, label: "me", atMostOnce };
      let hasStarted = false;
      const runner = client.once(key, { ...options, signal: aborting.signal }, async ({ signal }) => {
        hasStarted = true;
        await aborted(id === "lost" ? signal : aborting.signal);
        if (id === "aborted") aborting.signal.throwIfAborted();
      });
      const ended = assert.rejects(runner, id === "lost" ? LockLostError : { name: "AbortError" });
      await until(() => hasStarted);
      const waiter = client.once(key, options, () => 7);
      await settle(client);
      await (id === "lost" ? forceRelease(key) : aborting.abort());
      await ended;
      const started = { ran: false, label: "me started", outcome: "started" };
      assert.deepEqual<object>(await waiter, atMostOnce ? started : { ran: true, value: 7, outcome: "ok" });
    }
  }
});

both("a failed run is recorded unless it is to be retried", async ({ client }) => {
  for (const each of [{ id: "1" }, { id: "2", atMostOnce: true }, { id: "3", retryFailed: true }]) {
    const options = { ...each, rememberMs, label: "me" };
    await assert.rejects(client.once("k", options, () => Promise.reject(new Error("broken"))), /broken/);
    const failed = { ran: false, label: "me failed", outcome: "failed" };
    const expected = each.retryFailed ? { ran: true, value: 7, outcome: "ok" } : failed;
    assert.deepEqual<object>(await client.once("k", options, () => 7), expected);
  }
});

both("work that cannot be recorded is reported, and frees the job", async ({ client }) => {
  const call = client.once("k", { id: "1", rememberMs }, () => client.acquireSticky("k@1", "squatter", 60_000));
  await assert.rejects(call, { code: "not_recorded", message: /done but not recorded.*limit/ });
  assert.deepEqual(await client.holders("k"), []);
});

both("bad names, ids and durations are named", async ({ client }) => {
  for (const [options, message] of [
    [{ id: `${"ä".repeat(62)}x` }, /an id.*128 bytes/],
    [{ id: "a@b" }, /an id/],
    [{ id: "" }, /an id/],
    [{}, /either perMs or id/],
    [{ perMs: 1000, id: "1" }, /either perMs or id/],
    [{ perMs: 1000, schedule: "@daily", tz: "UTC" }, /either perMs or id/],
    [{ schedule: "@daily" }, /schedule and tz/],
    [{ perMs: 1000, tz: "UTC" }, /schedule and tz/],
    [{ schedule: "@daily\n+at 0", tz: "UTC" }, /no newline/],
    [{ schedule: "@daily", tz: "x".repeat(481) }, /480 bytes/],
    [{ schedule: "@daily", tz: "UTC", at: 1.8e15 }, /at must/],
    [{ id: "1", graceMs: 1 }, /graceMs needs/],
    [{ perMs: 1000, graceMs: -1 }, /graceMs must/],
    [{ perMs: 1500 }, /perMs must/],
    [{ perMs: 1000, rememberMs: Infinity }, /rememberMs must/],
    [{ perMs: 1000, atMostOnce: true, retryFailed: true }, /exclude/],
    [{ perMs: 1000, at: new Date("soon") }, /at must/],
    [{ perMs: 1000, at: "2027-01-01" } as object, /at must.*string/],
    [{ perMs: 1000, workBudgetMs: 31_000 }, /workBudgetMs must/],
    [{ perMs: 1000, maxHoldMs: 0 }, /maxHoldMs must/],
    [{ per: 1 } as object, /unknown option "per"/],
  ] as const) {
    await assert.rejects(client.once("job", options, () => {}), { name: "RangeError", message });
  }
  assert((await client.once("job", { id: "ä".repeat(62), rememberMs }, () => {})).ran);
  for (const holder of ["", "a b", "ä".repeat(33)]) await assert.rejects(client.renewSticky("k", holder), /a holder/);
  for (const ms of [0, 367 * 86_400_000]) await assert.rejects(client.acquireSticky("k", "me", ms), /leaseMs must/);
  await assert.rejects(client.releaseSticky("k", "me", 0n), /token 0/);
});

both("a permit has the lowest free slot, and keeps it", async ({ client }) => {
  const pool = { permits: 3 };
  const leased = { ...pool, ...LEASE };
  const [first, second] = [await client.acquire("a", leased), await client.acquire("a", leased)];
  const grants = [first, second, await client.acquireSticky("a", "me", 60_000, pool)];
  await first.release();
  grants.push(await client.acquireSticky("a", "me", 60_000, pool), await client.renewSticky("a", "me"));
  grants.push(await client.acquire("a", leased), await client.acquire("b", LEASE));
  grants.push(await client.acquireSticky("c", "me", 1000));
  assert.deepEqual(grants.map(({ slot }) => slot), [0, 1, 2, 2, 2, 0, 0, 0]);
  await second.release();
  assert.deepEqual([...(await client.lockAll(["a", "d"], leased)).slots], [["a", 1], ["d", 0]]);
});

both("a schedule is five fields or a macro", async ({ client }) => {
  const call = (schedule: string) => client.once("job", { schedule, tz: "UTC", at: 1.2e12, rememberMs }, () => {});
  for (const schedule of [" @DAILY ", " 0  0\t* *\u00a0* "]) await call(schedule);
  for (const schedule of ["0 0 0 * * *", "0 0 * *", "@reboot", "@daily @daily"]) {
    await assert.rejects(call(schedule), /RangeError.*five fields/);
  }
});

atAServer("an older run keeps the last success, and a warning is logged once", async ({ client, warnings }) => {
  const [perMinute, minutely] = [{ perMs: 60_000 }, { schedule: "* * * * *", tz: "UTC" }];
  const seen: unknown[] = [];
  for (const [options, seconds] of [
    [perMinute, 120],
    [perMinute, 60],
    [minutely, 240],
    [minutely, 180],
    // Far in the future.
    [perMinute, 1.788e11],
    [perMinute, 1.788e11],
  ] as const) {
    const at = 1.2e12 + seconds * 1000;
    await client.once("job", { ...options, at, rememberMs }, ({ run }) => seen.push(run?.lastSuccess));
  }
  assert.deepEqual(seen, [undefined, "20000002", "20000002", "2008-01-10T21:24Z", "2008-01-10T21:24Z"]);
  const warned = warnings.filter((line) => line.includes("what was meant"));
  assert.deepEqual(warned.map((line) => /"job@3000000000".*this run's tick/.test(line)), [true]);
});

both("a call that outwaits the record begins no run", async ({ client }) => {
  const holder = await client.acquire("job", { leaseMs: 240_000 });
  const late = client.once("job", { id: "1", rememberMs: 1000 }, () => assert.fail());
  const calledAt = systemTime.read();
  await until(() => elapsed(calledAt, systemTime.read()) > 1000);
  await holder.release();
  await assert.rejects(late, { code: "timeout" });
  const next = await client.once("job", { id: "1", rememberMs }, ({ run }) => run?.attempt);
  assert.deepEqual(next, { ran: true, value: 1, outcome: "ok" });
});

both("a run knows its id, attempt, last success and due time, and a skip its outcome", async ({ client }) => {
  const minutely = { schedule: "* * * * *", tz: "Asia/Tokyo", retryFailed: true };
  const [one, two, { now }] = ["1970-01-01T01:00Z", "1970-01-01T01:01Z", Date];
  for (const [seconds, options, outcome, expected] of [
    [3644, minutely, "thrown", [one, 1, undefined, 3660]],
    [3644, minutely, "ok", [one, 2, undefined, 3660]],
    [3600, minutely, "ok", undefined],
    [3659.9, { ...minutely, graceMs: 0, waitMs: 0 }, "thrown", [two, 1, one, 3720]],
    [7200, { ...minutely, at: 3_660_000, rememberMs }, "ok", [two, 2, one, 7260]],
    [7200, { perMs: 100_000, at: 7_100_000, rememberMs }, "ok", ["71", 1, two, 7400]],
    [7200, { id: "x", rememberMs }, "thrown", ["x", 1, "71", undefined]],
    [7200, { id: "x", rememberMs }, "failed", undefined],
  ] as const) {
    let seen: unknown;
    Date.now = () => seconds * 1000;
    const call = client.once("job", options, ({ run }) => {
      seen = [run?.id, run?.attempt, run?.lastSuccess, run?.due && run.due.getTime() / 1000];
      assert.equal(outcome, "ok");
    });
    Date.now = now;
    assert.deepEqual([await call.then((result) => result.outcome, () => "thrown"), seen], [outcome, expected]);
  }
});
