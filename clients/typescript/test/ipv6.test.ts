/** Certificates for IPv6 addresses, also with a release of Node.js whose own check refuses them. */

import assert from "node:assert/strict";
import test from "node:test";
import tls from "node:tls";

import { Client } from "../src/index.js";
import { CERT, LONG, Service } from "./loopback.js";

/** Dials the IPv6 form of an IPv4 address, because containers often lack `::1`. Only the default one is certified. */
async function acquire(options: object, ip = "127.0.0.1"): Promise<void> {
  const service = new Service(true);
  const addresses = [(await service.listen(ip)).replace(ip, `[::ffff:${ip}]`)];
  const client = new Client({ addresses, authToken: "secret", tls: { ca: CERT, ...options } });
  try {
    await (await client.acquire("k", LONG)).release();
  } finally {
    await client.close();
    service.close();
  }
}

// Other systems have no 127.0.0.2.
test("a certificate is accepted for its IPv6 address only", { skip: process.platform !== "linux" }, async () => {
  const usual = tls.checkServerIdentity;
  const faulty: typeof usual = (name, certificate) => usual(name.includes(":") ? "" : name, certificate);
  try {
    for (const checkServerIdentity of [usual, faulty]) {
      Object.assign(tls, { checkServerIdentity });
      await acquire({});
      await assert.rejects(acquire({}, "127.0.0.2"), /does not match/);
      // A program's own options still decide.
      await assert.rejects(acquire({ servername: "other.test" }), /does not match/);
      await assert.rejects(acquire({ checkServerIdentity: () => new Error("not pinned") }), /not pinned/);
      await acquire({ servername: "localhost" }, "127.0.0.2");
      await acquire({ checkServerIdentity: () => undefined }, "127.0.0.2");
      await acquire({ rejectUnauthorized: false }, "127.0.0.2");
    }
  } finally {
    Object.assign(tls, { checkServerIdentity: usual });
  }
});
