/** Written against the TypeScript client of the release bae2010. It must keep working, so do not update it. */

import {
  type AcquireOptions,
  Client,
  type ClientOptions,
  type ElectOptions,
  type ErrorCode,
  ForbiddenError,
  type Holder,
  type Leadership,
  LockLostError,
  type Locker,
  type Logger,
  type Loss,
  MemoryClient,
  type OnceOptions,
  type OnceOutcome,
  type ReleaseOutcome,
  type StickyGrant,
  type StickyOptions,
  type Ticket,
  type TicketSet,
  TicketingError,
  type TlsOptions,
  type WatchOptions,
} from "ticketing-client";

declare const process: { readonly argv: string[]; readonly pid: number };

function check(isTrue: boolean): void {
  if (!isTrue) throw new Error("an expectation failed");
}

async function errorOf(call: () => unknown): Promise<unknown> {
  try {
    await call();
  } catch (error) {
    return error;
  }
  throw new Error("a call did not fail");
}

/** Gives each run keys of its own. It stops compiling if `Locker` gains a required member. */
class Prefixed implements Locker {
  private readonly prefix = `fourth-ts-${process.pid}-${Date.now()}-`;

  constructor(private readonly inner: Locker) {}

  acquire(key: string, options?: AcquireOptions): Promise<Ticket> {
    return this.inner.acquire(this.prefix + key, options);
  }

  tryAcquire(key: string, options?: Omit<AcquireOptions, "waitMs">): Promise<Ticket | undefined> {
    return this.inner.tryAcquire(this.prefix + key, options);
  }

  withLock<T>(key: string, options: AcquireOptions, work: (ticket: Ticket) => T | Promise<T>): Promise<T> {
    return this.inner.withLock(this.prefix + key, options, work);
  }

  lockAll(keys: Iterable<string>, options?: AcquireOptions): Promise<TicketSet> {
    return this.inner.lockAll([...keys].map((key) => this.prefix + key), options);
  }

  withLocks<T>(keys: Iterable<string>, options: AcquireOptions, work: (all: TicketSet) => T | Promise<T>): Promise<T> {
    return this.inner.withLocks([...keys].map((key) => this.prefix + key), options, work);
  }

  once<T>(key: string, options: OnceOptions, work: (ticket: Ticket) => T | Promise<T>): Promise<OnceOutcome<T>> {
    return this.inner.once(this.prefix + key, options, work);
  }

  acquireSticky(key: string, holder: string, leaseMs: number, options?: StickyOptions): Promise<StickyGrant> {
    return this.inner.acquireSticky(this.prefix + key, holder, leaseMs, options);
  }

  async renewSticky(key: string, holder: string, leaseMs?: number): Promise<StickyGrant> {
    const { token, remainingMs } = await this.inner.renewSticky(this.prefix + key, holder, leaseMs);
    return { token, remainingMs };
  }

  releaseSticky(key: string, holder: string, token?: bigint): Promise<ReleaseOutcome> {
    return this.inner.releaseSticky(this.prefix + key, holder, token);
  }

  elect(key: string, label: string, options?: ElectOptions): Promise<Leadership> {
    return this.inner.elect(this.prefix + key, label, options);
  }

  async holders(key: string, timeoutMs?: number): Promise<Holder[]> {
    return (await this.inner.holders(this.prefix + key, timeoutMs)).map(({ token, label }) => ({ token, label }));
  }

  leader(key: string, timeoutMs?: number): Promise<Holder | undefined> {
    return this.inner.leader(this.prefix + key, timeoutMs);
  }

  watch(key: string, options?: WatchOptions): AsyncGenerator<Holder[], void> {
    return this.inner.watch(this.prefix + key, options);
  }

  watchLeader(key: string, options?: WatchOptions): AsyncGenerator<Holder | undefined, void> {
    return this.inner.watchLeader(this.prefix + key, options);
  }

  release(key: string, token: bigint): Promise<ReleaseOutcome> {
    return this.inner.release(this.prefix + key, token);
  }
}

class Log implements Logger {
  readonly warnings: string[] = [];

  debug(): void {}

  warn(message: string): void {
    this.warnings.push(message);
  }
}

const { signal } = new AbortController();
const plain: AcquireOptions = { waitMs: 60_000, leaseMs: 60_000, retry: true };

async function useStickyLocks(locker: Locker): Promise<void> {
  const options: StickyOptions = { waitMs: 60_000, label: "fourth", permits: 2, signal };
  const { token, remainingMs }: StickyGrant = await locker.acquireSticky("sticky", "me", 600_000, options);
  check(remainingMs > 0 && (await locker.holders("sticky", 60_000))[0].label === "fourth");
  check((await locker.acquireSticky("sticky", "me", 600_000, options)).token === token);
  check((await locker.renewSticky("sticky", "me")).token === token);
  check((await locker.renewSticky("sticky", "me", Infinity)).remainingMs === Infinity);
  check((await locker.releaseSticky("sticky", "me", token + 1n)) === "not_current");
  check((await locker.releaseSticky("sticky", "me", token)) === "released");
  check((await errorOf(() => locker.renewSticky("sticky", "me"))) instanceof LockLostError);

  check((await locker.acquireSticky("sticky", "me", Infinity, { shared: true })).token > token);
  check((await locker.releaseSticky("sticky", "me")) === "released");
  check((await locker.releaseSticky("sticky", "me")) === "not_current");
}

async function useRuns(locker: Locker): Promise<void> {
  const byId: OnceOptions = { id: "1", rememberMs: 600_000, waitMs: 60_000, leaseMs: 60_000, label: "me", signal };
  const failure = new Error("the work failed");
  const fail = () => Promise.reject(failure);
  check((await errorOf(() => locker.once("job", { ...byId, retryFailed: true }, fail))) === failure);
  const first: OnceOutcome<bigint> = await locker.once("job", byId, ({ token }) => token);
  check(first.ran && first.value > 0n);
  const second = await locker.once("job", byId, fail);
  check(!second.ran && second.label === "me ok");
  check((await locker.once("periodic", { perMs: 60_000, atMostOnce: true }, () => {})).ran);
}

async function useNewOptions(locker: Locker): Promise<void> {
  const tickets: TicketSet = await locker.lockAll(["a", "b"], plain);
  check(tickets.tokens.size === 2 && (await tickets.release()) === "released");

  const leadership = await locker.elect("election", "me", { leaseMs: 60_000, workBudgetMs: 1000 });
  const watching: WatchOptions = { onContact(_hasContact: boolean) {} };
  for await (const leader of locker.watchLeader("election", watching)) {
    if (leader === undefined) break;
    check((await leadership.resign()) === "released");
  }
}

const addresses = process.argv.slice(2);
const log = new Log();
const [client, memory] = [new Client({ addresses, logger: new Log() }), new MemoryClient({ logger: log })];
await client.waitReady(60_000);
for (const locker of [new Prefixed(client), new Prefixed(memory)]) {
  await useStickyLocks(locker);
  await useRuns(locker);
  await useNewOptions(locker);
}
await client.close();

memory.failNext("busy");
const busy = await errorOf(() => memory.acquire("k"));
check(busy instanceof TicketingError && busy.busyCause === "limit");
memory.failNext("indeterminate");
const lost = await errorOf(() => memory.withLock("k", plain, () => memory.expire("k")));
check(lost instanceof LockLostError && log.warnings.length > 0);
await memory.close();

for (const files of [{ tokenFile: "no-such-file" }, { caFile: "no-such-file" }]) {
  const settings: ClientOptions = { addresses, ...files };
  const error = await errorOf(() => new Client(settings).close());
  check(error instanceof RangeError && error.message.includes("no-such-file"));
}

// A further required field would break these.
const _empty: [AcquireOptions, ElectOptions, OnceOptions, StickyOptions, TlsOptions, WatchOptions] = [
  {},
  {},
  {},
  {},
  {},
  {},
];
const _outcomes: OnceOutcome<number>[] = [{ ran: true, value: 1 }, { ran: false, label: "" }];

// A further constant would break these, as it would an exhaustive `switch`.
const _losses: Record<Loss, 0> = { expired: 0, refused: 0, max_hold: 0 };
const _releases: Record<ReleaseOutcome, 0> = { released: 0, not_current: 0, over: 0 };
const _causes: Record<NonNullable<TicketingError["busyCause"]>, 0> = {
  limit: 0,
  quarantine: 0,
  disk_full: 0,
  sticky_limit: 0,
  forbidden: 0,
};
const isDefinitive: Record<ErrorCode, boolean> = {
  timeout: true,
  busy: true,
  indeterminate: false,
  insufficient_lease: false,
  lease_over: false,
  lock_lost: false,
  not_recorded: false,
  not_connected: true,
  no_leader: true,
  auth: true,
  protocol: true,
  unsupported: true,
  too_many_calls: true,
  closed: true,
};
for (const code of Object.keys(isDefinitive) as ErrorCode[]) {
  check(new TicketingError(code).definitive === isDefinitive[code]);
}
check(new ForbiddenError().busyCause === "forbidden" && new LockLostError("lock_lost").code === "lock_lost");
