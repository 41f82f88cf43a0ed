/**
 * The client of Ticketing, a lock service, for Node.js.
 *
 * A `Client` checks a call and gives it one deadline. The `Dispatcher` passes it to the connection of
 * the node that leads (`Routes`), or queues it until there is one. That connection's `Session` writes
 * it together with others and finds the answer to it. What becomes of an acquire is decided by one
 * table (`acquire-state`) for each attempt, and by an `Acquisition` between attempts.
 *
 * An acquire is sent a second time only after a definitive refusal, or if its caller asked for that. If an
 * outcome is unknown, the client says so and does not guess. A grant that no caller waits for is given back.
 */

export type { Holder, ReleaseOutcome, StickyGrant } from "./backend.js";
export type { OnceOptions } from "./call/job.js";
export type { OnceOutcome, RunOutcome } from "./call/once.js";
export type { StickyOptions } from "./call/sticky.js";
export { Client, type ElectOptions, type Locker, type WatchOptions } from "./api/client.js";
export { type ErrorCode, ForbiddenError, LockLostError, TicketingError } from "./errors.js";
export type { Loss } from "./lease/grant.js";
export type { Logger } from "./logger.js";
export { MemoryClient } from "./api/memory.js";
export type { AcquireOptions } from "./api/options.js";
export { type ClientOptions, type TlsOptions, optionsFromEnv } from "./api/settings.js";
export type { Leadership, Run, Ticket, TicketSet } from "./api/ticket.js";
