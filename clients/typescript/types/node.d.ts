/**
 * The part of Node's interface that this package uses. With it, compiling needs no other package than
 * TypeScript itself.
 */

interface Buffer extends Uint8Array {
  readBigUInt64BE(offset: number): bigint;
  writeBigUInt64BE(value: bigint, offset: number): number;
  readUInt16BE(offset: number): number;
  readUInt32BE(offset: number): number;
  writeUInt16BE(value: number, offset: number): number;
  writeUInt32BE(value: number, offset: number): number;
  write(text: string, offset: number): number;
  indexOf(value: string | number, start?: number): number;
  subarray(start?: number, end?: number): Buffer;
  toString(encoding?: string, start?: number, end?: number): string;
}

declare const Buffer: {
  alloc(size: number): Buffer;
  allocUnsafe(size: number): Buffer;
  byteLength(text: string): number;
  compare(one: Uint8Array, other: Uint8Array): number;
  concat(list: readonly Uint8Array[]): Buffer;
  from(data: string | Uint8Array | readonly number[], encoding?: string): Buffer;
};

declare const process: {
  readonly platform: string;
  readonly pid: number;
  readonly execPath: string;
  readonly argv: readonly string[];
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly stdin: unknown;
  readonly stdout: { write(text: string): boolean };
  emitWarning(message: string): void;
  exit(code?: number): never;
};

declare module "node:os" {
  export function hostname(): string;
  export function uptime(): number;
}

declare module "node:path" {
  export function resolve(path: string): string;
}

declare module "node:v8" {
  export function setFlagsFromString(flags: string): void;
}

declare module "node:vm" {
  export function runInNewContext(code: string): unknown;
}

declare module "node:util" {
  export function debuglog(section: string): (format: string, ...values: unknown[]) => void;
  export function inspect(value: unknown, options?: object): string;
}

declare module "node:timers" {
  export interface Timeout {
    unref(): this;
  }
  export function setTimeout(callback: () => void, ms: number): Timeout;
  export function clearTimeout(timer: Timeout): void;
}

declare module "node:crypto" {
  export interface Hash {
    update(data: string | Uint8Array): this;
    digest(encoding: "base64url"): string;
  }
  export class X509Certificate {
    constructor(certificate: string | Uint8Array);
    checkIP(address: string): string | undefined;
  }
  export function randomFillSync(bytes: Uint8Array): Uint8Array;
  export function createHash(algorithm: "sha256"): Hash;
}

declare module "node:dns" {
  export const ADDRCONFIG: number;
  export function lookup(
    host: string,
    options: { readonly all: boolean; readonly family: number; readonly hints: number },
    callback: (error: Error | null, found: string | readonly { readonly address: string }[]) => void,
  ): void;
}

declare module "node:net" {
  export interface Socket {
    on(event: "data", listener: (bytes: Buffer) => void): this;
    on(event: "error", listener: (error: Error) => void): this;
    on(event: "end" | "close", listener: () => void): this;
    once(event: "connect" | "secureConnect", listener: () => void): this;
    off(event: "data", listener: (bytes: Buffer) => void): this;
    write(data: string | Uint8Array, callback?: (error?: Error | null) => void): boolean;
    /** The name that the client sent, on the server's end of a TLS connection. */
    readonly servername?: string | false;
    pipe(target: Socket): Socket;
    end(): this;
    pause(): this;
    resume(): this;
    destroy(): this;
    resetAndDestroy(): this;
    unref(): this;
    setNoDelay(on: boolean): this;
    setKeepAlive(on: boolean, afterMs: number): this;
  }
  export interface Server {
    listen(port: number, host: string, callback: () => void): this;
    address(): { readonly port: number };
    close(callback?: () => void): this;
  }
  export function isIP(host: string): number;
  export function connect(options: {
    readonly host: string;
    readonly port: number;
  }): Socket;
  export function createServer(connected: (socket: Socket) => void): Server;
}

declare module "node:tls" {
  import type { Server, Socket } from "node:net";
  export function connect(options: {
    readonly host: string;
    readonly socket: Socket;
    readonly allowPartialTrustChain: boolean;
    readonly ca?: string;
    readonly cert?: string;
    readonly key?: string;
    readonly servername?: string;
    readonly checkServerIdentity?: typeof checkServerIdentity;
  }): Socket;
  export interface PeerCertificate {
    readonly raw: Buffer;
  }
  export function checkServerIdentity(
    name: string,
    certificate: PeerCertificate,
  ): (Error & { readonly code?: string }) | undefined;
  export const rootCertificates: readonly string[];
  export function createSecureContext(options: object): unknown;
  export function createServer(
    options: { readonly cert: string; readonly key: string },
    connected: (socket: Socket) => void,
  ): Server;
}

declare module "node:fs" {
  export function readFileSync(path: string | URL, encoding: "utf8"): string;
  export function readFileSync(path: string): Buffer;
  export function createReadStream(path: string): import("node:stream").Readable & { readonly closed: boolean };
  export function createWriteStream(path: string): import("node:stream").Writable & { readonly closed: boolean };
  export function statSync(path: string): { isFile(): boolean };
  export function writeFileSync(path: string, data: string | Uint8Array): void;
}

declare module "node:child_process" {
  export function spawn(
    file: string,
    words: readonly string[],
    options: { readonly env: object; readonly stdio: "ignore" },
  ): { kill(signal: string): void };
  export function execFile(
    file: string,
    words: readonly string[],
    options: { readonly timeout: number },
    ended: (error: Error | null) => void,
  ): void;
}

declare module "node:stream" {
  export class Writable {
    constructor(options?: object);
    readonly destroyed: boolean;
    readonly writableFinished: boolean;
    write(data: string): boolean;
    end(data?: string): this;
  }
  export class PassThrough extends Writable {
    pipe<T extends Writable>(target: T): T;
  }
  export class Readable {
    static from(values: Iterable<unknown>): Readable;
    static toWeb(stream: Readable | PassThrough): ReadableStream;
    pipe<T extends Writable>(target: T): T;
    destroy(): unknown;
  }
}

declare module "node:http" {
  export class IncomingMessage {
    constructor(socket: unknown);
  }
  export class ServerResponse {
    constructor(request: IncomingMessage);
    end(data: string): this;
  }
}

declare module "node:url" {
  export function fileURLToPath(url: URL): string;
}

declare module "node:readline" {
  export function createInterface(options: { readonly input: unknown }): AsyncIterable<string>;
}

declare module "node:assert/strict" {
  interface Assert {
    (value: unknown, message?: string): asserts value;
    equal<T>(actual: unknown, expected: T, message?: string): asserts actual is T;
    deepEqual<T>(actual: unknown, expected: T, message?: string): asserts actual is T;
    throws(run: () => unknown, expected?: unknown): void;
    rejects(promise: Promise<unknown>, expected?: unknown): Promise<void>;
    fail(message?: string): never;
  }
  const assert: Assert;
  export default assert;
}

declare module "node:test" {
  export default function test(name: string, run: () => void | Promise<void>): Promise<void>;
  export default function test(name: string, options: { skip: boolean }, run: () => Promise<void>): Promise<void>;
}
