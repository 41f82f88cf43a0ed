/**
 * Keeps one address connected: dials it, runs a session on the connection until that ends, pauses, and dials again.
 *
 * Handles: many clients that reconnect at once to a node that has just restarted, and keep it busy. So each new dial
 * follows a random pause, whose maximum doubles with each failure, from 0.1 s up to 3.2 s. The pause can end early:
 *
 * - News that this node leads ends it, because the node can serve now. So do new credentials, after a refusal of the
 *   old ones.
 * - While the client holds a lock or has a call pending, it lasts at most 200 ms, so that no lease expires during it.
 *   That does not apply while the leader and most nodes are connected: thousands of holders would flood a node that is
 *   down.
 */

import type { Connection, DialOptions } from "./dial-attempt.js";
import { Dial } from "./dial.js";
import type { Dispatcher } from "../call/dispatcher.js";
import { type DisconnectReason, isDistrust, isRefusal } from "../errors.js";
import type { Session } from "./session.js";
import type { Logger } from "../logger.js";
import type { Time, Timer } from "../lease/time.js";

/** The maximum pause after a connection that worked, and after the first dial that failed. */
const PAUSE_FIRST_MS = 100;

const PAUSE_MS_MAX = 3200;

/** The maximum pause while the client holds a lock or has a call pending. */
const PAUSE_IN_DEMAND_MS_MAX = 200;

/** The time after which a connection counts as one that worked, even if nothing was asked on it. */
const WORKING_AFTER_MS = 5000;

export class Connector {
  private dialling: Dial | undefined;
  private socket: Connection["socket"] | undefined;
  /** The pause in progress. `isIdle` is true once it continues only because no lock or call needs a connection. */
  private pause: { readonly timer: Timer; readonly end: () => void; readonly isIdle: boolean } | undefined;
  private readonly address: string;
  isStopped = false;

  /** `index` is the address's number in the routes. `isInDemand` returns whether a lock is held or a call pending. */
  constructor(
    private readonly dispatcher: Dispatcher,
    private readonly index: number,
    private readonly options: DialOptions,
    private readonly time: Time,
    private readonly logger: Logger,
    private readonly isInDemand: () => boolean,
  ) {
    this.address = dispatcher.routes.address(index);
  }

  /** Keeps the address connected until {@link stop} is called, or it is not followed any more. */
  async run(): Promise<void> {
    let failures = 0;
    let logged: string | undefined;
    while (!this.isStopped) {
      const started = this.time.now();
      const { tls } = this.options;
      const dialled = await this.dial();
      // The dial has failed, but the CA file was read again meanwhile and has changed. Dial again at once with the new
      // authorities.
      if (!("socket" in dialled) && tls !== this.options.tls) continue;
      let reason: DisconnectReason;
      if ("socket" in dialled) {
        this.logger.debug(`ticketing: connected to ${this.address}`);
        const session = await this.serve(dialled);
        reason = session.endReason ?? { kind: "lost" };
        if (session.hasServed || this.time.now() - started >= WORKING_AFTER_MS) {
          [failures, logged] = [0, undefined];
        }
      } else {
        reason = dialled;
        this.dispatcher.unreachable(this.index, reason);
        // An address that is not configured was dialled only because a node named it as the leader's. Drop it once no
        // node does.
        this.isStopped ||= this.dispatcher.routes.stopFollowing(this.index);
      }
      if (this.isStopped || this.dispatcher.isClosed) return;
      // Warn only once about a node that stays down. Don't warn about a refusal, which is part of every change of
      // leader, or about a connection that the client has replaced itself.
      const cause = (reason.detail ?? reason.kind).replace(`${this.address}: `, "");
      const message = `ticketing: no connection to ${this.address}: ${cause}`;
      const isReported = message === logged || reason.kind === "replaced";
      this.logger[isReported || isRefusal(reason) ? "debug" : "warn"](message);
      logged = message;
      await this.rest(pauseMs(failures));
      // The auth token or the certificate was refused, so pick up credentials that may have been rotated.
      if (isDistrust(reason)) this.dispatcher.reread();
      failures += 1;
    }
  }

  private dial(): Promise<Connection | DisconnectReason> {
    const setMute = (isMute: boolean) => this.dispatcher.routes.setMute(this.index, isMute);
    this.dialling = new Dial(this.address, this.options, this.time, setMute);
    return this.dialling.result;
  }

  /** Ends the pause, because the node is reported to lead or the credentials have changed. */
  dialNow(): void {
    this.pause?.end();
  }

  /** Handles a new call. It ends only the idle part of a pause, so that many calls do not cause as many dials. */
  demanded(): void {
    if (this.pause?.isIdle) this.pause.end();
  }

  /** Lets the process exit despite this socket. A closed client stays connected for its jobs, and one may hang. */
  unref(): void {
    this.socket?.unref();
  }

  stop(): void {
    this.isStopped = true;
    this.dialling?.abort();
    this.pause?.end();
  }

  /** Runs a session on the connection, and resolves to that session when it has ended. */
  private serve({ socket, tcp, roundTripMs }: Connection): Promise<Session> {
    return new Promise((resolve) => {
      const link = {
        send(bytes: Uint8Array) {
          socket.write(bytes, (error) => {
            if (!error) session.written();
          });
        },
        close(how: "orderly" | "reset") {
          if (how === "reset") tcp.resetAndDestroy();
          socket.destroy();
          resolve(session);
        },
      };
      const session = this.dispatcher.connected(this.index, link, roundTripMs);
      const lost = (error?: unknown) => {
        const detail = error instanceof Error ? `${this.address}: ${error.message}` : undefined;
        session.end({ kind: "lost", detail });
      };
      socket.on("data", (bytes) => session.received(bytes));
      socket.on("end", () => lost()).on("error", lost).on("close", () => lost());
      this.socket = socket.resume();
      // The client may have been closed during the dial.
      if (this.dispatcher.isClosing) this.unref();
      if (this.dispatcher.isClosed) session.end({ kind: "closed" });
    });
  }

  /**
   * Pauses for up to `ms`, in steps of 100 to 200 ms. The steps continue while the leader and most nodes are connected.
   * Otherwise the pause ends after a step if the client holds a lock or has a call pending. If it has neither, the rest
   * of the pause is one sleep, which a new call ends.
   */
  private rest(ms: number): Promise<void> {
    return new Promise((resolve) => {
      const end = () => {
        this.pause?.timer.cancel();
        this.pause = undefined;
        resolve();
      };
      const after = (delayMs: number, next: () => void) =>
        this.time.after(delayMs, next, this.dispatcher.isClosing ? "background" : undefined);
      const stepMs = PAUSE_IN_DEMAND_MS_MAX * (0.5 + 0.5 * Math.random());
      let leftMs = ms;
      const step = () => {
        this.pause = { timer: after(Math.min(leftMs, stepMs), afterStep), end, isIdle: false };
      };
      const afterStep = () => {
        leftMs -= stepMs;
        if (leftMs <= 0) end();
        else if (this.dispatcher.routes.isWellConnected()) step();
        else if (this.isInDemand()) end();
        else this.pause = { timer: after(leftMs, end), end, isIdle: true };
      };
      step();
    });
  }
}

/** Returns a random pause after this many failures. */
function pauseMs(failures: number): number {
  if (failures === 0) return PAUSE_FIRST_MS * Math.random();
  const full = Math.min(PAUSE_MS_MAX, PAUSE_FIRST_MS * 2 ** (failures - 1));
  return full * (0.5 + 0.5 * Math.random());
}
