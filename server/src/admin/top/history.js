// Shows /v1/history for the key in the form, or the ranking without one. It builds on top.js.
"use strict";

const time = (unixMs) => new Date(unixMs).toISOString();

function duration(ms) {
  const units = [[86_400_000, "d"], [3_600_000, "h"], [60_000, "min"], [1000, "s"]];
  const [size, unit] = units.find(([size]) => ms >= 2 * size) ?? [];
  return unit ? `${(ms / size).toFixed(1)} ${unit}` : `${ms} ms`;
}

function grantsOfKey({ key, grants, more, complete_since_unix_ms: since }) {
  const row = ({ token, started, held_ms: held, end, waited_ms: waited, identity, name, record, label }) => [
    String(token),
    (started.exact ? "" : "≤") + time(started.unix_ms),
    duration(held),
    end ?? "still held",
    waited === null ? "-" : duration(waited),
    (identity ?? "?") + (name === null ? "" : ` as ${name}`) + (record ? " (record)" : ""),
    label || "-",
  ];
  // Only jobs have runs, and only the slots of a key with several holders differ.
  const extra = ["run", "outcome", "slot"].filter((name) => grants.some((grant) => grant[name]));
  const rows = grants.map((grant) => [...row(grant), ...extra.map((name) => String(grant[name] ?? "-"))]);
  const extent = more ? "has older grants, which `ticketing history --at` finds" : `is complete since ${time(since)}`;
  return [
    table(["token", "start", "held", "end", "waited", "holder", "label", ...extra], rows),
    element("p", printable(`The history of ${key} ${extent}.`)),
  ];
}

function ranking({ keys, waits_since_unix_ms: since }) {
  const row = ({ key, waited_ms: waited, longest_ms: longest, waits, granted }) =>
    [key, duration(waited), duration(longest), String(waits), String(granted)];
  return [
    table(["key", "waited", "longest", "waits", "granted"], keys.map(row)),
    element("p", `Waits since ${time(since)}, while this leader led.`),
  ];
}

// Only the leader knows the waits. Without its answer, this node's own is shown.
async function pastOf(key) {
  const path = `v1/history?${new URLSearchParams(key ? { key } : {})}`;
  const leaders = await ask(`leader/${path}`).catch(() => null);
  const answer = leaders?.ok ? leaders : await ask(path);
  return answer.ok ? (key ? grantsOfKey : ranking)(await answer.json()) : [await answer.text()];
}

async function showPast(key) {
  byId("key").value = key;
  const shown = await pastOf(key).catch((error) => [`The node does not answer: ${error.message}`]);
  byId("past").replaceChildren(...shown);
  byId("history").scrollIntoView();
}

function followLink(hash = "") {
  const key = new URLSearchParams(hash.slice(1)).get("key");
  if (key) {
    showPast(key);
  }
}

byId("search").addEventListener("submit", (event) => {
  event.preventDefault();
  showPast(byId("key").value.trim());
});
// A second click on the same key causes no `hashchange`.
addEventListener("click", (event) => followLink(event.target.hash));
firstRefresh.then(() => followLink(location.hash));
byId("login").addEventListener("submit", () => followLink(location.hash));
