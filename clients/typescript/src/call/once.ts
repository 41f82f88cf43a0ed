/**
 * Carries out `once`: one of a job's callers does the run, and the run's record makes the others skip it.
 *
 * A call acquires the job's key, and sends two steps under that lock. The begin asks whether the run has a record. If
 * it has none, the call does the work, and sends the finish, which writes the record.
 *
 * The runner renews its lease, so the next caller takes over if it dies. The finish also releases the key, so no caller
 * finds the key free and a finished run unrecorded.
 *
 * Work that has ended runs again unless it is recorded, so its finish is resent through an outage, even past the lease.
 * That is safe, because a leader refuses a finish whose grant has ended. To get its record, a run also outlasts
 * `close`. Work that throws after `close` was probably cut short by it, so it gets no record, and the next caller runs
 * it.
 *
 * A call that is early for its tick or period sleeps until then, or a daily job would read yesterday's date. It then
 * continues as if it had been made on time.
 */

import { IMMEDIATE_TIMEOUT_MS, type Plan, checkKey, checkWork } from "../api/options.js";
import { LazyResultError, remainderOf } from "../api/result.js";
import { type Run, Ticket, abortWork, grantsOf, releaseBy, releaseGrant } from "../api/ticket.js";
import type { Attributes, Backend, Cancel, Command, ReleaseOutcome, StepReply } from "../backend.js";
import { DETAILS, FINISH_TIMEOUT_MS, LEADER_CHECK_KEY, Step, promised } from "../backend.js";
import { numberOf } from "../connection/frames.js";
import { LockLostError, TicketingError } from "../errors.js";
import type { Grant } from "../lease/grant.js";
import { type Time, type Timer, elapsed } from "../lease/time.js";
import { acquire, runAndRelease, retryIfLate } from "./acquiring.js";
import { BUSY_PAUSE_MS_FIRST, BUSY_PAUSE_MS_MAX } from "./acquisition.js";
import { type OnceOptions, type RunRecord, fitLabel, withRunName, planRun } from "./job.js";

/** The time for which the finish is still sent after the call's signal is aborted. */
const FINISH_GRACE_MS = 5000;

/**
 * A waiting call's pause between two checks for a leader, and the limit of each. An outage is logged within the
 * sum of the two, 30 s.
 */
const LEADER_CHECK_PAUSE_MS = 5000;
const LEADER_CHECK_TIMEOUT_MS = 25_000;

/** The number of times that a call queues again because its grant arrived with too little of its lease left. */
const LATE_GRANTS_MAX = 2;

/** Node.js counts whole milliseconds, so a timer can fire this much too soon. */
const TIMER_SLACK_MS = 1;

/** The number of runs whose warnings a client does not repeat. */
const WARNED_RUNS_MAX = 64;

/** For each client, the latest runs whose warning from the server has been logged. */
const warnedRuns = new WeakMap<Backend, readonly string[]>();

const OUTCOMES = ["ok", "failed", "started"] as const;

/** How a run has ended. It is `started` if no runner has reported an end. */
export type RunOutcome = typeof OUTCOMES[number];

/** The value of the work, or the label of the record that says who ran it and how it ended. */
export type OnceOutcome<T> =
  | { readonly ran: true; readonly value: T; readonly outcome: RunOutcome }
  | { readonly ran: false; readonly label: string; readonly outcome: RunOutcome };

/** Implements `Client.once`. `pause` sleeps, and ends early if the signal is aborted or the client is closed. */
export async function once<T>(
  key: string,
  options: OnceOptions,
  work: (ticket: Ticket) => T | Promise<T>,
  backend: Backend,
  time: Time,
  pause: (ms: number, signal: AbortSignal | undefined) => Promise<void>,
): Promise<OnceOutcome<T>> {
  checkWork(work);
  const [calledAt, { logger }] = [time.read(), backend];
  let [record, planned] = planRun(checkKey(key), options, time.now());
  const [started, { atMostOnce, retryFailed, signal }] = [time.now(), options];
  // Find out which run this is, wait until its time has come, and acquire the job's key. Only servers parse schedules,
  // so with a schedule, `naming` is a request that asks one for the run's id.
  if (record.naming) [record, planned] = await nameRun(record, planned, options, backend, time);
  if (record.earlyMs > 0) await pause(Math.max(0, started + record.earlyMs - time.now()) + TIMER_SLACK_MS, signal);
  const stopChecking = warnWithoutLeader(record, planned.request.deadline, backend, time);
  const acquireJob = () => acquire(Ticket, [key], planned, backend, time);
  const ticket = await retryIfLate(acquireJob, planned, time, LATE_GRANTS_MAX).finally(stopChecking);
  const grant = ticket[grantsOf][0] as Grant;
  /** True from the begin of a run until its outcome is recorded. A call that ends in between logs a warning. */
  let isUnfinished = false;
  /** Is set when the work starts. Until it is called, a client that is closing stays connected. */
  let allowClosing: (() => void) | undefined;

  /**
   * Returns whether the call has waited longer than a record lasts. Another caller may then have done the run, although
   * no record shows it any more.
   */
  const isTooLate = () => elapsed(calledAt, time.read()) >= record.earlyMs + record.seconds * 1000;
  /** Returns the command for a step of this run. With `outcome`, it has the label for the record. */
  const step = (step: Step, outcome: RunOutcome | undefined, attributes: Attributes) => {
    const label = outcome && fitLabel(planned.request.label, ` ${outcome}`);
    return { ...record, step, label, attributes, token: grant.token, claim: grant.claim.secret };
  };
  /** Passes an abort on to the work. It must stop, because no finish is sent, and the next caller may repeat it. */
  const abort = () => {
    const aborted = `the option signal has aborted the run ${nameOf(record)} during its work`;
    logger?.warn(`ticketing: ${aborted}; to limit only the wait, use waitMs instead`);
    ticket[abortWork](signal?.reason);
  };
  /** Reports the outcome to the cluster. That step also ends the grant, so it replaces the ticket's release. */
  const finish = async (outcome: RunOutcome, workError?: unknown) => {
    grant.workEnded();
    // Work that has lost its lock gets no record.
    if (ticket.loss) return;
    const command = step(Step.Finish, outcome, { outcome });
    // `retryFailed` leaves the run to the next caller. The exception is work that was refused for returning a lazy
    // value, such as a generator. It is recorded as failed, because the next caller would repeat whatever it has done,
    // and be refused too.
    if (outcome === "failed" && retryFailed && !(workError instanceof LazyResultError)) {
      // The caller must get the work's error, so an error of this report is dropped.
      await ticket[releaseBy](() => reportForRetry(command, grant, backend)).catch(() => {});
      return;
    }
    await ticket[releaseBy](async () => {
      const waiting = `ticketing: the run ${nameOf(record)} has ended, and is still waiting for a leader to record it`;
      const warning = time.after(LEADER_CHECK_TIMEOUT_MS, () => logger?.warn(waiting), "background");
      // Resend the finish for ten minutes, or for the length of the call's wait if that is longer.
      const timeoutMs = Math.max(FINISH_TIMEOUT_MS, planned.request.deadline - started - record.earlyMs);
      try {
        await sendFinish(backend, time, command, timeoutMs, signal).finally(() => warning.cancel());
        isUnfinished = false;
        return "released";
      } catch (error) {
        // The finish has failed, so free the key with an ordinary release.
        const released = new Promise((resolve) => backend.release(key, grant.token, resolve, grant));
        // After an abort, the finish has had up to 5 s. The caller does not wait for the release too.
        if (signal?.aborted) throw outcome === "ok" ? abortedError(signal) : signal.reason;
        await released;
        const cause = workError ?? error;
        throw Object.assign(new TicketingError("not_recorded", (error as Error).message), { cause });
      }
    });
  };

  try {
    // Begin the run. A call that is too late will not do the work, so it sends a peek: a begin that only asks whether
    // the run has a record, and starts no run.
    const isPeek = isTooLate();
    // With `atMostOnce`, the begin itself writes a record, so that no caller takes over if this one dies.
    const writes = Boolean(atMostOnce) && !isPeek;
    // A peek sends no times either: its due time is outdated, and would replace that of a later run.
    const added = isPeek ? { peek: "" } : timeAttributes(record);
    const begin = writes ? step(Step.BeginAtMostOnce, "started", added) : step(Step.Begin, undefined, added);
    const { label, attributes = {} } = await sendStep(backend, begin, grant.remainingMs(), signal);
    if (attributes.warning) warnOnce(backend, nameOf(record), attributes.warning);
    // A label means that the run has a record, so this caller skips it.
    if (label !== undefined) {
      const outcome = OUTCOMES.find((each) => each === attributes.outcome) ?? "failed";
      const skipped = `ticketing: skipped ${nameOf(record)}, recorded as ${JSON.stringify(label)}`;
      logger?.[outcome === "ok" ? "debug" : "warn"](`${skipped}; ${howToRepeat(record)}`);
      return { ran: false, label, outcome };
    }
    // Check again, because the begin took time too. With `atMostOnce`, it may have written a record.
    if (isTooLate()) {
      isUnfinished = writes;
      throw tooLateError(record);
    }
    isUnfinished = true;
    if (grant.loss) throw new LockLostError("lock_lost", grant.explanation, "the lock was lost before the work began");
    signal?.throwIfAborted();
    Object.assign(ticket, { run: runOf(record, attributes) });
    allowClosing = backend.keepOpenFor(grant);
    const workAndFinish = async () => {
      let value: T;
      signal?.addEventListener("abort", abort);
      try {
        value = await work(ticket);
        // Work that returns an array of promises has not ended yet.
        value = await (remainderOf(value) ?? value);
      } catch (error) {
        signal?.removeEventListener("abort", abort);
        // Work that was stopped by an abort or by closing has not failed by itself, so it gets no record. Closing does
        // not explain a lazy value, so that failure is recorded even then.
        const isCutShort = signal?.aborted || (backend.isClosing && !(error instanceof LazyResultError));
        if (!isCutShort) await finish("failed", error);
        throw error;
      }
      signal?.removeEventListener("abort", abort);
      // Work that notices the signal may return before it is done.
      if (signal?.aborted) throw abortedError(signal);
      await finish("ok");
      return { ran: true, value, outcome: "ok" } as const;
    };
    return await runAndRelease(ticket, workAndFinish);
  } finally {
    await ticket.release().catch(() => {});
    allowClosing?.();
    const run = `ticketing: the run ${nameOf(record)}`;
    if (isUnfinished && atMostOnce) logger?.warn(`${run} stays recorded as started; ${howToRepeat(record)}`);
    else if (isUnfinished) logger?.warn(`${run} ended without a record, and may be repeated`);
  }
}

function sendStep(backend: Backend, command: Command, timeoutMs: number, signal?: AbortSignal): Promise<StepReply> {
  return promised((answer) => backend.step(command, timeoutMs, answer), signal);
}

/**
 * Sends the finish. A shutdown during a short outage must not cost the record, so an abort of `signal` takes effect
 * only after `FINISH_GRACE_MS`.
 */
async function sendFinish(backend: Backend, time: Time, finish: Command, timeoutMs: number, signal?: AbortSignal) {
  const late = new AbortController();
  let timer: Timer | undefined;
  const startGrace = () => {
    timer = time.after(FINISH_GRACE_MS, () => late.abort());
  };
  signal?.addEventListener("abort", startGrace);
  try {
    await sendStep(backend, finish, timeoutMs, late.signal);
  } finally {
    signal?.removeEventListener("abort", startGrace);
    timer?.cancel();
  }
}

/** Logs the server's warning about a run, unless this client has logged one for that run recently. */
function warnOnce(backend: Backend, run: string, warning: string): void {
  const warned = warnedRuns.get(backend) ?? [];
  if (warned.includes(run)) return;
  warnedRuns.set(backend, [...warned, run].slice(-WARNED_RUNS_MAX));
  backend.logger?.warn(`ticketing: the run ${run} is probably not what was meant: ${warning}`);
}

/**
 * Asks the server which run of the schedule this call belongs to. Returns the completed record, and the plan with its
 * final deadline. The request counts towards the wait, unless the call is early: its wait starts only at the tick.
 */
async function nameRun(unnamed: RunRecord, planned: Plan, options: OnceOptions, backend: Backend, time: Time) {
  const [started, { request }] = [time.now(), planned];
  const stopChecking = warnWithoutLeader(unnamed, request.deadline, backend, time);
  const reply = await sendWhileBusy(unnamed.naming as Command, planned, backend, time).finally(stopChecking);
  const [record, untilDueMs] = withRunName(unnamed, options, reply.attributes);
  // Without `waitMs`, the call waits until the next tick, which is `untilDueMs` after the start of its wait.
  const waitEnd = record.earlyMs + (options.waitMs === undefined ? started + untilDueMs : request.deadline);
  // A call that has spent its whole wait on this request still gets one immediate try at the key.
  const isImmediate = request.isImmediate || time.now() >= waitEnd;
  const deadline = isImmediate ? Math.max(time.now(), started + record.earlyMs) + IMMEDIATE_TIMEOUT_MS : waitEnd;
  return [record, { ...planned, request: { ...request, isImmediate, deadline } }] as const;
}

/** Sends a step, and retries it with growing pauses while the server is at a limit, until the call's deadline. */
async function sendWhileBusy(command: Command, { request, signal }: Plan, backend: Backend, time: Time) {
  const leftMs = () => Math.max(0, request.deadline - time.now());
  for (let pauseMs = BUSY_PAUSE_MS_FIRST; ; pauseMs = Math.min(2 * pauseMs, BUSY_PAUSE_MS_MAX)) {
    try {
      return await sendStep(backend, command, leftMs(), signal);
    } catch (error) {
      if (!(error instanceof TicketingError) || error.busyCause !== "limit" || request.isImmediate) throw error;
      const [ms, restMs] = [pauseMs * (0.5 + 0.5 * Math.random()), leftMs()];
      await promised<void>((resume) => {
        const timer = time.after(Math.min(ms, restMs), () => resume());
        return () => timer.cancel();
      }, signal);
      if (ms >= restMs) throw error;
    }
  }
}

/**
 * Sends a finish with the flag `retry`, which reports a failure without writing a record, and so leaves the run to the
 * next caller. If that fails and the grant may still be held, it releases the key in the ordinary way.
 */
async function reportForRetry(finish: Command, grant: Grant, backend: Backend): Promise<ReleaseOutcome> {
  try {
    await sendStep(backend, { ...finish, attributes: { ...finish.attributes, retry: "" } }, IMMEDIATE_TIMEOUT_MS);
    return "released";
  } catch (error) {
    // An earlier try of this step may have ended the grant.
    if (error instanceof LockLostError) return "over";
    return releaseGrant(grant, backend);
  }
}

/** Returns the attributes of a begin, by which the cluster orders runs and notices an overdue job. */
function timeAttributes({ ticks, grace }: RunRecord): Attributes {
  if (!ticks) return DETAILS;
  return { ...ticks, ...(grace !== undefined && { grace: String(grace) }), now: String(Math.floor(Date.now() / 1000)) };
}

/** Returns `ticket.run`, from the record and the reply to the begin. */
function runOf({ name, due }: RunRecord, { attempt, last_success: lastSuccess }: Attributes): Run {
  return { id: name, attempt: numberOf(attempt), lastSuccess, due: due === undefined ? due : new Date(due * 1000) };
}

/**
 * Checks for a leader while the call waits, and logs one warning if there is none. Returns the function that stops the
 * checks. A queued acquire gets no reply, so it cannot distinguish another caller's long run from an outage.
 */
function warnWithoutLeader(record: RunRecord, deadline: number, backend: Backend, time: Time): Cancel {
  let timer: Timer | undefined;
  let isStopped = false;
  const schedule = () => {
    // A call that ends sooner reports the outage in its error.
    if (deadline - time.now() <= LEADER_CHECK_PAUSE_MS + LEADER_CHECK_TIMEOUT_MS) return;
    // A release of token 0 changes nothing, and only a leader replies to it.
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

/** The error for work that returned in a call that was aborted. Programs recognize an abort by its name. */
function abortedError({ reason }: AbortSignal): TicketingError {
  const message = "the job was aborted before it was recorded: its work may be complete, and may run again";
  const name = reason?.name === "TimeoutError" ? "TimeoutError" : "AbortError";
  return Object.assign(new TicketingError("indeterminate", undefined, message), { name, cause: reason });
}

function tooLateError(record: RunRecord): TicketingError {
  const waited = `the call waited longer than a record lasts (rememberMs: ${record.seconds * 1000})`;
  const message = `${waited}, so another caller may have run ${nameOf(record)}`;
  return new TicketingError("timeout", "make rememberMs longer than the wait", message);
}

/** Returns the quoted name of the run for messages, or that of the job while the run has none. */
function nameOf({ key, name, naming }: RunRecord): string {
  return JSON.stringify(naming ? key : `${key}@${name}`);
}

/** Returns the advice for running a recorded run again, with its arguments quoted for a shell. */
function howToRepeat({ key, name }: RunRecord): string {
  const quoted = (word: string) => (/^[\w%+=:,./@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);
  return `to run it again, first run: ticketing once --forget --id ${quoted(name)} ${quoted(key)}`;
}
