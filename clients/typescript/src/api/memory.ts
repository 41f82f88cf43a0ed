/**
 * A client whose locks live in memory, for testing programs that use locks.
 *
 * `MemoryTable` is a backend that plays the server: it keeps a queue, leases, sticky locks and the records of runs, and
 * replies synchronously where it can. Tickets, renewal and `once` are the same code as in a real client.
 */

import {
  type AcquireRequest,
  type Answer,
  type Attributes,
  type Backend,
  type Cancel,
  type Command,
  type Holders,
  type PollLimits,
  type ReleaseOutcome,
  type StepReply,
  type StickyGrant,
  Step,
} from "../backend.js";
import { FOREVER } from "../connection/frames.js";
import { BaseClient } from "./client.js";
import { Claim } from "../call/claim.js";
import { REMEMBER_PERIOD_MS_MIN } from "../call/job.js";
import { InvalidArgumentError, TicketingError, endedError, refusalError } from "../errors.js";
import { Grant, type Loss } from "../lease/grant.js";
import { HeldGrants } from "../lease/held.js";
import { checkKey } from "./options.js";
import { checkShape } from "./shape.js";
import type { ClientOptions } from "./settings.js";
import { DEFAULT_LOGGER, type Logger } from "../logger.js";
import { type Timer, systemTime } from "../lease/time.js";

/**
 * A client with a lock table of its own. It is a real client in everything but the network. Leases
 * expire in real time, or when the test calls {@link expire} or {@link forceRelease}. Like a server, the
 * table keeps its own leases, and does not tell a ticket what it could not know. Only servers parse
 * schedules, so here one must have five fields or be a known macro, and then counts as `* * * * *`.
 * That tick is made up, so no call sleeps until it. Runs are ordered by arrival, not by their ticks.
 *
 * Tokens start at the clock, in microseconds since 1970, so a store that has seen an earlier client's accepts them.
 * A call of `once` in the last 5 s of a period sleeps until the next one. So with fake timers, either advance them, or
 * pass both `at` and `rememberMs`, with which a call never sleeps.
 */
export class MemoryClient extends BaseClient {
  private readonly table: MemoryTable;

  constructor(options: Pick<ClientOptions, "logger"> = {}) {
    checkShape(options, { logger: "logger" });
    const table = new MemoryTable(options.logger ?? DEFAULT_LOGGER);
    super(table);
    this.table = table;
  }

  /** Ends the leases on `key` now, as if their time had passed. Returns whether the lock was held. */
  expire(key: string): boolean {
    return this.table.endGrants(key, "expired");
  }

  /**
   * Takes `key` from its holders, as an operator can. Returns whether the lock was held. Only a renewed
   * exclusive ticket notices at once; any other does at its next renewal or its release.
   */
  forceRelease(key: string): boolean {
    return this.table.endGrants(key, "refused");
  }

  /** Makes the next attempt to acquire fail with this code. Failures queue up, and retries consume them. */
  failNext(code: "busy" | "indeterminate"): void {
    if (code !== "busy" && code !== "indeterminate") throw new RangeError(`not "busy" or "indeterminate": ${code}`);
    this.table.failures.push(code === "busy" ? refusalError("limit") : new TicketingError(code));
  }
}

/** As at a server, the record of a run is a sticky grant on `key@id` under this name. */
const RECORD_HOLDER = "once";

/** The time by which a call may precede its tick: a quarter of the minute between ticks, as at a server. */
const EARLY_SECONDS_MAX = 15;

/** The schedules that a server accepts in place of five fields. */
const MACROS = ["@hourly", "@daily", "@midnight", "@weekly", "@monthly", "@yearly", "@annually"];

/** All tables share this counter, because the clock only has milliseconds, and fake timers may stop it. */
let newestToken = 0n;

/** One holder of a key. */
interface Entry {
  /** The lease as the holder counts it. */
  readonly grant: Grant;
  /** The lease as the table counts it. It has no margin, so it can outlast the holder's. */
  lease: Grant;
  request: AcquireRequest;
  /** The holder of a sticky grant. */
  name?: string;
  /** How the run ended, if this is a run's record. */
  outcome?: string | undefined;
  timer?: Timer;
}

interface Waiter {
  readonly request: AcquireRequest;
  readonly answer: Answer<Grant>;
  readonly timer: Timer;
}

/** All that is known of one key. */
class Lock {
  readonly holders = new Set<Entry>();
  /** In the order of their arrival. */
  readonly waiters = new Set<Waiter>();
  /** The watches that wait for the next change of the holders. */
  readonly polls = new Set<Answer<Holders>>();
  version = 1n;
  /** For a job's key: its latest run, if that has no record, with the number of attempts at it. */
  unrecorded: { readonly id: string; readonly attempt: number } | undefined;
  /** For a job's key: the id of its last successful run. */
  lastSuccess: string | undefined;

  /** Returns whether one more holder fits the request's limit, and that of every current holder. */
  hasRoomFor({ limit }: AcquireRequest): boolean {
    return this.holders.size < Math.min(limit, ...[...this.holders].map(({ request }) => request.limit));
  }

  /** Returns the sticky grant of this name or, without a name, an ordinary grant. Token 0 matches any. */
  find(name: string | undefined, token = 0n): Entry | undefined {
    return [...this.holders].find((each) => each.name === name && [0n, each.lease.token].includes(token));
  }

  state(): Holders {
    const holders = [...this.holders].map(({ grant, request }) => ({ token: grant.token, label: request.label }));
    return { version: this.version, holders };
  }

  /** Starts a new version of the holders, and reports it to the waiting polls. */
  changed(): void {
    this.version += 1n;
    const polls = [...this.polls];
    this.polls.clear();
    for (const answer of polls) answer(this.state());
  }
}

class MemoryTable implements Backend {
  /** Tickets need no watches here, because `free` notifies those that would have one. */
  spareWatches = 0;
  readonly held = new HeldGrants();
  /** The errors that `failNext` has queued. */
  readonly failures: TicketingError[] = [];
  private readonly locks = new Map<string, Lock>();
  /** The grants of the running jobs, which are still served after `close`. */
  private readonly jobs = new Set<Grant>();
  isClosing = false;

  constructor(readonly logger: Logger) {
    const nowMicroseconds = BigInt(Math.floor(Date.now() * 1000));
    if (nowMicroseconds > newestToken) newestToken = nowMicroseconds;
  }

  acquire(request: AcquireRequest, answer: Answer<Grant>): Cancel {
    if (this.isClosing) return refuseAsClosed(answer);
    for (let failure = this.failures.shift(); failure; failure = this.failures.shift()) {
      // With `retry`, a real call would continue after this failure. The exception is an immediate try that finds the
      // server busy, which is a definitive error.
      if (request.retries && !(request.isImmediate && failure.definitive)) continue;
      answer(failure);
      return () => {};
    }
    const lock = this.lock(request.key);
    const waitMs = request.deadline - systemTime.now();
    const stopWaiting = (code: "timeout" | "closed") => {
      if (!lock.waiters.delete(waiter)) return;
      waiter.timer.cancel();
      answer(new TicketingError(code));
      // The waiters behind this one may fit now.
      this.serve(lock);
    };
    const waiter = { request, answer, timer: systemTime.after(waitMs, () => stopWaiting("timeout")) };
    lock.waiters.add(waiter);
    this.serve(lock);
    if (request.isImmediate) stopWaiting("timeout");
    return () => stopWaiting("closed");
  }

  renew(grant: Grant, _timeoutMs: number, answer: Answer<undefined>): Cancel {
    if (this.isClosing && !this.jobs.has(grant)) return refuseAsClosed(answer);
    const [entry, now, ms] = [this.entry(grant.key, grant.token), systemTime.read(), grant.nextLeaseSeconds() * 1000];
    if (entry) for (const each of [entry.lease, grant]) each.extend(now, ms, ms);
    else grant.endAsLost("refused");
    answer(undefined);
    return () => {};
  }

  poll(key: string, version: bigint, _limits: PollLimits, answer: Answer<Holders>): Cancel {
    if (this.isClosing) return refuseAsClosed(answer);
    const lock = this.lock(key);
    if (lock.version !== version) {
      answer(lock.state());
      return () => {};
    }
    // Like a connection, the timer keeps the process running while the poll waits.
    const timer = systemTime.after(Infinity, () => {});
    const poll: Answer<Holders> = (state) => {
      timer.cancel();
      answer(state);
    };
    lock.polls.add(poll);
    return () => {
      timer.cancel();
      lock.polls.delete(poll);
    };
  }

  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>, grant?: Grant): void {
    if (this.isClosing && this.jobs.size === 0) return void refuseAsClosed(answer);
    const entry = this.entry(key, token);
    // To the holder, a release by the bare token is like a release by force.
    if (entry) this.free(this.lock(key), [entry], grant ? undefined : "refused");
    answer(entry ? "released" : "not_current");
  }

  stick(command: Command, _timeoutMs: number, answer: Answer<StickyGrant>): void {
    if (this.isClosing) refuseAsClosed(answer);
    else this.holdByName(command, answer);
  }

  /**
   * Extends the name's sticky grant, or makes the short grant sticky: the ordinary grant with the command's token,
   * which a sticky acquire waits for first.
   */
  private holdByName(command: Command, answer: Answer<StickyGrant>): void {
    const { key, name, label, token, limit } = command;
    const lock = this.lock(key);
    const [named, short] = [lock.find(name), token ? lock.find(undefined, token) : undefined];
    if (named && token) {
      // Another call got the key for this name first. The acquire starts over, and is judged against that grant.
      if (short) this.free(lock, [short]);
      return answer(endedError());
    }
    // The name holds the key in a less strict mode than this acquire asks for.
    if (named && limit !== undefined && limit < named.request.limit) return answer(refusalError("held_by_name"));
    const entry = named ?? short;
    if (!entry) return answer(endedError());
    const [seconds, leftMs] = [command.seconds === FOREVER ? Infinity : command.seconds, entry.lease.remainingMs()];
    const ms = seconds ? seconds * 1000 : entry.lease.leaseMs;
    const term = { since: systemTime.read(), ms: Math.max(ms, leftMs) };
    // An extension never shortens the lease.
    if (!named || ms > leftMs) entry.lease = new Grant(entry.lease.claim, entry.lease.token, ms, term, systemTime);
    entry.name = name;
    if (label !== undefined && label !== entry.request.label) {
      entry.request = { ...entry.request, label };
      lock.changed();
    }
    // Other acquires that wait under this name are now refused.
    this.serve(lock);
    answer({ token: entry.lease.token, remainingMs: term.ms, slot: entry.grant.slot });
  }

  unstick({ key, name, token }: Command, _timeoutMs: number, answer: Answer<ReleaseOutcome>): void {
    this.release(key, this.lock(key).find(name, token)?.lease.token ?? 0n, answer);
  }

  /** Takes a step of a run as a server does: returns the run's id for a schedule, begins the run, or finishes it. */
  step(command: Command, _timeoutMs: number, answer: Answer<StepReply>): void {
    if (this.isClosing && command.step !== Step.Finish) return void refuseAsClosed(answer);
    const { name: id, attributes = {} } = command;
    if (attributes.schedule) return answer(shapeError(attributes.schedule) ?? { attributes: nameByMinute(attributes) });
    const [lock, key] = [this.lock(command.key), `${command.key}@${id}`];
    const job = lock.find(undefined, command.token);
    const record = this.lock(key).find(RECORD_HOLDER);
    if (!job) return answer(endedError());
    // Something other than a record holds the record's key.
    if (!record && this.lock(key).holders.size > 0) return answer(refusalError("limit"));
    // A begin finds a record, so its caller skips the run.
    if (record && command.step !== Step.Finish) {
      return answer({ label: record.request.label, attributes: { outcome: record.outcome ?? "started" } });
    }
    // A peek only asks whether the run has a record, and begins nothing.
    if (attributes.peek !== undefined) return answer({});
    if (command.step === Step.Begin) {
      lock.unrecorded = { id, attempt: lock.unrecorded?.id === id ? lock.unrecorded.attempt + 1 : 1 };
    } else if (attributes.retry === undefined) {
      // A finish, or a begin with `atMostOnce`, writes the record. A finish with `retry` does not.
      lock.unrecorded = undefined;
      // A new record starts as a grant of 1 s, which is then made sticky. Token 0 extends an existing one.
      const token = record ? 0n : this.grant({ ...job.request, key, leaseSeconds: 1 }).token;
      this.holdByName({ ...command, key, name: RECORD_HOLDER, token }, () => {});
      Object.assign(this.lock(key).find(RECORD_HOLDER) ?? {}, { outcome: attributes.outcome });
    }
    if (command.step === Step.Finish) this.free(lock, [job]);
    if (attributes.outcome === "ok") lock.lastSuccess = id;
    const attempt = String(lock.unrecorded?.attempt ?? 1);
    answer({ attributes: { attempt, ...(lock.lastSuccess && { last_success: lock.lastSuccess }) } });
  }

  /** Takes the key from all its holders. Returns whether there were any. */
  endGrants(key: string, loss: Loss): boolean {
    const entries = [...this.lock(checkKey(key)).holders];
    if (entries.length > 0) this.free(this.lock(key), entries, loss);
    return entries.length > 0;
  }

  keepOpenFor(job: Grant): () => void {
    if (this.isClosing) throw new TicketingError("closed");
    this.jobs.add(job);
    return () => this.jobs.delete(job);
  }

  async close(): Promise<void> {
    this.isClosing = true;
    for (const { waiters, polls } of this.locks.values()) {
      for (const { timer } of waiters) timer.cancel();
      const answers = [...[...waiters].map(({ answer }) => answer), ...polls];
      waiters.clear();
      polls.clear();
      answers.forEach(refuseAsClosed);
    }
  }

  /** Returns the state of a key, which is created on first use. */
  private lock(key: string): Lock {
    const lock = this.locks.get(key) ?? new Lock();
    this.locks.set(key, lock);
    return lock;
  }

  /** Returns the holder with this token, if its lease has not ended. */
  private entry(key: string, token: bigint): Entry | undefined {
    return [...this.lock(key).holders].find(({ lease }) => lease.token === token && !lease.loss);
  }

  /** Removes holders, and passes the lock on. `loss` is the reason, unless they released it themselves. */
  private free(lock: Lock, entries: readonly Entry[], loss?: Loss): void {
    for (const entry of entries) {
      entry.timer?.cancel();
      lock.holders.delete(entry);
    }
    for (const { grant, request } of entries) {
      // With a real server, only a ticket that watches its key notices a release by force at once.
      const watches = request.renews && request.limit === 1;
      if (loss === "expired" || (loss && watches)) grant.endAsLost(loss);
    }
    // If `serve` makes a grant, that reports the change to the watches.
    if (!this.serve(lock)) lock.changed();
  }

  /** Grants the lock to the waiters at the head of its queue that fit. Returns whether there was one. */
  private serve(lock: Lock): boolean {
    const before = lock.version;
    // First refuse the sticky acquires whose name has got the key meanwhile.
    for (const waiter of lock.waiters) {
      if (!waiter.request.holder || !lock.find(waiter.request.holder)) continue;
      waiter.timer.cancel();
      lock.waiters.delete(waiter);
      waiter.answer(refusalError("held_by_name"));
    }
    for (const waiter of lock.waiters) {
      const { request } = waiter;
      if (!lock.hasRoomFor(request)) break;
      waiter.timer.cancel();
      lock.waiters.delete(waiter);
      waiter.answer(this.grant(request));
    }
    return lock.version !== before;
  }

  /** Adds a holder, with the next token and the lowest free slot. */
  private grant(request: AcquireRequest): Grant {
    const [lock, ms] = [this.lock(request.key), request.leaseSeconds * 1000];
    const [token, term] = [++newestToken, { since: systemTime.read(), ms }];
    // Withdrawing the claim releases the grant, unless that has become sticky.
    const claim = new Claim(request.key, () => entry.name ?? this.release(request.key, token, () => {}, grant));
    // A claim is withdrawn only if it counts an attempt that may hold the key.
    claim.openAttempts = 1;
    const grant: Grant = new Grant(claim, token, ms, term, systemTime);
    const entry: Entry = { grant, lease: new Grant(claim, token, ms, term, systemTime), request };
    const taken = new Set([...lock.holders].map((holder) => holder.grant.slot));
    for (grant.slot = 0; taken.has(grant.slot); ) grant.slot += 1;
    lock.holders.add(entry);
    this.expireInTime(lock, entry);
    lock.changed();
    return grant;
  }

  /** Frees the entry when its lease ends. The timer checks again, because a renewal may have moved that end. */
  private expireInTime(lock: Lock, entry: Entry): void {
    const ms = entry.lease.remainingMs();
    if (ms === 0) return this.free(lock, [entry], "expired");
    entry.timer = systemTime.after(ms, () => this.expireInTime(lock, entry), "background");
  }
}

/** Returns a server's refusal of a schedule that is neither five fields nor a macro. */
function shapeError(schedule: string): TicketingError | undefined {
  const fields = schedule.toLowerCase().match(/\P{White_Space}+/gu) ?? [];
  if (fields.length === 5 || MACROS.includes(fields.join(" "))) return undefined;
  const expected = `five fields (minute, hour, day, month, weekday), or one of ${MACROS.join(", ")}`;
  return new InvalidArgumentError("unsupported", `schedule: expected ${expected}`, "the request is invalid");
}

/** Returns the reply that names a run, as if the schedule had a tick every minute. */
function nameByMinute({ now, at }: Attributes): Attributes {
  const tick = (time?: string) => Math.floor((Number(time) + EARLY_SECONDS_MAX) / 60) * 60;
  const own = tick(at ?? now);
  const id = new Date(own * 1000).toISOString().replace(":00.000", "");
  const remember = String(REMEMBER_PERIOD_MS_MIN / 1000);
  return { id, remember, due: String(tick(now) + 60), tick: String(own), next: String(own + 60) };
}

function refuseAsClosed(answer: (error: TicketingError) => void): Cancel {
  answer(new TicketingError("closed"));
  return () => {};
}
