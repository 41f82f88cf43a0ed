/** The environment variables of the command line. */

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import test from "node:test";
import { fileURLToPath } from "node:url";
import { inspect } from "node:util";

import { Credentials } from "../src/api/settings.js";
import { Client, optionsFromEnv } from "../src/index.js";
import { CERT, OTHER_CERT, Service } from "./loopback.js";

const path = (name: string) => fileURLToPath(new URL(name, import.meta.url));

test("without variables it is ticketing dev", () => {
  const addresses = ["127.0.0.1:5225", "127.0.0.1:5226", "127.0.0.1:5227"];
  assert.deepEqual(optionsFromEnv({ TICKETING_CA: "" }), { addresses, authToken: "" });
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
  const files = { tokenFile: path("token"), caFile: path("../../test/cert.pem") };
  assert.deepEqual(options, { addresses: ["a:1", "b:2"], authToken, followLeader: true, tls: { ca: CERT }, ...files });
});

test("an empty file keeps the old value, and a value that overrides a file is kept", () => {
  const [tokenFile, caFile] = [path("token"), path("ca")];
  const write = (token: string, ca: string) => [writeFileSync(tokenFile, token), writeFileSync(caFile, ca)];
  write("old", CERT);
  const following = new Credentials({ addresses: [], tokenFile, caFile });
  const overridden = new Credentials({ addresses: [], tokenFile, caFile, authToken: "own", tls: { ca: OTHER_CERT } });
  write("", "");
  assert.equal(following.reread(), false);
  write("new", CERT + CERT);
  assert.deepEqual([following.reread(), overridden.reread()], [true, false]);
  assert.deepEqual([following.authToken, following.tls], [Buffer.from("new"), { ca: CERT + CERT }]);
});

test("printing the options or a client does not show the token", async () => {
  const service = new Service(false, undefined, "s3cret");
  const env = { TICKETING_ADDRS: await service.listen(), TICKETING_AUTH_TOKEN: "s3cret" };
  const options = { ...optionsFromEnv(env), followLeader: false };
  const client = new Client({ ...options, authToken: "s3cret" });
  try {
    await client.waitReady(60_000);
    for (const text of [inspect(options), JSON.stringify(options), inspect(client, { depth: Infinity })]) {
      assert(!/s3cret|73 33 63|115,51,99/.test(text), text);
    }
    assert.equal(String(options.authToken), "s3cret");
  } finally {
    await client.close();
    service.close();
  }
});

test("a bad value names its variable", () => {
  for (const env of [
    { TICKETING_ADDRS: "http://a:1" },
    { TICKETING_ADDRS: " , " },
    { TICKETING_FOLLOW: "maybe" },
    { TICKETING_CA: path("all.js") },
    { TICKETING_AUTH_TOKEN_FILE: path("missing") },
    { TICKETING_AUTH_TOKEN_FILE: path("all.js"), TICKETING_AUTH_TOKEN: "a" },
  ]) {
    assert.throws(() => optionsFromEnv(env), new RegExp(`^RangeError: ${Object.keys(env)[0]} is `));
  }
});
