/**
 * The frames of the protocol: `[op: 1 byte][header][body]\n`. The header's length depends on the op.
 * It is binary and may hold a newline, so it is counted and not searched.
 */

const KEY_BYTES_MAX = 128;

/** The longest frame in bytes, without its newline. */
const FRAME_BYTES_MAX = 192;

const NEWLINE = 0x0a;

/** The length of the header of each of a server's ops. */
const HEADER_BYTES = new Map([
  ["A", 16],
  ["T", 8],
  ["B", 8],
  ["R", 8],
  ["N", 8],
  ["M", 0],
  ["L", 0],
  ["E", 0],
]);

/** A server's frame. */
export type Reply =
  | { readonly op: "A"; readonly token: bigint; readonly owner: bigint; readonly key: string }
  | { readonly op: "T" | "B"; readonly owner: bigint; readonly key: string }
  | { readonly op: "R" | "N"; readonly token: bigint; readonly key: string }
  | { readonly op: "M" | "L"; readonly address: string }
  | { readonly op: "E"; readonly reason: string };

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

/** Returns the frame that asks for a lock. `wait` and `lease` are in seconds. */
export function acquireFrame(wait: number, lease: number, owner: bigint, key: string): Buffer {
  const frame = Buffer.allocUnsafe(12 + Buffer.byteLength(key));
  frame.write("A", 0);
  frame[1] = wait;
  frame[2] = lease;
  frame.writeBigUInt64BE(owner, 3);
  frame.write(key, 11);
  frame[frame.length - 1] = NEWLINE;
  return frame;
}

/** Returns the frame that releases a grant. */
export function releaseFrame(token: bigint, key: string): Buffer {
  const frame = Buffer.allocUnsafe(10 + Buffer.byteLength(key));
  frame.write("R", 0);
  frame.writeBigUInt64BE(token, 1);
  frame.write(key, 9);
  frame[frame.length - 1] = NEWLINE;
  return frame;
}

/** Takes a server's bytes in pieces and returns the frames in them. */
export class ReplyDecoder {
  private rest = Buffer.alloc(0);

  /** Yields each frame that is complete. Throws {@link MalformedFrame} at the first malformed one. */
  *decode(piece: Buffer): Generator<Reply> {
    const bytes = this.rest.length > 0 ? Buffer.concat([this.rest, piece]) : piece;
    let start = 0;
    for (;;) {
      while (bytes[start] === NEWLINE) start += 1; // A keep-alive.
      const end = frameEnd(bytes, start);
      if (end === undefined) break;
      yield parse(bytes, start, end);
      start = end + 1;
    }
    this.rest = Buffer.from(bytes.subarray(start));
  }
}

/** Returns the place of the newline behind the frame at `start`, if that has arrived. */
function frameEnd(bytes: Buffer, start: number): number | undefined {
  if (start >= bytes.length) return undefined;
  const op = String.fromCharCode(bytes[start] ?? 0);
  const header = HEADER_BYTES.get(op);
  if (header === undefined) throw new MalformedFrame(`unknown op ${JSON.stringify(op)}`);
  const end = bytes.indexOf(NEWLINE, start + 1 + header);
  if ((end < 0 ? bytes.length : end) - start > FRAME_BYTES_MAX) {
    throw new MalformedFrame("a frame is too long");
  }
  return end < 0 ? undefined : end;
}

function parse(bytes: Buffer, start: number, end: number): Reply {
  const op = String.fromCharCode(bytes[start] ?? 0) as Reply["op"];
  const body = (header: number) => text(bytes.subarray(start + 1 + header, end));
  switch (op) {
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
