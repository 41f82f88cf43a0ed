/** Runs a test against the table in memory, and against a real server. */

import { spawn } from "node:child_process";
import test from "node:test";
import { setTimeout } from "node:timers";

import type { BaseClient } from "../src/api/client.js";
import { Client, MemoryClient } from "../src/index.js";
import { LEASE } from "./cluster.js";
import { Service } from "./loopback.js";

/** A source of locks, and the ways to make it misbehave. */
export interface Subject {
  readonly client: BaseClient;
  /** Returns an open client of the same locks. With `via`, it connects there instead of to the server. */
  another(via?: string): BaseClient;
  /** The server's address. */
  readonly address?: string;
  readonly warnings: string[];
  forceRelease(key: string): Promise<unknown>;
  /** Makes the next two acquires of the key busy. Returns a function that ends this. */
  makeBusy(key: string): Promise<() => Promise<unknown>>;
  acquireWithoutAnswer(key: string): Promise<unknown>;
}

const logging = (warnings: string[]) => ({ logger: { debug() {}, warn: (line: string) => warnings.push(line) } });

/** Runs a case against the table in memory and against a real server, which must behave alike. */
export function both(name: string, run: (subject: Subject) => Promise<void>, settings: object = {}): void {
  test(`in memory: ${name}`, async () => {
    const warnings: string[] = [];
    const client = new MemoryClient(logging(warnings));
    // Like a connection, the timer keeps the process running.
    const timer = setTimeout(() => {}, 600_000);
    await run({
      client,
      another() {
        // A table has only one client, so that is opened again.
        Reflect.set(Reflect.get(client, "table"), "isClosing", false);
        return client;
      },
      warnings,
      forceRelease: async (key) => client.forceRelease(key),
      async makeBusy() {
        client.failNext("busy");
        client.failNext("busy");
        return async () => {};
      },
      acquireWithoutAnswer(key) {
        client.failNext("indeterminate");
        return client.acquire(key, LEASE);
      },
    }).finally(() => timer.unref());
  });
  atAServer(name, run, settings);
}

export function atAServer(name: string, run: (subject: Subject) => Promise<void>, settings: object = {}): void {
  const binary = process.env.SERVER_BINARY ?? "";
  test(`at a server: ${name}`, { skip: !binary }, async () => {
    const unused = new Service(false);
    const address = await unused.listen();
    unused.close();
    const words = ["serve", "--port", address.replace(/.*:/, ""), "--admin-bind", "off"];
    const env = { AUTH_TOKEN: "secret", ALLOW_VOLATILE_STATE: "true", ...settings };
    const server = spawn(binary, words, { env, stdio: "ignore" });
    const warnings: string[] = [];
    const clients: Client[] = [];
    const another = (via = address) => {
      const added = new Client({ addresses: [via], authToken: "secret", ...logging(warnings) });
      clients.push(added);
      return added;
    };
    const client = another();
    /** Returns the holder of the key, and a call that waits for it. */
    const queue = async (key: string) => {
      const holder = await client.acquire(key, LEASE);
      const waiter = client.acquire(key, { ...LEASE, waitMs: 60_000 });
      await client.holders(key);
      return { holder, waiter };
    };
    try {
      await client.waitReady(60_000);
      warnings.length = 0;
      await run({
        client,
        another,
        address,
        warnings,
        async forceRelease(key) {
          for (const { token } of await client.holders(key)) await client.release(key, token);
        },
        async makeBusy(key) {
          const { holder, waiter } = await queue(key);
          return () => Promise.all([holder.release(), waiter.then((ticket) => ticket.release())]);
        },
        async acquireWithoutAnswer(key) {
          const { waiter } = await queue(key);
          server.kill("SIGKILL");
          return waiter;
        },
      });
    } finally {
      await Promise.all(clients.map((each) => each.close()));
      server.kill("SIGKILL");
    }
  });
}
