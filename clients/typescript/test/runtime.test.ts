/** The client where it meets Node.js: untyped callers, TLS, and many calls at once. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import * as net from "node:net";
import test from "node:test";
import { fileURLToPath } from "node:url";

import { Client, type ClientOptions } from "../src/index.js";
import { HELLO_KEY } from "../src/connection/frames.js";
import { LEASE, type Request, fourBytes, frame } from "./cluster.js";
import { CERT, LONG, Service } from "./loopback.js";

async function withClient(
  service: Service,
  options: (address: string) => Partial<ClientOptions>,
  body: (client: Client) => Promise<void>,
): Promise<void> {
  const address = await service.listen();
  const client = new Client({ addresses: [address], authToken: "secret", ...options(address) });
  try {
    await body(client);
  } finally {
    await client.close();
    service.close();
  }
}

const plain = () => ({});

/** Returns a service at level 4 that grants and renews everything, and leaves every poll waiting. */
function renewing(seen: (request: Request) => void = () => {}): Service {
  return new Service(false, (request, socket) => {
    const { op, key, owner, lease } = request;
    seen(request);
    if (key === HELLO_KEY) socket.write(frame("H", ["04"], ""));
    if (op === "a") socket.write(frame("g", [owner, owner, fourBytes(0)], key));
    if (op === "r") socket.write(frame("k", [owner, fourBytes(lease * 1000)], key));
    return key === HELLO_KEY || op !== "R";
  });
}

test("a bad argument to release harms no other call", async () => {
  await withClient(new Service(false), plain, async (client) => {
    // They are made before the connection is, so they would be written with the acquire.
    const asked = client.acquire("k", LONG);
    const bad = [["k", 7], ["k", "7"], ["k", -1n], ["k", 2n ** 64n], [Buffer.from("k"), 7n]];
    const releases = bad.map(([key, token]) => client.release(key as string, token as bigint));
    await Promise.all(releases.map((release) => assert.rejects(release, RangeError)));
    assert.equal(await (await asked).release(), "released");
  });
});

test("a bad setting is thrown by the constructor", async () => {
  const service = new Service(true);
  const addresses = [await service.listen()];
  try {
    for (const options of [{ tls: { cert: "no PEM" } }, { tls: { ca: "no PEM" } }, { authToken: 7 }]) {
      assert.throws(() => new Client({ addresses, ...options } as ClientOptions).close(), RangeError);
    }
  } finally {
    service.close();
  }
});

test("the name of the host is sent as the TLS server name", async () => {
  let name: unknown;
  const service = new Service(true, (_, socket) => {
    name = socket.servername;
    return false;
  });
  const byName = (address: string) => ({
    addresses: [address.replace("127.0.0.1", "localhost")],
    tls: { ca: CERT },
  });
  await withClient(service, byName, async (client) => void (await client.acquire("k", LONG)));
  assert.equal(name, "localhost");
});

test("an untrusted certificate is named", async () => {
  await withClient(new Service(true), () => ({ tls: {} }), async (client) => {
    const expected = { code: "protocol", message: /^the TLS handshake failed: .*certificate/ };
    await assert.rejects(client.acquire("k", LONG), expected);
  });
});

test("a connection that ends in the TLS handshake is retried", async () => {
  const server = net.createServer((socket) => socket.on("error", () => {}).on("data", () => socket.end()));
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  const client = new Client({ addresses: [`127.0.0.1:${server.address().port}`], tls: {} });
  try {
    await assert.rejects(client.acquire("k", { ...LEASE, waitMs: 1000 }), { code: "not_connected" });
  } finally {
    await client.close();
    server.close();
  }
});

test("the lock is released before the error of the work can end the process", async () => {
  const service = new Service(false);
  await withClient(service, plain, async (client) => {
    await assert.rejects(client.withLock("k", LONG, () => Promise.reject(new Error("failed"))), /failed/);
    assert.equal(service.held.size, 0);
  });
});

test("10,000 calls at once, and the renewals of their tickets, need no threads", async () => {
  const renewed = new Set<string>();
  await withClient(renewing(({ op, key }) => op === "r" && renewed.add(key)), plain, async (client) => {
    const options = { waitMs: 250_000, leaseMs: 250_000, renew: true };
    const calls = Array.from({ length: 10_000 }, (_, number) => client.acquire(`k${number}`, options));
    const tickets = await Promise.all(calls);
    // In batches, because each call has 5 s, also on a busy machine.
    for (let start = 0; start < tickets.length; start += 500) {
      await Promise.all(tickets.slice(start, start + 500).map((ticket) => ticket.renew()));
    }
    if (process.platform === "linux") {
      const threads = Number(/^Threads:\s*(\d+)/m.exec(readFileSync("/proc/self/status", "utf8"))?.[1]);
      assert(threads < 100, `${threads} threads`);
    }
    assert.deepEqual([new Set(tickets.map(({ token }) => token)).size, renewed.size], [10_000, 10_000]);
  });
});

test("the library hooks neither promises nor the process", async () => {
  const program = `
    const listeners = process.listenerCount("newListener");
    const { MemoryClient } = require(process.argv[1]);
    new MemoryClient().withLock("k", {}, async () => {
      await null;
      // A promise has an id only while a hook is enabled.
      assert.deepEqual([async_hooks.executionAsyncId(), process.listenerCount("newListener")], [0, listeners]);
    });`;
  const words = ["-e", program, fileURLToPath(new URL("../src/index.js", import.meta.url))];
  assert.equal(await new Promise((resolve) => execFile(process.execPath, words, { timeout: 60_000 }, resolve)), null);
});

test("renewed tickets, watches and elections do not keep a process running after the close", async () => {
  const service = renewing();
  const library = fileURLToPath(new URL("../src/index.js", import.meta.url));
  const program = `
    const { Client, MemoryClient } = require(process.argv[1]);
    async function use(client) {
      const leadership = await client.elect("e", "me", { leaseMs: 250_000 });
      leadership.signal;
      (async () => { for await (const _ of client.watch("e")); })().catch(() => {});
      await new Promise((resolve) => setTimeout(resolve, 1200));
      await client.close();
    }
    use(new Client({ addresses: [process.argv[2]], authToken: "secret" }));
    use(new MemoryClient());`;
  const words = ["-e", program, library, await service.listen()];
  const error = await new Promise((resolve) => execFile(process.execPath, words, { timeout: 30_000 }, resolve));
  service.close();
  assert.equal(error, null);
});
