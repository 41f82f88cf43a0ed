/**
 * Assembles the backend for real servers: one dispatcher, which passes requests to the leader, and for each address one
 * connector, which keeps that address connected.
 */

import { debuglog } from "node:util";

import type { Backend } from "../backend.js";
import { Connector } from "./connector.js";
import { Dispatcher } from "../call/dispatcher.js";
import { Remote } from "../call/remote.js";
import { type ClientOptions, Credentials, checkOptions, needsCluster } from "../api/settings.js";
import { DEFAULT_LOGGER, type Logger } from "../logger.js";
import { systemTime } from "../lease/time.js";

/** The maximum number of leaders' addresses that a client keeps beside the configured ones. */
const FOLLOWED_MAX = 8;

const debug = debuglog("ticketing");

/** Logs connections if the program has no logger. They come and go in normal operation, so these are not warnings. */
const DIAL_LOGGER: Logger = {
  debug: (message) => debug("%s", message),
  warn: (message) => debug("%s", message),
};

/** Checks the options, and starts to connect. */
export function connect(options: ClientOptions): Backend {
  checkOptions(options);
  const credentials = new Credentials(options);
  const { followLeader = credentials.areNodesVerified, logger = DEFAULT_LOGGER } = options;
  const addresses = [...new Set(options.addresses)];
  const connectors = new Map<number, Connector>();

  /** Ends the pause of the connector at `index`, or starts one for an address that is new there. */
  function dialNow(index: number): void {
    const running = connectors.get(index);
    if (running && !running.isStopped) return running.dialNow();
    const log = options.logger ?? DIAL_LOGGER;
    const connector = new Connector(dispatcher, index, credentials, systemTime, log, () => remote.isInDemand());
    connectors.set(index, connector);
    void connector.run();
  }

  const dispatcher = new Dispatcher(addresses, systemTime, dialNow, {
    followedMax: followLeader ? FOLLOWED_MAX : 0,
    needsCluster: needsCluster(addresses),
    logger,
    reread: () => credentials.reread(),
    demanded() {
      for (const connector of connectors.values()) connector.demanded();
    },
    closing() {
      for (const connector of connectors.values()) connector.unref();
    },
    closed() {
      for (const connector of connectors.values()) connector.stop();
    },
  });
  const remote = new Remote(dispatcher, logger);
  for (const index of addresses.keys()) dialNow(index);
  return remote;
}
