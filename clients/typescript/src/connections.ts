/** The backend for real servers: a dispatcher, and one connector for each address. */

import { debuglog } from "node:util";

import type { AcquireRequest, Answer, Backend, Grant, ReleaseOutcome } from "./backend.js";
import { Connector } from "./connector.js";
import type { DialOptions } from "./dial.js";
import { Dispatcher } from "./dispatcher.js";
import { type ClientOptions, type Logger, checkOptions } from "./settings.js";
import { systemTime } from "./time.js";

/** The maximum number of leaders' addresses that a client keeps beside the configured ones. */
const FOLLOWED_MAX = 8;

const debug = debuglog("ticketing");

const DEFAULT_LOGGER: Logger = {
  debug: (message) => debug("%s", message),
  warn: (message) => debug("%s", message),
};

export class Connections implements Backend {
  private readonly dispatcher: Dispatcher;
  private readonly connectors = new Map<number, Connector>();
  private readonly dialOptions: DialOptions;
  private readonly logger: Logger;

  /** Checks the options, and starts to connect. */
  constructor(options: ClientOptions) {
    checkOptions(options);
    const { authToken = "", tls, followLeader, logger = DEFAULT_LOGGER } = options;
    this.dialOptions = { authToken, tls };
    this.logger = logger;
    const addresses = [...new Set(options.addresses)];
    this.dispatcher = new Dispatcher(addresses, systemTime, (index) => this.dialNow(index), {
      followedMax: followLeader ? FOLLOWED_MAX : 0,
      logger,
    });
    addresses.forEach((_, index) => this.dialNow(index));
  }

  acquire(request: AcquireRequest, answer: Answer<Grant>): () => void {
    const call = this.dispatcher.acquire(request, answer);
    return () => this.dispatcher.abandon(call);
  }

  release(key: string, token: bigint, answer: Answer<ReleaseOutcome>, timeoutMs?: number): void {
    this.dispatcher.release(key, token, answer, timeoutMs);
  }

  async close(): Promise<void> {
    await this.dispatcher.close();
    for (const connector of this.connectors.values()) connector.stop();
  }

  /** Ends the pause of the connector at `index`, or starts one for an address that is new there. */
  private dialNow(index: number): void {
    const running = this.connectors.get(index);
    if (running && !running.isStopped) return running.dialNow();
    const connector = new Connector(this.dispatcher, index, this.dialOptions, systemTime, this.logger);
    this.connectors.set(index, connector);
    void connector.run();
  }
}
