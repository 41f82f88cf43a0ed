/** A small lock service on loopback, for what needs real sockets. */

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import * as net from "node:net";
import { setTimeout } from "node:timers";
import * as tls from "node:tls";

import { type Request, frame, headBytes, requestsIn } from "./cluster.js";

const NONCE = "aB3dEf_g";

/** The certificate that the service has with TLS. It is its own authority. */
export const CERT = readFileSync(new URL("../../test/cert.pem", import.meta.url), "utf8");
/** An authority that has not signed it. */
export const OTHER_CERT = tls.rootCertificates[0] ?? "";
const KEY = readFileSync(new URL("../../test/key.pem", import.meta.url), "utf8");

/** The time that a caller of these tests waits at the most, and the default lease. */
export const LONG = { waitMs: 60_000, leaseMs: 30_000 } as const;

export class Service {
  private readonly server: net.Server;
  private readonly sockets = new Set<net.Socket>();
  readonly held = new Map<string, bigint>();
  private token = 0n;
  private wake = () => {};

  /** `answer` may answer a request itself; if it returns false, the service does. */
  constructor(
    withTls: boolean,
    private readonly answer: (request: Request, socket: net.Socket) => boolean = () => false,
    private readonly authToken = "secret",
  ) {
    const serve = (socket: net.Socket) => this.serve(socket);
    this.server = withTls ? tls.createServer({ cert: CERT, key: KEY }, serve) : net.createServer(serve);
  }

  /** Begins to listen and returns the address. */
  async listen(ip = "127.0.0.1"): Promise<string> {
    await new Promise<void>((resolve) => this.server.listen(0, ip, resolve));
    return `${ip}:${this.server.address().port}`;
  }

  close(): void {
    this.server.close();
    for (const socket of this.sockets) socket.destroy();
  }

  /** Returns once no lock is held. */
  async allReleased(): Promise<void> {
    while (this.held.size > 0) await new Promise<void>((resolve) => (this.wake = resolve));
  }

  private serve(socket: net.Socket): void {
    this.sockets.add(socket.setNoDelay(true));
    socket.on("error", () => {});
    socket.on("close", () => this.sockets.delete(socket));
    socket.write(`SHA-256 ${NONCE}\n`);
    let isProven = false;
    let rest = Buffer.alloc(0);
    socket.on("data", (piece) => {
      rest = Buffer.concat([rest, piece]);
      if (!isProven) {
        const end = rest.indexOf("\n");
        if (end < 0) return;
        const expected = createHash("sha256").update(this.authToken + NONCE).digest("base64url");
        if (rest.toString("utf8", 0, end) !== expected) {
          socket.write("Eauth_failed\n");
          socket.end();
          return;
        }
        isProven = true;
        rest = rest.subarray(end + 1);
      }
      const whole = wholeFrames(rest);
      for (const request of requestsIn(rest.subarray(0, whole))) {
        if (!this.answer(request, socket)) this.decide(request, socket);
      }
      rest = rest.subarray(whole);
    });
  }

  private decide({ op, key, owner, token }: Request, socket: net.Socket): void {
    if (op === "R") {
      const isHeld = this.held.get(key) === token;
      if (isHeld) this.held.delete(key);
      socket.write(frame(isHeld ? "R" : "N", [token], key));
      this.wake();
    } else if (this.held.has(key)) {
      socket.write(frame("T", [owner], key));
    } else {
      this.token += 1n;
      this.held.set(key, this.token);
      socket.write(frame("A", [this.token, owner], key));
    }
  }
}

/** Waits until the condition is true, for at most 6,000 polls. */
export async function until(condition: () => boolean): Promise<void> {
  for (let polls = 0; !condition(); polls += 1) {
    if (polls === 6000) throw new Error("the condition did not become true");
    await new Promise<void>((resolve) => setTimeout(resolve, 10));
  }
}

/** Returns the number of bytes at the start that are whole requests. */
function wholeFrames(bytes: Buffer): number {
  for (let start = 0; ; ) {
    const end = bytes.indexOf("\n", start + headBytes(bytes, start));
    if (end < 0) return start;
    start = end + 1;
  }
}
