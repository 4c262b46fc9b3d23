// The cluster view: load, members, chunks, balancing, events, and running and slow operations.

import {callApi} from "./api.js";
import {empty, gapNotices, h, loading, PENDING, replace, whenComplete} from "./dom.js";
import {bytes, duration, full, plural} from "./format.js";
import {conditionOf} from "./health.js";
import {RunningOperations, slowOperations} from "./operations.js";
import {TimeChart} from "./time_chart.js";
import {timeline} from "./timeline.js";

const KEPT = 300;
const MOVED_MS = 8000;
const CURRENT_SECONDS = 4;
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
    this.backups = h("section", {class: "card", "aria-label": "Backup"});
    this.operations = new RunningOperations();
    this.slow = h("section", {class: "card", "aria-label": "Slow operations"});
    this.events = h("section", {class: "card", "aria-label": "Events"});
    this.drawn = new Map();
    this.shapes = {shapes: []};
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
        this.sets, this.backups, this.chunks, this.balancer, this.events, this.operations.node, this.slow);
    }
    const {gaps} = state;
    this.load.draw(this.points, gaps.load);
    this.latency.draw(this.points, gaps.load);
    this.findings.hidden = !state.findings.length && gaps.findings.every((gap) => gap === PENDING);
    this.drawIfChanged(this.findings, findings, state.findings, gaps.findings);
    this.drawSets(state);
    this.backups.hidden = !state.backups.length;
    this.drawIfChanged(this.backups, backups, state.backups);
    this.drawChunks(state);
    const {enabled = null, pending = [], problems = []} = state.balance || {};
    this.balancer.hidden = state.shards.length < 2 && !pending.length && !problems.length && gaps.balancer.every((gap) => gap === PENDING);
    this.drawIfChanged(this.balancer, balancer, enabled, pending, problems, ageOf(state.balance), gaps.balancer);
    this.drawIfChanged(this.events, timeline, state.events, state.moreEvents, gaps.events);
    this.operations.update(state.operations, state.operationCount, gaps.operations, state.writeRefusal);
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
      ...state, points: [UNKNOWN_POINT], findings: [], backups: [], operations: [], operationCount: 0, balance: null, routers: state.routers.map(unknown),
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
      Object.assign(this, {shapes: await callApi("slowShapes", {}), shapesGap: ""});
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
    const cards = state.sets.map((set) => card(set, set.role === "shard" ? state.balance?.sizes[set.name] : undefined, ageOf(state.balance)));
    if (state.routers.length) cards.unshift(card({name: "routers", role: "", members: state.routers}));
    replace(this.sets, cards, state.gaps.servers.length > 0
      && h("section", {class: "card", "aria-label": "Other servers"}, h("h2", {}, "Other servers"), gapNotices(state.gaps.servers)));
  }

  drawChunks(state) {
    this.chunks.hidden = !state.chunks.length && !state.gaps.chunks.length;
    const now = Date.now();
    const owners = new Map(state.chunks.flatMap(({ns, chunks}) => chunks.map(({min, shard}) => {
      const before = this.owners.get(`${ns} ${min}`);
      return [`${ns} ${min}`, before?.shard === shard ? before : {shard, since: before ? now : 0}];
    })));
    this.owners = owners;
    const moved = [...owners].filter(([, {since}]) => now - since < MOVED_MS).map(([place]) => place);
    const {chunks, shards, zones, balance, gaps} = state;
    this.drawIfChanged(this.chunks, chunkPictures, chunks, shards, zones, balance?.owned || {}, moved, ageOf(balance), gaps.chunks);
  }
}

/** Returns the age of the balancer's report and the sizes, unless they are current. */
const ageOf = (balance) => (balance?.ageSeconds > CURRENT_SECONDS ? `as of ${duration(balance.ageSeconds)} ago` : "");

function chunkPictures(collections, shards, zones, sizes, moved, age, gaps) {
  const color = (shard) => `shard c${shards.indexOf(shard) % 8}`;
  const totalOf = ({counts}) => Object.values(counts).reduce((total, count) => total + count, 0);
  const pictures = collections.map((item) => {
    const owned = sizes[item.ns];
    const widths = chunkWidths(item.chunks, owned || {});
    const strip = item.chunks.map((chunk) => h("i", {
      class: color(chunk.shard) + (moved.includes(`${item.ns} ${chunk.min}`) ? " moved" : ""),
      title: `${chunk.shard}: ${chunk.min} up to ${chunk.max}`, style: {flexGrow: widths.get(chunk.shard)},
    }));
    const ranges = zones.filter((range) => range.ns === item.ns).map((range) => h("li", {}, h("span", {class: "badge"}, range.zone), ` ${range.min} up to ${range.max}`));
    return h("div", {class: "sharded"},
      h("h3", {}, item.ns, h("small", {}, item.key), item.step > 1 && h("small", {}, `${plural(totalOf(item), "chunk")}, of which one in ${item.step} is drawn`)),
      h("div", {class: "strip", role: "img", "aria-label": `${totalOf(item)} chunks`}, strip),
      h("div", {class: "legend"}, shards.map((shard) => h("span", {},
        h("i", {class: color(shard)}), shard, h("b", {}, full(item.counts[shard] || 0)), owned && h("small", {}, bytes(owned[shard] ?? 0))))),
      ranges.length > 0 && h("ul", {class: "zones", "aria-label": "Zones"}, ranges));
  });
  const facts = [collections.length > 1 && plural(collections.length, "sharded collection"), "in shard key order, each shard as wide as its data", age && `sizes ${age}`];
  return [h("h2", {}, "Chunks", h("small", {}, facts.filter(Boolean).join("; "))), gapNotices(gaps), h("div", {class: "scroll pictures"}, pictures)];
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

function backups(rows) {
  return [h("h2", {}, "Backup"), rows.map(({name, lagSeconds, problem}) =>
    h("p", {class: problem ? "notice" : "facts"}, h("b", {}, name), `: lag ${duration(lagSeconds)}`, problem && `; ${problem}`))];
}

function balancer(enabled, pending, problems, age, gaps) {
  return [
    h("h2", {}, "Balancer", h("small", {}, enabled === null ? "" : enabled ? "on" : "off"), age && h("small", {}, age)),
    gapNotices(gaps),
    pending.length + problems.length === 0 && whenComplete(gaps, empty("Nothing to do.")),
    h("div", {class: "scroll"}, pending.map((text) => h("p", {class: "pending"}, text)), problems.map((text) => h("p", {class: "notice"}, text))),
  ];
}

function card({name, role, members, draining, zones = []}, size, age) {
  return h("section", {class: "card set", "aria-label": name},
    h("h2", {}, name, h("small", {}, draining ? `${role}, draining` : role === name ? "" : role)),
    (size !== undefined || zones.length > 0) && h("p", {class: "facts"}, size !== undefined && `${bytes(size)} of data${age && `, ${age}`}`,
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
