/** The settings of a client: their checks, and the environment variables of the command line. */

import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { createSecureContext } from "node:tls";

import type { Logger } from "../logger.js";
import { clean, decodeText, firstToken, parseBoolean, parseList } from "./input.js";
import { type Shape, checkShape, refuseNull } from "./shape.js";

/** The maximum number of configured addresses. */
const ADDRESSES_MAX = 16;

/** The addresses of `ticketing dev`. */
const DEV_ADDRESSES = "127.0.0.1:5225,127.0.0.1:5226,127.0.0.1:5227";

/** The settings of TLS, all in PEM. A certificate of one's own is for proxies that ask for it. */
export interface TlsOptions {
  /** The authorities to trust instead of those that Node.js comes with. */
  readonly ca?: string;
  readonly cert?: string;
  readonly key?: string;
}

export interface ClientOptions {
  /**
   * The addresses of all nodes: 1 to 16, each as `host:port` and spelled as in the cluster's own
   * configuration. No other address is dialled without `followLeader`. If there are several and one turns out to be a
   * single server, its acquires are rejected with a `RangeError`.
   */
  readonly addresses: readonly string[];
  /** The secret that clients and servers share, byte for byte. It is empty unless set. */
  readonly authToken?: string | Uint8Array;
  /**
   * A file with the token, which is read again after a refusal. As on the command line, the first token counts,
   * without comments, quotes and surrounding whitespace. An `authToken` that differs from it wins.
   */
  readonly tokenFile?: string;
  /** Turns TLS on with the authorities in this PEM file, which is read again after a failed check. */
  readonly caFile?: string;
  /** Turns TLS on. `{}` trusts the authorities that Node.js comes with. */
  readonly tls?: TlsOptions;
  /**
   * Lets the client dial a leader that a node names, so one address is enough. That is the default if it
   * verifies the nodes by TLS; without TLS, an attacker on the path could decide where it connects.
   */
  readonly followLeader?: boolean;
  /** Without one, warnings go to `process.emitWarning`, and `NODE_DEBUG=ticketing` prints the connections. */
  readonly logger?: Logger;
}

/** The variables of a process, like `process.env`. */
export type Environment = Readonly<Record<string, string | undefined>>;

const SHAPE: Shape<ClientOptions> = {
  addresses: "other",
  authToken: "other",
  tokenFile: "string",
  tls: "object",
  caFile: "string",
  followLeader: "boolean",
  logger: "logger",
};

/** The auth token and the trusted authorities for the next dial. They can be read again after a rotation. */
export class Credentials {
  authToken: string | Uint8Array;
  tls: TlsOptions | undefined;
  /** The files to read again. Each is set only if the value in use came from it. */
  private readonly tokenFile: string | undefined;
  private readonly caFile: string | undefined;

  constructor({ authToken, tls, tokenFile, caFile }: ClientOptions) {
    const token = tokenFile ? withErrorPrefix("tokenFile", () => readToken(tokenFile)) : undefined;
    const ca = caFile ? withErrorPrefix("caFile", () => readAuthorities(caFile)) : undefined;
    this.authToken = authToken || (token ?? "");
    this.tls = ca ? { ...tls, ca: tls?.ca || ca } : tls;
    // A program may override a value of `optionsFromEnv`, and that file must then not replace it later. The paths are
    // made absolute, because the program may change its directory.
    if (tokenFile && token && isEqual(token, this.authToken)) this.tokenFile = resolve(tokenFile);
    if (caFile && ca === this.tls?.ca) this.caFile = resolve(caFile);
  }

  /** True if TLS makes each node prove its name, so that it is safe to dial an address that a node announces. */
  get areNodesVerified(): boolean {
    const { rejectUnauthorized, checkServerIdentity } = (this.tls ?? {}) as Record<string, unknown>;
    const isOff = rejectUnauthorized === false || process.env.NODE_TLS_REJECT_UNAUTHORIZED === "0";
    return Boolean(this.tls) && !isOff && !checkServerIdentity;
  }

  /** Reads the files again, and returns whether a value has changed. An unreadable or empty file keeps its value. */
  reread(): boolean {
    const { authToken, tls } = this;
    this.authToken = readIfFile(this.tokenFile, readToken) ?? authToken;
    const ca = readIfFile(this.caFile, readAuthorities);
    if (ca && ca !== tls?.ca) this.tls = { ...tls, ca };
    return this.tls !== tls || !isEqual(this.authToken, authToken);
  }
}

/**
 * Throws a `RangeError` for an invalid setting. Later it would throw in an event handler, where no
 * caller can catch it and the process ends.
 */
export function checkOptions(options: ClientOptions): void {
  checkShape(options, SHAPE);
  refuseNull("logger", options.logger);
  const { addresses, authToken = "", tls } = options;
  const count = typeof addresses === "string" ? 0 : new Set(addresses).size;
  if (count < 1 || count > ADDRESSES_MAX) {
    throw new RangeError(`a list of 1 to ${ADDRESSES_MAX} addresses is needed`);
  }
  for (const address of addresses) checkAddress(address);
  if (typeof authToken !== "string" && !ArrayBuffer.isView(authToken)) {
    throw new RangeError(`authToken must be a string or bytes, not ${typeof authToken}`);
  }
  // With TLS, following is normally the default, and a `null` would silently turn it off.
  if (tls || options.caFile) refuseNull("followLeader", options.followLeader);
  // Node.js accepts more options than the type lists, and ignores unknown ones. With `caFile` in the wrong place, it
  // would silently trust its own authorities.
  const misplaced = Object.keys(tls ?? {}).find((name) => /^ca_?file$/i.test(name));
  if (misplaced) throw new RangeError(`unknown option "tls.${misplaced}": set caFile beside tls`);
  if (tls) withErrorPrefix("tls is invalid", () => checkTls(tls));
}

/**
 * Returns whether a single server among these addresses is an error, because single servers share no locks. The default
 * list is exempt, so that it also works with one local server.
 */
export function needsCluster(distinct: readonly string[]): boolean {
  return distinct.length > 1 && [...distinct].sort().join() !== DEV_ADDRESSES;
}

export function isAddress(address: string): boolean {
  const port = Number(/^[^/]+:(\d{1,5})$/.exec(address)?.[1]);
  return typeof address === "string" && port >= 1 && port <= 65_535;
}

/**
 * Reads the variables that the command line reads: `TICKETING_ADDRS`, `TICKETING_AUTH_TOKEN` or
 * `TICKETING_AUTH_TOKEN_FILE`, `TICKETING_CA` and `TICKETING_FOLLOW`. An empty variable counts as not
 * set, and quotes and whitespace around a value other than a path are removed. The default addresses are
 * those of `ticketing dev`. A bad value throws a `RangeError`. Printing the result does not show the token.
 */
export function optionsFromEnv(env: Environment = process.env): ClientOptions {
  const read = <T>(name: string, parse: (value: string) => T): T | undefined => {
    const value = env[name];
    return value ? withErrorPrefix(`${name} is ${JSON.stringify(value)}`, () => parse(value)) : undefined;
  };
  const token = clean(env.TICKETING_AUTH_TOKEN ?? "");
  const tokenInFile = read("TICKETING_AUTH_TOKEN_FILE", (path) => {
    if (token) throw new RangeError("TICKETING_AUTH_TOKEN is set too: give one of them");
    return readToken(path);
  });
  const tls = read("TICKETING_CA", (path) => ({ ca: readAuthorities(path) }));
  // Pass the paths on for reading again, but only those of regular files.
  const [tokenFile, caFile] = [env.TICKETING_AUTH_TOKEN_FILE, env.TICKETING_CA].map((path) => readIfFile(path, String));
  const followLeader = read("TICKETING_FOLLOW", parseBoolean);
  return {
    addresses: read("TICKETING_ADDRS", parseAddresses) ?? parseAddresses(DEV_ADDRESSES),
    authToken: tokenInFile || token ? hidden(Buffer.from(tokenInFile ?? token)) : "",
    ...(followLeader !== undefined && { followLeader }),
    ...(tls && { tls }),
    ...(tokenFile && { tokenFile }),
    ...(caFile && { caFile }),
  };
}

/** Keeps a token out of `console.log` and JSON, also after its options were spread into others. */
function hidden(token: Buffer): Uint8Array {
  const mask = { value: () => "[hidden]" };
  return Object.defineProperties(token, { toJSON: mask, [Symbol.for("nodejs.util.inspect.custom")]: mask });
}

function checkAddress(address: string): string {
  if (isAddress(address)) return address;
  throw new RangeError(`not an address of the form host:port: ${JSON.stringify(address)}`);
}

/** Throws if Node.js cannot use these settings. */
function checkTls(tls: TlsOptions): void {
  createSecureContext({ ...tls });
  // Node.js ignores authorities that it cannot parse, and then trusts no server.
  for (const pem of [tls.ca || []].flat()) new X509Certificate(pem);
}

function parseAddresses(list: string): string[] {
  const addresses = parseList(list);
  if (addresses.length === 0) throw new RangeError("it has no address");
  return addresses.map(checkAddress);
}

/** Returns what `read` makes of a regular file, or nothing if that fails. A pipe can be read only once. */
function readIfFile<T>(path: string | undefined, read: (path: string) => T): T | undefined {
  try {
    return path && statSync(path).isFile() ? read(path) : undefined;
  } catch {
    return undefined;
  }
}

function isEqual(one: string | Uint8Array, other: string | Uint8Array): boolean {
  return Buffer.compare(Buffer.from(one), Buffer.from(other)) === 0;
}

function readAuthorities(path: string): string {
  const file = readFileSync(path);
  // The text around the certificates may be in any encoding.
  const ca = decodeText(file) ?? file.toString("utf8");
  if (ca === "") throw new RangeError("the file has no certificate");
  checkTls({ ca });
  return ca;
}

function readToken(path: string): Uint8Array {
  return firstToken(readFileSync(path));
}

/** Runs `step`, and puts `subject` before the message of what it throws. */
function withErrorPrefix<T>(subject: string, step: () => T): T {
  try {
    return step();
  } catch (cause) {
    throw new RangeError(`${subject}: ${(cause as Error).message}`, { cause });
  }
}
