/** Written against the TypeScript client of the last release. It must keep working, so do not update it. */

import {
  type AcquireOptions,
  Broker,
  type BrokerOptions,
  type ErrorCode,
  type ReleaseOutcome,
  type Ticket,
  TicketingError,
  type TlsOptions,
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

const tls: TlsOptions | undefined = undefined;
const settings: BrokerOptions = { addresses: process.argv.slice(2), authToken: "", tls };
const broker: Broker = new Broker(settings);
const options: AcquireOptions = { waitMs: 60_000, leaseMs: 60_000, workBudgetMs: 1000, askAgain: true };
const ticket: Ticket = await broker.acquire("old", options);
check(ticket.key === "old" && ticket.remainingMs() > 0 && !ticket.signal.aborted);
check((await codeOf(broker.acquire("old", { waitMs: 0 }))) === "timeout");
const outcome: ReleaseOutcome = await ticket.release();
check(outcome === "released" && (await broker.release("old", ticket.token)) === "not_current");
check((await broker.withLock("old", options, ({ token }) => token)) > ticket.token);
check((await codeOf(broker.withLock("old", options, ({ key, token }) => broker.release(key, token)))) === "lock_lost");
await broker.close();
check((await codeOf(broker.acquire("old"))) === "closed");
