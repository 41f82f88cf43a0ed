/** The options of a job that are refused, and jobs under `close`. endings.test.ts has the ways for work to end. */

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import test from "node:test";
import { fileURLToPath } from "node:url";

import { MemoryClient } from "../src/index.js";
import { LEASE, fourBytes, frame } from "./cluster.js";
import { Service } from "./loopback.js";

const RUN = { id: "1", rememberMs: 3_600_000 };
const TIMED = [{ perMs: 86_400_000 }, { schedule: "@daily", tz: "UTC" }];

function nothing(): void {}

test("an id needs rememberMs", async () => {
  await assert.rejects(new MemoryClient().once("k", { id: "1" }, nothing), /RangeError: id needs rememberMs/);
});

test("at needs rememberMs, before anything is locked", async () => {
  const client = new MemoryClient();
  client.failNext("busy");
  for (const run of TIMED) {
    const call = client.once("k", { ...run, at: Date.now(), waitMs: 0 }, nothing);
    await assert.rejects(call, /RangeError: at needs rememberMs\D*two intervals\D*needs no at$/);
  }
});

test("a job that was aborted and has lost its lock reports the loss, whatever the abort's reason", async () => {
  for (const reason of [null, "deploy", new Error("deploy")]) {
    const [client, shutdown] = [new MemoryClient({ logger: { debug() {}, warn() {} } }), new AbortController()];
    const call = client.once("k", { ...RUN, signal: shutdown.signal }, () => {
      shutdown.abort(reason);
      client.expire("k");
    });
    await assert.rejects(call, { code: "lock_lost", message: /not renewed in time/ });
  }
});

test("a period that would outlast its record is refused, and the longest one is not", async () => {
  const [client, perMs] = [new MemoryClient(), 366 * 86_400_000];
  await assert.rejects(client.once("k", { perMs: perMs + 1000 }, nothing), /RangeError: perMs .* 366 days/);
  assert((await client.once("k", { perMs }, nothing)).ran);
});

test("a time in seconds is refused, and a backfill is not", async () => {
  const client = new MemoryClient();
  for (const run of TIMED) {
    for (const at of [1_800_000_000, new Date(1_800_000_000), 1.8e15]) {
      await assert.rejects(client.once("k", { ...run, at }, nothing), /RangeError: at must be .* in ms/);
    }
    assert((await client.once("k", { ...run, at: new Date("1980-01-01"), rememberMs: RUN.rememberMs }, nothing)).ran);
  }
});

test("a job may close its own client", async () => {
  const client = new MemoryClient();
  assert((await client.once("k", RUN, () => client.close())).ran);
  await assert.rejects(client.acquire("k", LEASE), { code: "closed" });
});

test("after the close, a process stays for a job's record, and not for a job that waits for nothing", async () => {
  const program = `
    const { Client } = require(process.argv[1]);
    const client = new Client({ addresses: [process.argv[2]], authToken: "secret" });
    process.exitCode = process.argv[3] === "hangs" ? 0 : 1;
    client.once("k", { id: "1", rememberMs: 1000000 }, async () => {
      await client.close();
      await new Promise((resolve) => process.argv[3] === "hangs" || setTimeout(resolve, 100));
    }).then(() => { process.exitCode = 0; });`;
  const service = new Service(false, ({ op, owner, key }, socket) => {
    if (op === "R") socket.write(frame("H", ["04"], ""));
    if (op === "a") socket.write(frame("g", [1n, owner, fourBytes(0)], key));
    if (op === "u") socket.write(frame("U", [owner, "0001"], key));
    return true;
  });
  const words = ["-e", program, fileURLToPath(new URL("../src/index.js", import.meta.url)), await service.listen()];
  const run = (job: string) =>
    new Promise((resolve) => execFile(process.execPath, [...words, job], { timeout: 60_000 }, resolve));
  const errors = [await run("ends"), await run("hangs")];
  service.close();
  assert.deepEqual(errors, [null, null]);
});
