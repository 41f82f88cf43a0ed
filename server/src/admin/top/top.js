// Shows the leader's /v1/top once a second. All that the node says is set as text, never as markup.
"use strict";

const INTERVAL_MS = 1000;
const ANSWER_TIMEOUT_MS = 5000;
const CHART_SECONDS = 120;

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

function panel({ title, columns, rows }) {
  const row = (name, cells) => element("tr", ...cells.map((cell) => element(name, printable(cell))));
  const table = element("table", row("th", columns), ...rows.map((cells) => row("td", cells)));
  return element("section", element("h2", title), rows.length > 0 ? table : "none");
}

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
