/** A `null` in each option: it is refused, or the same as leaving the option out. */

import assert from "node:assert/strict";
import test from "node:test";
import { fileURLToPath } from "node:url";

import { BaseClient } from "../src/api/client.js";
import { Credentials } from "../src/api/settings.js";
import type { Backend } from "../src/backend.js";
import * as api from "../src/index.js";
import { systemTime } from "../src/lease/time.js";
import { LEASE } from "./cluster.js";
import { CERT, OTHER_CERT, Service } from "./loopback.js";

/** What a `null` does. */
type Effect = "same" | "refused";

/** Lists every option, so a new one does not compile until it has an entry. */
type Effects<Options> = Record<keyof Options, Effect>;

/** The calls that take options. */
type CallName = Exclude<keyof api.Locker, "renewSticky" | "releaseSticky" | "holders" | "leader" | "release">;

type Call = (client: BaseClient, options: object, work: () => void) => Promise<unknown>;

const ACQUIRE: Effects<api.AcquireOptions> = {
  waitMs: "refused",
  leaseMs: "refused",
  workBudgetMs: "same",
  signal: "same",
  retry: "same",
  label: "refused",
  renew: "same",
  maxHoldMs: "refused",
  shared: "same",
  permits: "refused",
};

const ONCE: Effects<api.OnceOptions> = {
  schedule: "refused",
  tz: "refused",
  graceMs: "refused",
  perMs: "refused",
  at: "same",
  id: "refused",
  rememberMs: "same",
  atMostOnce: "same",
  retryFailed: "same",
  waitMs: "same",
  leaseMs: "refused",
  workBudgetMs: "same",
  maxHoldMs: "refused",
  label: "same",
  signal: "same",
};

const STICKY: Effects<api.StickyOptions> = {
  waitMs: "refused",
  label: "refused",
  shared: "same",
  permits: "refused",
  signal: "same",
};

const ELECT: Effects<api.ElectOptions> = { leaseMs: "refused", workBudgetMs: "same", signal: "same" };
const WATCH: Effects<api.WatchOptions> = { signal: "same", onContact: "same" };

const CALLS: Record<CallName, Call> = {
  acquire: (client, options, work) => client.acquire("k", options).then(work),
  tryAcquire: (client, options, work) => client.tryAcquire("k", options).then(work),
  withLock: (client, options, work) => client.withLock("k", options, work),
  lockAll: (client, options, work) => client.lockAll(["k"], options).then(work),
  withLocks: (client, options, work) => client.withLocks(["k"], options, work),
  once: (client, options, work) => client.once("k", options, work),
  acquireSticky: (client, options) => client.acquireSticky("k", "me", 60_000, options),
  elect: (client, options, work) => client.elect("k", "me", options).then(work),
  watch: (client, options) => client.watch("k", options).next(),
  watchLeader: (client, options) => client.watchLeader("k", options).next(),
};

/** The call, its other options, and the effect of each `null` beside them. */
const CASES: [CallName, object, Record<string, Effect>][] = [
  ["acquire", LEASE, ACQUIRE],
  ["tryAcquire", LEASE, { ...ACQUIRE, waitMs: "same" }],
  ["withLock", {}, ACQUIRE],
  ["lockAll", LEASE, ACQUIRE],
  ["withLocks", {}, ACQUIRE],
  ["once", { id: "1", rememberMs: 1000 }, { ...ONCE, rememberMs: "refused" }],
  ["once", { perMs: 3_600_000 }, ONCE],
  ["once", { perMs: 3_600_000, at: 1_800_000_000_000 }, { rememberMs: "refused" }],
  ["once", { schedule: "@daily", tz: "UTC" }, { ...ONCE, waitMs: "refused" }],
  ["acquireSticky", {}, STICKY],
  ["elect", {}, ELECT],
  ["watch", {}, WATCH],
  ["watchLeader", {}, WATCH],
];

/** Ten seconds into an hour, so no call of `once` is early. */
const DATE_MS = 1_800_000_010_000;

class StoppedClockClient extends BaseClient {
  constructor(backend: Backend) {
    super(backend, { ...systemTime, now: () => 0 });
  }
}

/** Returns the requests of a call and the margins of its grants, with the clocks stopped. */
async function observeCall(call: Call, options: object, logger: api.Logger): Promise<string> {
  const backend: Backend = Reflect.get(new api.MemoryClient({ logger }), "backend");
  const seen: unknown[] = [];
  for (const method of ["acquire", "stick", "step"] as const) {
    const send = backend[method];
    const spy = (request: object, ...rest: unknown[]) => {
      seen.push({ ...request, claim: undefined, token: undefined });
      return Reflect.apply(send, backend, [request, ...rest]);
    };
    Reflect.set(backend, method, spy);
  }
  const [client, { now }] = [new StoppedClockClient(backend), Date];
  Date.now = () => DATE_MS;
  try {
    await call(client, options, () => seen.push([...backend.held].map(({ marginMs }) => marginMs)));
  } finally {
    Date.now = now;
    await client.close();
  }
  // A request passes a switch on as it is, and only its truth counts.
  return JSON.stringify(seen, (_, value) => (typeof value === "bigint" ? String(value) : (value ?? false)));
}

/** Returns the settings that a new client ends up with. */
async function observeClient(options: api.ClientOptions): Promise<string> {
  const client = new api.Client(options);
  const { logger, dispatcher } = Reflect.get(client, "backend");
  await client.close();
  const { authToken, tls } = new Credentials(options);
  return JSON.stringify([Boolean(logger), dispatcher.options.followedMax, authToken, Boolean(tls), tls?.ca || ""]);
}

/** `observe` returns the behaviour with a value in the option, or without the option for `undefined`. */
async function check(effect: Effect, observe: (value: unknown, logger: api.Logger) => Promise<string>) {
  const warnings: string[] = [];
  const logger = { debug() {}, warn: (message: string) => warnings.push(message) };
  if (effect === "refused") {
    await assert.rejects(observe(null, logger), RangeError);
  } else {
    assert.equal(await observe(null, logger), await observe(undefined, logger));
  }
  assert.deepEqual(warnings, []);
}

function withOption<T extends object>(options: T, name: string, value: unknown): T {
  const changed = { ...options, [name]: value };
  if (value === undefined) Reflect.deleteProperty(changed, name);
  return changed;
}

for (const [call, others, effects] of CASES) {
  for (const [name, effect] of Object.entries(effects)) {
    test(`null for ${name} of ${call} with ${JSON.stringify(others)}`, () =>
      check(effect, (value, logger) => observeCall(CALLS[call], withOption(others, name, value), logger)));
  }
}

const CA_FILE = fileURLToPath(new URL("../../test/cert.pem", import.meta.url));

const CLIENT: Effects<api.ClientOptions> = {
  logger: "refused",
  addresses: "refused",
  authToken: "refused",
  tokenFile: "same",
  caFile: "same",
  tls: "same",
  followLeader: "same",
};

const TLS: Effects<api.TlsOptions> = { ca: "same", cert: "same", key: "same" };

/** Runs `work` with the address of a service of its own. */
async function withService(work: (addresses: string[]) => Promise<void>): Promise<void> {
  const service = new Service(false);
  await work([await service.listen()]).finally(() => service.close());
}

for (const [title, others, effects, tlsEffects] of [
  ["without TLS", {}, CLIENT, {}],
  ["with tls", { tls: { ca: CERT } }, { followLeader: "refused" }, TLS],
  ["with caFile", { caFile: CA_FILE }, { ...CLIENT, followLeader: "refused" }, TLS],
] as [string, object, Record<string, Effect>, Record<string, Effect>][]) {
  const checkClient = (name: string, effect: Effect, set: (options: api.ClientOptions, value: unknown) => object) =>
    test(`null for ${name} of a client ${title}`, () =>
      withService((addresses) =>
        check(effect, (value, logger) =>
          observeClient(set({ addresses, logger, ...others }, value) as api.ClientOptions),
        ),
      ));
  for (const [name, effect] of Object.entries(effects)) {
    checkClient(name, effect, (options, value) => withOption(options, name, value));
  }
  for (const [name, effect] of Object.entries(tlsEffects)) {
    checkClient(`tls.${name}`, effect, (options, value) => ({ ...options, tls: withOption({}, name, value) }));
  }
}

test("caFile counts unless tls.ca has authorities", () => {
  for (const ca of [undefined, null, "", OTHER_CERT]) {
    const { tls } = new Credentials({ addresses: [], caFile: CA_FILE, tls: { ca: ca as never } });
    assert.equal(tls?.ca, ca || CERT);
  }
});
