/** The destination of a client's log. */

/** Receives connections, their failures, lost locks and failed releases. `console`, pino and winston fit. */
export interface Logger {
  debug(message: string): void;
  warn(message: string): void;
}

/** Reports what a program should know even if it has no logger. */
export const DEFAULT_LOGGER: Logger = { debug() {}, warn: (message) => process.emitWarning(message) };
