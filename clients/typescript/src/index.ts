/**
 * The client of Ticketing, a lock service, for Node.js.
 *
 * A `Client` checks a call and gives it one deadline. The `Dispatcher` passes it to the connection of
 * the node that leads (`Routes`), or queues it until there is one. That connection's `Session` writes
 * it together with others and finds the answer to it. What becomes of an acquire is decided by one
 * table (`acquire-state`).
 *
 * An acquire is sent a second time only after a definitive refusal. If an outcome is unknown, the
 * client says so and does not guess. A grant that comes when no caller waits for it is given back.
 */

export type { ReleaseOutcome } from "./backend.js";
export { type AcquireOptions, Client, type Locker } from "./client.js";
export { type ErrorCode, TicketingError } from "./errors.js";
export { MemoryClient } from "./memory.js";
export { type ClientOptions, type Logger, type TlsOptions, optionsFromEnv } from "./settings.js";
export type { Ticket } from "./ticket.js";

// The former names.
export { Client as Broker } from "./client.js";
export type { ClientOptions as BrokerOptions } from "./settings.js";
