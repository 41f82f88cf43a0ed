/**
 * Parses token files and environment variables by the rules of the command line: see docs/reference/INPUT.md. Those
 * rules ignore what editors and pasting add, such as quotes and invisible characters. A token that the command line
 * accepts must work here too.
 */

/** Spaces, control characters, and the invisible ones that come with pasted text. */
const BLANK = String.raw`\p{White_Space}\p{Cc}\u200b-\u200f\u2060\ufeff`;
const BLANK_ENDS = new RegExp(`^[${BLANK}]+|[${BLANK}]+$`, "gu");
const SEPARATOR = new RegExp(`[,;${BLANK}]`, "u");

/** The pairs of quotes that may surround a value. Word processors make the last two. */
const QUOTES = ['""', "''", "“”", "‘’"];
const QUOTE_ENDS = new RegExp(`^[${QUOTES.join("")}]+|[${QUOTES.join("")}]+$`, "g");

/** Control characters. They reveal UTF-16 without a byte order mark, UTF-32, colour codes or raw bytes. */
const CONTROL = /[^\t\n -~\x80-\uffff]/;

/** A line that may be a token, or else a comment or the fence of a code block. */
const AMBIGUOUS = /^#|^```|[ \t]#/;

/** The encodings other than UTF-8, by their byte order marks. */
const MARKED: Readonly<Record<string, string>> = { fffe: "utf-16le", feff: "utf-16be" };

/** Removes blank characters, and one pair of quotes, from both ends. */
export function clean(value: string): string {
  const text = trim(value);
  return isQuoted(text) ? trim(text.slice(1, -1)) : text;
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

/** Returns a file's text with `\n` as its line end, if it is UTF-8, or UTF-16 with a byte order mark. */
export function decodeText(file: Buffer): string | undefined {
  const encoding = MARKED[file.toString("hex", 0, 2)] ?? "utf-8";
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(file).replace(/\r\r\n|\r\n?/g, "\n");
  } catch {
    return undefined;
  }
}

/** Returns the first token of a file, or throws a `RangeError`. No message quotes the file. */
export function firstToken(file: Buffer): Buffer {
  const text = decodeText(file);
  if (text === undefined) {
    throw new RangeError("the file is neither UTF-8 nor UTF-16 with a byte order mark: save it as UTF-8");
  }
  if (CONTROL.test(text)) {
    throw new RangeError("the file has a control character: save it as UTF-8, without colour codes");
  }
  const lines = text.split("\n").map(trim);
  const ambiguous = lines.findIndex((line) => !isComment(line) && !isQuoted(line) && AMBIGUOUS.test(line));
  if (ambiguous >= 0) {
    const cure = "put a comment on its own line with a space after #, put a token in quotes, and remove any ``` fence";
    throw new RangeError(`line ${ambiguous + 1} may be a token or a comment: ${cure}`);
  }
  const first = lines.find((line) => !isComment(line) && clean(line) !== "");
  if (first === undefined) throw new RangeError("the file has no token");
  return Buffer.from(clean(first));
}

/**
 * A comment starts with `#`, `;` or `//`. It must also contain a space, or consist of symbols only, because `#abc`
 * could be a token.
 */
function isComment(line: string): boolean {
  return /^(#|;|\/\/)/.test(line) && (/\p{White_Space}/u.test(line) || !/[\p{Alphabetic}\p{N}]/u.test(line));
}

function isQuoted(text: string): boolean {
  return text.length >= 2 && QUOTES.includes(`${text.at(0)}${text.at(-1)}`);
}

function trim(text: string): string {
  return text.replace(BLANK_ENDS, "");
}
