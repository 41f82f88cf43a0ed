/**
 * Scripted servers in memory, and a clock that stands still until a test moves it. So every moment is
 * exact, and every run is the same.
 */

import assert from "node:assert/strict";

import type { Grant, ReleaseOutcome } from "../src/backend.js";
import type { AcquireCall } from "../src/calls.js";
import { Dispatcher } from "../src/dispatcher.js";
import { TicketingError } from "../src/errors.js";
import type { Link, Session } from "../src/session.js";
import type { Time, Timer } from "../src/time.js";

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
  readonly op: "A" | "R";
  readonly key: string;
  /** In seconds; of an acquire. */
  readonly wait: number;
  readonly lease: number;
  readonly owner: bigint;
  /** Of a release. */
  readonly token: bigint;
}

/** Returns the requests in these bytes. */
export function requestsIn(bytes: Buffer): Request[] {
  const requests: Request[] = [];
  for (let start = 0; start < bytes.length; ) {
    const op = bytes[start] === 0x41 ? "A" : "R";
    const body = start + (op === "A" ? 11 : 9);
    const end = bytes.indexOf("\n", body);
    requests.push({
      op,
      key: bytes.toString("utf8", body, end),
      wait: bytes[start + 1] ?? 0,
      lease: bytes[start + 2] ?? 0,
      owner: op === "A" ? bytes.readBigUInt64BE(start + 3) : 0n,
      token: op === "R" ? bytes.readBigUInt64BE(start + 1) : 0n,
    });
    start = end + 1;
  }
  return requests;
}

/** Returns a server's frame: its op, its numbers and its text. */
export function frame(op: string, numbers: readonly bigint[], text: string): Buffer {
  const header = numbers.map((number) => {
    const bytes = Buffer.alloc(8);
    bytes.writeBigUInt64BE(number, 0);
    return bytes;
  });
  return Buffer.concat([Buffer.from(op), ...header, Buffer.from(`${text}\n`)]);
}

/** The server's end of a connection. */
export class Peer implements Link {
  isClosed = false;
  session!: Session;
  private readonly requests: Request[] = [];

  constructor(private readonly time: ManualTime) {}

  send(bytes: Uint8Array): void {
    this.requests.push(...requestsIn(Buffer.from(bytes)));
    this.time.after(0, () => this.session.written());
  }

  close(): void {
    this.isClosed = true;
  }

  /** Returns the requests that came and were not returned before. */
  take(): Request[] {
    this.time.pass(0);
    return this.requests.splice(0);
  }

  /** Returns the only request that came. */
  next(op: "A" | "R"): Request {
    const [request, ...others] = this.take();
    assert(request?.op === op, `${op} was expected, not ${JSON.stringify(request?.key)}`);
    assert.equal(others.length, 0);
    return request;
  }

  say(op: string, numbers: readonly bigint[], text: string): void {
    this.session.received(frame(op, numbers, text));
  }

  grant(token: bigint, { owner, key }: Request): void {
    this.say("A", [token, owner], key);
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
  call?: AcquireCall;
}

/** A client of nodes at `a:1`, `b:1` and so on. */
export class Cluster {
  readonly time = new ManualTime();
  readonly dialled: number[] = [];
  readonly dispatcher: Dispatcher;

  constructor(nodes: number) {
    const addresses = ["a:1", "b:1", "c:1"].slice(0, nodes);
    this.dispatcher = new Dispatcher(addresses, this.time, (index) => this.dialled.push(index));
  }

  connect(index: number, roundTripMs = 0): Peer {
    const peer = new Peer(this.time);
    peer.session = this.dispatcher.connected(index, peer, roundTripMs);
    return peer;
  }

  /** Asks for `key`, for 30 s. */
  ask(key: string, waitSeconds: number, asksAgain = false): Asked<Grant> {
    const asked: Asked<Grant> = {};
    const request = {
      key,
      leaseSeconds: 30,
      isImmediate: waitSeconds === 0,
      deadline: this.time.now() + (waitSeconds || 5) * 1000,
      asksAgain,
    };
    asked.call = this.dispatcher.acquire(request, (answer) => {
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
