// The cluster view: load, members, chunks, balancing, events, and running and slow operations.

import {callApi} from "./api.js";
import {empty, gapNotices, h, loading, PENDING, replace, whenComplete} from "./dom.js";
import {bytes, duration} from "./format.js";
import {conditionOf} from "./health.js";
import {RunningOperations, slowOperations} from "./operations.js";
import {TimeChart} from "./time_chart.js";
import {timeline} from "./timeline.js";

const KEPT = 300;
const SEGMENTS_MAX = 400;
const SLOW_REFRESH_MS = {changed: 2000, unchanged: 15000};

const sum = (...names) => (point) => (point[names[0]] === null ? null : names.reduce((total, name) => total + point[name], 0));
const UNKNOWN_POINT = {query: null, insert: null, command: null, readMs: null, writeMs: null};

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
    this.operations = new RunningOperations();
    this.slow = h("section", {class: "card", "aria-label": "Slow operations"});
    this.events = h("section", {class: "card", "aria-label": "Events"});
    this.drawn = new Map();
    this.shapes = [];
    this.shapesGap = PENDING;
    this.slowRead = {at: 0, entries: ""};
    this.node = h("div", {class: "cluster"}, loading("Connecting to the servers…"));
  }

  update(state) {
    this.points = [...this.points, ...state.points].slice(-KEPT);
    if (!state.sets || state.loading) return;
    this.state = state;
    if (!this.node.isConnected) return;
    if (!this.sets.isConnected) {
      replace(this.node, this.findings, h("div", {class: "pair"}, this.load.node, this.latency.node),
        this.sets, this.chunks, this.balancer, this.events, this.operations.node, this.slow);
    }
    const {gaps} = state;
    this.load.draw(this.points, gaps.load);
    this.latency.draw(this.points, gaps.load);
    this.findings.hidden = !state.findings.length && gaps.findings.every((gap) => gap === PENDING);
    this.drawIfChanged(this.findings, findings, state.findings, gaps.findings);
    this.drawSets(state);
    this.drawChunks(state);
    const {enabled = null, pending = [], problems = []} = state.balance || {};
    this.balancer.hidden = state.shards.length < 2 && !pending.length && !problems.length && gaps.balancer.every((gap) => gap === PENDING);
    this.drawIfChanged(this.balancer, balancer, enabled, pending, problems, gaps.balancer);
    this.drawIfChanged(this.events, timeline, state.events, gaps.events);
    this.operations.update(state.operations, gaps.operations, state.writeRefusal);
    this.drawSlow();
    this.readShapes(JSON.stringify(state.slow));
  }

  /** Replaces everything that may have changed since the last state, which cannot be renewed. */
  lose(reason) {
    const {state} = this;
    if (!state) {
      replace(this.node, gapNotices([reason]));
      return;
    }
    const unaffected = ["servers", ...(state.routers.length ? [] : ["balancer", "chunks"])];
    const unknown = ({address}) => ({address, role: "UNKNOWN"});
    this.update({
      ...state, points: [UNKNOWN_POINT], findings: [], operations: [], balance: null, routers: state.routers.map(unknown),
      sets: state.sets.map((set) => ({...set, members: set.members.map(unknown)})),
      gaps: Object.fromEntries(Object.keys(state.gaps).map((panel) => [panel, unaffected.includes(panel) ? [] : [reason]])),
    });
  }

  drawSlow() {
    this.drawIfChanged(this.slow, slowOperations, this.shapes, [...new Set([...this.state.gaps.slow, this.shapesGap])]);
  }

  /** Reads the query shapes. Their advice also changes without new entries, when an index is built. */
  async readShapes(entries) {
    if (Date.now() - this.slowRead.at < SLOW_REFRESH_MS[entries === this.slowRead.entries ? "unchanged" : "changed"]) return;
    this.slowRead.at = Infinity; // one call at a time
    try {
      Object.assign(this, {shapes: (await callApi("slowShapes", {})).shapes, shapesGap: ""});
    } catch (error) {
      this.shapesGap = error.message;
    }
    this.slowRead = {at: Date.now(), entries: this.shapesGap ? null : entries};
    this.drawSlow();
  }

  /**
   * Redraws a section only if its data has changed, and keeps its scroll position. During a click, which
   * replacing its target would lose, that is left to the next update.
   */
  drawIfChanged(section, render, ...data) {
    const text = JSON.stringify(data);
    if (this.drawn.get(section) === text || section.matches(":active")) return;
    this.drawn.set(section, text);
    const {scrollLeft = 0, scrollTop = 0} = section.querySelector(".scroll") || {};
    replace(section, render(...data));
    section.querySelector(".scroll")?.scrollTo(scrollLeft, scrollTop);
  }

  drawSets(state) {
    const cards = state.sets.map((set) => card(set, set.role === "shard" ? state.balance?.sizes[set.name] : undefined));
    if (state.routers.length) cards.unshift(card({name: "routers", role: "", members: state.routers}));
    replace(this.sets, cards, state.gaps.servers.length > 0
      && h("section", {class: "card", "aria-label": "Other servers"}, h("h2", {}, "Other servers"), gapNotices(state.gaps.servers)));
  }

  drawChunks(state) {
    this.chunks.hidden = !state.chunks.length && !state.gaps.chunks.length;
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
    replace(this.chunks, h("h2", {}, "Chunks", h("small", {}, "in shard key order, each shard as wide as its data")),
      gapNotices(state.gaps.chunks), pictures);
  }
}

/** Returns the relative width of a chunk by shard. Only the sum of a shard's chunk sizes is known. */
function chunkWidths(chunks, owned) {
  const counts = new Map();
  chunks.forEach(({shard}) => counts.set(shard, (counts.get(shard) || 0) + 1));
  const hasData = chunks.some(({shard}) => owned[shard]);
  return new Map(Array.from(counts, ([shard, count]) => [shard, hasData ? (owned[shard] || 0) / count : 1]));
}

function findings(items, gaps) {
  return [h("h2", {}, "Problems"), gapNotices(gaps), items.map(({severity, member, cause, remedy, command, runOn, loses}) =>
    h("p", {class: severity === "error" ? "error" : "notice"}, h("b", {}, member), `: ${cause}. ${remedy}.`,
      loses ? ` This command loses ${loses}.` : "",
      command !== "" && ` On ${runOn}: `, command !== "" && h("code", {}, command)))];
}

function balancer(enabled, pending, problems, gaps) {
  return [
    h("h2", {}, "Balancer", h("small", {}, enabled === null ? "" : enabled ? "on" : "off")),
    gapNotices(gaps),
    pending.length + problems.length === 0 && whenComplete(gaps, empty("Nothing to do.")),
    pending.map((text) => h("p", {class: "pending"}, text)),
    problems.map((text) => h("p", {class: "notice"}, text)),
  ];
}

function card({name, role, members, draining, zones = []}, size) {
  return h("section", {class: "card set", "aria-label": name},
    h("h2", {}, name, h("small", {}, draining ? `${role}, draining` : role === name ? "" : role)),
    (size !== undefined || zones.length > 0) && h("p", {class: "facts"}, size !== undefined && `${bytes(size)} of data`,
      zones.map((zone) => h("span", {class: "badge", title: "Zone"}, zone))),
    h("ul", {}, members.map((item) => h("li", {class: conditionOf(item) === "good" ? `good ${item.role.toLowerCase()}` : conditionOf(item)},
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
