// The tables of running operations and slow operations.

import {applyChange} from "./api.js";
import {toast} from "./controls.js";
import {empty, gapNotices, h, replace, table, whenComplete} from "./dom.js";
import {full, moment} from "./format.js";
import {indexAdvice} from "./indexes.js";
import {link, targetOf} from "./routes.js";

/** The table of running requests. Its rows are updated in place, so a button keeps a click and the focus. */
export class RunningOperations {
  constructor() {
    this.rows = new Map();
    this.notes = h("div");
    this.table = table(["Duration", "Collection", "Command", "Client", ""], [new OperationRow({}).node]);
    this.body = this.table.querySelector("tbody");
    replace(this.body);
    this.node = h("section", {class: "card", "aria-label": "Running operations"}, h("h2", {}, "Running operations"), this.notes, this.table);
  }

  update(operations, gaps, refusal) {
    const current = new Map(operations.map((operation) => [JSON.stringify(operation.parts[0]), operation]));
    for (const [key, row] of this.rows) {
      if (current.has(key)) continue;
      row.node.remove();
      this.rows.delete(key);
    }
    for (const [key, operation] of current) {
      if (!this.rows.has(key)) {
        this.rows.set(key, new OperationRow(operation));
        this.body.append(this.rows.get(key).node);
      }
      this.rows.get(key).update(operation, refusal);
    }
    this.table.hidden = !operations.length;
    replace(this.notes, gapNotices(gaps), !operations.length && whenComplete(gaps, empty("No operations are running.")));
  }
}

class OperationRow {
  constructor({ns, command, app, client}) {
    const text = JSON.stringify(command);
    this.duration = h("td", {class: "n duration"});
    this.button = h("button", {onclick: () => this.stop()}, "Stop");
    this.node = h("tr", {}, this.duration, h("td", {}, ns), h("td", {class: "code"}, h("code", {title: text}, text)),
      h("td", {class: "wide"}, app || client), h("td", {}, this.button));
  }

  update(operation, refusal) {
    Object.assign(this, {operation, refusal});
    const isStopping = this.isStopping || operation.killed;
    this.duration.textContent = `${(operation.ms / 1000).toFixed(1)} s`;
    this.button.firstChild.data = isStopping ? "Stopping" : "Stop";
    Object.assign(this.button, {disabled: Boolean(refusal || isStopping), title: refusal && `It cannot be stopped: ${refusal}.`});
  }

  async stop() {
    this.isStopping = true;
    this.update(this.operation, this.refusal);
    try {
      await applyChange("stop", {parts: this.operation.parts});
    } catch (error) {
      this.isStopping = false;
      toast(error.message, true);
    }
  }
}

export function slowOperations(shapes, gaps) {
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
    gapNotices(gaps),
    h("div", {class: "slow stacked"}, table(headings, rows, whenComplete(gaps, "No slow operations."))),
  ];
}

/** Renders the filter as a link to the query's plan, followed by the suggested indexes. */
function filter(row) {
  if (row.truncated) return h("small", {}, "too large to record");
  if (!row.filter && !row.sort) return null;
  const target = targetOf(row.ns);
  const text = `${row.filter || "{}"}${row.sort && ` sort ${row.sort}`}`;
  const query = {query: row.filter, sort: row.sort};
  const href = target.collection && link(target, "plan", query);
  return [
    h(href ? "a" : "span", {href, title: text}, h("code", {}, text)),
    row.advice.map((item) => indexAdvice(target, query, item)),
  ];
}

function examined(row) {
  if (row.docs === null) return "";
  return `${full(row.docs)}${row.returned === null ? "" : ` → ${full(row.returned)}`}`;
}
