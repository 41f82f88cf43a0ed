/**
 * Connects to one IP address: TCP, then TLS if it is configured, then the handshake. A dial (dial.ts) runs one such
 * attempt for each address of a name, and keeps the first that succeeds.
 */

import { X509Certificate } from "node:crypto";
import * as net from "node:net";
import * as tls from "node:tls";

import type { DisconnectReason } from "../errors.js";
import { proof, readChallenge } from "./handshake.js";
import type { TlsOptions } from "../api/settings.js";
import type { Time } from "../lease/time.js";

/** The time after which the kernel probes a quiet connection, to notice that its host is gone. */
const KEEP_ALIVE_AFTER_MS = 30_000;

export interface DialOptions {
  readonly authToken: string | Uint8Array;
  /** Without it, the connection is plain TCP. */
  readonly tls: TlsOptions | undefined;
}

/** One of the IP addresses of a node. `address` is the configured `host:port`. */
export interface Target {
  readonly address: string;
  readonly host: string;
  readonly port: number;
  readonly ip: string;
}

/** A connection on which the client has answered the server's challenge. */
export interface Connection {
  readonly socket: net.Socket;
  /** The socket beneath TLS, or `socket` itself. Only this one can be reset. */
  readonly tcp: net.Socket;
  /**
   * The time from the end of connecting until the server's challenge arrived. That is about one round trip, because the
   * server sends the challenge as soon as it sees the connection.
   */
  readonly roundTripMs: number;
}

export class DialAttempt {
  /** The result. It is rejected with a {@link DisconnectReason}. */
  readonly connection: Promise<Connection>;
  private socket: net.Socket | undefined;

  /** Starts to connect. `onPlainTcp` is called if TCP connects and no TLS is to follow. */
  constructor(
    private readonly target: Target,
    private readonly options: DialOptions,
    private readonly time: Time,
    private readonly onPlainTcp: () => void,
  ) {
    this.connection = this.connect().catch((failure: Error | DisconnectReason) => {
      this.abort();
      throw "kind" in failure ? failure : reasonOf(target.address, failure, options);
    });
  }

  abort(): void {
    this.socket?.destroy();
  }

  private async connect(): Promise<Connection> {
    const { host, port, ip } = this.target;
    // Like `tls.connect`, this passes on options of TCP, such as `localAddress`.
    const tcp = net.connect({ ...this.options.tls, host: ip, port });
    tcp.setNoDelay(true).setKeepAlive(true, KEEP_ALIVE_AFTER_MS);
    await this.step<void>(tcp, (resolve) => tcp.once("connect", resolve));
    if (!this.options.tls) this.onPlainTcp();
    const socket = this.options.tls ? startTls(tcp, host, this.options.tls) : tcp;
    let opened = this.time.now();
    socket.once("secureConnect", () => {
      opened = this.time.now();
    });
    return this.step(socket, (resolve, reject) => {
      let bytes = Buffer.alloc(0);
      const onData = (piece: Buffer) => {
        bytes = Buffer.concat([bytes, piece]);
        const challenge = readChallenge(bytes);
        if (!challenge) return;
        if ("failure" in challenge) return reject(challenge.failure);
        // Any further bytes are for the session. The server sends no reply to a correct proof, so none is awaited.
        socket.pause().off("data", onData);
        socket.write(proof(this.options.authToken, challenge.nonce));
        resolve({ socket, tcp, roundTripMs: this.time.now() - opened });
      };
      socket.on("data", onData);
    });
  }

  /** Runs one stage of connecting. It fails if `socket` fails or closes, as it does when the attempt is aborted. */
  private step<T>(
    socket: net.Socket,
    start: (resolve: (result: T) => void, reject: (reason: DisconnectReason) => void) => void,
  ): Promise<T> {
    this.socket = socket;
    return new Promise((resolve, reject) => {
      socket.on("error", reject).on("close", () => reject(unreachable(this.target.address)));
      start(resolve, reject);
    });
  }
}

export function unreachable(address: string): DisconnectReason {
  return { kind: "lost", detail: `${address} can't be reached` };
}

function startTls(socket: net.Socket, host: string, options: TlsOptions): net.Socket {
  // Proxies route by the server name, which Node.js sends only if asked to. RFC 6066 allows neither an IP address
  // nor a final dot.
  const name = net.isIP(host) ? {} : { servername: host.replace(/\.$/, "") };
  const check = net.isIP(host) === 6 ? { checkServerIdentity } : {};
  // As in the other clients, a given authority is trusted even if it is an intermediate.
  return tls.connect({ ...name, ...check, allowPartialTrustChain: Boolean(options.ca), ...options, host, socket });
}

/** Some releases of Node.js take an IPv6 address for a host name, and refuse its certificate: nodejs/node#64144. */
function checkServerIdentity(name: string, certificate: tls.PeerCertificate): Error | undefined {
  const error = tls.checkServerIdentity(name, certificate);
  // `name` is the program's own `servername`, if it has given one.
  if (error?.code !== "ERR_TLS_CERT_ALTNAME_INVALID" || !net.isIP(name)) return error;
  // A zone, as in `fe80::1%eth0`, is not certified, and `checkIP` would throw.
  return new X509Certificate(certificate.raw).checkIP(name.replace(/%.*/, "")) ? undefined : error;
}

/** Classifies an error: the server could not be reached, or it does not speak TLS or has a refused certificate. */
function reasonOf(
  address: string,
  error: Error & { readonly code?: string },
  options: DialOptions,
): DisconnectReason {
  const code = error.code ?? "";
  // System errors have codes such as ECONNREFUSED. EPROTO and most codes with ERR_ come from TLS.
  const isNetwork = /^E(?!RR_|PROTO)/.test(code) || code.startsWith("ERR_SOCKET");
  const kind = isNetwork || !options.tls ? "lost" : "tls";
  return { kind, detail: `${address}: ${error.message || code}` };
}
