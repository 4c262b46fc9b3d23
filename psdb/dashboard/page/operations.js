// The tables of running operations and slow operations.

import {callApi} from "./api.js";
import {toast} from "./controls.js";
import {h, table} from "./dom.js";
import {full, moment} from "./format.js";
import {indexSuggestions} from "./indexes.js";
import {link, targetOf} from "./routes.js";

export function runningOperations(operations, mayWrite) {
  const rows = operations.map((row) => h("tr", {},
    h("td", {class: "n"}, `${(row.ms / 1000).toFixed(1)} s`), h("td", {}, row.ns),
    h("td", {class: "code"}, h("code", {title: JSON.stringify(row.command)}, JSON.stringify(row.command))),
    h("td", {class: "wide"}, row.app || row.client),
    h("td", {}, h("button", {
      disabled: !mayWrite || row.killed,
      title: mayWrite ? "" : "To stop operations, start the dashboard with --allowWrites (psdb up: --dashboardWrites)",
      onclick: (event) => stop(event.target, row),
    }, row.killed ? "Stopping" : "Stop"))));
  return [h("h2", {}, "Running operations"), table(["Duration", "Collection", "Command", "Client", ""], rows, "No operations are running.")];
}

async function stop(button, row) {
  button.disabled = true;
  try {
    await callApi("stop", {server: row.server, opid: row.opid});
  } catch (error) {
    toast(error.message, true);
  }
}

export function slowOperations(operations) {
  const rows = operations.map((row) => h("tr", {},
    h("td", {class: "n"}, `${full(row.ms)} ms`), h("td", {}, row.ns), h("td", {}, row.command, row.error && h("small", {class: "error"}, ` ${row.error}`)),
    h("td", {class: "filter"}, filter(row)),
    h("td", {class: /COLLSCAN/.test(row.plan) ? "plan scan" : "plan"}, row.plan || "–"),
    h("td", {class: "n wide"}, examined(row)), h("td", {class: "wide"}, row.server), h("td", {class: "n"}, moment(row.at))));
  return [
    h("h2", {}, "Slow operations", h("small", {}, "latest first")),
    h("div", {class: "slow stacked"}, table(["Duration", "Collection", "Command", "Filter", "Plan", "Examined → returned", "Server", "Time"], rows, "No slow operations.")),
  ];
}

/** Renders the filter as a link to the query's plan, followed by the suggested indexes. */
function filter(row) {
  if (row.truncated) return h("small", {}, "too large to record");
  if (!row.filter && !row.sort) return null;
  const target = targetOf(row.ns);
  const text = `${row.filter || "{}"}${row.sort && ` sort ${row.sort}`}`;
  const href = target.collection && link(target, "plan", {query: row.filter, sort: row.sort});
  return [
    h(href ? "a" : "span", {href, title: text}, h("code", {}, text)),
    row.suggestedIndexes.length > 0 && indexSuggestions(target, row.suggestedIndexes),
  ];
}

function examined(row) {
  if (row.docs === null) return "";
  return `${full(row.docs)}${row.returned === null ? "" : ` → ${full(row.returned)}`}`;
}
