/**
 * Decides whether work has ended when it returns a value.
 *
 * Handles: `users.map(async ...)`, a generator or a stream, whose work would run after the release, or never. An array
 * of promises is awaited. A lazy value is refused, because only the program knows how to consume it. Anything else is a
 * result, and that includes the streams that an ordinary last statement returns: a response, a socket or a logger.
 */

import { setTimeout } from "node:timers";

/** The work returned a lazy value. Callers see a `RangeError`. */
export class LazyResultError extends RangeError {}

/** The lazy values that the language and the web's streams have, by their `Symbol.toStringTag`. */
const LAZY_TAGS = new Map<unknown, string>([
  ["Generator", "a generator"],
  ["AsyncGenerator", "a generator"],
  ["Iterator Helper", "a lazy iterator"],
  ["ReadableStream", "a stream"],
]);

/** The members by which values are told apart. Libraries bring their own classes of streams and observables. */
interface Traits {
  readonly [Symbol.toStringTag]?: unknown;
  readonly pipe?: unknown;
  readonly subscribe?: unknown;
  readonly readable?: unknown;
  readonly destroyed?: unknown;
  readonly writableLength?: unknown;
  readonly writableEnded?: unknown;
  readonly writableFinished?: unknown;
  listenerCount?(event: string): number;
  on?(event: string, listener: (source: Traits) => void): unknown;
  cancel?(): Promise<void>;
  destroy?(): unknown;
  end?(): unknown;
}

/**
 * Checks the value that work has returned. For an array with promises, returns a promise that waits for all of them.
 * For any other result, returns `undefined`. If the value is lazy, closes it where possible, and throws.
 */
export function remainderOf<T>(value: T): Promise<T> | undefined {
  if (typeof value !== "object" || value === null) return undefined;
  if (Array.isArray(value)) return value.some(isThenable) ? (settleAll(value) as Promise<T>) : undefined;
  const traits: Traits = value;
  // `in` comes first, because a mock may invent any member that is read, and a strict proxy throws.
  const hasPipe = "pipe" in traits && typeof traits.pipe === "function";
  const kind = LAZY_TAGS.get(traits[Symbol.toStringTag]) ?? (hasPipe && lazyPipeOf(traits));
  if (!kind) return undefined;
  // The cancellation is deferred, because a stream of `Readable.toWeb` throws an uncaught error if it is cancelled in
  // the tick that made it.
  if (traits[Symbol.toStringTag] === "ReadableStream") setTimeout(() => traits.cancel?.().catch(() => {}), 0);
  else if (hasPipe) closeRefused(traits);
  const remedy = "consume it inside the work, and await its end";
  throw new LazyResultError(`the work returned ${kind}, which would run after the lock is released: ${remedy}`);
}

/** Waits for all, even if one fails, because the others still need the lock. */
async function settleAll(values: readonly unknown[]): Promise<unknown> {
  // A query builder runs again at each call of `then`, so the caller gets a promise in its place.
  const promises = values.map((each) => (isThenable(each) ? Promise.resolve(each) : each));
  for (const result of await Promise.allSettled(promises)) if (result.status === "rejected") throw result.reason;
  return promises;
}

function isThenable(value: unknown): boolean {
  return typeof (value as { then?: unknown } | null | undefined)?.then === "function";
}

/**
 * Closes a stream that the caller will not get, and those that are piped into it. A stream that is being read or has
 * been ended closes by itself, and a connection is left open so that the program can report the error on it.
 */
function closeRefused(stream: Traits): void {
  if ("socket" in stream || "remoteAddress" in stream) return;
  // The stream is readable, and nothing reads it. Destroying it unpipes its sources, which are closed in turn.
  if (stream.readable && !stream.listenerCount?.("data")) {
    stream.on?.("error", () => {});
    stream.on?.("unpipe", closeRefused);
    stream.destroy?.();
  } else if (stream.writableLength && !stream.writableEnded && !stream.listenerCount?.("unpipe")) {
    // The stream has buffered writes, and no source that would end it.
    stream.end?.();
  }
}

/** Classifies a value that has a method `pipe`. Returns its description if it has work left, or else `undefined`. */
function lazyPipeOf(value: Traits): string | undefined {
  if (typeof value.subscribe === "function") return "an observable";
  // The stream is done: it was destroyed, or has written everything and has nothing to read.
  if (value.destroyed || (value.writableFinished && !value.readable)) return undefined;
  // `source.pipe(target)` returns the target, and listens there for as long as it writes.
  if (value.listenerCount?.("unpipe")) return "a stream";
  // A response, a socket or a logger is what an ordinary last statement returns, and so counts as a result.
  const isHttpMessage = "socket" in value;
  if (isHttpMessage || ("read" in value && "write" in value)) return undefined;
  // A one-way stream has work left if it can still be read, has buffered writes, or was ended and is still flushing.
  return value.readable || value.writableLength || value.writableEnded ? "a stream" : undefined;
}
