/** From an address to an authenticated connection: TCP, TLS and the handshake. */

import * as net from "node:net";
import * as tls from "node:tls";

import type { DisconnectReason } from "../errors.js";
import { proof, readChallenge } from "./handshake.js";
import type { TlsOptions } from "../api/settings.js";
import type { Time, Timer } from "../lease/time.js";

/**
 * The time limit for resolving a name. It is not part of the next one: if a host's first nameserver is
 * gone, the second one is asked only after 5 s.
 */
const RESOLVE_TIMEOUT_MS = 30_000;

/** The time limit for connecting to a resolved name, TLS and the handshake included. */
const CONNECT_TIMEOUT_MS = 5000;

/** The time after which a quiet connection is probed, to notice that its host is gone. */
const KEEP_ALIVE_AFTER_MS = 30_000;

export interface DialOptions {
  readonly authToken: string | Uint8Array;
  /** Plain TCP if it is missing. */
  readonly tls: TlsOptions | undefined;
}

/** A connection on which the client has answered the server's challenge. */
export interface Connection {
  readonly socket: net.Socket;
  /**
   * The time until the server's challenge came. That is one round trip, as the server sends it when it
   * learns that the connection is made.
   */
  readonly roundTripMs: number;
}

/** One attempt to connect. */
export class Dial {
  /** Is rejected with a {@link DisconnectReason}. */
  readonly connection: Promise<Connection>;
  private readonly socket: net.Socket;
  private timer: Timer | undefined;

  constructor(address: string, options: DialOptions, time: Time) {
    const { host, port } = split(address);
    this.socket = open(host, port, options.tls);
    const setTimeout = (ms: number) => {
      this.timer?.cancel();
      this.timer = time.after(ms, () => this.abort());
    };
    setTimeout(net.isIP(host) ? CONNECT_TIMEOUT_MS : RESOLVE_TIMEOUT_MS);
    this.socket.once("lookup", () => setTimeout(CONNECT_TIMEOUT_MS));
    this.connection = new Promise((resolve, reject: (reason: DisconnectReason) => void) => {
      const socket = this.socket;
      const fail = (reason: DisconnectReason) => {
        this.timer?.cancel();
        socket.destroy();
        reject(reason);
      };
      let opened = 0;
      let bytes = Buffer.alloc(0);
      const onData = (piece: Buffer) => {
        bytes = Buffer.concat([bytes, piece]);
        const challenge = readChallenge(bytes);
        if (!challenge) return;
        if ("failure" in challenge) return fail(challenge.failure);
        this.timer?.cancel();
        // What comes from here on is for the session.
        socket.pause().off("data", onData);
        socket.write(proof(options.authToken, challenge.nonce));
        resolve({ socket, roundTripMs: time.now() - opened });
      };
      socket.once(options.tls ? "secureConnect" : "connect", () => (opened = time.now()));
      socket.on("data", onData);
      // An error is always followed by this.
      let failure: DisconnectReason = { kind: "lost", detail: `${address} can't be reached` };
      socket.on("error", (error) => (failure = reasonOf(address, error, options)));
      socket.on("close", () => fail(failure));
    });
  }

  /** Gives the attempt up. */
  abort(): void {
    this.socket.destroy();
  }
}

function split(address: string): { readonly host: string; readonly port: number } {
  const colon = address.lastIndexOf(":");
  const host = address.slice(0, colon).replace(/^\[(.*)\]$/, "$1");
  return { host, port: Number(address.slice(colon + 1)) };
}

function open(host: string, port: number, options: TlsOptions | undefined): net.Socket {
  // The addresses of a name are tried side by side.
  const to = { host, port, autoSelectFamily: true };
  // Proxies route by the server name, which Node.js sends only if asked to. It must not be an IP address.
  const name = net.isIP(host) ? {} : { servername: host };
  const socket = options ? tls.connect({ ...name, ...options, ...to }) : net.connect(to);
  return socket.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_AFTER_MS);
}

/** Tells a server that does not speak TLS, or whose certificate is refused, from one that is away. */
function reasonOf(
  address: string,
  error: Error & { readonly code?: string },
  options: DialOptions,
): DisconnectReason {
  const code = error.code ?? "";
  const isNetwork = /^E(?!RR_|PROTO)/.test(code) || code.startsWith("ERR_SOCKET");
  const kind = isNetwork || !options.tls ? "lost" : "tls";
  return { kind, detail: `${address}: ${error.message || code}` };
}
