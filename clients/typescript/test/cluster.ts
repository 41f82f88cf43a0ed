/**
 * Scripted servers in memory, and a clock that stands still until a test moves it. So every moment is
 * exact, and every run is the same.
 */

import assert from "node:assert/strict";

import type { AcquireRequest, Cancel, ReleaseOutcome } from "../src/backend.js";
import type { Logger } from "../src/logger.js";
import { BaseClient } from "../src/api/client.js";
import { Dispatcher } from "../src/call/dispatcher.js";
import { TicketingError } from "../src/errors.js";
import { HELLO_KEY } from "../src/connection/frames.js";
import type { Grant } from "../src/lease/grant.js";
import { Remote } from "../src/call/remote.js";
import type { Link, Session } from "../src/connection/session.js";
import type { Time, Timer } from "../src/lease/time.js";

/** The default lease, for a bare acquire. */
export const LEASE = { leaseMs: 30_000 } as const;

class ManualTime implements Time {
  private ms = 0;
  private timers: { readonly at: number; readonly callback: () => void }[] = [];

  now(): number {
    return this.ms;
  }

  read() {
    return { awake: this.ms, always: 0 };
  }

  after(ms: number, callback: () => void): Timer {
    const timer = { at: this.ms + ms, callback };
    this.timers.push(timer);
    return { cancel: () => (this.timers = this.timers.filter((other) => other !== timer)) };
  }

  /** Lets this time pass while the process stands still. */
  freeze(ms: number): void {
    this.ms += ms;
  }

  /** Lets this time pass, and all that happens in it. */
  pass(ms: number): void {
    const end = this.ms + ms;
    for (;;) {
      const due = this.timers.filter((timer) => timer.at <= end);
      const at = Math.min(...due.map((timer) => timer.at));
      const next = due.find((timer) => timer.at === at);
      if (!next) break;
      this.timers = this.timers.filter((other) => other !== next);
      this.ms = Math.max(this.ms, next.at);
      next.callback();
    }
    this.ms = end;
  }
}

/** A client's frame. */
export interface Request {
  readonly op: keyof typeof LAYOUTS;
  /** Or the whole body of an attribute. */
  readonly key: string;
  /** In seconds; of an acquire. */
  readonly wait: number;
  readonly lease: number;
  readonly owner: bigint;
  /** Of a release or a renewal. */
  readonly token: bigint;
  /** In hex digits. */
  readonly claim: string;
  readonly attempt: number;
  readonly step: number;
  readonly version: bigint;
}

/** The fields in the header of each request, with their bytes. */
const LAYOUTS = {
  A: { wait: 1, lease: 1, owner: 8 },
  R: { token: 8 },
  a: { wait: 1, lease: 1, owner: 8, limit: 2, claim: 16, attempt: 4 },
  r: { lease: 1, owner: 8, token: 8, claim: 16 },
  w: { owner: 8, token: 8, claim: 16 },
  o: { wait: 1, owner: 8, version: 8 },
  n: { wait: 1, lease: 1, owner: 8, limit: 2, claim: 16, attempt: 4 },
  s: { lease: 4, owner: 8, token: 8, claim: 16 },
  x: { owner: 8, token: 8 },
  u: { step: 1, lease: 4, owner: 8, token: 8, claim: 16 },
  p: {},
  "+": {},
};

/** Returns the number of bytes before the body of the request at `start`. */
export function headBytes(bytes: Buffer, start: number): number {
  const layout: object = LAYOUTS[bytes.toString("latin1", start, start + 1) as Request["op"]] ?? {};
  return Object.values(layout).reduce((sum, size) => sum + size, 1);
}

/** Returns the requests in these bytes. */
export function requestsIn(bytes: Buffer): Request[] {
  const requests: Request[] = [];
  for (let start = 0; start < bytes.length; ) {
    const op = bytes.toString("latin1", start, start + 1) as Request["op"];
    const hex: Record<string, string> = {};
    let body = start + 1;
    for (const [name, size] of Object.entries(LAYOUTS[op])) hex[name] = bytes.toString("hex", body, (body += size));
    const end = bytes.indexOf("\n", body);
    const field = (name: string) => BigInt(`0x${hex[name] ?? 0}`);
    requests.push({
      op,
      key: bytes.toString("utf8", body, end).split(op === "+" ? "\n" : " ")[0]!,
      wait: Number(field("wait")),
      lease: Number(field("lease")),
      owner: field("owner"),
      token: field("token"),
      claim: hex["claim"] ?? "",
      attempt: Number(field("attempt")),
      step: Number(field("step")),
      version: field("version"),
    });
    start = end + 1;
  }
  return requests;
}

/** Returns a server's frame: its op, its header in numbers of 8 bytes or in hex digits, and its text. */
export function frame(op: string, numbers: readonly (bigint | string)[], text: string): Buffer {
  const header = numbers.map((number) => {
    if (typeof number === "string") return Buffer.from(number, "hex");
    const bytes = Buffer.alloc(8);
    bytes.writeBigUInt64BE(number, 0);
    return bytes;
  });
  return Buffer.concat([Buffer.from(op), ...header, Buffer.from(`${text}\n`)]);
}

/** Returns a number of 4 bytes in hex digits. */
export function fourBytes(number: number): string {
  return number.toString(16).padStart(8, "0");
}

/** The server's end of a connection. It answers a hello by itself. */
export class Peer implements Link {
  isClosed = false;
  wasReset = false;
  /** True if nothing that the client sends arrives. */
  isDead = false;
  hellos = 0;
  session!: Session;
  private readonly requests: Request[] = [];

  constructor(
    private readonly time: ManualTime,
    private readonly level: number,
  ) {}

  send(bytes: Uint8Array): void {
    for (const request of this.isDead ? [] : requestsIn(Buffer.from(bytes))) {
      this.hellos += Number(request.key === HELLO_KEY);
      if (request.key !== HELLO_KEY) this.requests.push(request);
      else this.time.after(0, () => (this.level ? this.say("H", [`0${this.level}`], "") : this.answer("N", request)));
    }
    this.time.after(0, () => this.session.written());
  }

  close(how: "orderly" | "reset"): void {
    [this.isClosed, this.wasReset] = [true, how === "reset"];
  }

  /** Returns the requests that came and were not returned before, without pings and attributes. */
  take(): Request[] {
    return this.takeFrames().filter(({ op }) => op !== "p" && op !== "+");
  }

  takeFrames(): Request[] {
    this.time.pass(0);
    return this.requests.splice(0);
  }

  /** Returns the only request that came. */
  next(op: Request["op"]): Request {
    const [request, ...others] = this.take();
    assert(request?.op === op, `${op} was expected, not ${JSON.stringify(request?.key)}`);
    assert.equal(others.length, 0);
    return request;
  }

  say(op: string, numbers: readonly (bigint | string)[], text: string): void {
    this.session.received(frame(op, numbers, text));
  }

  grant(token: bigint, { op, owner, key }: Request, waitedMs = 0): void {
    if (op === "A") this.say("A", [token, owner], key);
    else this.say("g", [token, owner, fourBytes(waitedMs)], key);
  }

  /** Refuses a request with a cause. */
  refuseFor(cause: number, { owner, key }: Request): void {
    this.say("b", [owner, `0${cause}`], key);
  }

  renew({ owner, key, lease }: Request, leaseMs = lease * 1000): void {
    this.say("k", [owner, fourBytes(leaseMs)], key);
  }

  withdraw({ owner, key }: Request, isReleased = false): void {
    this.say("d", [owner, isReleased ? "01" : "00"], key);
  }

  /** Refuses an acquire with `T` or `B`. */
  refuse(op: "T" | "B", { owner, key }: Request): void {
    this.say(op, [owner], key);
  }

  /** Answers a release with `R` or `N`. */
  answer(op: "R" | "N", { token, key }: Request): void {
    this.say(op, [token], key);
  }

  /** The connection is lost. */
  lose(): void {
    this.session.end({ kind: "lost" });
  }
}

/** The answer to a call: an error's code, a grant, or nothing yet. */
export interface Asked<T> {
  answer?: T | string;
  abandon?: Cancel;
}

/** Returns the request for an exclusive lock of 30 s. */
export function requestOf(key: string, deadline: number): AcquireRequest {
  const fixed = { leaseSeconds: 30, isImmediate: false, retries: false, label: "", limit: 1, renews: false };
  return { key, deadline, ...fixed };
}

class ScriptedClient extends BaseClient {
  constructor(dispatcher: Dispatcher, time: Time, logger: Logger) {
    super(new Remote(dispatcher, logger), time);
  }
}

/** A client of nodes at `a:1`, `b:1` and so on. */
export class Cluster {
  readonly time = new ManualTime();
  readonly dialled: number[] = [];
  readonly warnings: string[] = [];
  readonly dispatcher: Dispatcher;
  readonly client: BaseClient;

  /** `level` is what the nodes offer; 0 stands for servers that know no hello. */
  constructor(
    nodes: number,
    private readonly level = 0,
  ) {
    const addresses = ["a:1", "b:1", "c:1"].slice(0, nodes);
    const logger = { debug() {}, warn: (line: string) => this.warnings.push(line) };
    this.dispatcher = new Dispatcher(addresses, this.time, (index) => this.dialled.push(index), { logger });
    this.client = new ScriptedClient(this.dispatcher, this.time, logger);
  }

  connect(index: number, level = this.level): Peer {
    const peer = new Peer(this.time, level);
    peer.session = this.dispatcher.connected(index, peer, 0);
    return peer;
  }

  /** Asks for `key`, for 30 s. */
  ask(key: string, waitSeconds: number, retries = false): Asked<Grant> {
    const asked: Asked<Grant> = {};
    const deadline = this.time.now() + (waitSeconds || 5) * 1000;
    const request = { ...requestOf(key, deadline), isImmediate: waitSeconds === 0, retries };
    asked.abandon = this.dispatcher.acquire(request, (answer) => {
      asked.answer ??= answer instanceof TicketingError ? answer.code : answer;
    });
    return asked;
  }

  release(key: string, token: bigint): Asked<ReleaseOutcome> {
    const asked: Asked<ReleaseOutcome> = {};
    this.dispatcher.release(key, token, (answer) => {
      asked.answer ??= answer instanceof TicketingError ? answer.code : answer;
    });
    return asked;
  }
}

/** Returns the token of a call that must have its grant. */
export function tokenOf({ answer }: Asked<Grant>): bigint {
  assert(typeof answer === "object", `there is no grant but ${answer}`);
  return answer.token;
}
