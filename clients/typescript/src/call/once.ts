/**
 * A job that one of its callers runs, and whose record makes the others skip it.
 *
 * The runner holds the job's key under a renewed lease, so the next caller takes over if it dies. The record
 * is written in the step that releases the key, so no caller finds the key free and a finished run unrecorded.
 */

import { hostname } from "node:os";

import { type AcquireOptions, TIMER_MS_MAX, checkKey, checkNames, plan, wholeSeconds } from "../api/options.js";
import { Ticket, grantsOf, releaseBy } from "../api/ticket.js";
import { type Backend, type Command, Step, promised } from "../backend.js";
import { LABEL_BYTES_MAX, STICKY_SECONDS_MAX, keyFault } from "../connection/frames.js";
import { LockLostError, TicketingError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import type { Time } from "../lease/time.js";
import { acquire, holding } from "./acquiring.js";

/** The time for which a run is remembered unless set: at least this for a period, and this for an id. */
const REMEMBER_PERIOD_MS_MIN = 300_000;
const REMEMBER_ID_MS = 86_400_000;

/**
 * Either `perMs` or `id` is needed. `waitMs` is one period unless set, and has no limit for `id`. `leaseMs` is
 * the time within which another caller takes over. `label` names the runner, by default as host and process id.
 */
export interface OnceOptions extends Pick<AcquireOptions, "waitMs" | "leaseMs" | "label" | "signal"> {
  /** The job runs in each period of this length: whole seconds, counted from 1970 in UTC. */
  readonly perMs?: number;
  /** Names the run, such as a release. */
  readonly id?: string;
  /** The time for which the record lasts: two periods and at least five minutes, or a day for `id`. */
  readonly rememberMs?: number;
  /** Records the run before it starts, so nobody takes over from a runner that dies. */
  readonly atMostOnce?: boolean;
  /** Leaves a run that throws to the next caller. */
  readonly retryFailed?: boolean;
}

/** The value of the work, or the label of the record that says who ran it and how it ended. */
export type OnceOutcome<T> =
  | { readonly ran: true; readonly value: T }
  | { readonly ran: false; readonly label: string };

const OPTIONS = "perMs id rememberMs atMostOnce retryFailed waitMs leaseMs label signal".split(" ");

export async function once<T>(
  key: string,
  options: OnceOptions,
  work: (ticket: Ticket) => T | Promise<T>,
  backend: Backend,
  time: Time,
): Promise<OnceOutcome<T>> {
  checkNames(options, OPTIONS);
  const { perMs, id, rememberMs, atMostOnce, retryFailed, ...holds } = options;
  if (atMostOnce && retryFailed) throw new RangeError("atMostOnce and retryFailed exclude each other");
  const record = recordOf(checkKey(key), options);
  const who = holds.label || cut(`${hostname()}:${process.pid}`, "");
  const waitMs = holds.waitMs ?? (perMs && perMs <= TIMER_MS_MAX ? perMs : Infinity);
  const planned = plan({ ...holds, waitMs, label: who, renew: true, retry: true }, time.now(), backend.logger);
  const ticket = await acquire(Ticket, [key], { ...planned, request: { ...planned.request, level: 3 } }, backend, time);
  const grant = ticket[grantsOf][0] as Grant;
  const step = (step: Step, outcome?: string, signal?: AbortSignal) => {
    const command = { ...record, step, label: outcome && cut(who, outcome), token: grant.token };
    const withClaim = { ...command, claim: grant.claim.secret };
    return promised<string | undefined>((answer) => backend.step(withClaim, grant.remainingMs(), answer), signal);
  };
  /** The record takes the place of the ticket's release. */
  const finish = async (outcome: string, workError?: unknown) => {
    if (ticket.remainingMs() === 0) {
      if (ticket.loss) return;
      throw new TicketingError("not_recorded", "the work released its ticket");
    }
    await ticket[releaseBy](async () => {
      try {
        await step(Step.Finish, outcome);
        return "released";
      } catch (error) {
        await new Promise((resolve) => backend.release(key, grant.token, resolve, grant));
        const cause = workError ?? error;
        throw Object.assign(new TicketingError("not_recorded", (error as Error).message), { cause });
      }
    });
  };

  try {
    const label = await (atMostOnce
      ? step(Step.BeginAtMostOnce, " started", holds.signal)
      : step(Step.Begin, undefined, holds.signal));
    if (label !== undefined) {
      await ticket.release().catch(() => {});
      return { ran: false, label };
    }
    if (ticket.loss) throw new LockLostError("lock_lost", grant.explanation, "the lock was lost before the work began");
  } catch (error) {
    await ticket.release().catch(() => {});
    throw error;
  }
  return holding(ticket, async () => {
    let value: T;
    try {
      value = await work(ticket);
    } catch (error) {
      if (!retryFailed && !holds.signal?.aborted) await finish(" failed", error);
      throw error;
    }
    await finish(" ok");
    return { ran: true, value };
  });
}

/** Returns the run that a call belongs to now. */
function recordOf(key: string, { perMs, id, rememberMs }: OnceOptions): Command {
  if ((perMs === undefined) === (id === undefined)) throw new RangeError("once needs either perMs or id");
  if (perMs !== undefined && !(perMs > 0 && perMs % 1000 === 0)) {
    throw new RangeError(`perMs must be a positive whole number of seconds, not ${perMs}`);
  }
  const name = perMs ? String(Math.floor(Date.now() / perMs)) : id;
  if (typeof name !== "string" || !/^[^@]+$/.test(name)) throw new RangeError(`an id is text without @, not "${name}"`);
  const fault = keyFault(`${key}@${name}`);
  if (fault) throw new RangeError(`an id is part of the key "${key}@${name}": ${fault}`);
  const usualMs = perMs ? Math.max(2 * perMs, REMEMBER_PERIOD_MS_MIN) : REMEMBER_ID_MS;
  const ms = rememberMs ?? Math.min(usualMs, STICKY_SECONDS_MAX * 1000);
  return { op: "u", key, name, seconds: wholeSeconds("rememberMs", ms, 1, STICKY_SECONDS_MAX) };
}

/** Returns a label of the first characters of `who` and all of `outcome`. */
function cut(who: string, outcome: string): string {
  const { read } = new TextEncoder().encodeInto(who, new Uint8Array(LABEL_BYTES_MAX - outcome.length));
  return who.slice(0, read) + outcome;
}
