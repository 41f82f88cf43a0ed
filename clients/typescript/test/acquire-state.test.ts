/** What must hold for the whole table of an acquire's states. */

import assert from "node:assert/strict";
import test from "node:test";

import { type AcquireAction, type AcquireEvent, react } from "../src/call/acquire-state.js";

const SENT = ["sent", "late", "cancelled"] as const;
const EVENTS: readonly AcquireEvent[] = [
  "deadline",
  "abandoned",
  "granted",
  "timed_out",
  "busy",
  "session_refused",
  "session_lost",
];

/** Returns the state and event of each row whose action satisfies `condition`. */
function rows(condition: (action: AcquireAction) => boolean): string[] {
  const all = SENT.flatMap((state) => EVENTS.map((event) => ({ state, event })));
  const found = all.filter(({ state, event }) => condition(react(state, event)));
  return found.map(({ state, event }) => `${state} ${event}`);
}

test("what may have been sent is sent again only after a refusal", () => {
  assert.deepEqual(rows((action) => action === "reroute"), ["sent session_refused"]);
});

test("a definitive failure of a sent request rests on an answer", () => {
  const isDefinitive = (action: AcquireAction) =>
    action === "fail_unserved" || (typeof action === "object" && action.fail !== "indeterminate");
  assert.deepEqual(rows(isDefinitive), [
    "sent timed_out",
    "sent busy",
    "late timed_out",
    "late busy",
    "late session_refused",
  ]);
});

test("every grant is delivered or given back", () => {
  assert.deepEqual(
    SENT.map((state) => react(state, "granted")),
    ["deliver", "give_back", "give_back"],
  );
});
