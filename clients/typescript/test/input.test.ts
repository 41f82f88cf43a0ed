/** Token files, CA files and variables as people write them. */

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import test from "node:test";
import { fileURLToPath } from "node:url";

import { Credentials } from "../src/api/settings.js";
import { optionsFromEnv } from "../src/index.js";
import { CERT } from "./loopback.js";

const EXAMPLES = new URL("../../../input-examples.txt", import.meta.url);
const FILE = fileURLToPath(new URL("input", import.meta.url));

function written(contents: string | Uint8Array): string {
  writeFileSync(FILE, contents);
  return FILE;
}

function percentDecoded(text: string): Buffer {
  const latin1 = text.replace(/%(..)/g, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)));
  return Buffer.from(latin1, "latin1");
}

const READERS: Record<string, (input: Buffer) => string | Uint8Array | undefined> = {
  "token-file": (input) => optionsFromEnv({ TICKETING_AUTH_TOKEN_FILE: written(input) }).authToken,
  token: (input) => optionsFromEnv({ TICKETING_AUTH_TOKEN: input.toString() }).authToken,
  addresses: (input) => optionsFromEnv({ TICKETING_ADDRS: input.toString() }).addresses.join(),
  switch: (input) => String(optionsFromEnv({ TICKETING_FOLLOW: input.toString() }).followLeader),
};

const shared = readFileSync(EXAMPLES, "utf8").split("\n");
for (const line of shared.filter((line) => /^[^#]/.test(line))) {
  const [kind = "", encoded = "", result = "", ...description] = line.split(" ");
  test(`${kind}: ${description.join(" ")}`, () => {
    const [read, input] = [READERS[kind], percentDecoded(encoded)];
    assert(read, `unknown kind: ${line}`);
    if (result === "-") assert.throws(() => read(input), RangeError);
    else assert.deepEqual(Buffer.from(read(input) ?? ""), percentDecoded(result));
    if (kind !== "token-file") return;
    // A file that is read again follows the same rules, but a bad one keeps the old token.
    const credentials = new Credentials({ addresses: [], tokenFile: written("old") });
    written(input);
    credentials.reread();
    assert.deepEqual(credentials.authToken, percentDecoded(result === "-" ? "old" : result));
  });
}

test("the error for an ambiguous line has its number and not its text", () => {
  const env = { TICKETING_AUTH_TOKEN_FILE: written("# new\r\nfirst\r\n#s3cret\r\n") };
  assert.throws(() => optionsFromEnv(env), { message: /^(?!.*s3cret).*line 3 .* in quotes/ });
});

test("a token that is passed in code stays as it is", () => {
  assert.equal(new Credentials({ addresses: [], authToken: ' "a" ' }).authToken, ' "a" ');
});

test("a CA file may have a byte order mark, UTF-16 and any line ends", () => {
  for (const contents of [
    `\ufeff${CERT}`,
    CERT.replaceAll("\n", "\r"),
    CERT.replaceAll("\n", "\r\r\n"),
    Buffer.from(`\ufeff${CERT.replaceAll("\n", "\r\n")}`, "utf16le"),
  ]) {
    assert.deepEqual(optionsFromEnv({ TICKETING_CA: written(contents) }).tls, { ca: CERT });
  }
  const withComment = written(Buffer.from(`geändert\n${CERT}`, "latin1"));
  assert(optionsFromEnv({ TICKETING_CA: withComment }).tls?.ca?.endsWith(CERT));
});
