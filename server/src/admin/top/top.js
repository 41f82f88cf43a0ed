// Shows the leader's /v1/top once a second. All that the node says is set as text, never as markup.
"use strict";

const INTERVAL_MS = 1000;
const ANSWER_TIMEOUT_MS = 5000;
const CHART_SECONDS = 120;

// These columns and the first hold text of any length. A long one wraps; a short one never does.
const TEXT_COLUMNS = ["label", "name", "identity", "holder", "from"];
const UNWRAPPED_LENGTH_MAX = 18;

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

function table(columns, rows) {
  const cell = (name, text, index) => {
    const made = element(name, printable(text));
    const isText = index === 0 || TEXT_COLUMNS.includes(columns[index]);
    made.classList.toggle("text", isText);
    made.classList.toggle("long", isText && text.length > UNWRAPPED_LENGTH_MAX);
    return made;
  };
  const row = (name, cells) => element("tr", ...cells.map((text, index) => cell(name, text, index)));
  return rows.length > 0 ? element("table", row("th", columns), ...rows.map((cells) => row("td", cells))) : "none";
}

const panel = ({ title, columns, rows }) => element("section", element("h2", title), table(columns, rows));

function show({ heading, active, grants_per_second: grants, warnings = [], panels }) {
  byId("heading").textContent = printable(heading);
  byId("heading").classList.toggle("inactive", !active);
  byId("warnings").replaceChildren(...warnings.map((text) => element("p", printable(text))));
  const peak = Math.max(0, ...grants);
  const bar = (rate, index) => `M${CHART_SECONDS - grants.length + index} 1v${-rate / (peak || 1)}h0.85V1z`;
  byId("peak").textContent = `Grants per second, peak ${peak}`;
  byId("grants").setAttribute("d", grants.map(bar).join(""));
  byId("panels").replaceChildren(...panels.map(panel));
  byId("picture").hidden = false;
}

const ask = (path) => fetch(path, { headers, signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) });

// Only the leader has rates and queues. Without its answer, this node's own is shown.
async function orLeaders(own) {
  if (own.active) {
    return own;
  }
  const answer = await ask("leader/v1/top").catch(() => null);
  return answer?.ok ? answer.json() : own;
}

async function refresh() {
  let problem = "";
  try {
    const answer = await ask("v1/top");
    byId("login").hidden = ![401, 403].includes(answer.status);
    // An identity that may read only some keys gets no dashboard, but it gets their history.
    byId("history").hidden = answer.status === 401;
    if (answer.ok) {
      show(await orLeaders(await answer.json()));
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
refresh();
