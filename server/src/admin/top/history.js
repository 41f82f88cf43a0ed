// Shows /v1/history below the row of a job or lock, and for the key in the form. It builds on top.js.
"use strict";

// The maximum number of runs or grants below a row.
const OPENED_ROWS_MAX = 10;

// The row whose history is shown: the id of its section, its key, and the answer or an error text.
let opened = null;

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
  const extra = ["run", "outcome", "reason", "slot"].filter((name) => grants.some((grant) => grant[name]));
  const rows = grants.map((grant) => [...row(grant), ...extra.map((name) => String(grant[name] ?? "-"))]);
  const extent = more ? "has older grants, which `ticketing history --at` finds" : `is complete since ${time(since)}`;
  return [
    table(["token", "start", "held", "end", "waited", "identity", "label", ...extra], rows),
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

// The calls that skipped a run are left out: most hosts do that every time.
function runsOfJob({ grants, complete_since_unix_ms: since }) {
  const runs = grants.filter(({ run, outcome }) => run && outcome !== "skipped").slice(0, OPENED_ROWS_MAX);
  const row = ({ run, outcome, reason, end, started, held_ms: held, label }) => [
    run,
    outcome,
    reason ?? (outcome === "interrupted" ? `lock ${end}` : "-"),
    (started.exact ? "" : "≤") + time(started.unix_ms),
    duration(held),
    label || "-",
  ];
  return runs.length > 0
    ? [table(["run", "outcome", "reason", "start", "took", "runner"], runs.map(row))]
    : [element("p", `No finished run is among the latest calls. The history begins at ${time(since)}.`)];
}

// Returns the answer, or a text about why there is none. Only the leader knows the waits, so this
// node's own answer is the second choice.
async function pastOf(query) {
  const path = `v1/history?${new URLSearchParams(query)}`;
  try {
    const leaders = await ask(`leader/${path}`).catch(() => null);
    const answer = leaders?.ok ? leaders : await ask(path);
    return await (answer.ok ? answer.json() : answer.text());
  } catch (error) {
    return `The node does not answer: ${error.message}`;
  }
}

const rendered = (past, render) => (typeof past === "string" ? [element("p", past)] : render(past));

async function showPast(key) {
  byId("key").value = key;
  byId("past").replaceChildren(...rendered(await pastOf(key ? { key } : {}), key ? grantsOfKey : ranking));
  byId("history").scrollIntoView({ block: "nearest" });
}

// Adds the history to the `elements` of a panel, below the last row of the opened key.
function withOpenedRow(id, { columns, rows }, elements) {
  const index = opened?.id === id ? rows.findLastIndex(([key]) => key === opened.key) : -1;
  if (index >= 0) {
    const box = element("div", ...rendered(opened.past, id === "jobs" ? runsOfJob : grantsOfKey));
    box.className = "opened";
    const cell = element("td", box);
    cell.colSpan = columns.length;
    elements.find(({ rows }) => rows).rows[index + 1].after(element("tr", cell));
  }
  return elements;
}

async function refreshOpenedRow() {
  const row = opened;
  if (row) {
    row.past = await pastOf(row.id === "jobs" ? { key: row.key } : { key: row.key, limit: OPENED_ROWS_MAX });
    showKeys();
  }
}

// Opens or closes the row of the link's key, preferably in the section `clicked`. A key without a
// row goes to the form.
async function followLink(hash = "", clicked = "") {
  const key = new URLSearchParams(hash.slice(1)).get("key");
  if (!key) {
    return;
  }
  const hasRow = (id) => keyPanels()[id]?.rows.some(([first]) => first === key);
  const id = (clicked ? [clicked] : ["jobs", "locks"]).find(hasRow);
  if (!id) {
    return showPast(key);
  }
  opened = opened?.id === id && opened.key === key ? null : { id, key, past: "Loading…" };
  showKeys();
  await refreshOpenedRow();
}

byId("search").addEventListener("submit", (event) => {
  event.preventDefault();
  showPast(byId("key").value.trim());
});
// A second click on the same key causes no `hashchange`.
addEventListener("click", ({ target }) => followLink(target.hash, target.closest("section")?.id));
