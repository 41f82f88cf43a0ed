/** How a run is named, how long its steps may take, and what is logged. */

import assert from "node:assert/strict";
import test from "node:test";

import { MemoryClient, type OnceOptions, type Ticket } from "../src/index.js";
import { systemTime } from "../src/lease/time.js";
import { Cluster, LEASE, type Request } from "./cluster.js";

const DAY_MS = 86_400_000;

/** The start of an hour, and of every shorter period in these tests. */
const AT_MS = 1_800_000_000_000;

const rememberMs = DAY_MS;

const nothing = () => {};
const turn = () => new Promise<void>((resolve) => systemTime.after(5, resolve));

test("an early call belongs to the next period, and `at` is exact", async () => {
  const { now } = Date;
  for (const [nowMs, options, id] of [
    [3_594_999, { perMs: 3_600_000 }, 0],
    [3_599_990, { perMs: 3_600_000 }, 1],
    [18_999, { perMs: 10_000 }, 1],
    [19_990, { perMs: 10_000 }, 2],
    [DAY_MS, { perMs: 10_000, at: AT_MS, rememberMs }, 180_000_000],
    [DAY_MS, { perMs: 10_000, at: new Date(AT_MS + 19_999), rememberMs }, 180_000_001],
    [DAY_MS, { id: "7", rememberMs, at: 0 }, 7],
  ] as const) {
    const client = new MemoryClient();
    Date.now = () => nowMs;
    const call = client.once("k", options, nothing);
    Date.now = now;
    await call;
    assert(await client.leader(`k@${id}`), JSON.stringify(options));
  }
});

test("an early call sleeps until its tick or period, and then begins to wait", async () => {
  const { now } = Date;
  const daily = { schedule: "@daily", tz: "UTC" };
  for (const [nowMs, options, sleepMs, waitSeconds] of [
    [18_000, { perMs: 20_000 }, 2000, 20],
    [3_595_000, { perMs: 3_600_000, waitMs: 0 }, 5000, 0],
    [3_595_000, { perMs: 3_600_000, waitMs: 3000, at: AT_MS, rememberMs }, 0, 3],
    [86_370_500, daily, 29_500, 60],
    [86_370_500, { ...daily, waitMs: 3000, rememberMs: 1000 }, 29_500, 3],
    [86_370_500, { ...daily, waitMs: 0 }, 29_500, 0],
  ] as const) {
    const cluster = new Cluster(1, 4);
    const peer = cluster.connect(0);
    const sent = (op: string) => peer.take().find((request) => request.op === op);
    Date.now = () => nowMs;
    const call = cluster.client.once("k", options, nothing);
    Date.now = now;
    const named = "+id x\n+remember 300\n+due 86460\n+tick 86400\n+next 86460\n+not_before 86400\nU";
    if ("schedule" in options) peer.say(named, [sent("u")?.owner ?? "", "0001"], "k");
    await turn();
    if (sleepMs > 0) {
      cluster.time.pass(sleepMs);
      await turn();
      assert.equal(sent("a"), undefined);
      cluster.time.pass(1);
      await turn();
    }
    const acquire = sent("a");
    assert(acquire);
    assert.equal(acquire.wait, waitSeconds);
    peer.grant(1n, acquire);
    for (const _ of ["begin", "finish"]) {
      await turn();
      peer.say("U", [sent("u")?.owner ?? "", "0001"], "k");
    }
    assert((await call).ran);
  }
});

test("closing the client, or the signal, ends the sleep of an early call", async () => {
  const [{ client }, controller, { now }] = [new Cluster(1, 4), new AbortController(), Date];
  Date.now = () => 3_595_000;
  const aborted = client.once("k", { perMs: 3_600_000, signal: controller.signal }, nothing);
  const closed = client.once("k", { perMs: 3_600_000 }, nothing);
  Date.now = now;
  controller.abort();
  await assert.rejects(aborted, { name: "AbortError" });
  void client.close();
  await assert.rejects(closed, { code: "closed" });
});

test("the option signal aborts the work's signal, and the log names waitMs", async () => {
  const [warnings, controller, later] = [[] as string[], new AbortController(), new AbortController()];
  const client = new MemoryClient({ logger: { debug() {}, warn: (line) => warnings.push(line) } });
  await client.once("k", { id: "done", rememberMs, signal: later.signal }, nothing);
  later.abort();
  assert.equal(warnings.length, 0);

  let seen: unknown;
  const call = client.once("k", { id: "1", rememberMs, signal: controller.signal }, (ticket) => {
    controller.abort("too slow");
    // The work keeps its lock while it stops.
    seen = [ticket.signal.reason, ticket.loss, ticket.remainingMs() > 0];
  });
  assert.equal(await call.catch(({ cause }) => cause), "too slow");
  assert.deepEqual(seen, ["too slow", undefined, true]);
  assert(/"k@1".*use waitMs/.test(warnings.join()), warnings.join());
  assert.equal(await client.leader("k@1"), undefined);
});

/** Starts a call at a scripted server, which grants the key after `waitedMs`, finds no record, and falls silent. */
async function begin(options: OnceOptions, work: (ticket: Ticket) => unknown, waitedMs = 0) {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const call = cluster.client.once("k", { id: "1", rememberMs, ...options }, work).catch((error) => error);
  const acquire = peer.next("a");
  cluster.time.pass(waitedMs);
  peer.take();
  peer.grant(1n, acquire, waitedMs);
  await turn();
  const { owner, step } = peer.next("u");
  peer.say("U", [owner, "0001"], "k");
  await turn();
  return { cluster, peer, call, step };
}

test("a call that outwaits the record fails, and writes nothing", async () => {
  for (const atMostOnce of [false, true]) {
    const { cluster, peer, call, step } = await begin({ rememberMs: 1000, atMostOnce }, () => assert.fail(), 1000);
    peer.withdraw(peer.next("w"), true);
    const { code, message } = await call;
    assert.deepEqual([step, code, /rememberMs: 1000/.test(message), cluster.warnings], [1, "timeout", true, []]);
  }
});

test("the steps of a run that fails", async () => {
  const [daily, retried] = [{ schedule: "@daily", tz: "UTC" }, { perMs: 60_000, graceMs: 1500, retryFailed: true }];
  const naming = "schedule @daily,tz UTC,now 7,u";
  const done = ["+new 1\nU", "0001"] as const;
  const [busy, ended, unknown] = [["b", "01"], ["b", "07"], ["+cause new\n+message why\nb", "04"]] as const;
  const named = ["+id x\n+remember 300\n+due 60\n+tick 0\n+next 5\n+late 7\nU", "0001"] as const;
  const format4 = ["+cause unknown_attribute\n+message why\nb", "04"] as const;
  const [begin, ticks] = ["a,due 120,tick 0,next 60,grace 2,now 7,u", "a,due 5,tick 0,next 5,now 7,u"];
  const backlog = { perMs: 2000, at: AT_MS + 3000, rememberMs };
  const later = "a,due 1800000006,tick 1800000002,next 1800000004,now 7,u";
  const last = { perMs: 60_000, at: 253_402_300_799_000, rememberMs };
  const capped = "due 253402300799,tick 253402300740,next 253402300799";
  const { now } = Date;
  for (const [options, replies, error, expected] of [
    [retried, [done, ended], /the work/, `${begin},outcome failed,retry,u`],
    [retried, [done, unknown], /the work/, `${begin},outcome failed,retry,u,w`],
    [{ id: "1", rememberMs }, [done, done], /the work/, "a,details,u,outcome failed,u"],
    [daily, [busy, named, done, done], /the work/, `${naming},${naming},${ticks},outcome failed,u`],
    [backlog, [format4], /^unsupported.*why/, `${later},w`],
    [backlog, [["+cause slow_clock\n+message behind\nb", "04"]], /^unsupported.*behind/, `${later},w`],
    [backlog, [unknown], /^unsupported/, `${later},w`],
    [last, [done, done], /the work/, `a,${capped},now 7,u,outcome failed,u`],
    [{ ...daily, waitMs: 0 }, [busy], /^busy/, naming],
    [{ ...daily, waitMs: 1000 }, [], /^no_leader/, naming],
    [daily, [unknown], /^unsupported.*why/, naming],
    [daily, [["+cause bad_attribute\n+message why\nb", "04"]], /RangeError.*why/, naming],
    [daily, [done], /^protocol/, naming],
  ] as const) {
    const cluster = new Cluster(1, 4);
    const [peer, script, sent, errors] = [cluster.connect(0), [...replies], [] as string[], [] as string[]];
    Date.now = () => 7000;
    cluster.client.once("k", options, () => assert.fail("the work")).catch((it) => errors.push(`${it.code} ${it}`));
    while (errors.length === 0) {
      cluster.time.pass(200);
      for (const request of peer.takeFrames()) {
        const reply = request.op === "u" && script.shift();
        if (reply) peer.say(reply[0], [request.owner, reply[1]], "k");
        if (request.op === "a") peer.grant(1n, request);
        if (request.op === "w") peer.withdraw(request, true);
        if (request.op === "R") peer.answer("N", request);
        if ("+auw".includes(request.op)) sent.push(request.op === "+" ? request.key : request.op);
      }
      await turn();
    }
    Date.now = now;
    assert(error.test(errors.join()), errors.join());
    assert.equal(sent.join(), expected);
  }
});

test("a call that outwaits the record peeks", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const call = cluster.client.once("k", { perMs: 60_000, at: AT_MS, rememberMs: 1000 }, () => assert.fail());
  const acquire = peer.next("a");
  cluster.time.pass(1000);
  peer.grant(1n, acquire, 1000);
  await turn();
  const sent = peer.takeFrames();
  assert.equal(sent.flatMap((each) => (each.op === "+" ? each.key : [])).join(), "peek");
  peer.say("U", [sent.find((each) => each.op === "u")?.owner ?? "", "0001"], "k");
  await turn();
  peer.withdraw(peer.next("w"), true);
  await assert.rejects(call, { code: "timeout" });
});

test("a warning is not repeated for the last 64 runs", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  const first = [...Array(64).keys()];
  for (const id of [...first, 0, 64, 0]) {
    const call = cluster.client.once("k", { id: String(id), rememberMs }, nothing);
    peer.grant(1n, peer.next("a"));
    for (const reply of ["+warning why\nU", "U"]) {
      await turn();
      peer.say(reply, [peer.take().find((each) => each.op === "u")?.owner ?? "", "0001"], "k");
    }
    await call;
  }
  const line = (id: number) => `ticketing: the run "k@${id}" is probably not what was meant: why`;
  assert.deepEqual(cluster.warnings, [...first, 64, 0].map(line));
});

test("the work learns of a loss one budget early", async () => {
  for (const [options, ms] of [[{}, 20_000], [{ workBudgetMs: 0 }, 30_000], [{ maxHoldMs: 6000 }, 3000]] as const) {
    let lostAt: number | undefined;
    const note = () => {
      lostAt = cluster.time.now();
    };
    const { cluster } = await begin(options, ({ signal }) => new Promise(() => signal.addEventListener("abort", note)));
    cluster.time.pass(60_000);
    assert.equal(lostAt, ms);
  }
});

test("the finish is sent for ten minutes or the wait, and its delay is logged", async () => {
  for (const [waitMs, outageMs] of [[1000, 599_000], [3_600_000, 3_599_000], [Infinity, 2 * DAY_MS]] as const) {
    const { cluster, peer, call } = await begin({ waitMs }, nothing);
    peer.lose();
    cluster.time.pass(outageMs);
    const next = cluster.connect(0);
    next.say("U", [next.next("u").owner, "0101"], "k me ok");
    assert((await call).ran);
    assert(/still waiting for a leader to record it$/.test(cluster.warnings.join()), cluster.warnings.join());
  }
});

test("a finish ends after that time, with its signal, or if its grant has ended", async () => {
  for (const end of ["time", "signal", "grant"]) {
    const controller = new AbortController();
    const { cluster, peer, call } = await begin({ waitMs: 1000, signal: controller.signal }, nothing);
    peer.lose();
    cluster.time.pass(end === "time" ? 600_000 : 45_000);
    if (end === "signal") controller.abort();
    cluster.time.pass(end === "signal" ? 5000 : 0);
    await turn();
    const next = cluster.connect(0);
    if (end === "grant") next.refuseFor(7, next.next("u"));
    await turn();
    next.withdraw(next.next("w"));
    const { name, code } = await call;
    assert.equal(end === "signal" ? name : code, end === "signal" ? "AbortError" : "not_recorded");
  }
});

test("a finish is sent for 5 s after an abort, and for ten minutes after the close", async () => {
  for (const [event, ms] of [["abort", 5000], ["close", 600_000], ["close first", 600_000]] as const) {
    for (const lateMs of [-1, 0]) {
      const controller = new AbortController();
      let end = nothing;
      const work = () => new Promise<void>((resolve) => (end = resolve));
      const { cluster, peer, call } = await begin({ signal: controller.signal }, work);
      peer.lose();
      if (event === "close first") await cluster.client.close();
      end();
      await turn();
      if (event === "abort") controller.abort();
      if (event === "close") void cluster.client.close();
      cluster.time.pass(ms + lateMs);
      await turn();
      const next = cluster.connect(0);
      if (lateMs < 0) next.say("U", [next.next("u").owner, "0101"], "k me ok");
      else next.withdraw(next.next("w"));
      assert.equal((await call).ran, lateMs < 0 || undefined);
    }
  }
});

test("under close, only a job renews, and it records its end before the connection closes", async () => {
  let end = nothing;
  const { cluster, peer, call } = await begin({}, () => new Promise<void>((resolve) => (end = resolve)));
  const other = cluster.client.acquire("other", { renew: true, shared: true });
  peer.grant(2n, peer.take().find(({ op }) => op === "a") as Request);
  await other;
  await cluster.client.close();
  await assert.rejects(cluster.client.acquire("late", LEASE), { code: "closed" });
  for (let ms = 0; ms < 60_000; ms += 1000) {
    cluster.time.pass(1000);
    for (const request of peer.take()) {
      assert.deepEqual([request.op, request.key], ["r", "k"]);
      peer.renew(request);
    }
  }
  end();
  await turn();
  peer.say("U", [peer.next("u").owner, "0101"], "k me ok");
  assert.deepEqual([(await call).ran, peer.isClosed], [true, true]);
});

test("a call whose grant arrives late queues again", async () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  void cluster.client.once("k", { id: "1", rememberMs, leaseMs: 1000 }, nothing);
  const acquire = peer.next("a");
  cluster.time.pass(700);
  peer.grant(1n, acquire);
  await turn();
  assert.equal(peer.take().at(-1)?.op, "a");
});

test("a wait for a leader is logged once, and lasts a period of any length", async () => {
  const { client, dispatcher, time, warnings } = new Cluster(1, 4);
  dispatcher.unreachable(0, { kind: "lost", detail: "ECONNREFUSED" });
  const call = client.once("k", { perMs: 30 * DAY_MS }, nothing);
  for (const [ms, count] of [[29_999, 0], [1, 1], [30 * DAY_MS - 30_000, 1]] as const) {
    time.pass(ms);
    assert.equal(warnings.filter((line) => /waiting for a leader.*ECONNREFUSED/.test(line)).length, count);
  }
  await assert.rejects(call, { code: "not_connected" });
});

test("a wait for a holder is not logged", () => {
  const cluster = new Cluster(1, 4);
  const peer = cluster.connect(0);
  void cluster.client.once("k", { id: "1", rememberMs }, nothing);
  while (cluster.time.now() < 100_000) {
    for (const request of peer.take()) if (request.op === "R") peer.answer("N", request);
    cluster.time.pass(100);
  }
  assert.deepEqual(cluster.warnings, []);
});

test("a wait beyond the longest timer of Node.js does not end at once", async () => {
  const client = new MemoryClient();
  const holder = await client.acquire("k", LEASE);
  const call = client.once("k", { perMs: 30 * DAY_MS }, nothing);
  await turn();
  await holder.release();
  assert((await call).ran);
});

test("skips and runs without a record are logged", async () => {
  const fail = () => assert.fail();
  const expire = (client: MemoryClient) => client.expire("k");
  for (const [work, options, expected] of [
    [nothing, { id: "a;b" }, /^debug.*skipped "k@a;b".*"me ok".*ticketing once --forget --id 'a;b' k$/],
    [fail, { id: "1" }, /^warn.*skipped "k@1".*"me failed"/],
    [fail, { id: "1", retryFailed: true }, /^warn.*"k@1".*may be repeated/],
    [expire, { id: "1", atMostOnce: true }, /^warn.*stays recorded as started.*--forget/],
  ] as const) {
    const lines: string[] = [];
    const log = (level: string) => (line: string) => lines.push(`${level} ${line}`);
    const client = new MemoryClient({ logger: { debug: log("debug"), warn: log("warn") } });
    const call = () => client.once<unknown>("k", { rememberMs, ...options, label: "me" }, () => work(client));
    await Promise.allSettled([call(), call()]);
    assert(lines.some((line) => expected.test(line)), lines.join("\n"));
  }
});

test("a generator function is refused as work", async () => {
  const client = new MemoryClient();
  for (const work of [function* () {}, async function* () {}]) {
    await assert.rejects(client.once<unknown>("k", { id: "1", rememberMs }, work), /generator/);
    await assert.rejects(client.withLock<unknown>("k", {}, work), /generator/);
    await assert.rejects(client.withLocks<unknown>(["k"], {}, work), /generator/);
  }
});
