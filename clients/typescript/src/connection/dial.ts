/**
 * Resolves a name, and tries its addresses side by side, as in RFC 8305.
 *
 * Handles: a first address that never replies, and would use up the time of every dial. Unlike in the RFC, an attempt
 * includes the handshake, because a frozen server or a proxy without a backend still accepts connections.
 * Node's `autoSelectFamily` would also drop a slow attempt when it starts the next one.
 */

import * as dns from "node:dns";
import { isIP } from "node:net";

import { type Connection, DialAttempt, type DialOptions, type Target, unreachable } from "./dial-attempt.js";
import type { DisconnectReason } from "../errors.js";
import type { Time, Timer } from "../lease/time.js";

/**
 * The time limit for resolving a name. It is not part of the next one: if a host's first nameserver is
 * gone, the second one is asked only after 5 s.
 */
const RESOLVE_TIMEOUT_MS = 30_000;

/** The time limit for connecting to a resolved name, TLS and the handshake included. */
const CONNECT_TIMEOUT_MS = 5000;

/** The time between the starts of two attempts. With many addresses it is less, so all start in half of the time. */
const ATTEMPT_DELAY_MS = 250;

/** The maximum number of addresses that one dial tries. */
const ADDRESSES_MAX = 64;

export class Dial {
  readonly result: Promise<Connection | DisconnectReason>;
  /** Is unset once the dial has ended. */
  private resolveResult: ((result: Connection | DisconnectReason) => void) | undefined;
  private readonly attempts = new Set<DialAttempt>();
  private failure: DisconnectReason | undefined;
  private timeout: Timer;
  private nextAttempt: Timer | undefined;
  private hasPlainTcp = false;

  /**
   * `setMute` receives whether TCP has connected without TLS, and no challenge has arrived. A server for TLS or HTTP
   * waits for its client to speak. It is also called during the dial, because a call may end before that does.
   */
  constructor(
    private readonly address: string,
    private readonly options: DialOptions,
    private readonly time: Time,
    private readonly setMute: (isMute: boolean) => void,
  ) {
    this.result = new Promise((resolve) => {
      this.resolveResult = resolve;
    });
    this.timeout = time.after(RESOLVE_TIMEOUT_MS, () => this.abort());
    const { host, port } = split(address);
    lookUp(host, options).then(
      (ips) => this.race(alternateFamilies(ips).slice(0, ADDRESSES_MAX).map((ip) => ({ address, host, port, ip }))),
      (error: Error) => this.end({ kind: "lost", detail: `${address}: ${error.message}` }),
    );
  }

  /** Gives the dial up. */
  abort(): void {
    this.end(this.failure ?? unreachable(this.address));
  }

  private race(targets: Target[]): void {
    if (!this.resolveResult) return;
    this.timeout.cancel();
    this.timeout = this.time.after(CONNECT_TIMEOUT_MS, () => this.abort());
    this.startNext(targets, Math.min(ATTEMPT_DELAY_MS, CONNECT_TIMEOUT_MS / 2 / targets.length));
  }

  private startNext(untried: Target[], delayMs: number): void {
    this.nextAttempt?.cancel();
    const target = untried.shift();
    if (!target && this.attempts.size === 0) this.abort();
    if (!target || !this.resolveResult) return;
    const attempt = new DialAttempt(target, this.options, this.time, () => {
      this.hasPlainTcp = true;
      if (this.resolveResult) this.setMute(true);
    });
    this.attempts.add(attempt);
    this.nextAttempt = this.time.after(delayMs, () => this.startNext(untried, delayMs));
    attempt.connection.then(
      (connection) => {
        this.attempts.delete(attempt);
        this.end(connection);
      },
      (reason: DisconnectReason) => {
        this.attempts.delete(attempt);
        // A reply explains more than silence.
        if (!this.failure || reason.kind !== "lost") this.failure = reason;
        this.startNext(untried, delayMs);
      },
    );
  }

  private end(result: Connection | DisconnectReason): void {
    this.timeout.cancel();
    this.nextAttempt?.cancel();
    for (const attempt of this.attempts) attempt.abort();
    if (this.resolveResult) this.setMute(this.hasPlainTcp && !("socket" in result));
    this.resolveResult?.(result);
    this.resolveResult = undefined;
  }
}

function split(address: string): { readonly host: string; readonly port: number } {
  const colon = address.lastIndexOf(":");
  const host = address.slice(0, colon).replace(/^\[(.*)\]$/, "$1");
  return { host, port: Number(address.slice(colon + 1)) };
}

/** Resolves a name as `tls.connect` does, whose options a program in JavaScript may pass. */
function lookUp(host: string, options: DialOptions): Promise<string[]> {
  const { lookup = dns.lookup, family = 0 } = (options.tls ?? {}) as { lookup?: typeof dns.lookup; family?: number };
  const hints = family || process.platform === "win32" ? 0 : dns.ADDRCONFIG;
  return new Promise((resolve, reject) => {
    if (isIP(host)) return resolve([host]);
    lookup(host, { all: true, family, hints }, (error, found) => {
      if (error) reject(error);
      else resolve(typeof found === "string" ? [found] : found.map(({ address }) => address));
    });
  });
}

/** Keeps the resolver's order within IPv6 and IPv4, so a family that does not work costs a single delay. */
function alternateFamilies(ips: readonly string[]): string[] {
  const family = isIP(ips[0] ?? "");
  const others = ips.filter((ip) => isIP(ip) !== family);
  const paired = ips.filter((ip) => isIP(ip) === family).flatMap((ip) => [ip, ...others.splice(0, 1)]);
  return [...paired, ...others];
}
