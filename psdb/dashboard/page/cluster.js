// The cluster view: load, members, chunks, and running and slow operations. Redrawn on every update.

import {TimeChart} from "./charts.js";
import {callApi, duration, h} from "./dom.js";

const KEPT = 300;
const GOOD = new Set(["PRIMARY", "SECONDARY", "ROUTER", "STANDALONE"]);
const SEGMENTS_MAX = 400;

const sum = (...names) => (point) => names.reduce((total, name) => total + point[name], 0);

export class ClusterView {
  constructor() {
    this.points = [];
    this.owners = new Map();
    this.load = new TimeChart("Operations", "per second", [
      {name: "reads", value: sum("query", "getmore"), area: true},
      {name: "writes", value: sum("insert", "update", "delete"), area: true},
      {name: "other", value: sum("command")},
    ], 10);
    this.latency = new TimeChart("Latency", "ms, mean", [
      {name: "reads", value: (point) => point.readMs}, {name: "writes", value: (point) => point.writeMs},
    ], 1);
    this.sets = h("div", {class: "sets"});
    this.chunks = h("section", {class: "card", "aria-label": "Chunks"});
    this.operations = h("section", {class: "card", "aria-label": "Running operations"});
    this.slow = h("section", {class: "card", "aria-label": "Slow operations"});
    this.node = h("div", {class: "cluster"},
      h("div", {class: "pair"}, this.load.node, this.latency.node),
      this.sets, this.chunks, this.operations, this.slow);
  }

  update(state) {
    this.points = [...this.points, ...state.points].slice(-KEPT);
    this.state = state;
    if (!this.node.isConnected) return;
    this.load.draw(this.points);
    this.latency.draw(this.points);
    this.drawSets(state);
    this.drawChunks(state);
    this.drawOperations(state);
    this.drawSlow(state);
  }

  drawSets(state) {
    const cards = state.sets.map((set) => card(set.name, set.role, set.members, set.draining));
    if (state.routers.length) cards.unshift(card("routers", "", state.routers));
    this.sets.replaceChildren(...cards);
  }

  drawChunks(state) {
    this.chunks.hidden = !state.chunks.length && !state.catalogError;
    const color = (shard) => `shard c${state.shards.indexOf(shard) % 8}`;
    const pictures = state.chunks.map((item) => {
      const counts = new Map(state.shards.map((shard) => [shard, 0]));
      item.chunks.forEach((chunk) => counts.set(chunk.shard, (counts.get(chunk.shard) || 0) + 1));
      const every = Math.ceil(item.chunks.length / SEGMENTS_MAX);
      const strip = item.chunks.filter((_, at) => at % every === 0).map((chunk) => {
        const place = `${item.ns} ${chunk.min}`;
        const before = this.owners.get(place);
        const now = Date.now();
        if (!before || before.shard !== chunk.shard) {
          this.owners.set(place, {shard: chunk.shard, since: before ? now : 0});
        }
        const moved = now - this.owners.get(place).since < 8000;
        return h("i", {class: color(chunk.shard) + (moved ? " moved" : ""),
          title: `${chunk.shard}: ${chunk.min} up to ${chunk.max}`});
      });
      return h("div", {class: "sharded"},
        h("h3", {}, item.ns, h("small", {}, item.key)),
        h("div", {class: "strip", role: "img", "aria-label": `${item.chunks.length} chunks`}, strip),
        h("div", {class: "legend"}, Array.from(counts, ([shard, count]) => h("span", {},
          h("i", {class: color(shard)}), shard, h("b", {}, String(count))))));
    });
    this.chunks.replaceChildren(h("h2", {}, "Chunks", h("small", {}, "in shard key order")),
      state.catalogError ? h("p", {class: "error"}, state.catalogError) : "", ...pictures);
  }

  drawOperations(state) {
    const rows = state.operations.map((row) => h("tr", {},
      h("td", {class: "n"}, `${(row.ms / 1000).toFixed(1)} s`), h("td", {}, row.ns),
      h("td", {class: "code"}, h("code", {title: JSON.stringify(row.command)}, JSON.stringify(row.command))),
      h("td", {class: "wide"}, row.app || row.client),
      h("td", {}, h("button", {
        disabled: !state.mayWrite || row.killed,
        title: state.mayWrite ? "" : "This dashboard is read-only: start it with --allowWrites (psdb up: --dashboardWrites)",
        onclick: (event) => stop(event.target, row),
      }, row.killed ? "Stopping" : "Stop"))));
    this.operations.replaceChildren(h("h2", {}, "Running operations"),
      table(["Duration", "Collection", "Command", "Client", ""], rows, "No operations are running."));
  }

  drawSlow(state) {
    const rows = state.slow.map((row) => h("tr", {},
      h("td", {class: "n"}, `${row.ms} ms`), h("td", {}, row.ns), h("td", {}, row.command),
      h("td", {class: /COLLSCAN/.test(row.plan) ? "plan scan" : "plan"}, row.plan || "–"),
      h("td", {class: "n wide"}, examined(row)), h("td", {class: "wide"}, row.server),
      h("td", {class: "n"}, new Date(row.at).toLocaleTimeString())));
    this.slow.replaceChildren(h("h2", {}, "Slow operations", h("small", {}, "latest first")),
      table(["Duration", "Collection", "Command", "Plan", "Examined → returned", "Server", "Time"], rows,
        "No slow operations."));
  }
}

function examined(row) {
  if (row.docs === null) return "";
  return `${row.docs}${row.returned === null ? "" : ` → ${row.returned}`}`;
}

function card(name, role, members, draining) {
  return h("section", {class: "card set", "aria-label": name},
    h("h2", {}, name, h("small", {}, draining ? `${role}, draining` : role === name ? "" : role)),
    h("ul", {}, members.map((item) => h("li", {class: GOOD.has(item.role) ? item.role.toLowerCase() : "bad"},
      h("i", {class: "dot"}), h("span", {class: "address"}, item.address), h("b", {}, item.role.toLowerCase()),
      h("small", {title: item.reason}, details(item))))));
}

function details(item) {
  if (item.reason) return item.reason;
  const parts = [];
  if (item.lagSeconds !== undefined) parts.push(`lag ${item.lagSeconds} s`);
  if (item.memoryMB) parts.push(`${item.memoryMB} MB`);
  if (item.connections) parts.push(`${item.connections} conn.`);
  if (item.uptimeSeconds !== undefined) parts.push(`up ${duration(item.uptimeSeconds)}`);
  return parts.join(" · ");
}

function table(names, rows, empty) {
  if (!rows.length) return h("p", {class: "empty"}, empty);
  const head = h("tr", {}, names.map((name, at) => h("th", {scope: "col", class: rows[0].children[at].className.replace("scan", "")}, name)));
  return h("div", {class: "scroll"}, h("table", {}, h("thead", {}, head), h("tbody", {}, rows)));
}

async function stop(button, row) {
  button.disabled = true;
  try {
    await callApi("stop", {server: row.server, opid: row.opid});
  } catch (error) {
    button.title = error.message;
    button.textContent = "Failed";
  }
}
