/**
 * Reads files and variables as their authors see them, by the rules of the command line: see
 * docs/reference/INPUT.md. A token that the command line accepts must work here too.
 */

/** Spaces, control characters, and the invisible ones that come with pasted text. */
const BLANK = String.raw`\p{White_Space}\p{Cc}\u200b-\u200f\u2060\ufeff`;
const BLANK_ENDS = new RegExp(`^[${BLANK}]+|[${BLANK}]+$`, "gu");
const SEPARATOR = new RegExp(`[,;${BLANK}]`, "u");

/** The pairs of quotes that may surround a value. Word processors make the last two. */
const QUOTES = ['""', "''", "“”", "‘’"];
const QUOTE_ENDS = new RegExp(`^[${QUOTES.join("")}]+|[${QUOTES.join("")}]+$`, "g");

/** The length of the shortest line that looks generated. */
const GENERATED_BYTES_MIN = 16;

/** Hex or base64 behind a `#`. A generator that makes `#` would make other signs too. */
const COMMENTED_OUT_TOKEN = /^#[\w+/=-]{32,}$/;

const WORD = /^(\p{Alphabetic}\p{Lowercase}*|\p{Uppercase}*|\p{N}*)$/u;

type LineKind = "comment" | "probably_comment" | "secret";

/** Removes blank characters, and one pair of quotes, from both ends. */
export function clean(value: string): string {
  const text = trim(value);
  const isQuoted = text.length >= 2 && QUOTES.includes(`${text.at(0)}${text.at(-1)}`);
  return isQuoted ? trim(text.slice(1, -1)) : text;
}

export function parseBoolean(value: string): boolean {
  const keyword = clean(value).toLowerCase();
  if (["true", "1", "yes", "on"].includes(keyword)) return true;
  if (["false", "0", "no", "off"].includes(keyword)) return false;
  throw new RangeError("it must be true or false");
}

/** Splits a list at commas, semicolons and blanks. No entry is empty. */
export function parseList(value: string): string[] {
  const entries = value.split(SEPARATOR).map((entry) => entry.replace(QUOTE_ENDS, ""));
  return entries.filter((entry) => entry !== "");
}

/** Returns a file's text without a byte order mark and with `\n` as its line end, if it is UTF-8 or UTF-16. */
export function decodeText(file: Buffer): string | undefined {
  const text = decodeUtf16(file, "utf-16le") ?? decodeUtf16(file, "utf-16be") ?? decode(file, "utf-8");
  return text?.replace(/^\ufeff+/, "").replace(/\r\r\n|\r\n?/g, "\n");
}

/** Returns the first secret of a token file, or throws a `RangeError`. */
export function firstSecret(file: Buffer): Buffer {
  const text = decodeText(file);
  if (text === undefined && file.filter((byte) => byte === 0).length > file.length / 4) {
    throw new RangeError("the file is UTF-32 or broken UTF-16: save it as UTF-8");
  }
  // The rest is random bytes, or has a comment in an old encoding. Latin-1 keeps every byte as it is.
  const encoding = text === undefined ? "latin1" : "utf8";
  const lines = (text ?? file.toString(encoding)).split(/\r?\n|\r$/).map((line) => Buffer.from(line, encoding));
  const first = (kind: LineKind): Buffer | undefined => lines.find((line) => kindOf(line) === kind);
  // Unlike a server, a client falls back to a word such as `#Secret`, which released libraries accept.
  const line = first("secret") ?? first("probably_comment");
  if (!line) throw new RangeError("the file has no token: put one that begins with # in quotes");
  // They hide the `#` of a comment.
  if (text !== undefined && line.indexOf("\x1b[") >= 0) {
    throw new RangeError("the file has terminal colour codes: remove them");
  }
  const secret = decode(line, "utf-8");
  return secret === undefined ? line : Buffer.from(clean(secret));
}

function kindOf(bytes: Buffer): LineKind {
  const [utf8, latin1] = [decode(bytes, "utf-8"), bytes.toString("latin1")];
  // Text in an old encoding has no ASCII control characters, so these are random bytes.
  if (utf8 === undefined && /[^\t -~\x80-\xff]/.test(latin1)) return "secret";
  const line = trim(utf8 ?? latin1);
  // The second is the fence of a code block that was pasted from a chat.
  if (clean(line) === "" || line === "```") return "comment";
  const isMarked = /^(#|;|\/\/)/.test(line);
  if (isMarked && (/\p{White_Space}/u.test(line) || !/[\p{Alphabetic}\p{N}]/u.test(line))) return "comment";
  if (!line.startsWith("#")) return "secret";
  // People write `#` with one word behind it, and so do password generators.
  const isWords = line.split(/[#!_.,:/=-]/).every((word) => WORD.test(word) && isShort(word));
  return isShort(line) || isWords || COMMENTED_OUT_TOKEN.test(line) ? "probably_comment" : "secret";
}

function isShort(text: string): boolean {
  return Buffer.byteLength(text) < GENERATED_BYTES_MIN;
}

function trim(text: string): string {
  return text.replace(BLANK_ENDS, "");
}

/** Recognises UTF-16 by its byte order mark, or by ASCII with a zero byte beside each character. */
function decodeUtf16(bytes: Buffer, encoding: "utf-16le" | "utf-16be"): string | undefined {
  const text = decode(bytes, encoding);
  // UTF-32 can begin with the same mark, and then has a zero beside each character.
  if (text === undefined || text.includes("\0")) return undefined;
  return /^\ufeff|^\p{ASCII}+$/u.test(text) ? text : undefined;
}

function decode(bytes: Buffer, encoding: string): string | undefined {
  try {
    return new TextDecoder(encoding, { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}
