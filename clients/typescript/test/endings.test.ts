/** Every case of "How work ends" in docs/reference/PROTOCOL.md, by its name. */

import assert from "node:assert/strict";
import { createReadStream, createWriteStream, readFileSync } from "node:fs";
import { IncomingMessage, ServerResponse } from "node:http";
import * as net from "node:net";
import { PassThrough, Readable, Writable } from "node:stream";
import test from "node:test";
import { inspect } from "node:util";

import type { BaseClient } from "../src/api/client.js";
import { grantsOf } from "../src/api/ticket.js";
import { type OnceOptions, type Ticket, TicketingError } from "../src/index.js";
import { type Timer, systemTime } from "../src/lease/time.js";
import { until } from "./loopback.js";
import { type Subject, atAServer, both } from "./subjects.js";

type Form = "block" | "job";
type Options = Pick<OnceOptions, "id" | "retryFailed" | "workBudgetMs" | "signal">;
type Work = (ticket: Ticket) => unknown;

/** A slow machine cannot use up this lease. */
const LEASE_MS = 240_000;
const RUN = { id: "1", rememberMs: 86_400_000 };
const BROKEN = new Error("the work failed");
const BELONGS_TO_WORK = { name: "RangeError", message: /belongs to a block or a job.*bare acquire/ };

/** The ways for work to end, and what the call and the record are if nothing else happens. */
const ENDS: Record<string, { readonly work: () => unknown; readonly call: string; readonly record: string }> = {
  returns: { work: () => "value", call: "value", record: "ok" },
  raises: { work: () => Promise.reject(BROKEN), call: "raised", record: "failed" },
  lazy: { work: () => (function* () {})(), call: "refused", record: "failed" },
};

/** The cases that run only for some forms or only at a server, and why. */
const LIMITS = {
  close: { forms: ["job"], reason: "the table has them only for jobs" },
  block: { forms: ["block"], reason: "the table has them only for blocks" },
  outage: { needsServer: true, reason: "the table in memory has no connection to lose" },
  finish: { forms: ["job"], needsServer: true, reason: "only a job has a finish, and only a server an outage" },
} as const;

const covered = new Set<string>();

/** Registers a case for each form, in memory and at a server. */
function ending(
  name: string,
  run: (subject: Subject, form: Form, skip: (ms: number) => void) => Promise<void>,
  { forms = ["block", "job"], needsServer = false }: { forms?: readonly Form[]; needsServer?: boolean } = {},
): void {
  covered.add(name.replace(/,.*/, ""));
  for (const form of forms) {
    (needsServer ? atAServer : both)(`ending of a ${form}: ${name}`, async (subject) => {
      const clock = new SkippingClock();
      await run(subject, form, (ms) => clock.skip(ms)).finally(() => clock.uninstall());
    });
  }
}

/** Takes the place of the system's clock. After a skip, the client finds its time and timers as after a stall. */
class SkippingClock {
  private readonly real = { ...systemTime };
  private readonly restarts = new Set<() => void>();
  private skippedMs = 0;

  constructor() {
    const { real } = this;
    systemTime.now = () => real.now() + this.skippedMs;
    systemTime.read = () => {
      const { awake, always } = real.read();
      return { awake: awake + this.skippedMs, always: always + this.skippedMs };
    };
    systemTime.after = (ms, callback, background) => {
      const due = systemTime.now() + ms;
      let timer: Timer | undefined;
      const cancel = () => {
        timer?.cancel();
        this.restarts.delete(restart);
      };
      const restart = () => {
        cancel();
        this.restarts.add(restart);
        timer = real.after(Math.max(0, due - systemTime.now()), () => [cancel(), callback()], background);
      };
      restart();
      return { cancel };
    };
  }

  skip(ms: number): void {
    this.skippedMs += ms;
    for (const restart of [...this.restarts]) restart();
  }

  uninstall(): void {
    Object.assign(systemTime, this.real);
  }
}

function perform(client: BaseClient, form: Form, work: Work, { id = RUN.id, ...options }: Options = {}) {
  const all = { leaseMs: LEASE_MS, ...options };
  if (form === "block") return client.withLock("k", { renew: true, retry: true, ...all }, work);
  return client.once("k", { ...RUN, id, ...all }, work).then((outcome) => outcome.ran && outcome.value);
}

/** Returns the value of a call, or a word for its error. */
function resultOf(call: Promise<unknown>): Promise<unknown> {
  return call.catch((error) => {
    if (error === BROKEN) return "raised";
    if (error instanceof RangeError && /the work returned/.test(error.message)) return "refused";
    return error instanceof TicketingError ? error.code : error.name;
  });
}

/** Starts work that waits. `end` lets it finish in the given way, and returns the call's result. */
async function begin(client: BaseClient, form: Form, options?: Options) {
  let finish: (work: Work) => void = () => {};
  const last = new Promise<Work>((resolve) => (finish = resolve));
  const tickets: Ticket[] = [];
  const waitThenEnd: Work = async (ticket) => {
    tickets.push(ticket);
    return (await last)(ticket);
  };
  const result = resultOf(perform(client, form, waitThenEnd, options));
  await until(() => tickets.length > 0);
  const [ticket] = tickets as [Ticket];
  // As work does that passes its signal on.
  assert(!ticket.signal.aborted);
  const end = (work: Work) => {
    finish(work);
    return result;
  };
  return { ticket, end };
}

/** Checks the call's result, that a standby gets the key at once, and the record that it finds. */
async function expect(subject: Subject, form: Form, result: Promise<unknown>, call: unknown, record: string) {
  assert.deepEqual(await result, call);
  const outcome = await subject.another().once("k", { ...RUN, waitMs: 0 }, () => {});
  assert.equal(outcome.ran ? "none" : outcome.outcome, form === "job" ? record : "none");
}

/** Lets promises and timers that are due run. */
function turn(): Promise<void> {
  return new Promise((resolve) => systemTime.after(5, resolve));
}

/** Runs `body` with a client whose connections can be cut, and restored. */
async function withOutage(subject: Subject, body: (client: BaseClient, setCut: (isCut: boolean) => void) => unknown) {
  const sockets = new Set<net.Socket>();
  let isDown = false;
  const proxy = net.createServer((socket) => {
    const server = net.connect({ host: "127.0.0.1", port: Number(subject.address?.replace(/.*:/, "")) });
    for (const each of [socket, server]) sockets.add(each.on("error", () => {}));
    socket.pipe(server).pipe(socket);
    setCut(isDown);
  });
  const setCut = (isCut: boolean) => {
    isDown = isCut;
    if (isCut) for (const socket of sockets) socket.destroy();
  };
  await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
  try {
    await body(subject.another(`127.0.0.1:${proxy.address().port}`), setCut);
  } finally {
    setCut(true);
    proxy.close();
  }
}

/** Skips time in steps until the call has ended. */
async function skipUntilEnd(result: Promise<unknown>, stepMs: number, skip: (ms: number) => void): Promise<void> {
  let hasEnded = false;
  void result.finally(() => (hasEnded = true));
  for (let steps = 0; !hasEnded; steps += 1) {
    assert(steps < 100, "the call does not end");
    skip(stepMs);
    await turn();
  }
}

for (const [name, { work, call, record }] of Object.entries(ENDS)) {
  /** The result of work that was cut short, for which returning is no success. */
  const failure = (code: string) => (name === "returns" ? code : call);

  ending(name, (subject, form) => expect(subject, form, resultOf(perform(subject.client, form, work)), call, record));

  ending(`cancel-${name}`, async (subject, form) => {
    const cancelling = new AbortController();
    const { ticket, end } = await begin(subject.client, form, { signal: cancelling.signal });
    cancelling.abort();
    assert.deepEqual([ticket.signal.aborted, ticket.loss], [form === "job", undefined]);
    await expect(subject, form, end(work), form === "job" ? failure("indeterminate") : call, "none");
  });

  ending(
    `close-${name}`,
    async (subject, form) => {
      const { ticket, end } = await begin(subject.client, form);
      const waiter = subject.client.once("k", RUN, work);
      await Promise.all([subject.client.close(), assert.rejects(waiter, TicketingError)]);
      await ticket.renew();
      await expect(subject, form, end(work), call, name === "raises" ? "none" : record);
    },
    LIMITS.close,
  );

  ending(`release, before the ending ${name}`, async (subject, form) => {
    const { ticket, end } = await begin(subject.client, form);
    await assert.rejects(ticket.release(), BELONGS_TO_WORK);
    assert.deepEqual([ticket.signal.aborted, (await subject.client.leader("k"))?.token], [false, ticket.token]);
    await expect(subject, form, end(work), call, record);
  });

  ending(`loss-${name}`, async (subject, form) => {
    const { ticket, end } = await begin(subject.client, form);
    await subject.forceRelease("k");
    await assert.rejects(ticket.renew(), { code: "lock_lost" });
    assert(ticket.signal.aborted);
    await expect(subject, form, end(work), failure("lock_lost"), "none");
  });

  ending(
    `outage-${name}`,
    (subject, form, skip) =>
      withOutage(subject, async (client, setCut) => {
        const { end } = await begin(client, form);
        setCut(true);
        const result = end(work);
        await turn();
        // A block's release is tried for 5 s, and a finish for longer.
        skip(form === "job" ? 60_000 : 0);
        await turn();
        setCut(false);
        await expect(subject, form, result, call, record);
      }),
    LIMITS.outage,
  );
}

ending("lazy, of every kind", async ({ client }, form) => {
  const stuck = () => new Writable({ write() {} });
  const kinds = [
    () => (async function* () {})(),
    () => ({ [Symbol.toStringTag]: "Iterator Helper" }),
    () => ({ pipe() {}, subscribe() {} }),
    () => new ReadableStream(),
    () => Readable.from([1]),
    () => Readable.from(["a"]).pipe(stuck()),
    () => Readable.from(["a"]).pipe(new PassThrough()),
    () => stuck().end("unwritten"),
  ];
  for (const [id, work] of kinds.entries()) {
    assert.equal(await resultOf(perform(client, form, work, { id: String(id) })), "refused", String(work));
  }
});

ending("lazy, and the file of a stream is closed", async ({ client }, form) => {
  const uses: ((file: Readable) => unknown)[] = [
    (file) => file,
    (file) => file.pipe(new PassThrough()).pipe(new PassThrough()),
    (file) => Readable.toWeb(file),
  ];
  for (const [id, use] of uses.entries()) {
    // No buffer has room for this file.
    const file = createReadStream(process.execPath);
    assert.equal(await resultOf(perform(client, form, () => use(file), { id: String(id) })), "refused");
    await until(() => file.closed);
  }
  const output = createWriteStream("/dev/null");
  const write = () => {
    output.write("unwritten");
    return output;
  };
  assert.equal(await resultOf(perform(client, form, write, { id: "output" })), "refused");
  await until(() => output.closed && output.writableFinished);
});

ending("lazy, and a copy or a connection is not cut off", async ({ client }, form) => {
  const copy = createWriteStream("/dev/null");
  const connection = Object.assign(new PassThrough(), { remoteAddress: "127.0.0.1" });
  const buffered = new PassThrough();
  buffered.write("unread");
  const works = [
    () => Readable.from(["a"]).pipe(copy),
    () => Readable.from(["a"]).pipe(connection),
    () => Readable.toWeb(buffered),
  ];
  for (const [id, work] of works.entries()) {
    assert.equal(await resultOf(perform(client, form, work, { id: String(id) })), "refused");
  }
  await until(() => copy.writableFinished && connection.writableFinished);
  assert(!connection.destroyed);
});

ending(
  "cancel-returns, with an error that is an abort but not definitive",
  async ({ client }) => {
    for (const [reason, name] of [
      [new Error("shutdown"), "AbortError"],
      [new DOMException("too slow", "TimeoutError"), "TimeoutError"],
    ] as const) {
      const cancelling = new AbortController();
      const call = perform(client, "job", () => cancelling.abort(reason), { signal: cancelling.signal });
      const message = /may be complete, and may run again/;
      await assert.rejects(call, { name, message, cause: reason, definitive: false });
    }
  },
  { forms: ["job"] },
);

ending(
  "lazy, with retryFailed",
  async (subject, form) => {
    const call = perform(subject.client, form, () => Readable.from([1]), { retryFailed: true });
    await expect(subject, form, resultOf(call), "refused", "failed");
  },
  { forms: ["job"] },
);

ending("returns, any finished value", async ({ client }, form) => {
  const request = new IncomingMessage({ readable: true });
  const values = [
    ...[null, 0, "text", [1, null], new Map(), new Set([1]).values(), Buffer.from("a"), new Response("a")],
    ...[request, new ServerResponse(request).end("a"), Readable.from([1]).destroy(), new Writable()],
    // A socket and a logger are such streams, and a schema has a method `pipe`.
    ...[new PassThrough(), { pipe() {} }, { subscribe() {} }, { later: new Promise(() => {}) }],
    // A mock of an interface has every method but `then`.
    new Proxy({}, { get: (_, name) => (name === "then" ? undefined : () => {}) }),
  ];
  for (const [id, value] of values.entries()) {
    assert.equal(await perform(client, form, () => value, { id: String(id) }), value);
  }
});

for (const fails of [false, true]) {
  ending(fails ? "future, of which one fails" : "future", async (subject, form) => {
    const [held, queries]: [boolean[], number[]] = [[], []];
    // biome-ignore lint/suspicious/noThenProperty: a query builder runs at each call of `then`.
    const query = { then: (resolve: (rows: number) => void) => resolve(queries.push(1)) };
    const work = (ticket: Ticket) => [
      fails ? Promise.reject(BROKEN) : "plain",
      turn().then(() => held.push(ticket.remainingMs() > 0)),
      query,
    ];
    const result = resultOf(perform(subject.client, form, work).then((list) => Promise.all(list as unknown[])));
    await expect(subject, form, result, fails ? "raised" : ["plain", 1, 1], fails ? "failed" : "ok");
    assert.deepEqual([held, queries], [[true], [1]]);
  });
}

ending(
  "close-raises, at the next lock",
  async (subject, form) => {
    const { end } = await begin(subject.client, form);
    await subject.client.close();
    await expect(subject, form, end(() => subject.client.withLock("account", {}, turn)), "closed", "none");
  },
  LIMITS.close,
);

const RELEASES: Record<string, Work> = {
  "by the work": (ticket) => ticket.release(),
  "by a timer of the work": (ticket) => turn().then(() => ticket.release()),
  "by finish": (ticket) => ticket.finish(),
  "by await using": (ticket) => ticket[Symbol.asyncDispose](),
};

for (const [name, release] of Object.entries(RELEASES)) {
  ending(`release, ${name}`, async (subject, form) => {
    const work = async (ticket: Ticket) => {
      await assert.rejects(release(ticket) as Promise<unknown>, BELONGS_TO_WORK);
      return subject.another().tryAcquire("k", { leaseMs: LEASE_MS });
    };
    await expect(subject, form, perform(subject.client, form, work), undefined, "ok");
  });
}

ending(
  "release, of a set",
  ({ client }) =>
    client.withLocks(["j", "k"], {}, async (tickets) => {
      await assert.rejects(tickets.release(), BELONGS_TO_WORK);
      assert((await client.leader("j")) && (await client.leader("k")));
    }),
  LIMITS.block,
);

ending("release, after the end", async ({ client }, form) => {
  const ticket = (await perform(client, form, (own) => own)) as Ticket;
  const next = await client.acquire("k", { leaseMs: LEASE_MS });
  await ticket.finish();
  assert.deepEqual([await ticket.release(), await next.release()], ["released", "released"]);
});

ending("loss-returns, after a release by token", async (subject, form) => {
  const work = ({ key, token }: Ticket) => subject.client.release(key, token).then(() => "value");
  // A job at a server learns of it only when its record is refused.
  const call = form === "job" && subject.address ? "not_recorded" : "lock_lost";
  await expect(subject, form, resultOf(perform(subject.client, form, work)), call, "none");
});

ending(
  "resign",
  async ({ client }) => {
    const leadership = await client.elect("k", "me", { leaseMs: LEASE_MS });
    const resigned = leadership.resign();
    assert.deepEqual([leadership.signal.aborted, await resigned], [true, "released"]);
    await leadership[Symbol.asyncDispose]();
  },
  LIMITS.block,
);

for (const [name, options, stallMs] of [
  ["stall", {}, 176_000],
  ["first-budget", { workBudgetMs: 200_000 }, 136_000],
] as const) {
  ending(name, async (subject, form, skip) => {
    const { ticket, end } = await begin(subject.client, form, options);
    skip(stallMs);
    // The grant is read, because a question to the ticket would not wait for the renewal.
    await until(() => ticket[grantsOf].every((grant) => grant.loss || grant.remainingMs() > LEASE_MS - 60_000));
    await expect(subject, form, end(({ signal }) => signal.aborted), false, "ok");
  });
}

/** The ways to ask whether the lock is lost. */
const CHECKS: Record<string, (ticket: Ticket) => boolean> = {
  aborted: ({ signal }) => signal.aborted,
  loss: ({ loss }) => loss !== undefined,
  remainingMs: (ticket) => ticket.remainingMs() === 0,
  throwIfAborted({ signal }) {
    try {
      signal.throwIfAborted();
      return false;
    } catch {
      return true;
    }
  },
};

for (const [name, isLost] of Object.entries(CHECKS)) {
  ending(`stall-check, by ${name}`, async (subject, form, skip) => {
    let [steps, signals] = [0, 0];
    const work = async (ticket: Ticket) => {
      ticket.signal.addEventListener("abort", () => (signals += 1));
      // Steps of 7 s under a lease of 30 s, to scale.
      for (; !isLost(ticket); steps += 1) skip((LEASE_MS * 7) / 30);
      assert.equal(signals, 1);
      await assert.rejects(ticket.renew(), { code: "lock_lost", message: /event loop was blocked/ });
    };
    await expect(subject, form, resultOf(perform(subject.client, form, work)), "lock_lost", "none");
    assert.equal(steps, 3);
  });
}

ending("stall, and the work renews or logs its ticket", async (subject, form, skip) => {
  const work = async (ticket: Ticket) => {
    skip(176_000);
    inspect(ticket);
    await ticket.renew();
    return ticket.signal.aborted;
  };
  await expect(subject, form, perform(subject.client, form, work), false, "ok");
});

for (const [name, options] of [["stall", {}], ["stall, with a chosen margin", { workBudgetMs: 80_000 }]] as const) {
  ending(`${name}, until the work returns`, async (subject, form, skip) => {
    await expect(subject, form, perform(subject.client, form, () => skip(176_000), options), undefined, "ok");
  });
}

ending("stall, beyond the lease", async ({ client }, form, skip) => {
  assert.equal(await resultOf(perform(client, form, () => skip(LEASE_MS))), "lock_lost");
});

for (const event of ["cancel", "close"]) {
  for (const isAnswered of [true, false]) {
    ending(
      `outage-${event}, and a leader ${isAnswered ? "answers" : "does not answer"}`,
      (subject, form, skip) =>
        withOutage(subject, async (client, setCut) => {
          const cancelling = new AbortController();
          const { end } = await begin(client, form, { signal: cancelling.signal });
          setCut(true);
          const result = end(() => "value");
          await turn();
          if (event === "cancel") cancelling.abort();
          else void client.close();
          await turn();
          setCut(!isAnswered);
          if (isAnswered) return expect(subject, form, result, "value", "ok");
          // once.test.ts has the exact times.
          await skipUntilEnd(result, event === "cancel" ? 1000 : 60_000, skip);
          assert.equal(await result, event === "cancel" ? "indeterminate" : "not_recorded");
        }),
      LIMITS.finish,
    );
  }
}

ending("returns, after a task that it started has waited for its key for over a lease", async (subject, form, skip) => {
  const waits: Promise<Ticket>[] = [];
  await perform(subject.client, form, async (ticket) => {
    waits.push(subject.client.acquire("k", { waitMs: Infinity, retry: true, renew: true }));
    for (let step = 0; step < 9; step += 1) {
      skip(LEASE_MS / 8);
      await turn();
      await ticket.renew();
    }
  });
  assert.equal(await (await waits[0])?.release(), "released");
});

test("every ending in the protocol has a case", () => {
  const protocol = readFileSync(new URL("../../../../docs/reference/PROTOCOL.md", import.meta.url), "utf8");
  const section = protocol.split(/^#+ /m).find((each) => each.startsWith("How work ends")) ?? "";
  const names = [...section.matchAll(/^\| (`.*?`) \|/gm)].flatMap(([, cell = ""]) => cell.match(/[\w-]+/g) ?? []);
  assert.deepEqual(names.sort(), [...covered].sort());
});
