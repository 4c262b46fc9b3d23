// The cluster: load, members, chunks, what runs, what was slow. Redrawn with every piece of news.

import {TimeChart} from "./charts.js";
import {ask, duration, h} from "./dom.js";

const KEPT = 300;
const GOOD = new Set(["PRIMARY", "SECONDARY", "ROUTER", "STANDALONE"]);
const SEGMENTS_MAX = 400;

const sum = (...names) => (point) => names.reduce((total, name) => total + point[name], 0);

export class ClusterView {
  constructor() {
    this.points = [];
    this.owners = new Map();
    this.load = new TimeChart("Operations", "a second", [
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

  update(news) {
    this.points = [...this.points, ...news.points].slice(-KEPT);
    this.news = news;
    if (!this.node.isConnected) return;
    this.load.draw(this.points);
    this.latency.draw(this.points);
    this.drawSets(news);
    this.drawChunks(news);
    this.drawOperations(news);
    this.drawSlow(news);
  }

  drawSets(news) {
    const cards = news.sets.map((set) => card(set.name, set.role, set.members, set.draining));
    if (news.routers.length) cards.unshift(card("routers", "", news.routers));
    this.sets.replaceChildren(...cards);
  }

  drawChunks(news) {
    this.chunks.hidden = !news.chunks.length && !news.catalogError;
    const colour = (shard) => `shard c${news.shards.indexOf(shard) % 8}`;
    const pictures = news.chunks.map((one) => {
      const counts = new Map(news.shards.map((shard) => [shard, 0]));
      one.chunks.forEach((chunk) => counts.set(chunk.shard, (counts.get(chunk.shard) || 0) + 1));
      const every = Math.ceil(one.chunks.length / SEGMENTS_MAX);
      const strip = one.chunks.filter((_, at) => at % every === 0).map((chunk) => {
        const place = `${one.ns} ${chunk.min}`;
        const before = this.owners.get(place);
        const now = Date.now();
        if (!before || before.shard !== chunk.shard) {
          this.owners.set(place, {shard: chunk.shard, since: before ? now : 0});
        }
        const moved = now - this.owners.get(place).since < 8000;
        return h("i", {class: colour(chunk.shard) + (moved ? " moved" : ""),
          title: `${chunk.shard}: ${chunk.min} up to ${chunk.max}`});
      });
      return h("div", {class: "sharded"},
        h("h3", {}, one.ns, h("small", {}, one.key)),
        h("div", {class: "strip", role: "img", "aria-label": `${one.chunks.length} chunks`}, strip),
        h("div", {class: "legend"}, Array.from(counts, ([shard, count]) => h("span", {},
          h("i", {class: colour(shard)}), shard, h("b", {}, String(count))))));
    });
    this.chunks.replaceChildren(h("h2", {}, "Chunks", h("small", {}, "in the order of the shard key")),
      news.catalogError ? h("p", {class: "error"}, news.catalogError) : "", ...pictures);
  }

  drawOperations(news) {
    const rows = news.operations.map((row) => h("tr", {},
      h("td", {class: "n"}, `${(row.ms / 1000).toFixed(1)} s`), h("td", {}, row.ns),
      h("td", {class: "code"}, h("code", {title: JSON.stringify(row.command)}, JSON.stringify(row.command))),
      h("td", {class: "wide"}, row.app || row.client),
      h("td", {}, h("button", {
        disabled: !news.mayWrite || row.killed,
        title: news.mayWrite ? "" : "This dashboard only reads: start it with --allowWrites (psdb up: --dashboardWrites)",
        onclick: (event) => stop(event.target, row),
      }, row.killed ? "Stopping" : "Stop"))));
    this.operations.replaceChildren(h("h2", {}, "Running operations"),
      table(["Time", "Collection", "Command", "Client", ""], rows, "Nothing runs now."));
  }

  drawSlow(news) {
    const rows = news.slow.map((row) => h("tr", {},
      h("td", {class: "n"}, `${row.ms} ms`), h("td", {}, row.ns), h("td", {}, row.command),
      h("td", {class: /COLLSCAN/.test(row.plan) ? "plan scan" : "plan"}, row.plan || "–"),
      h("td", {class: "n wide"}, looked(row)), h("td", {class: "wide"}, row.server),
      h("td", {class: "n"}, new Date(row.at).toLocaleTimeString())));
    this.slow.replaceChildren(h("h2", {}, "Slow operations", h("small", {}, "latest first")),
      table(["Took", "Collection", "Command", "Plan", "Looked at → returned", "Server", "At"], rows,
        "None so far."));
  }
}

function looked(row) {
  if (row.docs === null) return "";
  return `${row.docs}${row.returned === null ? "" : ` → ${row.returned}`}`;
}

function card(name, role, members, draining) {
  return h("section", {class: "card set", "aria-label": name},
    h("h2", {}, name, h("small", {}, draining ? `${role}, draining` : role === name ? "" : role)),
    h("ul", {}, members.map((one) => h("li", {class: GOOD.has(one.role) ? one.role.toLowerCase() : "bad"},
      h("i", {class: "dot"}), h("span", {class: "address"}, one.address), h("b", {}, one.role.toLowerCase()),
      h("small", {title: one.reason}, about(one))))));
}

function about(one) {
  if (one.reason) return one.reason;
  const parts = [];
  if (one.lagSeconds !== undefined) parts.push(`lag ${one.lagSeconds} s`);
  if (one.memoryMB) parts.push(`${one.memoryMB} MB`);
  if (one.connections) parts.push(`${one.connections} conn.`);
  if (one.uptimeSeconds !== undefined) parts.push(`up ${duration(one.uptimeSeconds)}`);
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
    await ask("stop", {server: row.server, opid: row.opid});
  } catch (error) {
    button.title = error.message;
    button.textContent = "Failed";
  }
}
