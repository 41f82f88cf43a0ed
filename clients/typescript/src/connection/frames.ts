/**
 * The codec: encodes requests and decodes replies, as docs/reference/PROTOCOL.md specifies them.
 *
 * A frame is `[op: 1 byte][header][body]\n`. The op is a letter, and fixes the length of the header. The header is
 * binary and may contain a newline, so the search for the frame's end starts after it. Most requests have an owner,
 * which is an id that the reply repeats. Attributes are frames of their own, and precede the frame that they belong to.
 *
 * A claim is the random secret of one acquire call, which the server stores with its grant. A sticky lock belongs to a
 * name, and outlives its process. A run is one execution of a job of `once`.
 */

import type { AcquireRequest, Attributes, Command, Holder } from "../backend.js";
import { CAUSES, type Cause } from "../errors.js";

const KEY_BYTES_MAX = 128;
export const LABEL_BYTES_MAX = 128;

export const STICKY_SECONDS_MAX = 366 * 86_400;

/** The lease without an end, in a request. */
export const FOREVER = 2 ** 32 - 1;
/** The time that is left of such a lease, in a reply. */
const NO_END = 2n ** 64n - 1n;

/** The token that makes an `s` an acquire or a look-up by name. No grant has it. */
const BY_NAME = 2n ** 64n - 1n;

/** The longest wait in a frame. */
export const WAIT_SECONDS_MAX = 255;

/** The maximum number of holders of a key. As a limit it stands for a shared lock. */
export const HOLDERS_MAX = 1024;

/** The protocol level that this client speaks. It treats a server that offers less as one of level 1. */
export const LEVEL = 4;

/** A release of token 0 with this key asks for the server's level. */
export const HELLO_KEY = "\0level2";

/** Shows the server that a client with a queued acquire is alive. */
export const PING = Buffer.from("p\n");

/** Every server ignores it. */
export const KEEP_ALIVE = Buffer.from("\n");

/** The maximum size of a frame without its newline: at level 1, and for the frames that later levels added. */
const FRAME_BYTES_MAX = 192;
const LONG_FRAME_BYTES_MAX = 512;

/** The maximum size of all attributes of one frame. */
const ATTRIBUTES_BYTES_MAX = 1024;

const NEWLINE = 0x0a;

/** The length of the header of each of a server's ops. */
const HEADER_BYTES = new Map([
  ["A", 16], // A grant, at level 1.
  ["T", 8], // A timeout.
  ["B", 8], // Busy, at level 1.
  ["R", 8], // Released.
  ["N", 8], // Not released, because the token is not current.
  ["M", 0], // A refusal of the session, with the leader's address.
  ["L", 0], // An announcement of the leader.
  ["E", 0], // An error, which ends the session.
  ["H", 1], // The level on offer.
  ["g", 20], // A grant.
  ["b", 9], // A refusal of one request, with its cause.
  ["k", 12], // Renewed.
  ["d", 9], // Withdrawn, or released by claim or by name.
  ["h", 18], // The holders of a key. One `e` follows for each.
  ["e", 8], // One holder.
  ["S", 25], // The name holds the sticky lock.
  ["U", 10], // The step of a run is done.
  ["+", 0], // An attribute of the next frame.
]);

/** Any reply, including the two of level 1 that level1.ts translates. */
export type WireReply =
  | (Addressed & { readonly op: "A"; readonly token: bigint })
  | (Addressed & { readonly op: "B" })
  | Reply;

/** A reply that a session handles. */
export type Reply =
  | (Addressed & { readonly op: "T" })
  | { readonly op: "R" | "N"; readonly token: bigint; readonly key: string }
  | { readonly op: "M" | "L"; readonly address: string }
  | { readonly op: "E"; readonly reason: string }
  | { readonly op: "H"; readonly level: number }
  | (Addressed & { readonly op: "g"; readonly token: bigint; readonly waitedMs: number })
  | QueryReply;

/** The reply to a renewal, a withdrawal, a poll or a command. An acquire can get a refusal (`b`) too. */
export type QueryReply =
  | (Addressed & { readonly op: "b"; readonly cause: Cause | undefined })
  | (Addressed & { readonly op: "k"; readonly leaseMs: number })
  | (Addressed & { readonly op: "d"; readonly isReleased: boolean })
  | (Addressed & { readonly op: "S"; readonly token: bigint; readonly leftMs: number; readonly isDurable: boolean })
  | (Addressed & { readonly op: "U"; readonly label: string | undefined; readonly isDurable: boolean })
  | HoldersReply;

type HoldersReply = Addressed & { readonly op: "h"; readonly version: bigint; readonly holders: Holder[] };

/** The fields by which a reply is matched to its request. */
interface Addressed {
  readonly owner: bigint;
  readonly key: string;
  readonly attributes?: Attributes;
}

/** The bytes are malformed, whatever follows. */
export class MalformedFrame extends Error {}

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Returns why `key` is not a lock's name, or nothing if it is one. */
export function keyFault(key: string): string | undefined {
  if (typeof key !== "string") return `a key is a string, not ${typeof key}`;
  // A carriage return is nearly always left over from the end of a line.
  if (/[ \n\r]/.test(key)) return "a key must not contain a space or a line end";
  if (/[\ud800-\udfff]/u.test(key)) return "a key must be well-formed text";
  const bytes = Buffer.byteLength(key);
  return bytes >= 1 && bytes <= KEY_BYTES_MAX
    ? undefined
    : `a key has 1 to ${KEY_BYTES_MAX} bytes, not ${bytes}`;
}

/** Returns why `label` is not a label, or nothing if it is one. */
export function labelFault(label: string): string | undefined {
  if (typeof label !== "string") return `a label is a string, not ${typeof label}`;
  if (/[\n\ud800-\udfff]/u.test(label)) return "a label must be well-formed text without a newline";
  const bytes = Buffer.byteLength(label);
  return bytes <= LABEL_BYTES_MAX ? undefined : `a label has at most ${LABEL_BYTES_MAX} bytes, not ${bytes}`;
}

/** Returns the value of an attribute, or nothing if it is missing or not a number. */
export function numberOf(value: string | undefined): number | undefined {
  return value !== undefined && /^\d+$/.test(value) ? Number(value) : undefined;
}

/** Puts attributes before a frame. */
export function withAttributes(frame: Buffer, attributes: Attributes | undefined): Buffer {
  if (!attributes) return frame;
  const lines = Object.entries(attributes).map(([name, value]) => `+${name}${value && ` ${value}`}\n`);
  return Buffer.concat([Buffer.from(lines.join("")), frame]);
}

/** Returns the frame that releases a grant by its token. */
export function releaseFrame(token: bigint, key: string): Buffer {
  const frame = emptyFrame("R", 8, key);
  frame.writeBigUInt64BE(token, 1);
  return frame;
}

/** Returns the frame that asks for a lock under a claim, waiting `wait` seconds. It is an `n` for a sticky lock. */
export function claimedFrame(
  wait: number,
  owner: bigint,
  claim: Uint8Array,
  attempt: number,
  { key, holder, label, leaseSeconds, limit }: AcquireRequest,
): Buffer {
  const frame = emptyFrame(holder ? "n" : "a", 32, key + (holder ? ` ${holder}` : "") + (label && ` ${label}`));
  frame[1] = wait;
  frame[2] = leaseSeconds;
  frame.writeBigUInt64BE(owner, 3);
  frame.writeUInt16BE(limit, 11);
  frame.set(claim, 13);
  frame.writeUInt32BE(attempt, 29);
  return frame;
}

/** Returns the frame that renews a grant for `lease` seconds. */
export function renewFrame(lease: number, owner: bigint, token: bigint, claim: Uint8Array, key: string): Buffer {
  const frame = emptyFrame("r", 33, key);
  frame[1] = lease;
  frame.writeBigUInt64BE(owner, 2);
  frame.writeBigUInt64BE(token, 10);
  frame.set(claim, 18);
  return frame;
}

/** Returns the frame that ends a claim's grant with this token, or with 0 whatever it holds or waits for. */
export function withdrawFrame(owner: bigint, token: bigint, claim: Uint8Array, key: string): Buffer {
  const frame = emptyFrame("w", 32, key);
  frame.writeBigUInt64BE(owner, 1);
  frame.writeBigUInt64BE(token, 9);
  frame.set(claim, 17);
  return frame;
}

/** Returns the frame that waits up to `wait` seconds for the holders of a key to differ from `version`. */
export function watchFrame(wait: number, owner: bigint, version: bigint, key: string): Buffer {
  const frame = emptyFrame("o", 17, key);
  frame[1] = wait;
  frame.writeBigUInt64BE(owner, 2);
  frame.writeBigUInt64BE(version, 10);
  return frame;
}

/** Returns the frame that extends a sticky lock (`s`), releases one (`x`), or takes a step of a run (`u`). */
export function commandFrame(owner: bigint, command: Command): Buffer {
  const { op, key, name, label, limit, step = 0, seconds = 0, token = 0n, claim = new Uint8Array(16) } = command;
  // The header is: step (only `u`), seconds (not `x`), owner, token, claim (not `x`).
  const ownerAt = { x: 1, s: 5, u: 6 }[op];
  const body = label === undefined ? `${key} ${name}` : `${key} ${name} ${label}`;
  // From `ownerAt` on come the owner (8 bytes), the token (8) and the claim (16). `ownerAt` counts the op's byte and
  // the header does not, so the header has `ownerAt - 1 + 32` bytes.
  const frame = emptyFrame(op, op === "x" ? 16 : ownerAt + 31, body);
  frame.writeBigUInt64BE(owner, ownerAt);
  frame.writeBigUInt64BE(limit === undefined ? token : BY_NAME, ownerAt + 8);
  if (op === "x") return frame;
  if (op === "u") frame[1] = step;
  frame.writeUInt32BE(seconds, ownerAt - 4);
  frame.set(claim, ownerAt + 16);
  // An acquire by name has no claim, and puts its limit into the last two bytes of that field.
  if (limit !== undefined) frame.writeUInt16BE(limit, ownerAt + 30);
  return frame;
}

/**
 * Returns the frame that asks for the token of a name's grant. The token `BY_NAME` and a claim whose bytes are all 0xff
 * make an `s` such a look-up. The server ignores its `seconds`, but refuses 0.
 */
export function lookUpFrame(owner: bigint, key: string, name: string): Buffer {
  return commandFrame(owner, { op: "s", key, name, seconds: 1, token: BY_NAME, claim: new Uint8Array(16).fill(0xff) });
}

/** Returns a frame with its op, body and newline. The caller must fill the whole header, which is uninitialized. */
export function emptyFrame(op: string, headerBytes: number, body: string): Buffer {
  const frame = Buffer.allocUnsafe(2 + headerBytes + Buffer.byteLength(body));
  frame.write(op, 0);
  frame.write(body, 1 + headerBytes);
  frame[frame.length - 1] = NEWLINE;
  return frame;
}

/** Takes a server's bytes in pieces and returns the frames in them. */
export class ReplyDecoder {
  /** The start of a frame whose end has not arrived yet. */
  private rest = Buffer.alloc(0);
  /** An `h` whose holders have not all arrived, and their number. */
  private list: { readonly reply: HoldersReply; readonly count: number } | undefined;
  /** The attributes of the next frame, and their size. */
  private attributes: { readonly values: Record<string, string>; bytes: number } | undefined;

  /** Yields each frame that is complete. Throws {@link MalformedFrame} at the first malformed one. */
  *decode(piece: Buffer): Generator<WireReply> {
    const bytes = this.rest.length > 0 ? Buffer.concat([this.rest, piece]) : piece;
    let start = 0;
    for (;;) {
      while (!this.list && !this.attributes && bytes[start] === NEWLINE) start += 1; // A keep-alive.
      const end = frameEnd(bytes, start);
      if (end === undefined) break;
      const reply = this.take(bytes, start, end);
      if (reply) yield reply;
      start = end + 1;
    }
    this.rest = Buffer.from(bytes.subarray(start));
  }

  /**
   * Consumes one frame, and returns the reply that it completes. There is none after an attribute, or while a list of
   * holders is incomplete.
   */
  private take(bytes: Buffer, start: number, end: number): WireReply | undefined {
    // A holder is the only valid frame while a list is incomplete, and is invalid at any other time.
    if ((bytes[start] === "e".charCodeAt(0)) !== (this.list !== undefined)) {
      throw new MalformedFrame("a list of holders has another length than it says");
    }
    if (bytes[start] === "+".charCodeAt(0)) {
      const [name = "", ...words] = text(bytes.subarray(start + 1, end)).split(" ");
      this.attributes ??= { values: {}, bytes: 0 };
      this.attributes.values[name] = words.join(" ");
      this.attributes.bytes += end + 1 - start;
      if (this.attributes.bytes > ATTRIBUTES_BYTES_MAX) throw new MalformedFrame("the attributes are too long");
      return undefined;
    }
    if (this.list) {
      const label = text(bytes.subarray(start + 9, end));
      this.list.reply.holders.push({ token: bytes.readBigUInt64BE(start + 1), label });
    } else {
      const reply = parse(bytes, start, end);
      if (this.attributes) Object.assign(reply, { attributes: this.attributes.values });
      this.attributes = undefined;
      if (reply.op !== "h") return reply;
      this.list = { reply, count: bytes.readUInt16BE(start + 17) };
      if (this.list.count > HOLDERS_MAX) throw new MalformedFrame("too many holders");
    }
    const { reply, count } = this.list;
    if (reply.holders.length < count) return undefined;
    this.list = undefined;
    return reply;
  }
}

/** Returns the index of the newline that ends the frame at `start`, if that has arrived. */
function frameEnd(bytes: Buffer, start: number): number | undefined {
  if (start >= bytes.length) return undefined;
  const op = String.fromCharCode(bytes[start] ?? 0);
  const header = HEADER_BYTES.get(op);
  if (header === undefined) throw new MalformedFrame(`unknown op ${JSON.stringify(op)}`);
  const end = bytes.indexOf(NEWLINE, start + 1 + header);
  // Of the frames that later levels added, those in lower case, `U` and attributes may exceed the limit of level 1.
  const bytesMax = op >= "a" || op === "U" || op === "+" ? LONG_FRAME_BYTES_MAX : FRAME_BYTES_MAX;
  if ((end < 0 ? bytes.length : end) - start > bytesMax) {
    throw new MalformedFrame("a frame is too long");
  }
  return end < 0 ? undefined : end;
}

/** Decodes one whole frame, other than an attribute or a holder. */
function parse(bytes: Buffer, start: number, end: number): WireReply {
  const op = String.fromCharCode(bytes[start] ?? 0) as WireReply["op"];
  const body = (header: number) => text(bytes.subarray(start + 1 + header, end));
  const addressed = (header: number) => ({
    owner: bytes.readBigUInt64BE(start + 1),
    key: checkedKey(body(header)),
  });
  switch (op) {
    case "H": {
      const level = bytes[start + 1];
      if (!level || body(1) !== "") throw new MalformedFrame("an invalid level");
      return { op, level };
    }
    case "g": {
      const [token, owner] = [bytes.readBigUInt64BE(start + 1), bytes.readBigUInt64BE(start + 9)];
      if (token === 0n) throw new MalformedFrame("a grant without a token");
      return { op, token, owner, waitedMs: bytes.readUInt32BE(start + 17), key: checkedKey(body(20)) };
    }
    case "b": {
      const cause = CAUSES[(bytes[start + 9] ?? 0) - 1];
      if (!cause) throw new MalformedFrame("an unknown cause");
      return { op, ...addressed(9), cause };
    }
    case "k":
      return { op, ...addressed(12), leaseMs: bytes.readUInt32BE(start + 9) };
    case "d":
      return { op, ...addressed(9), isReleased: bytes[start + 9] === 1 };
    case "h":
      return { op, ...addressed(18), version: bytes.readBigUInt64BE(start + 9), holders: [] };
    case "S": {
      const [token, left] = [bytes.readBigUInt64BE(start + 9), bytes.readBigUInt64BE(start + 17)];
      const leftMs = left === NO_END ? Infinity : Number(left);
      return { op, ...addressed(25), token, leftMs, isDurable: bytes[start + 25] === 1 };
    }
    case "U": {
      const [key = "", ...words] = body(10).split(" ");
      const label = bytes[start + 9] === 1 ? words.join(" ") : undefined;
      return { op, owner: bytes.readBigUInt64BE(start + 1), key, label, isDurable: bytes[start + 10] === 1 };
    }
    case "A": {
      const token = bytes.readBigUInt64BE(start + 1);
      if (token === 0n) throw new MalformedFrame("a grant without a token");
      return { op, token, owner: bytes.readBigUInt64BE(start + 9), key: checkedKey(body(16)) };
    }
    case "T":
    case "B":
      return { op, owner: bytes.readBigUInt64BE(start + 1), key: checkedKey(body(8)) };
    case "R":
    case "N":
      return { op, token: bytes.readBigUInt64BE(start + 1), key: checkedKey(body(8)) };
    case "M":
    case "L": {
      const address = body(0);
      if (address === "") throw new MalformedFrame("an empty address");
      return { op, address };
    }
    case "E": {
      const reason = body(0);
      if (!/^[ -~]+$/.test(reason)) throw new MalformedFrame("an unreadable reason");
      return { op, reason };
    }
  }
}

function text(bytes: Buffer): string {
  try {
    return utf8.decode(bytes);
  } catch {
    throw new MalformedFrame("text that is not UTF-8");
  }
}

function checkedKey(key: string): string {
  if (key === "" || key.includes(" ") || Buffer.byteLength(key) > KEY_BYTES_MAX) {
    throw new MalformedFrame("an invalid key");
  }
  return key;
}
