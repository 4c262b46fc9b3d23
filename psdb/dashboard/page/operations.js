// The tables of running operations and slow operations.

import {applyChange} from "./api.js";
import {toast} from "./controls.js";
import {empty, gapNotices, h, replace, table, whenComplete} from "./dom.js";
import {full, moment} from "./format.js";
import {indexAdvice} from "./indexes.js";
import {link, targetOf} from "./routes.js";

const STOP_SHOWS_MS = 2500; // the servers' next lists show that they have received a stop

/**
 * The table of running work. Its rows are updated in place, so a button keeps a click and the focus.
 * The parts of a piece of work come and go, so any one of them identifies its row.
 */
export class RunningOperations {
  constructor() {
    this.rows = [];
    this.notes = h("div");
    this.table = table(["Duration", "Collection", "Command", "Client", ""], [new OperationRow().node]);
    this.body = this.table.querySelector("tbody");
    replace(this.body);
    this.node = h("section", {class: "card", "aria-label": "Running operations"}, h("h2", {}, "Running operations"), this.notes, this.table);
  }

  update(operations, count, gaps, refusal) {
    const earlier = new Set(this.rows);
    this.rows = operations.map((operation) => {
      const row = [...earlier].find((one) => one.operation.parts.some((part) => operation.parts.includes(part))) || new OperationRow();
      if (!earlier.delete(row)) this.body.append(row.node);
      row.update(operation, refusal);
      return row;
    });
    for (const row of earlier) {
      // A server that does not list its operations may still be running one that was to be stopped.
      const sources = ["The shards", ...row.operation.parts.map((part) => part.split(" ")[0])];
      if (row.stoppedAt && gaps.some((gap) => sources.some((source) => gap.includes(source)))) this.rows.push(row);
      else row.node.remove();
    }
    this.table.hidden = !this.rows.length;
    replace(this.notes, gapNotices(gaps), !this.rows.length && whenComplete(gaps, empty("No operations are running.")),
      count > operations.length && empty(`These are the ${operations.length} longest of ${full(count)}.`));
  }
}

class OperationRow {
  constructor() {
    [this.duration, this.ns, this.client] = ["n duration", "", "wide"].map((name) => h("td", {class: name}));
    this.command = h("code");
    this.note = h("small");
    this.button = h("button", {onclick: () => this.stop()}, "Stop");
    this.node = h("tr", {}, this.duration, this.ns, h("td", {class: "code"}, this.command, this.note), this.client, h("td", {}, this.button));
  }

  update(operation, refusal) {
    const {ms, ns, command, app, client, progress, obstacle, killed} = operation;
    // The client's request says most about the work, and may end before the rest does.
    if (command !== this.command.title && (client || !this.operation?.client)) Object.assign(this.command, {title: command, textContent: command});
    Object.assign(this, {operation, refusal});
    const isStopping = killed || Date.now() - this.stoppedAt < STOP_SHOWS_MS;
    this.duration.textContent = `${(ms / 1000).toFixed(1)} s`;
    this.ns.textContent = ns;
    this.client.textContent = app || client || this.client.textContent;
    const note = [progress, obstacle].filter(Boolean).join(". ");
    if (this.note.textContent !== note) this.note.textContent = note; // which would end a selection
    this.button.firstChild.data = isStopping ? "Stopping" : "Stop";
    Object.assign(this.button, {hidden: Boolean(obstacle), disabled: Boolean(refusal || isStopping), title: refusal && `It cannot be stopped: ${refusal}.`});
  }

  async stop() {
    this.stoppedAt = Infinity;
    this.update(this.operation, this.refusal);
    try {
      const {remark} = await applyChange("stop", {parts: this.operation.parts});
      this.stoppedAt = Date.now();
      if (remark) toast(remark);
    } catch (error) {
      this.stoppedAt = undefined;
      toast(error.message, true);
    }
  }
}

export function slowOperations({shapes, count, entriesKept}, gaps) {
  const rows = shapes.map((row) => h("tr", {},
    h("td", {class: "n"}, `${full(row.totalMs)} ms`), h("td", {}, row.ns),
    h("td", {}, row.command, row.errors.map((name) => h("small", {class: "error"}, ` ${name}`))),
    h("td", {class: "filter"}, filter(row)),
    h("td", {class: row.advice.length || row.plans.includes("COLLSCAN") ? "plan scan" : "plan", title: row.servers.join(", ")}, row.plans.join(", ") || "–"),
    h("td", {class: "n", "data-label": "runs"}, full(row.count)), h("td", {class: "n wide"}, `${full(row.maxMs)} ms`),
    h("td", {class: "n wide"}, examined(row)), h("td", {class: "n"}, moment(row.at))));
  const headings = ["Total", "Collection", "Command", "Slowest example", "Plan", "Runs", "Longest", "Examined → returned", "Latest"];
  return [
    h("h2", {}, "Slow operations", h("small", {}, "by query shape, largest total time first", entriesKept && `, from each server's last ${entriesKept}`)),
    gapNotices(gaps),
    count > shapes.length && empty(`These are the first ${shapes.length} of ${full(count)} shapes.`),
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
