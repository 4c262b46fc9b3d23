// The tables of running operations and slow operations.

import {callApi} from "./api.js";
import {toast} from "./controls.js";
import {h, table} from "./dom.js";
import {full, moment} from "./format.js";
import {indexAdvice} from "./indexes.js";
import {link, targetOf} from "./routes.js";

export function runningOperations(operations, mayWrite) {
  const rows = operations.map((row) => h("tr", {},
    h("td", {class: "n"}, `${(row.ms / 1000).toFixed(1)} s`), h("td", {}, row.ns),
    h("td", {class: "code"}, h("code", {title: JSON.stringify(row.command)}, JSON.stringify(row.command))),
    h("td", {class: "wide"}, row.app || row.client),
    h("td", {}, h("button", {
      disabled: !mayWrite || row.killed,
      title: mayWrite ? "" : "To stop operations, start the dashboard with --allowWrites (psdb up: --dashboardWrites), and open the editing URL",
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

export function slowOperations(shapes) {
  const rows = shapes.map((row) => h("tr", {},
    h("td", {class: "n"}, `${full(row.totalMs)} ms`), h("td", {}, row.ns),
    h("td", {}, row.command, row.errors.map((name) => h("small", {class: "error"}, ` ${name}`))),
    h("td", {class: "filter"}, filter(row)),
    h("td", {class: row.advice.length || row.plans.includes("COLLSCAN") ? "plan scan" : "plan", title: row.servers.join(", ")}, row.plans.join(", ") || "–"),
    h("td", {class: "n", "data-label": "runs"}, full(row.count)), h("td", {class: "n wide"}, `${full(row.maxMs)} ms`),
    h("td", {class: "n wide"}, examined(row)), h("td", {class: "n"}, moment(row.at))));
  const headings = ["Total", "Collection", "Command", "Slowest example", "Plan", "Runs", "Longest", "Examined → returned", "Latest"];
  return [
    h("h2", {}, "Slow operations", h("small", {}, "by query shape, largest total time first")),
    h("div", {class: "slow stacked"}, table(headings, rows, "No slow operations.")),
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
    row.advice.map((item) => indexAdvice(target.db, item)),
  ];
}

function examined(row) {
  if (row.docs === null) return "";
  return `${full(row.docs)}${row.returned === null ? "" : ` → ${full(row.returned)}`}`;
}
