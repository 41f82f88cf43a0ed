/** Written against the TypeScript client of the release f291808. It must keep working, so do not update it. */

import {
  type AcquireOptions,
  Client,
  type ClientOptions,
  type ElectOptions,
  type ErrorCode,
  ForbiddenError,
  type Holder,
  type Leadership,
  type Locker,
  type Logger,
  type Loss,
  MemoryClient,
  type MultiTicket,
  type Ticket,
  TicketingError,
  type WatchOptions,
  optionsFromEnv,
} from "ticketing-client";

declare const process: { readonly argv: string[] };

function check(isTrue: boolean): void {
  if (!isTrue) throw new Error("an expectation failed");
}

async function codeOf(call: Promise<unknown>): Promise<ErrorCode | undefined> {
  return call.then(
    () => undefined,
    (error) => (error instanceof TicketingError ? error.code : undefined),
  );
}

const { signal } = new AbortController();
const plain: AcquireOptions = { waitMs: 60_000, leaseMs: 60_000, workBudgetMs: 1000, signal };

async function useTickets(locker: Locker): Promise<void> {
  const lasting = { ...plain, waitMs: Infinity, askAgain: true, label: "third", renew: true, maxHoldMs: 600_000 };
  const ticket: Ticket = await locker.acquire("third", lasting);
  await ticket.renew();
  check(ticket.key === "third" && ticket.remainingMs() > 0 && !ticket.loss && !ticket.signal.aborted);
  const [holder]: Holder[] = await locker.holders("third", 60_000);
  check(holder.token === ticket.token && holder.label === "third");
  check((await locker.tryAcquire("third", { leaseMs: 60_000 })) === undefined);

  const watching: WatchOptions = { signal };
  for await (const holders of locker.watch("third", watching)) {
    if (holders.length === 0) break;
    check((await locker.release("third", ticket.token)) === "released");
  }
  check((await codeOf(ticket.renew())) === "lock_lost");
  const loss: Loss | undefined = ticket.loss;
  check(loss === "refused" && ticket.signal.aborted && (await ticket.release()) === "not_current");
}

async function useKindsOfLock(locker: Locker): Promise<void> {
  const reading = { ...plain, shared: true };
  const readers = await locker.withLock("third-read", reading, () =>
    locker.withLock("third-read", reading, () => locker.holders("third-read")),
  );
  check(readers.length === 2);
  check((await locker.withLock("third-pool", { ...plain, permits: 3 }, ({ token }) => token)) > 0n);

  const tickets: MultiTicket = await locker.lockAll(["third-b", "third-a"], plain);
  await tickets.renew();
  check(tickets.tokens.has("third-a") && tickets.remainingMs() > 0 && !tickets.signal.aborted && !tickets.loss);
  check((await tickets.release()) === "released");
  check((await locker.withLocks(["third-a", "third-b"], plain, (all: MultiTicket) => all.tokens.size)) === 2);

  const electing: ElectOptions = { leaseMs: 60_000, signal };
  const leadership: Leadership = await locker.elect("third-election", "me", electing);
  check((await locker.leader("third-election", 60_000))?.token === leadership.token);
  for await (const leader of locker.watchLeader("third-election")) {
    if (leader === undefined) break;
    check(leader.label === "me" && (await leadership.resign()) === "released");
  }
}

const addresses = process.argv.slice(2);
const logger: Logger = { debug() {}, warn() {} };
const settings: ClientOptions = { addresses, authToken: new Uint8Array(), followLeader: false, logger };
const environment = { TICKETING_ADDRS: addresses.join(","), TICKETING_FOLLOW: "true" };
for (const client of [new Client(settings), new Client(optionsFromEnv(environment)), Client.fromEnv(environment)]) {
  await client.waitReady(60_000);
  await useTickets(client);
  await useKindsOfLock(client);
  await client.close();
}

const memory = new MemoryClient();
await useTickets(memory);
await useKindsOfLock(memory);
check((await codeOf(memory.withLock("third", plain, () => memory.expire("third")))) === "lock_lost");
check(!memory.forceRelease("third"));
await memory.close();

const codes: ErrorCode[] = ["timeout", "busy", "indeterminate", "insufficient_lease", "lease_over", "lock_lost", "unsupported"];
check(codes.every((code) => new TicketingError(code).code === code));
check(new ForbiddenError().code === "busy" && new ForbiddenError().definitive);
