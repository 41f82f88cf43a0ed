/** What users call, over real sockets. No test depends on how long anything takes. */

import assert from "node:assert/strict";
import test from "node:test";

import { Client, type ClientOptions, TicketingError } from "../src/index.js";
import { LEASE, frame } from "./cluster.js";
import { CERT, LONG, Service } from "./loopback.js";

/** Runs `body` with a service and a client of it. */
async function withClient(
  service: Service,
  options: Partial<ClientOptions>,
  body: (client: Client) => Promise<void>,
): Promise<void> {
  const addresses = [await service.listen()];
  const client = new Client({ addresses, authToken: "secret", ...options });
  try {
    await body(client);
  } finally {
    await client.close();
    service.close();
  }
}

const hasCode = (code: string) => (error: unknown) =>
  error instanceof TicketingError && error.code === code;

test("a lock is taken, held and released, with TLS and without", async () => {
  for (const withTls of [false, true]) {
    const service = new Service(withTls);
    await withClient(service, withTls ? { tls: { ca: CERT } } : {}, async (client) => {
      const ticket = await client.acquire("order-1", LONG);
      assert.equal(ticket.token, 1n);
      assert(ticket.remainingMs() > 0 && ticket.remainingMs() < 30_000);
      assert(!ticket.signal.aborted);
      await assert.rejects(client.acquire("order-1", LONG), hasCode("timeout"));
      assert.equal(await ticket.release(), "released");
      assert.equal(await client.release("order-1", 1n), "not_current");
    });
  }
});

test("a server that can't prove itself gets no request", async () => {
  const requests: unknown[] = [];
  const service = new Service(true, (request) => requests.push(request) > 0);
  await withClient(service, { tls: {} }, async (client) => {
    await assert.rejects(client.acquire("k", LONG), hasCode("protocol"));
  });
  assert.deepEqual(requests, []);
});

test("a wrong auth token is told at once", async () => {
  await withClient(new Service(false), { authToken: "wrong" }, async (client) => {
    await assert.rejects(client.acquire("k", LONG), hasCode("auth"));
  });
});

test("an aborted acquire ends with the reason, and its grant is given back", async () => {
  const aborting = new AbortController();
  const service = new Service(false, ({ op }) => {
    if (op === "A") aborting.abort(new Error("changed my mind"));
    return false;
  });
  await withClient(service, {}, async (client) => {
    const asked = client.acquire("k", { ...LONG, signal: aborting.signal });
    await assert.rejects(asked, /changed my mind/);
    await service.allReleased();
    await assert.rejects(client.acquire("k", { ...LEASE, signal: aborting.signal }), /changed my mind/);
  });
});

test("work under a lock is followed by the release, whatever becomes of it", async () => {
  const service = new Service(false);
  await withClient(service, {}, async (client) => {
    assert.equal(await client.withLock("k", LONG, ({ token }) => `done under ${token}`), "done under 1");
    const failing = client.withLock("k", LONG, () => Promise.reject(new Error("the work failed")));
    await assert.rejects(failing, /the work failed/);
    await service.allReleased();
  });
});

test("work whose lock was lost before its end is no success", async () => {
  await withClient(new Service(false), {}, async (client) => {
    const lost = client.withLock("k", LONG, ({ key, token }) => client.release(key, token));
    await assert.rejects(lost, hasCode("lock_lost"));
  });
});

test("a client comes back to a server that was away", async () => {
  let connections = 0;
  const service = new Service(false, ({ op }, socket) => {
    if (op === "R") return false;
    connections += 1;
    if (connections > 1) return false;
    socket.destroy();
    return true;
  });
  await withClient(service, {}, async (client) => {
    await assert.rejects(client.acquire("k", LONG), hasCode("indeterminate"));
    const ticket = await client.acquire("k", LONG);
    assert.equal(await ticket.release(), "released");
  });
});

test("a client that follows is ready at the leader that a node names", async () => {
  const leader = new Service(false);
  const address = await leader.listen();
  const follower = new Service(false, (_, socket) => {
    socket.write(frame("M", [], address));
    return true;
  });
  const options = { addresses: [await follower.listen()], authToken: "secret" };
  const log: string[] = [];
  const logger = { debug: (line: string) => log.push(line), warn: (line: string) => log.push(line) };
  const [staying, following] = [new Client(options), new Client({ ...options, followLeader: true, logger })];
  try {
    await assert.rejects(staying.waitReady(2000), hasCode("no_leader"));
    await following.waitReady(60_000);
    assert(log.includes(`ticketing: connected to ${address}`));
  } finally {
    await Promise.all([staying.close(), following.close()]);
    leader.close();
    follower.close();
  }
});

test("arguments are checked before anything is sent", async () => {
  for (const addresses of [[], ["localhost"], ["h:0"], ["h:65536"], [":5225"]]) {
    assert.throws(() => new Client({ addresses }), RangeError);
  }
  await withClient(new Service(false), {}, async (client) => {
    for (const options of [
      { waitMs: -1000 },
      { waitMs: 255_001 },
      { leaseMs: 0 },
      { leaseMs: 250_001 },
      { leaseMs: NaN },
      { leaseMs: 5000, workBudgetMs: 5001 },
    ]) {
      await assert.rejects(client.acquire("k", options), RangeError);
    }
    await assert.rejects(client.acquire("a b", LEASE), RangeError);
  });
});
