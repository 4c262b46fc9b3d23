// The cluster view: load, members, chunks, balancing, events, and running and slow operations.

import {callApi} from "./api.js";
import {empty, h, loading, replace} from "./dom.js";
import {bytes, duration} from "./format.js";
import {runningOperations, slowOperations} from "./operations.js";
import {TimeChart} from "./time_chart.js";
import {timeline} from "./timeline.js";

const KEPT = 300;
const GOOD = new Set(["PRIMARY", "SECONDARY", "ARBITER", "ROUTER", "STANDALONE"]);
const SEGMENTS_MAX = 400;
const SLOW_REFRESH_MS = {changed: 2000, unchanged: 15000};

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
    this.findings = h("section", {class: "card", "aria-label": "Problems"});
    this.chunks = h("section", {class: "card", "aria-label": "Chunks"});
    this.balancer = h("section", {class: "card", "aria-label": "Balancer"});
    this.operations = h("section", {class: "card", "aria-label": "Running operations"});
    this.slow = h("section", {class: "card", "aria-label": "Slow operations"});
    this.events = h("section", {class: "card", "aria-label": "Events"});
    this.drawn = new Map();
    this.slowRead = {at: 0, entries: ""};
    this.node = h("div", {class: "cluster"}, loading("Connecting to the servers…"));
  }

  update(state) {
    this.points = [...this.points, ...state.points].slice(-KEPT);
    this.state = state;
    if (!this.node.isConnected || !state.sets || state.loading) return;
    if (!this.sets.isConnected) {
      replace(this.node, this.findings, h("div", {class: "pair"}, this.load.node, this.latency.node),
        this.sets, this.chunks, this.balancer, this.events, this.operations, this.slow);
    }
    this.load.draw(this.points);
    this.latency.draw(this.points);
    this.findings.hidden = !state.findings?.length;
    this.drawIfChanged(this.findings, findings, state.findings || []);
    this.drawSets(state);
    this.drawChunks(state);
    const {enabled, pending = [], problems = []} = state.balance || {};
    this.balancer.hidden = !state.balance || (state.shards.length < 2 && !pending.length && !problems.length);
    this.drawIfChanged(this.balancer, balancer, enabled, pending, problems);
    this.drawIfChanged(this.events, timeline, state.events);
    this.drawIfChanged(this.operations, runningOperations, state.operations, state.mayWrite);
    this.drawSlow(JSON.stringify(state.slow));
  }

  /** Reads the query shapes. Their advice also changes without new entries, when an index is built. */
  async drawSlow(entries) {
    if (Date.now() - this.slowRead.at < SLOW_REFRESH_MS[entries === this.slowRead.entries ? "unchanged" : "changed"]) return;
    this.slowRead.at = Infinity; // one call at a time
    try {
      this.drawIfChanged(this.slow, slowOperations, (await callApi("slowShapes", {})).shapes);
    } catch (error) {
      this.drawIfChanged(this.slow, (text) => h("p", {class: "notice"}, `Slow operations: ${text}`), error.message);
    }
    this.slowRead = {at: Date.now(), entries};
  }

  /** Redraws a section only if its data has changed, and keeps its scroll position. */
  drawIfChanged(section, render, ...data) {
    const text = JSON.stringify(data);
    if (this.drawn.get(section) === text) return;
    this.drawn.set(section, text);
    const {scrollLeft = 0, scrollTop = 0} = section.querySelector(".scroll") || {};
    replace(section, render(...data));
    section.querySelector(".scroll")?.scrollTo(scrollLeft, scrollTop);
  }

  drawSets(state) {
    const cards = state.sets.map((set) => card(set, set.role === "shard" ? state.balance?.sizes[set.name] : undefined));
    if (state.routers.length) cards.unshift(card({name: "routers", role: "", members: state.routers}));
    this.sets.replaceChildren(...cards);
  }

  drawChunks(state) {
    this.chunks.hidden = !state.chunks.length && !state.catalogError;
    const color = (shard) => `shard c${state.shards.indexOf(shard) % 8}`;
    const pictures = state.chunks.map((item) => {
      const counts = new Map(state.shards.map((shard) => [shard, 0]));
      item.chunks.forEach((chunk) => counts.set(chunk.shard, (counts.get(chunk.shard) || 0) + 1));
      const every = Math.ceil(item.chunks.length / SEGMENTS_MAX);
      const shown = item.chunks.filter((_, at) => at % every === 0);
      const widths = chunkWidths(shown, state.balance?.owned[item.ns] || {});
      const strip = shown.map((chunk) => {
        const place = `${item.ns} ${chunk.min}`;
        const before = this.owners.get(place);
        const now = Date.now();
        if (!before || before.shard !== chunk.shard) {
          this.owners.set(place, {shard: chunk.shard, since: before ? now : 0});
        }
        const moved = now - this.owners.get(place).since < 8000;
        const segment = h("i", {class: color(chunk.shard) + (moved ? " moved" : ""),
          title: `${chunk.shard}: ${chunk.min} up to ${chunk.max}`});
        segment.style.flexGrow = widths.get(chunk.shard);
        return segment;
      });
      const size = (shard) => state.balance?.owned[item.ns] && h("small", {}, bytes(state.balance.owned[item.ns][shard] ?? 0));
      const zones = state.zones.filter((range) => range.ns === item.ns).map((range) => h("li", {},
        h("span", {class: "badge"}, range.zone), ` ${range.min} up to ${range.max}`));
      return h("div", {class: "sharded"},
        h("h3", {}, item.ns, h("small", {}, item.key)),
        h("div", {class: "strip", role: "img", "aria-label": `${item.chunks.length} chunks`}, strip),
        h("div", {class: "legend"}, Array.from(counts, ([shard, count]) => h("span", {},
          h("i", {class: color(shard)}), shard, h("b", {}, String(count)), size(shard)))),
        zones.length > 0 && h("ul", {class: "zones", "aria-label": "Zones"}, zones));
    });
    this.chunks.replaceChildren(h("h2", {}, "Chunks", h("small", {}, "in shard key order, each shard as wide as its data")),
      state.catalogError ? h("p", {class: "error"}, state.catalogError) : "", ...pictures);
  }
}

/** Returns the relative width of a chunk by shard. Only the sum of a shard's chunk sizes is known. */
function chunkWidths(chunks, owned) {
  const counts = new Map();
  chunks.forEach(({shard}) => counts.set(shard, (counts.get(shard) || 0) + 1));
  const hasData = chunks.some(({shard}) => owned[shard]);
  return new Map(Array.from(counts, ([shard, count]) => [shard, hasData ? (owned[shard] || 0) / count : 1]));
}

function findings(items) {
  return [h("h2", {}, "Problems"), items.map(({severity, member, cause, remedy, command, runOn, loses}) =>
    h("p", {class: severity === "error" ? "error" : "notice"}, h("b", {}, member), `: ${cause}. ${remedy}.`,
      loses ? ` This command loses ${loses}.` : "",
      command !== "" && ` On ${runOn}: `, command !== "" && h("code", {}, command)))];
}

function balancer(enabled, pending, problems) {
  return [
    h("h2", {}, "Balancer", h("small", {}, enabled === null ? "" : enabled ? "on" : "off")),
    pending.length + problems.length === 0 && empty("Nothing to do."),
    pending.map((text) => h("p", {class: "pending"}, text)),
    problems.map((text) => h("p", {class: "notice"}, text)),
  ];
}

function card({name, role, members, draining, zones = []}, size) {
  return h("section", {class: "card set", "aria-label": name},
    h("h2", {}, name, h("small", {}, draining ? `${role}, draining` : role === name ? "" : role)),
    (size !== undefined || zones.length > 0) && h("p", {class: "facts"}, size !== undefined && `${bytes(size)} of data`,
      zones.map((zone) => h("span", {class: "badge", title: "Zone"}, zone))),
    h("ul", {}, members.map((item) => h("li", {class: GOOD.has(item.role) || item.role === "UNKNOWN" ? item.role.toLowerCase() : "bad"},
      h("i", {class: "dot"}), h("span", {class: "address"}, item.address), h("b", {}, item.role.toLowerCase()),
      h("small", {title: item.reason}, details(item)),
      item.failedTasks?.map((text) => h("small", {class: "error", title: text}, text))))));
}

function details(item) {
  if (item.reason) return item.reason;
  const parts = [];
  if (item.lagSeconds) parts.push(`lag ${item.lagSeconds} s`);
  if (item.memoryMB) parts.push(`${item.memoryMB} MB`);
  if (item.connections) parts.push(`${item.connections} conn.`);
  if (item.uptimeSeconds !== undefined) parts.push(`up ${duration(item.uptimeSeconds)}`);
  return parts.join(" · ");
}
