// Shows the leader's /v1/top once a second. All that the node says is set as text, never as markup.
"use strict";

const INTERVAL_MS = 1000;
const ANSWER_TIMEOUT_MS = 5000;
const CHART_SECONDS = 120;

// These columns and the first hold text of any length. A long one wraps; a short one never does.
const TEXT_COLUMNS = ["label", "name", "identity", "holder", "from", "state", "run", "last run", "runner", "next waiter"];
const UNWRAPPED_LENGTH_MAX = 18;

const STATES = ["ok", "failed", "running", "interrupted", "overdue", "skipped"];

// The token is kept only here, so it is gone with the page.
let headers = {};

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

function show({ heading, active, grants_per_second: grants, warnings = [], jobs, panels }) {
  byId("heading").textContent = printable(heading);
  byId("heading").classList.toggle("inactive", !active);
  update(byId("warnings"), warnings.map((text) => element("p", printable(text))));
  const peak = Math.max(0, ...grants);
  const bar = (rate, index) => `M${CHART_SECONDS - grants.length + index} 1v${-rate / (peak || 1)}h0.85V1z`;
  byId("peak").textContent = `Grants per second, peak ${peak}`;
  byId("grants").setAttribute("d", grants.map(bar).join(""));
  update(byId("jobs"), jobs ? panel(jobs) : [element("h2", "Jobs"), element("p", "unknown")]);
  update(byId("locks"), panel(panels.at(-1)));
  update(byId("panels"), panels.slice(0, -1).map((one) => element("section", ...panel(one))));
  byId("picture").hidden = false;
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
    // An identity that may read only some keys gets no dashboard, but it gets their history.
    byId("history").hidden = answer.status === 401;
    if (answer.ok) {
      show(await orLeaders(await answer.json(), path));
    } else {
      problem = await answer.text();
    }
  } catch (error) {
    problem = `The node does not answer: ${error.message}`;
  }
  byId("problem").textContent = problem;
  byId("problem").hidden = !problem;
  byId("picture").classList.toggle("stale", Boolean(problem));
  setTimeout(refresh, INTERVAL_MS);
}

byId("login").addEventListener("submit", (event) => {
  event.preventDefault();
  headers = { Authorization: `Bearer ${byId("token").value}` };
  event.target.reset();
});
const firstRefresh = refresh();
