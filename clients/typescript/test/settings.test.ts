/** The environment variables of the command line. */

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import test from "node:test";
import { fileURLToPath } from "node:url";

import { optionsFromEnv } from "../src/index.js";
import { CERT } from "./loopback.js";

const path = (name: string) => fileURLToPath(new URL(name, import.meta.url));

test("without variables it is ticketing dev", () => {
  const addresses = ["127.0.0.1:5225", "127.0.0.1:5226", "127.0.0.1:5227"];
  assert.deepEqual(optionsFromEnv({ TICKETING_CA: "" }), { addresses, authToken: "", followLeader: false });
});

test("every variable is read", () => {
  writeFileSync(path("token"), "\nnew\r\nold\n");
  const options = optionsFromEnv({
    TICKETING_ADDRS: "a:1, b:2",
    TICKETING_AUTH_TOKEN_FILE: path("token"),
    TICKETING_CA: path("../../test/cert.pem"),
    TICKETING_FOLLOW: "true",
  });
  const authToken = Buffer.from("new");
  assert.deepEqual(options, { addresses: ["a:1", "b:2"], authToken, followLeader: true, tls: { ca: CERT } });
});

test("a bad value names its variable", () => {
  for (const env of [
    { TICKETING_ADDRS: "http://a:1" },
    { TICKETING_FOLLOW: "maybe" },
    { TICKETING_CA: path("all.js") },
    { TICKETING_AUTH_TOKEN_FILE: path("missing") },
    { TICKETING_AUTH_TOKEN_FILE: path("all.js"), TICKETING_AUTH_TOKEN: "a" },
  ]) {
    assert.throws(() => optionsFromEnv(env), new RegExp(`^RangeError: ${Object.keys(env)[0]} is `));
  }
});
