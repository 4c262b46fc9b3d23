// The data view: a list of collections, and the documents, chart or plan of a query.

import {bars} from "./charts.js";
import {callApi, h, short} from "./dom.js";
import {renderPlan, plans} from "./plans.js";
import {renderDocument, table, tree} from "./values.js";

const PAGE = 25;
const TABS = {documents: "Documents", chart: "Chart", plan: "Plan"};

export class DataView {
  constructor(fail) {
    this.fail = fail;
    this.list = h("aside", {"aria-label": "Collections"});
    this.content = h("div", {class: "content"});
    this.node = h("div", {class: "data"}, this.list, this.content);
    this.place = null;
  }

  /** Shows `#/data/DATABASE/COLLECTION/TAB`. */
  async open(parts) {
    const [db, collection, tab] = parts.map(decodeURIComponent);
    const place = collection ? `${db}/${collection}` : "";
    if (place !== this.place) {
      this.place = place;
      if (collection) this.collection = new CollectionView(db, collection, this.fail);
    }
    this.content.replaceChildren(collection ? this.collection.node
      : h("p", {class: "empty"}, "Choose a collection."));
    if (collection) this.collection.show(tab in TABS ? tab : "documents");
    await this.drawList(place);
  }

  async drawList(place) {
    let databases;
    try {
      databases = (await callApi("databases")).databases;
    } catch (error) {
      this.fail(error);
      return;
    }
    const system = new Set(["admin", "config", "local"]);
    databases.sort((a, b) => system.has(a.name) - system.has(b.name));
    this.list.replaceChildren(...databases.map((item) => h("details", {open: !system.has(item.name) || place.startsWith(`${item.name}/`)},
      h("summary", {}, item.name), item.collections.map((name) => h("a", {
        href: link(item.name, name), "aria-current": place === `${item.name}/${name}` && "page",
      }, name)))));
    if (!databases.some((item) => !system.has(item.name))) {
      this.list.prepend(h("p", {class: "empty"}, "No data yet. Import some with ", h("code", {}, "psdb import --headerline --type csv -c NAME FILE"), "."));
    }
  }
}

const link = (db, name, tab) => `#/data/${[db, name, ...(tab ? [tab] : [])].map(encodeURIComponent).join("/")}`;

function field(label, placeholder, name) {
  return h("label", {class: name}, h("span", {}, label), h("input", {name, placeholder, autocomplete: "off", spellcheck: "false", autocapitalize: "off"}));
}

class CollectionView {
  constructor(db, name, fail) {
    this.where = {db, collection: name};
    this.fail = fail;
    this.skip = 0;
    this.tabs = h("nav", {class: "tabs", "aria-label": "Views of the collection"}, Object.entries(TABS).map(([tab, text]) =>
      h("a", {href: link(db, name, tab), "data-tab": tab}, text)));
    this.form = h("form", {class: "ask", onsubmit: (event) => { event.preventDefault(); this.skip = 0; this.run(); }},
      field("Filter or pipeline", "{ price: { $gt: 10 } }  or  [ { $group: … } ]", "query"),
      field("Sort", "{ price: -1 }", "sort"), field("Fields", "{ name: 1 }", "projection"),
      h("button", {class: "main"}, "Run"));
    this.picker = h("div", {class: "picker"});
    this.result = h("div", {class: "result", "aria-live": "polite"});
    this.node = h("div", {}, h("h1", {}, `${db}.`, h("wbr"), name), this.tabs, this.form, this.picker, this.result);
  }

  query() {
    const values = Object.fromEntries(new FormData(this.form));
    const text = values.query.trim();
    const kind = text.startsWith("[") ? "pipeline" : "filter";
    return {...this.where, sort: values.sort, projection: values.projection, [kind]: text};
  }

  show(tab) {
    this.tab = tab;
    for (const item of this.tabs.children) {
      if (item.dataset.tab === tab) item.setAttribute("aria-current", "page");
      else item.removeAttribute("aria-current");
    }
    this.picker.hidden = tab !== "chart";
    this.form.classList.toggle("short", tab === "chart");
    this.run();
  }

  async run() {
    this.running?.abort();
    const running = new AbortController();
    this.running = running;
    this.result.classList.add("waits");
    let nodes;
    try {
      nodes = await this[this.tab](running.signal);
    } catch (error) {
      if (error.name === "AbortError") return;
      this.fail(error);
      nodes = [h("p", {class: "error", role: "alert"}, error.message)];
    }
    if (this.running !== running) return;
    this.result.classList.remove("waits");
    this.result.replaceChildren(...nodes);
  }

  async documents(signal) {
    const reply = await callApi("documents", {...this.query(), skip: this.skip}, signal);
    if (!reply.documents.length) return [h("p", {class: "empty"}, this.skip ? "No more documents." : "No documents.")];
    const last = reply.skip + reply.documents.length;
    const step = (by) => () => { this.skip = Math.max(0, this.skip + by); this.run(); };
    const pager = h("p", {class: "pager"},
      h("button", {disabled: !reply.skip, onclick: step(-PAGE)}, "Previous"),
      h("span", {}, `${reply.skip + 1} to ${last}${reply.count === undefined ? "" : ` of ${reply.count}`}`),
      h("button", {disabled: !reply.more, onclick: step(reply.documents.length)}, "Next"));
    const rows = reply.documents.map((text) => JSON.parse(text));
    return [pager, table(rows) || h("div", {}, rows.map(renderDocument))];
  }

  async plan(signal) {
    const reply = await callApi("explain", this.query(), signal);
    const plan = JSON.parse(reply.plan);
    return [...plans(plan).map(renderPlan), h("details", {}, h("summary", {}, "Full explain output"), tree(plan))];
  }

  async chart(signal) {
    if (!this.fields) {
      this.fields = (await callApi("fields", this.where, signal)).fields;
      this.choose(best(this.fields));
    }
    const field = this.fields.find((item) => item.name === this.picked.field.value);
    if (!field) return [h("p", {class: "empty"}, "This collection has no fields that can be charted.")];
    const [measure, of] = this.picked.measure.value.split(" ");
    const query = this.query();
    if (query.pipeline) throw new Error("A chart requires a filter, not a pipeline.");
    const reply = await callApi("chart", {...query, ...field, field: field.name, measure, of}, signal);
    if (!reply.bars.length) return [h("p", {class: "empty"}, "No matching data.")];
    return [bars(reply.bars, reply.order), reply.more && h("p", {class: "empty"}, `Showing the top ${reply.bars.length}.`)].filter(Boolean);
  }

  choose(name) {
    const again = () => this.run();
    const option = (value, text) => h("option", {value, selected: value === name}, text);
    const numbers = this.fields.filter((item) => item.kind === "number" && item.name !== "_id");
    this.picked = {
      measure: h("select", {onchange: again}, option("count", "Number of documents"),
        numbers.map((item) => [option(`sum ${item.name}`, `Sum of ${item.name}`), option(`avg ${item.name}`, `Mean of ${item.name}`)])),
      field: h("select", {onchange: again}, this.fields.map((item) => option(item.name, item.name))),
    };
    this.picker.replaceChildren(h("label", {}, this.picked.measure), h("label", {}, h("span", {}, "by"), this.picked.field));
  }
}

/** Picks the most informative field: a few repeated values, otherwise dates, then numbers. */
function best(fields) {
  const score = (item) => {
    if (item.name === "_id" || item.distinct < 2) return 0;
    if (item.kind === "text") return item.distinct <= 24 && item.distinct < item.seen ? 4 : 1;
    return item.kind === "number" ? 2 : 3;
  };
  return [...fields].sort((a, b) => score(b) - score(a))[0]?.name;
}
