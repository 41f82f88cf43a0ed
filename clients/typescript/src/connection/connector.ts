/**
 * Keeps one address connected: dials, serves the connection, dials again.
 *
 * Fault answered: many clients that reconnect at the same time to a node which has just restarted and
 * keep it busy. So there is a random pause before each new dial, which grows with each dial that
 * fails. News that the node there leads ends a pause, as the node can serve now. The pause stays
 * short while the client holds a lock or has a call pending, so that no lease expires during it.
 * A client that is well connected does not hurry: thousands of holders would flood a node that is down.
 */

import type { Connection, DialOptions } from "./dial-attempt.js";
import { Dial } from "./dial.js";
import type { Dispatcher } from "../call/dispatcher.js";
import { type DisconnectReason, isDistrust, isRefusal } from "../errors.js";
import type { Session } from "./session.js";
import type { Logger } from "../logger.js";
import type { Time, Timer } from "../lease/time.js";

/** The longest pause after a connection that worked, and after the first dial that failed. */
const PAUSE_FIRST_MS = 100;

const PAUSE_MS_MAX = 3200;

/** The longest pause while the client holds a lock or has a call pending. */
const PAUSE_IN_DEMAND_MS_MAX = 200;

/** The time after which a connection counts as one that worked, even if nothing was asked on it. */
const WORKING_AFTER_MS = 5000;

export class Connector {
  private dialling: Dial | undefined;
  private socket: Connection["socket"] | undefined;
  private pause: { readonly timer: Timer; readonly end: () => void; readonly isIdle: boolean } | undefined;
  private readonly address: string;
  isStopped = false;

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
      // A failure with authorities that were replaced meanwhile says nothing about the new ones.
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
        this.isStopped ||= this.dispatcher.routes.stopFollowing(this.index);
      }
      if (this.isStopped || this.dispatcher.isClosed) return;
      // A node that stays down is reported once. A refusal is part of every change of leader.
      const cause = (reason.detail ?? reason.kind).replace(`${this.address}: `, "");
      const message = `ticketing: no connection to ${this.address}: ${cause}`;
      const isReported = message === logged || reason.kind === "replaced";
      this.logger[isReported || isRefusal(reason) ? "debug" : "warn"](message);
      logged = message;
      await this.rest(pauseMs(failures));
      if (isDistrust(reason)) this.dispatcher.reread();
      failures += 1;
    }
  }

  private dial(): Promise<Connection | DisconnectReason> {
    const setMute = (isMute: boolean) => this.dispatcher.routes.setMute(this.index, isMute);
    this.dialling = new Dial(this.address, this.options, this.time, setMute);
    return this.dialling.result;
  }

  /** The node there is said to lead, so dialling it is worthwhile. */
  dialNow(): void {
    this.pause?.end();
  }

  /** A call has started. It ends only the late part of a pause, so that many calls do not cause as many dials. */
  demanded(): void {
    if (this.pause?.isIdle) this.pause.end();
  }

  /** A client that is closed stays connected for its jobs. It must not keep the process running for one that hangs. */
  unref(): void {
    this.socket?.unref();
  }

  stop(): void {
    this.isStopped = true;
    this.dialling?.abort();
    this.pause?.end();
  }

  /** Serves calls over a connection until it ends. */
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
      if (this.dispatcher.isClosing) this.unref();
      if (this.dispatcher.isClosed) session.end({ kind: "closed" });
    });
  }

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
