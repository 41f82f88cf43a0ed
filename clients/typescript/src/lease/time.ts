/**
 * The clocks that count leases, and the timers that end calls.
 *
 * Handles: a client that relies on a lock after the cluster has given it to another client. The clock behind
 * `performance.now` stops while the machine sleeps, and the lease does not. So a second clock is read, which continues:
 * the machine's uptime on Linux, the wall clock elsewhere. If more time has passed on that one, it counts, so an error
 * can only make a lease look shorter.
 */

import { uptime } from "node:os";
import { type Timeout, clearTimeout, setTimeout } from "node:timers";

/** The precision of the second clock, including the age of a cached reading. A smaller difference is not a sleep. */
const PRECISION_MS = 11;

/** The longest delay of a timer in Node.js. */
export const TIMER_MS_MAX = 2 ** 31 - 1;

/** A reading of both clocks, in ms. */
export interface ClockReading {
  /** Stops while the machine sleeps. */
  readonly awake: number;
  /** Continues while the machine sleeps. */
  readonly always: number;
}

/** A timer that was set. */
export interface Timer {
  cancel(): void;
}

/** The source of time. Tests have one of their own. */
export interface Time {
  /** Returns the time in ms by the clock that ends calls. */
  now(): number;
  /** Returns a reading of the clocks that count leases. */
  read(): ClockReading;
  /** Calls `callback` after `ms`. A timer in the background does not keep the process running. */
  after(ms: number, callback: () => void, background?: "background"): Timer;
}

/** The cached reading of the second clock. Reading the uptime opens a file, so it is done about once per ms. */
const newest = { awake: -Infinity, wall: 0, always: 0 };

export const systemTime: Time = {
  now: () => performance.now(),
  read() {
    const awake = performance.now();
    const wall = Date.now();
    // Read again if either clock has moved. After a sleep, only the wall clock has.
    if (wall !== newest.wall || awake - newest.awake >= 1) {
      Object.assign(newest, { awake, wall, always: process.platform === "linux" ? uptime() * 1000 : wall });
    }
    return { awake, always: newest.always };
  },
  after(ms, callback, background) {
    let timer: Timeout;
    const start = (leftMs: number) => {
      // Node.js would fire a longer timer at once.
      const next = leftMs > TIMER_MS_MAX ? () => start(leftMs - TIMER_MS_MAX) : callback;
      timer = setTimeout(next, Math.min(leftMs, TIMER_MS_MAX));
      if (background) timer.unref();
    };
    start(Math.ceil(ms));
    return { cancel: () => clearTimeout(timer) };
  },
};

/** Returns the ms between two readings, the sleep of the machine included. */
export function elapsed(since: ClockReading, now: ClockReading): number {
  const awake = now.awake - since.awake;
  const always = now.always - since.always;
  return always > awake + PRECISION_MS ? always + PRECISION_MS : awake;
}
