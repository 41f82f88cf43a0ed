// Shows the leader's /v1/top once a second. All that the node says is set as text, never as markup.
"use strict";

const INTERVAL_MS = 1000;
const ANSWER_TIMEOUT_MS = 5000;
const CHART_SECONDS = 120;

// These columns and the first hold text of any length. A long one wraps; a short one never does.
const TEXT_COLUMNS = ["label", "name", "identity", "from", "state", "reason", "outcome", "run", "last run", "runner", "next waiter"];
const UNWRAPPED_LENGTH_MAX = 44;

const STATES = ["ok", "failed", "running", "interrupted", "overdue", "skipped"];

// The token is kept only here, so it is gone with the page.
let headers = {};

// The answer that is shown.
let shown = null;

const byId = (id) => document.getElementById(id);

// Keys and labels may contain control characters, and marks that reverse the text around them.
const printable = (text) =>
  text.replace(/[\p{C}\p{Zl}\p{Zp}]/gu, (mark) => `\\u{${mark.codePointAt(0).toString(16)}}`);

function element(name, ...children) {
  const made = document.createElement(name);
  made.append(...children);
  return made;
}

// Changes only what differs, so that a refresh keeps the focus, a selection and the scroll position.
function update(parent, children) {
  children.forEach((child, index) => {
    const old = parent.childNodes[index];
    if (!old) {
      parent.append(child);
    } else if (old.cloneNode().isEqualNode(child.cloneNode())) {
      update(old, [...child.childNodes]);
    } else {
      old.replaceWith(child);
    }
  });
  [...parent.childNodes].slice(children.length).forEach((old) => old.remove());
}

// A key links to its history, and a state gets its colour.
function content(column, text) {
  const made = element(column === "key" ? "a" : "span", printable(text));
  if (column === "key") {
    made.href = `#${new URLSearchParams({ key: text })}`;
  } else if (["state", "outcome"].includes(column) && STATES.includes(text)) {
    made.dataset.state = text;
  }
  return made;
}

function table(columns, rows) {
  const cell = (name, text, index) => {
    const made = element(name, name === "td" ? content(columns[index], text) : text);
    const isText = index === 0 || TEXT_COLUMNS.includes(columns[index]);
    made.classList.toggle("text", isText);
    made.classList.toggle("long", isText && text.length > UNWRAPPED_LENGTH_MAX);
    return made;
  };
  const row = (name, cells) => element("tr", ...cells.map((text, index) => cell(name, text, index)));
  return rows.length > 0 ? element("table", row("th", columns), ...rows.map((cells) => row("td", cells))) : element("p", "none");
}

function panel({ title, columns, rows, left_out: leftOut, more }) {
  const note = leftOut ? [element("p", `${more ? "Over " : ""}${leftOut.toLocaleString("en")} more not shown. The filter narrows the list.`)] : [];
  return [element("h2", title), table(columns, rows), ...note];
}

// Problems come first in the summary, so a narrow tab shows them too.
function setTitle(problem) {
  document.title = problem ? `⚠ ${problem} – Ticketing` : "Ticketing";
}

function show(top) {
  const { heading, summary, healthy, grants_per_second: grants, warnings, panels } = top;
  // Only a change folds or unfolds the panels, so that a click on them lasts.
  if (!shown || healthy !== shown.healthy) {
    byId("cluster").open = !healthy;
  }
  shown = top;
  const sentence = printable(summary);
  setTitle((warnings.length > 0 || !top.active) && sentence);
  update(byId("summary"), [document.createTextNode(sentence)]);
  update(byId("heading"), [document.createTextNode(printable(heading))]);
  update(byId("warnings"), warnings.map((text) => element("p", printable(text))));
  const peak = Math.max(0, ...grants);
  const bar = (rate, index) => `M${CHART_SECONDS - grants.length + index} 1v${-rate / (peak || 1)}h0.85V1z`;
  byId("peak").textContent = `Grants per second, peak ${peak}`;
  byId("grants").setAttribute("d", grants.map(bar).join(""));
  showKeys();
  update(byId("panels"), panels.slice(0, -1).map((one) => element("section", ...panel(one))));
  byId("picture").hidden = false;
}

// The tables whose rows can be opened, by the id of their section.
const keyPanels = () => ({ jobs: shown.jobs, locks: shown.panels.at(-1) });

function showKeys() {
  for (const [id, one] of Object.entries(keyPanels())) {
    update(byId(id), one ? withOpenedRow(id, one, panel(one)) : [element("h2", "Jobs"), element("p", "unknown")]);
  }
}

const ask = (path) => fetch(path, { headers, signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) });

// Only the leader has rates and queues. Without its answer, this node's own is shown.
async function orLeaders(own, path) {
  if (own.active) {
    return own;
  }
  const answer = await ask(`leader/${path}`).catch(() => null);
  return answer?.ok ? answer.json() : own;
}

async function refresh() {
  let problem = "";
  try {
    const path = `v1/top?${new URLSearchParams({ prefix: byId("prefix").value.trim() })}`;
    const answer = await ask(path);
    byId("login").hidden = ![401, 403].includes(answer.status);
    if (answer.ok) {
      const isFirst = !shown;
      show(await orLeaders(await answer.json(), path));
      await (isFirst ? followLink(location.hash) : refreshOpenedRow());
    } else if (answer.status === 401 && !headers.Authorization) {
      // The form is all that a new visitor needs.
      setTitle("Token needed");
    } else {
      problem = await answer.text();
    }
  } catch (error) {
    problem = `The node does not answer: ${error.message}`;
  }
  if (problem) {
    setTitle(byId("login").hidden ? "No answer" : "Token needed");
  }
  byId("problem").textContent = problem;
  byId("problem").hidden = !problem;
  byId("picture").classList.toggle("stale", Boolean(problem));
  setTimeout(refresh, INTERVAL_MS);
}

byId("login").addEventListener("submit", (event) => {
  event.preventDefault();
  headers = { Authorization: `Bearer ${byId("token").value.trim()}` };
  event.target.reset();
});
// By then history.js has run too.
addEventListener("DOMContentLoaded", refresh);
