/**
 * The public calls. Each checks its arguments, and passes them to a backend: real servers for `Client`, or a table in
 * memory for `MemoryClient`. The calls that take several steps continue in the folder `call`.
 */

import { acquire, runAndRelease, retryIfLate } from "../call/acquiring.js";
import type { OnceOptions } from "../call/job.js";
import { type OnceOutcome, once } from "../call/once.js";
import { type StickyOptions, acquireSticky, byName } from "../call/sticky.js";
import {
  type Backend,
  type Holder,
  type Holders,
  LEADER_CHECK_KEY,
  type PollLimits,
  type ReleaseOutcome,
  type StickyGrant,
  WATCH_WAIT_SECONDS,
  promised,
} from "../backend.js";
import { connect } from "../connection/connections.js";
import { ForbiddenError, TicketingError } from "../errors.js";
import {
  ACQUIRE_SHAPE,
  type AcquireOptions,
  checkKey,
  checkKeys,
  checkTimeout,
  checkToken,
  checkWork,
  plan,
} from "./options.js";
import { checkShape } from "./shape.js";
import { type ClientOptions, type Environment, optionsFromEnv } from "./settings.js";
import { Leadership, Ticket, TicketSet } from "./ticket.js";
import { type Time, systemTime } from "../lease/time.js";

/** The time limit of a call that does not wait. */
const TIMEOUT_MS_DEFAULT = 5000;

const ELECTION_LEASE_MS_DEFAULT = 10_000;

/** The time before a watch is retried at a server that has too many. */
const WATCH_RETRY_PAUSE_MS = 1000;

/** The time without a leader, or by which its answer is late, after which a watch has lost contact. */
const CONTACT_TIMEOUT_MS = 2000;

export type ElectOptions = Pick<AcquireOptions, "leaseMs" | "workBudgetMs" | "signal">;

export interface WatchOptions {
  /** Ends the stream with the signal's reason. */
  readonly signal?: AbortSignal;
  /** Gets false when no leader has served the watch for 2 s, and true when one does again. */
  readonly onContact?: (hasContact: boolean) => void;
}

// Programs implement this type, so its members are listed: a new call must not become a required one.
/** Takes, releases and observes locks. `Client` and `MemoryClient` are lockers. */
export type Locker = Pick<
  BaseClient,
  | "acquire"
  | "tryAcquire"
  | "withLock"
  | "lockAll"
  | "withLocks"
  | "once"
  | "acquireSticky"
  | "renewSticky"
  | "releaseSticky"
  | "elect"
  | "holders"
  | "leader"
  | "watch"
  | "watchLeader"
  | "release"
>;

/** The calls of a client, on any backend. */
export class BaseClient {
  /** The functions that end the sleeps of watches and of early jobs. Closing calls them. */
  private readonly pauses = new Set<() => void>();

  protected constructor(
    private readonly backend: Backend,
    private readonly time: Time = systemTime,
  ) {}

  /**
   * Asks for the lock `key`: 1 to 128 bytes of UTF-8 without space and newline. The options must say how long it
   * is needed, with `workBudgetMs`, `leaseMs` or `renew: true`.
   *
   * Is rejected with a {@link TicketingError}, with the reason of `signal`, or with a `RangeError` if
   * an argument is invalid or an option is unknown.
   */
  async acquire(key: string, options: AcquireOptions): Promise<Ticket> {
    const { backend, time } = this;
    return acquire(Ticket, [checkKey(key)], plan(options, time.now()), backend, time);
  }

  /** Like {@link acquire}, but only if the lock is free. Returns `undefined` if others hold it. */
  async tryAcquire(key: string, options: Omit<AcquireOptions, "waitMs">): Promise<Ticket | undefined> {
    if (options !== undefined) checkShape<AcquireOptions>(options, ACQUIRE_SHAPE);
    try {
      return await this.acquire(key, { ...options, waitMs: 0 });
    } catch (error) {
      if (error instanceof TicketingError && error.code === "timeout") return undefined;
      throw error;
    }
  }

  /**
   * Acquires the lock `key`, awaits `work`, and releases the lock. The call resolves to the work's value, or is
   * rejected with the work's error, unless the lock was lost.
   *
   * The client renews the lock for as long as the work runs, whatever its lease. To limit the work, set `maxHoldMs`.
   * Only the end of the work releases the lock, so `ticket.release` is rejected. The lock ends with its first lease if
   * `renew` is false, or if the cluster cannot renew because it has not finished its upgrade.
   *
   * If the lock is lost, the client aborts `ticket.signal`, and the work should stop. With the default lease of 30 s,
   * that happens 20 s after the last renewal that succeeded, which leaves the work 10 s. The call waits for the work to
   * end. If the work returns, or throws an `AbortError`, the call is then rejected with a {@link LockLostError}. Any
   * other error of the work is passed on. A release that gets no reply is not an error, because the lease then frees
   * the key. Neither is one that an outage delays until the lease has ended.
   *
   * If the work returns an array of promises, the lock is held until all have settled, and the call fails if one of
   * them does. A generator, a lazy iterator, an observable or an unfinished stream is refused with a `RangeError`, and
   * such a stream is closed. The work must await the programs that it starts, for example with a promisified
   * `execFile`.
   */
  async withLock<T>(
    key: string,
    options: AcquireOptions,
    work: (ticket: Ticket) => T | Promise<T>,
  ): Promise<T> {
    checkWork(work);
    const { backend, time } = this;
    const planned = plan(options, time.now(), "block");
    return runAndRelease(await acquire(Ticket, [checkKey(key)], planned, backend, time), work);
  }

  /**
   * Acquires up to 16 locks within one wait, or none. Callers cannot deadlock, in whatever order they name
   * the keys. The options apply to each key. `maxHoldMs` counts from the last grant. If a key is held that long
   * during the wait for the next, the call gives its keys back and starts over.
   */
  async lockAll(keys: Iterable<string>, options: AcquireOptions): Promise<TicketSet> {
    const { backend, time } = this;
    return acquire(TicketSet, checkKeys(keys), plan(options, time.now()), backend, time);
  }

  /** Like {@link withLock}, for the locks of {@link lockAll}. */
  async withLocks<T>(
    keys: Iterable<string>,
    options: AcquireOptions,
    work: (tickets: TicketSet) => T | Promise<T>,
  ): Promise<T> {
    checkWork(work);
    const { backend, time } = this;
    const planned = plan(options, time.now(), "block");
    return runAndRelease(await acquire(TicketSet, checkKeys(keys), planned, backend, time), work);
  }

  /**
   * Runs `work` on one of the callers of the job `key`, and has the cluster record that run. There is one run for each
   * tick of `schedule`, each period `perMs`, or each `id`. A call that finds a record skips the work. A call that finds
   * another runner waits as a standby: it skips the run once that is recorded, and starts the work from the beginning
   * if the runner dies. The work runs under a renewed lock, as in {@link withLock}, and `ticket.run` describes its run.
   *
   * A call may be late. With a daily schedule at 01:30, a call at 09:00 runs that night's job if it has no record, and
   * otherwise skips it without a warning.
   *
   * Work that throws is recorded as failed, unless `retryFailed` is set or the client is closing. A later call skips a
   * failed run and is not rejected, so check its `outcome`.
   *
   * Work that loses its lock gets no record, and neither does work that `options.signal` has aborted. The next caller
   * then repeats the work, as it does after a crash just before the record. If aborted work returns normally, the call
   * is rejected as `indeterminate`.
   *
   * If the work ends during an outage, the client resends the record for ten minutes, or for the call's wait if that is
   * longer. An abort shortens this to 5 s, and {@link close} to ten minutes. The error `not_recorded` means that the
   * work was done, but may run again.
   */
  once<T>(key: string, options: OnceOptions, work: (ticket: Ticket) => T | Promise<T>): Promise<OnceOutcome<T>> {
    return once(key, options, work, this.backend, this.time, (ms, signal) => this.pause(ms, signal));
  }

  /**
   * Acquires a lock that belongs to the name `holder` and outlives this process. `leaseMs` is up to 366 days,
   * or `Infinity`. If the name holds the lock already, this extends the lease and returns the same token. It
   * retries within the wait. After `indeterminate` or an abort, repeat the call or release by name.
   *
   * It is rejected at once with a {@link ForbiddenError} if the name holds the lock in a less strict mode (shared,
   * or with more permits), or if the lease would outlast the identity's maximum hold. The name keeps its lock.
   */
  async acquireSticky(key: string, holder: string, leaseMs: number, options: StickyOptions = {}): Promise<StickyGrant> {
    return acquireSticky(byName("s", key, holder, leaseMs), options, this.backend, this.time);
  }

  /**
   * Extends the lock of the name `holder` to `leaseMs` from now, or to its own lease. It never shortens it.
   * This is tried for 5 s, and rejected with `lock_lost` if the name does not hold the lock.
   */
  async renewSticky(key: string, holder: string, leaseMs?: number): Promise<StickyGrant> {
    const command = byName("s", key, holder, leaseMs);
    return promised((answer) => this.backend.stick(command, TIMEOUT_MS_DEFAULT, answer));
  }

  /**
   * Releases the lock of the name `holder`; with `token`, only that grant, so pass it if you have it. This looks
   * up the name's grant and then releases it, and each step is tried for 5 s. After an error, repeat the release
   * until it has an answer before you acquire under that name again.
   */
  async releaseSticky(key: string, holder: string, token?: bigint): Promise<ReleaseOutcome> {
    if (token !== undefined && checkToken(token) === 0n) throw new RangeError("no grant has the token 0");
    const command = { ...byName("x", key, holder), token: token ?? 0n };
    return promised((answer) => this.backend.unstick(command, TIMEOUT_MS_DEFAULT, answer));
  }

  /**
   * Waits until this candidate leads the election `key`. The wait has no limit, and continues through failovers.
   * `label` tells other processes who leads, for example by its address. `options.signal` cancels only the wait.
   *
   * If a leader dies, the next candidate takes over when the leader's lease ends. With the default lease of 10 s, the
   * leadership is lost 6.7 s after the last renewal that succeeded, and its `signal` is aborted. Renewals are 2.2 s
   * apart, so a stall of 4.5 s can be enough: see `Ticket.loss`. The remaining 3.3 s are the work budget, which
   * `workBudgetMs` can set to at most half the lease.
   *
   * A leadership is one term: after a loss, resign and call `elect` again.
   */
  async elect(key: string, label: string, options: ElectOptions = {}): Promise<Leadership> {
    const { backend, time } = this;
    checkShape(options, { leaseMs: "number", workBudgetMs: "number", signal: "signal" });
    const { leaseMs = ELECTION_LEASE_MS_DEFAULT } = options;
    // A budget above half the lease is cut to that. `plan` would take the computed budget for the caller's own, so two
    // of its fields are overridden: `graceMs` is the uncut budget, and `hasDefaultMargin` is true if the caller set
    // none, which lets a renewal save the lock after a stall.
    const graceMs = options.workBudgetMs ?? leaseMs / 3;
    const hasDefaultMargin = typeof options.workBudgetMs !== "number";
    const workBudgetMs = Math.min(graceMs, leaseMs / 2);
    const all = { ...options, leaseMs, workBudgetMs, label, waitMs: Infinity, retry: true, renew: true };
    const planned = { ...plan(all, time.now()), graceMs, hasDefaultMargin };
    return retryIfLate(() => acquire(Leadership, [checkKey(key)], planned, backend, time), planned, time, Infinity);
  }

  /** Returns the holders of a lock, the oldest first. They may be outdated: only a ticket proves a lock. */
  async holders(key: string, timeoutMs = TIMEOUT_MS_DEFAULT): Promise<Holder[]> {
    return (await this.poll(checkKey(key), 0n, { waitSeconds: 0, timeoutMs: checkTimeout(timeoutMs) })).holders;
  }

  /** Returns the winner of the election `key`, or `undefined` while there is none. */
  async leader(key: string, timeoutMs?: number): Promise<Holder | undefined> {
    return (await this.holders(key, timeoutMs))[0];
  }

  /**
   * Yields the holders of a lock now and after each change, also across failovers. Quick changes may be
   * merged, but the newest state always arrives.
   */
  async *watch(key: string, options: WatchOptions = {}): AsyncGenerator<Holder[], void> {
    checkKey(key);
    checkShape(options, { signal: "signal", onContact: "function" });
    const { signal, onContact } = options;
    const limits = { waitSeconds: WATCH_WAIT_SECONDS, contactMs: CONTACT_TIMEOUT_MS };
    const subject = `ticketing: the watch of ${JSON.stringify(key)}`;
    // Each round is one long poll. `known` is the version of the holders that was yielded last.
    for (let known = 0n, hasContact = true; ; ) {
      let state: Holders;
      try {
        // After a loss of contact, ask with version 0. No state has that, so a leader replies at once.
        state = await this.poll(key, hasContact ? known : 0n, limits, signal);
      } catch (error) {
        // The watch continues only while the server is busy or no leader serves. A missing right has the code `busy`
        // too, but ends it.
        const isFinal = !(error instanceof TicketingError) || (error.code !== "busy" && error.code !== "no_leader");
        if (isFinal || error instanceof ForbiddenError || signal?.aborted) throw error;
        if (hasContact) {
          this.backend.logger?.warn(`${subject} has lost contact: ${error.message}`);
          onContact?.(false);
        }
        hasContact = false;
        // Allow more time for the next reply. On a slow link, a long list would otherwise be late every time.
        limits.contactMs = Math.min(2 * limits.contactMs, WATCH_WAIT_SECONDS * 1000);
        if (error.code === "busy") await this.pause(WATCH_RETRY_PAUSE_MS, signal);
        continue;
      }
      if (!hasContact) {
        this.backend.logger?.debug(`${subject} has contact again`);
        onContact?.(true);
      }
      hasContact = true;
      limits.contactMs = CONTACT_TIMEOUT_MS;
      // The poll has ended without a change.
      if (state.version === known) continue;
      known = state.version;
      yield state.holders;
    }
  }

  /** Yields the winner of the election `key` now and after each change; `undefined` while there is none. */
  async *watchLeader(key: string, options?: WatchOptions): AsyncGenerator<Holder | undefined, void> {
    for await (const holders of this.watch(key, options)) yield holders[0];
  }

  /** Releases a grant by its token, from anywhere. This is tried for 5 s. */
  async release(key: string, token: bigint): Promise<ReleaseOutcome> {
    checkKey(key);
    checkToken(token);
    return promised((answer) => this.backend.release(key, token, answer));
  }

  /**
   * Resolves once a leader has answered a request that changes nothing. Otherwise it is rejected with
   * the error that names the cause, after `timeoutMs` at the latest. Calls work without this.
   */
  async waitReady(timeoutMs = TIMEOUT_MS_DEFAULT): Promise<void> {
    checkTimeout(timeoutMs);
    await promised((answer) => this.backend.release(LEADER_CHECK_KEY, 0n, answer, undefined, timeoutMs));
  }

  /**
   * Ends the acquires and watches, finishes the releases and withdrawals, and closes the connections. This
   * takes at most 5 s. Locks that are still held are no longer renewed, and end with their leases.
   *
   * A running job of {@link once} keeps its lock, and the connections close after it. It is recorded if it returns,
   * and left to the next caller if it throws. This does not wait for it, so await the job before `process.exit`.
   * A job that takes other locks needs a second client for them, which stays open until it has ended.
   */
  close(): Promise<void> {
    for (const end of this.pauses) end();
    return this.backend.close();
  }

  /** Closes the client at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  private poll(key: string, version: bigint, limits: PollLimits, signal?: AbortSignal) {
    return promised<Holders>((answer) => this.backend.poll(key, version, limits, answer), signal);
  }

  /** Sleeps for `ms`. Closing the client ends the sleep early, and `signal` rejects it. */
  private pause(ms: number, signal: AbortSignal | undefined): Promise<void> {
    return promised<void>((answer) => {
      const end = () => {
        timer.cancel();
        this.pauses.delete(end);
        answer();
      };
      const timer = this.time.after(ms, end);
      this.pauses.add(end);
      return end;
    }, signal);
  }
}

/** A client of one server or cluster, with one connection to each node. */
export class Client extends BaseClient {
  /**
   * Starts to connect. The connections keep the process running until {@link close} is called. Throws a
   * `RangeError` if an option is invalid.
   */
  constructor(options: ClientOptions) {
    super(connect(options));
  }

  /** Returns a client that is configured like the command line, see {@link optionsFromEnv}. */
  static fromEnv(env?: Environment): Client {
    return new Client(optionsFromEnv(env));
  }
}
