/**
 * A job that one of its callers runs, and whose record makes the others skip it.
 *
 * The runner holds the job's key under a renewed lease, so the next caller takes over if it dies. The record
 * is written in the step that releases the key, so no caller finds the key free and a finished run unrecorded.
 */

import { type Plan, checkKey, checkWork } from "../api/options.js";
import { Ticket, grantsOf, releaseBy } from "../api/ticket.js";
import { type Backend, type Cancel, LEADER_CHECK_KEY, Step, promised } from "../backend.js";
import { LockLostError, TicketingError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import { type Time, type Timer, elapsed } from "../lease/time.js";
import { acquire, holding } from "./acquiring.js";
import { type OnceOptions, type RunRecord, cut, planRun } from "./job.js";

/** The time beyond the lease for which the record is tried. After a failover the cluster may still have the grant. */
const FINISH_GRACE_MS = 5000;

/** The time between a waiting call's checks for a leader, and for each check. So an outage is logged within 30 s. */
const LEADER_CHECK_PAUSE_MS = 5000;
const LEADER_CHECK_TIMEOUT_MS = 25_000;

/** The number of times that a call queues again because its grant arrived with less than the work budget left. */
const LATE_GRANTS_MAX = 2;

/** The value of the work, or the label of the record that says who ran it and how it ended. */
export type OnceOutcome<T> =
  | { readonly ran: true; readonly value: T }
  | { readonly ran: false; readonly label: string };

export async function once<T>(
  key: string,
  options: OnceOptions,
  work: (ticket: Ticket) => T | Promise<T>,
  backend: Backend,
  time: Time,
): Promise<OnceOutcome<T>> {
  checkWork(work);
  const [calledAt, { logger }, { atMostOnce, retryFailed, signal }] = [time.read(), backend, options];
  const [record, planned] = planRun(checkKey(key), options, time.now(), logger);
  const stopChecking = warnWithoutLeader(record, planned.request.deadline, backend, time);
  const ticket = await acquireJob(key, planned, backend, time).finally(stopChecking);
  const grant = ticket[grantsOf][0] as Grant;
  /** True from the begin until the outcome is recorded. */
  let isOpen = false;

  /** Returns whether a record that was written since the call began may have expired. */
  const isOverdue = () => elapsed(calledAt, time.read()) >= record.seconds * 1000;
  const step = (step: Step, outcome?: string, signal?: AbortSignal) => {
    const label = outcome && cut(planned.request.label, outcome);
    const command = { ...record, step, label, token: grant.token, claim: grant.claim.secret };
    const timeoutMs = grant.remainingMs() + (step === Step.Finish ? FINISH_GRACE_MS : 0);
    return promised<string | undefined>((answer) => backend.step(command, timeoutMs, answer), signal);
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
        isOpen = false;
        return "released";
      } catch (error) {
        await new Promise((resolve) => backend.release(key, grant.token, resolve, grant));
        const cause = workError ?? error;
        throw Object.assign(new TicketingError("not_recorded", (error as Error).message), { cause });
      }
    });
  };

  try {
    // An overdue call will not work, so it must not write that it has started.
    const writes = Boolean(atMostOnce) && !isOverdue();
    const label = await (writes ? step(Step.BeginAtMostOnce, " started", signal) : step(Step.Begin, undefined, signal));
    if (label !== undefined) {
      const skipped = `ticketing: skipped ${nameOf(record)}, recorded as ${JSON.stringify(label)}`;
      logger?.[label.endsWith(" ok") ? "debug" : "warn"](`${skipped}; ${howToRepeat(record)}`);
      return { ran: false, label };
    }
    if (isOverdue()) {
      isOpen = writes;
      throw overdueError(record);
    }
    isOpen = true;
    if (ticket.loss) throw new LockLostError("lock_lost", grant.explanation, "the lock was lost before the work began");
    signal?.throwIfAborted();
    return await holding(ticket, async () => {
      let value: T;
      try {
        value = await work(ticket);
      } catch (error) {
        if (!retryFailed && !signal?.aborted) await finish(" failed", error);
        throw error;
      }
      // Work that notices the signal may return before it is done.
      signal?.throwIfAborted();
      await finish(" ok");
      return { ran: true, value };
    });
  } finally {
    await ticket.release().catch(() => {});
    const run = `ticketing: the run ${nameOf(record)}`;
    if (isOpen && atMostOnce) logger?.warn(`${run} stays recorded as started; ${howToRepeat(record)}`);
    else if (isOpen) logger?.warn(`${run} ended without a record, and may be repeated`);
  }
}

async function acquireJob(key: string, planned: Plan, backend: Backend, time: Time): Promise<Ticket> {
  const { isImmediate, deadline } = planned.request;
  for (let lateGrants = 0; ; lateGrants += 1) {
    try {
      return await acquire(Ticket, [key], planned, backend, time);
    } catch (error) {
      // The process may have been paused as the grant arrived.
      const isLate = error instanceof TicketingError && error.code === "insufficient_lease";
      if (!isLate || lateGrants === LATE_GRANTS_MAX || isImmediate || time.now() >= deadline) throw error;
    }
  }
}

/** A queued acquire gets no reply, so only a request of its own tells a long run from an outage. */
function warnWithoutLeader(record: RunRecord, deadline: number, backend: Backend, time: Time): Cancel {
  let timer: Timer | undefined;
  let isStopped = false;
  const schedule = () => {
    // A call that ends sooner reports the outage in its error.
    if (deadline - time.now() <= LEADER_CHECK_PAUSE_MS + LEADER_CHECK_TIMEOUT_MS) return;
    const check = () => backend.release(LEADER_CHECK_KEY, 0n, checked, undefined, LEADER_CHECK_TIMEOUT_MS);
    timer = time.after(LEADER_CHECK_PAUSE_MS, check, "background");
  };
  const checked = (answer: unknown) => {
    if (isStopped) return;
    if (!(answer instanceof TicketingError)) return schedule();
    backend.logger?.warn(`ticketing: the run ${nameOf(record)} is still waiting for a leader: ${answer.message}`);
  };
  schedule();
  return () => {
    isStopped = true;
    timer?.cancel();
  };
}

function overdueError(record: RunRecord): TicketingError {
  const waited = `the call waited longer than a record lasts (rememberMs: ${record.seconds * 1000})`;
  const message = `${waited}, so another caller may have run ${nameOf(record)}`;
  return new TicketingError("timeout", "make rememberMs longer than the wait", message);
}

function nameOf({ key, name }: RunRecord): string {
  return JSON.stringify(`${key}@${name}`);
}

function howToRepeat({ key, name }: RunRecord): string {
  const quoted = (word: string) => (/^[\w%+=:,./@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  return `to run it again, first run: ticketing once --forget --id ${quoted(name)} ${quoted(key)}`;
}
