/** The client of one server or cluster: its settings are checked here, and its calls begin here. */

import { type AcquireRequest, type Backend, PROBE_KEY, type ReleaseOutcome, release } from "./backend.js";
import { Connections } from "./connections.js";
import { TicketingError } from "./errors.js";
import { keyFault } from "./frames.js";
import { type ClientOptions, type Environment, optionsFromEnv } from "./settings.js";
import { Ticket } from "./ticket.js";
import { type Time, systemTime } from "./time.js";

/** The longest wait and the longest lease in seconds. */
const WAIT_SECONDS_MAX = 255;
const LEASE_SECONDS_MAX = 250;

const WAIT_MS_DEFAULT = 10_000;
const LEASE_MS_DEFAULT = 30_000;

/** The time limit of an immediate try, which the server answers at once. */
const IMMEDIATE_TIMEOUT_MS = 5000;

const READY_TIMEOUT_MS_DEFAULT = 5000;

/** The longest delay of a timer in Node.js. */
const TIMER_MS_MAX = 2 ** 31 - 1;

export interface AcquireOptions {
  /**
   * The time limit of the whole call: 0 to 255 s, fractions of a second rounded up; 10 s unless set. 0
   * is one immediate try, whose answer may take 5 s. The server counts whole seconds, so after a slow
   * connect the call can end up to a second later.
   */
  readonly waitMs?: number;
  /** The longest duration of the grant: 1 to 250 s, rounded up likewise; 30 s unless set. */
  readonly leaseMs?: number;
  /**
   * The time that the work needs: its longest pauses and its commit or rollback included. A grant with
   * less left of its lease is given back. It is 0 unless set.
   */
  readonly workBudgetMs?: number;
  /** Withdraws the request. If it was sent already, a grant that comes is given back. */
  readonly signal?: AbortSignal;
  /**
   * Asks again, within the same wait, if the connection is lost before the answer came, as when the
   * leader crashes. That never makes two holders. The lost request may have been granted: then the lock
   * stays taken until that lease ends, and a call that gets no grant ends as `indeterminate`.
   */
  readonly askAgain?: boolean;
}

/** Takes and releases locks. `Client` and `MemoryClient` are lockers. */
export type Locker = Pick<BaseClient, "acquire" | "tryAcquire" | "withLock" | "release">;

/** The calls of a client, on any backend. */
export class BaseClient {
  private readonly time: Time = systemTime;

  protected constructor(private readonly backend: Backend) {}

  /**
   * Asks for the lock `key`: 1 to 128 bytes of UTF-8 without space and newline.
   *
   * Is rejected with a {@link TicketingError}, with the reason of `signal`, or with a `RangeError` if
   * an argument is invalid.
   */
  async acquire(key: string, options: AcquireOptions = {}): Promise<Ticket> {
    const { signal } = options;
    const { request, budgetMs } = this.check(key, options);
    signal?.throwIfAborted();
    return new Promise((resolve, reject) => {
      const abort = () => {
        reject(signal?.reason);
        withdraw();
      };
      signal?.addEventListener("abort", abort);
      const withdraw = this.backend.acquire(request, (answer) => {
        signal?.removeEventListener("abort", abort);
        if (answer instanceof TicketingError) return reject(answer);
        const ticket = new Ticket(answer, this.backend, this.time);
        const remainingMs = ticket.remainingMs();
        if (remainingMs > 0 && remainingMs >= budgetMs) return resolve(ticket);
        this.backend.release(answer.key, answer.token, () => {});
        reject(new TicketingError("insufficient_lease"));
      });
    });
  }

  /** Acquires the lock if it is free. Returns `undefined` if others hold it. */
  async tryAcquire(
    key: string,
    options: Omit<AcquireOptions, "waitMs"> = {},
  ): Promise<Ticket | undefined> {
    try {
      return await this.acquire(key, { ...options, waitMs: 0 });
    } catch (error) {
      if (error instanceof TicketingError && error.code === "timeout") return undefined;
      throw error;
    }
  }

  /**
   * Does `work` under the lock `key`, and releases it.
   *
   * If the lease ends first, `ticket.signal` is aborted, and the work should stop. If another client may
   * have held the lock before its end, the call is rejected with `lock_lost` though the work was done.
   * A release that fails after work within the lease is no error: the lease ends the grant. The work
   * may release the ticket early.
   */
  async withLock<T>(
    key: string,
    options: AcquireOptions,
    work: (ticket: Ticket) => T | Promise<T>,
  ): Promise<T> {
    const ticket = await this.acquire(key, options);
    let done: T;
    try {
      done = await work(ticket);
    } catch (error) {
      // The error may end the process, and with it a release in the background.
      await ticket.release().catch(() => {});
      throw error;
    }
    await ticket.finish();
    return done;
  }

  /** Releases a grant by its token, from anywhere. This is tried for 5 s. */
  async release(key: string, token: bigint): Promise<ReleaseOutcome> {
    checkKey(key);
    if (typeof token !== "bigint" || BigInt.asUintN(64, token) !== token) {
      throw new RangeError(`a token is an unsigned 64-bit bigint, not the ${typeof token} ${String(token)}`);
    }
    return release(this.backend, key, token);
  }

  /**
   * Resolves once a leader has answered a request that changes nothing. Otherwise it is rejected with
   * the error that names the cause, after `timeoutMs` at the latest. Calls work without this.
   */
  async waitReady(timeoutMs = READY_TIMEOUT_MS_DEFAULT): Promise<void> {
    if (!(timeoutMs > 0 && timeoutMs <= TIMER_MS_MAX)) {
      throw new RangeError(`timeoutMs must be 1 to ${TIMER_MS_MAX}, not ${timeoutMs}`);
    }
    await release(this.backend, PROBE_KEY, 0n, timeoutMs);
  }

  /**
   * Ends the acquires, finishes the releases and closes the connections. This takes at most 5 s. Locks
   * that are still held end with their leases.
   */
  close(): Promise<void> {
    return this.backend.close();
  }

  /** Closes the client at the end of an `await using` block. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  private check(key: string, options: AcquireOptions) {
    checkKey(key);
    const { waitMs = WAIT_MS_DEFAULT, leaseMs = LEASE_MS_DEFAULT } = options;
    const waitSeconds = wholeSeconds("waitMs", waitMs, 0, WAIT_SECONDS_MAX);
    const leaseSeconds = wholeSeconds("leaseMs", leaseMs, 1, LEASE_SECONDS_MAX);
    const { workBudgetMs: budgetMs = 0, askAgain = false } = options;
    if (!(budgetMs >= 0 && budgetMs <= leaseSeconds * 1000)) {
      throw new RangeError(`workBudgetMs must be 0 to the lease, not ${budgetMs}`);
    }
    const request: AcquireRequest = {
      key,
      leaseSeconds,
      isImmediate: waitSeconds === 0,
      deadline: this.time.now() + (waitSeconds * 1000 || IMMEDIATE_TIMEOUT_MS),
      asksAgain: askAgain,
    };
    return { request, budgetMs };
  }
}

/** A client of one server or cluster, with one connection to each node. */
export class Client extends BaseClient {
  /**
   * Starts to connect. The connections keep the process running until {@link close} is called. Throws a
   * `RangeError` if an option is invalid.
   */
  constructor(options: ClientOptions) {
    super(new Connections(options));
  }

  /** Returns a client that is configured like the command line, see {@link optionsFromEnv}. */
  static fromEnv(env?: Environment): Client {
    return new Client(optionsFromEnv(env));
  }
}

function checkKey(key: string): void {
  const fault = keyFault(key);
  if (fault !== undefined) throw new RangeError(fault);
}

/** Returns the duration in whole seconds, rounded up. */
function wholeSeconds(what: string, ms: number, min: number, max: number): number {
  const seconds = Math.ceil(ms / 1000);
  if (ms >= 0 && seconds >= min && seconds <= max) return seconds;
  throw new RangeError(`${what} must be ${min * 1000} to ${max * 1000}, not ${ms}`);
}
