/** The choice of a connection when the list has aliases. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import test from "node:test";

import { Routes } from "../src/connection/routes.js";

const EXAMPLES = new URL("../../../route-examples.txt", import.meta.url);

test("connections are chosen as in the other libraries", () => {
  const lines = readFileSync(EXAMPLES, "utf8").split("\n").filter((line) => line && !line.startsWith("#"));
  assert(lines.length > 0);
  let routes = new Routes<string>([], () => {});
  let now = 0;
  for (const line of lines) {
    for (const step of line.split(", ")) {
      const [verb, ...words] = step.split(" ");
      const [number, address] = [Number(words[0]), words[1] ?? ""];
      if (verb === "lists" || verb === "follows") {
        routes = new Routes<string>(words, () => {}, verb === "follows" ? 8 : 0);
        for (const index of words.keys()) routes.connected(index, String(index), now);
      } else if (verb === "says") {
        routes.compareAnnouncement(number, address, now);
        routes.follow(address);
        routes.leaderAnnounced(number, address, now);
      } else if (verb === "serves") routes.answered(number);
      else if (verb === "refuses") routes.disconnected(number, { kind: "refused" }, now);
      else if (verb === "opens") routes.connected(number, String(number), now);
      else if (verb === "after") now += number;
      else {
        const route = routes.choose(now);
        assert.equal(`chooses ${"session" in route ? route.session : "-"}`, step, `${step} in ${line}`);
      }
    }
  }
});

/** Returns routes whose leader has served as `a`, and is now also connected by its own name. */
function followedLeader(superseded: string[]): Routes<string> {
  const routes = new Routes<string>(["a", "b"], (session) => superseded.push(session), 1);
  routes.follow("X");
  for (const [index, address] of ["a", "b", "X"].entries()) {
    routes.connected(index, address, 0);
    routes.compareAnnouncement(index, "X", 0);
    routes.leaderAnnounced(index, "X", 0);
    if (index === 0) routes.answered(index);
  }
  return routes;
}

test("an alias keeps its calls when the leader's own name connects", () => {
  const superseded: string[] = [];
  assert.deepEqual(followedLeader(superseded).choose(0), { session: "X" });
  assert.deepEqual(superseded, []);
});

test("a followed leader that disconnects is awaited until there is news", () => {
  const routes = followedLeader([]);
  routes.disconnected(2, { kind: "lost" }, 1000);
  assert.deepEqual(routes.choose(1000), { waitUntil: 4000 });
  routes.leaderAnnounced(1, "X", 1000);
  assert.deepEqual(routes.choose(1000), { session: "b" });
});
