/** The destination of a client's log. */

/** Receives connections, their failures, lost locks and failed releases. `console`, pino and winston fit. */
export interface Logger {
  debug(message: string): void;
  warn(message: string): void;
}

/** Is used if the program has no logger. It emits warnings as warnings of the process, and drops the rest. */
export const DEFAULT_LOGGER: Logger = { debug() {}, warn: (message) => process.emitWarning(message) };
