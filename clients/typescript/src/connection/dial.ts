/**
 * One try to connect to a node: resolves its name, and tries its IP addresses side by side, as in RFC 8305. The first
 * attempt that succeeds wins. The node's connector starts a new dial whenever it needs a connection.
 *
 * Handles: a first address that never replies, and would use up the time of every dial. Unlike in the RFC, an attempt
 * includes the handshake, because a frozen server or a proxy without a backend still accepts connections. Node's
 * `autoSelectFamily` would also drop a slow attempt when it starts the next one.
 */

import * as dns from "node:dns";
import { isIP } from "node:net";

import { type Connection, DialAttempt, type DialOptions, type Target, unreachable } from "./dial-attempt.js";
import type { DisconnectReason } from "../errors.js";
import type { Time, Timer } from "../lease/time.js";

/**
 * The time limit for resolving a name. It is separate from the limit for connecting: if a host's first nameserver is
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
  /** The connection, or the reason why there is none. It is never rejected. */
  readonly result: Promise<Connection | DisconnectReason>;
  /** Is unset once the dial has ended. */
  private resolveResult: ((result: Connection | DisconnectReason) => void) | undefined;
  private readonly attempts = new Set<DialAttempt>();
  /** The most informative failure of an attempt so far. */
  private failure: DisconnectReason | undefined;
  private timeout: Timer;
  private nextAttempt: Timer | undefined;
  /** True once an attempt has connected without TLS. */
  private hasPlainTcp = false;

  /**
   * Starts the dial. `setMute` receives true while TCP has connected without TLS and no challenge has arrived. That
   * suggests a server for TLS or HTTP, which waits for its client to speak. It is also called during the dial, because
   * a call may time out first, and its error should have that hint.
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

  /** Ends the dial without a connection. */
  abort(): void {
    this.end(this.failure ?? unreachable(this.address));
  }

  /** Starts to connect, once the name is resolved. */
  private race(targets: Target[]): void {
    if (!this.resolveResult) return;
    this.timeout.cancel();
    this.timeout = this.time.after(CONNECT_TIMEOUT_MS, () => this.abort());
    this.startNext(targets, Math.min(ATTEMPT_DELAY_MS, CONNECT_TIMEOUT_MS / 2 / targets.length));
  }

  /** Starts an attempt at the next address. The one after it follows in `delayMs`, or as soon as an attempt fails. */
  private startNext(untried: Target[], delayMs: number): void {
    this.nextAttempt?.cancel();
    const target = untried.shift();
    // Every address has failed.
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
        // A TLS or protocol error explains more than a host that cannot be reached.
        if (!this.failure || reason.kind !== "lost") this.failure = reason;
        this.startNext(untried, delayMs);
      },
    );
  }

  /** Delivers the result, unless there is one already, and aborts the attempts that are still running. */
  private end(result: Connection | DisconnectReason): void {
    this.timeout.cancel();
    this.nextAttempt?.cancel();
    for (const attempt of this.attempts) attempt.abort();
    if (this.resolveResult) this.setMute(this.hasPlainTcp && !("socket" in result));
    this.resolveResult?.(result);
    this.resolveResult = undefined;
  }
}

/** Splits `host:port`, and removes the brackets of an IPv6 address. */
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

/**
 * Interleaves the IPv6 and IPv4 addresses, each in the resolver's order. A family that does not work then costs a
 * single delay.
 */
function alternateFamilies(ips: readonly string[]): string[] {
  const family = isIP(ips[0] ?? "");
  const others = ips.filter((ip) => isIP(ip) !== family);
  const paired = ips.filter((ip) => isIP(ip) === family).flatMap((ip) => [ip, ...others.splice(0, 1)]);
  return [...paired, ...others];
}
