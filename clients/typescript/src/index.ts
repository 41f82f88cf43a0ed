/**
 * The client of Ticketing, a lock service, for Node.js.
 *
 * An acquire is sent a second time only after a definitive refusal, or if its caller asked for that. If an
 * outcome is unknown, the client says so and does not guess. A grant that no caller waits for is given back.
 */

// docs/internals/LIBRARIES.md explains the design, which all five libraries share. This is what is special in Node.js:
//
// - Everything runs on the program's event loop, so no lock guards shared state. Below the public calls, results travel
//   through callbacks, which run synchronously and may start another call. So update the state before you call one.
// - Work that blocks the event loop also blocks renewals and timers. So a check for a loss reads the clock itself, and
//   the heartbeat and the renewal count a stall as one tick.
// - Connections and the timers of pending calls keep the process running. Timers marked "background" do not.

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
