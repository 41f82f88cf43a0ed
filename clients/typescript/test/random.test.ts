/**
 * The client against a small model of a cluster, with random calls, aborts, lost connections and changes
 * of leader. A seed decides a run, so one that fails does so again.
 */

import assert from "node:assert/strict";
import test from "node:test";

import type { Grant } from "../src/lease/grant.js";
import { type Asked, Cluster, type Peer, type Request } from "./cluster.js";

const SEEDS = 300;
const STEPS = 150;
const NODES = ["a:1", "b:1", "c:1"] as const;
const KEYS = ["x", "y", "z"] as const;
const LEASE_MS = 30_000;

/** Returns whole numbers from 0 to below a bound (mulberry32). */
function randomOf(seed: number): (bound: number) => number {
  let state = seed * 0x9e3779b9;
  return (bound) => {
    state = (state + 0x6d2b79f5) | 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return ((mixed ^ (mixed >>> 14)) >>> 0) % bound;
  };
}

/** The nodes, and the lock table that they share. */
class Model {
  readonly client: Cluster;
  readonly held = new Map<string, { readonly token: bigint; readonly end: number; readonly claim: string }>();
  leader = 0;
  private readonly peers: (Peer | undefined)[] = NODES.map(() => undefined);
  private waiting: { readonly peer: Peer; readonly request: Request; readonly end: number }[] = [];
  /** The owners of the requests that came and were not refused. */
  private readonly asked = new Set<bigint>();
  private token = 0n;

  constructor(private readonly level: number) {
    this.client = new Cluster(NODES.length, level);
  }

  connect(index: number): void {
    if (this.peers[index]?.isClosed === false) return;
    const peer = this.client.connect(index);
    this.peers[index] = peer;
    peer.say("L", [], NODES[this.leader]!);
  }

  /** A connection ends. What its node had of it is gone. At level 4 its last grants are never delivered. */
  lose(index: number): void {
    const peer = this.peers[index];
    if (!peer || peer.isClosed) return;
    for (const { request } of this.waiting.filter((waiter) => waiter.peer === peer)) {
      if (this.level === 4 && !this.held.has(request.key)) this.hold(request);
    }
    this.waiting = this.waiting.filter((waiter) => waiter.peer !== peer);
    peer.lose();
  }

  elect(index: number): void {
    const former = this.peers[this.leader];
    this.leader = index;
    if (former && !former.isClosed && this.waiting.some(({ peer }) => peer === former)) {
      this.refuse(former);
    }
    for (const peer of this.peers) if (peer && !peer.isClosed) peer.say("L", [], NODES[index]!);
  }

  /** Serves all that came, and lets waits and leases end. */
  serve(): void {
    this.peers.forEach((peer, index) => {
      if (!peer || peer.isClosed) return;
      const requests = peer.take();
      if (index !== this.leader && requests.length > 0) return this.refuse(peer);
      for (const request of requests) this.take(peer, request);
    });
    const now = this.client.time.now();
    for (const [key, { token, end }] of this.held) {
      assert(now < end, `the grant ${token} of ${key} was neither taken nor given back`);
    }
    for (const waiter of [...this.waiting]) {
      const { peer, request, end } = waiter;
      const isFree = !this.held.has(request.key);
      if (!isFree && now < end) continue;
      this.waiting = this.waiting.filter((other) => other !== waiter);
      // A server takes back what it can't deliver.
      if (peer.isClosed) continue;
      if (!isFree) {
        peer.refuse("T", request);
        continue;
      }
      peer.grant(this.hold(request), request);
    }
  }

  private hold({ key, claim }: Request): bigint {
    this.token += 1n;
    this.held.set(key, { token: this.token, end: this.client.time.now() + LEASE_MS, claim });
    return this.token;
  }

  /** Ends the grant and the waiting request that a claim has. */
  private drop({ key, claim }: Request): void {
    if (this.held.get(key)?.claim === claim) this.held.delete(key);
    const queued = this.waiting.find(({ request }) => request.claim === claim);
    this.waiting = this.waiting.filter((waiter) => waiter !== queued);
    queued?.peer.refuseFor(6, queued.request);
  }

  /** Refuses a connection with all that is unanswered on it. */
  private refuse(peer: Peer): void {
    for (const waiter of this.waiting) {
      if (waiter.peer === peer) this.asked.delete(waiter.request.owner);
    }
    this.waiting = this.waiting.filter((waiter) => waiter.peer !== peer);
    peer.say("M", [], NODES[this.leader]!);
  }

  private take(peer: Peer, request: Request): void {
    if (request.claim) this.drop(request);
    if (request.op === "w") {
      peer.withdraw(request);
    } else if (request.op !== "R") {
      assert(!this.asked.has(request.owner), "a request was sent twice");
      this.asked.add(request.owner);
      const end = this.client.time.now() + request.wait * 1000 - 100;
      this.waiting.push({ peer, request, end });
    } else {
      const isCurrent = this.held.get(request.key)?.token === request.token;
      if (isCurrent) this.held.delete(request.key);
      peer.answer(isCurrent ? "R" : "N", request);
    }
  }
}

function run(seed: number, level: number): void {
  const random = randomOf(seed);
  const model = new Model(level);
  const { client } = model;
  const calls: (Asked<Grant> & { isReleased?: boolean; isAbandoned?: boolean })[] = [];
  const release = (call: (typeof calls)[number]) => {
    if (typeof call.answer !== "object" || call.isReleased) return;
    call.isReleased = true;
    client.release(call.answer.key, call.answer.token);
  };
  for (let step = 0; step < STEPS; step += 1) {
    const call = calls[random(calls.length || 1)];
    switch (random(12)) {
      case 0:
        model.lose(random(NODES.length));
        break;
      case 1:
        model.elect(random(NODES.length));
        break;
      case 2:
      case 3:
      case 4:
        calls.push(client.ask(KEYS[random(KEYS.length)]!, random(4), random(2) === 0));
        break;
      case 5:
        if (!call?.abandon) break;
        call.isAbandoned = true;
        call.abandon();
        break;
      case 6:
      case 7:
        if (call) release(call);
        break;
      default:
        client.time.pass(random(200));
        model.serve();
    }
    for (const { answer, isReleased } of calls) {
      if (typeof answer !== "object" || isReleased) continue;
      assert.equal(model.held.get(answer.key)?.token, answer.token, "a grant in use was ended");
    }
    // A node is away for a moment only, so releases need not be left to the leases.
    if (step % 5 === 0) NODES.forEach((_, index) => model.connect(index));
  }
  for (let second = 0; second < 60; second += 1) {
    calls.forEach(release);
    NODES.forEach((_, index) => model.connect(index));
    client.time.pass(500);
    model.serve();
  }
  assert.equal(model.held.size, 0, "a lock is left");
  for (const { answer, isAbandoned } of calls) {
    assert(answer !== undefined || isAbandoned, "a call was never answered");
  }
  void client.dispatcher.close();
  assert(client.dispatcher.isClosed, "something is left");
}

test("whatever happens, every grant has a holder or is given back, and every call is answered", () => {
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    try {
      for (const level of [0, 4]) run(seed, level);
    } catch (error) {
      throw new Error(`seed ${seed}: ${error instanceof Error ? error.stack : error}`);
    }
  }
});
