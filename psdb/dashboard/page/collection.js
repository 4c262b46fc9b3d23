// The page of one collection: its summary, the tabs and the query form. The URL holds its state.

import {definitionTab} from "./admin/definitions.js";
import {filesTab} from "./admin/files.js";
import {collectionActions, KINDS} from "./admin/namespaces.js";
import {callApi} from "./api.js";
import {chartTab} from "./chart.js";
import {codeField, queryKinds, setText, vocabulary} from "./code_input.js";
import {documentsTab} from "./documents.js";
import {errorText, gapNotices, h, loading, replace} from "./dom.js";
import {ValueEditors} from "./editor.js";
import {bytes, plural} from "./format.js";
import {indexesTab} from "./indexes.js";
import {planTab} from "./plans.js";
import {rememberQuery, showQueries} from "./query_history.js";
import {link} from "./routes.js";
import {schemaTab} from "./schema.js";
import {stagesTab} from "./stages.js";

const SOURCE_INPUTS = ["query", "collation"];
const FIND_INPUTS = ["sort", "projection", "querySkip", "queryLimit"];
const INPUTS = [...SOURCE_INPUTS, ...FIND_INPUTS];
const SELECTION_INPUTS = INPUTS.filter((name) => name !== "projection");
// `inputs` are the parts of the query form that a tab uses.
const TABS = {
  files: {title: "Files", render: filesTab, inputs: []},
  documents: {title: "Documents", render: documentsTab, inputs: INPUTS},
  stages: {title: "Stages", render: stagesTab, inputs: SOURCE_INPUTS},
  schema: {title: "Schema", render: schemaTab, inputs: SELECTION_INPUTS},
  chart: {title: "Chart", render: chartTab, inputs: SELECTION_INPUTS},
  plan: {title: "Plan", render: planTab, inputs: INPUTS},
  indexes: {title: "Indexes", render: indexesTab, inputs: []},
  definition: {title: "Validation", render: definitionTab, inputs: []},
};
const OPTION_CHARACTERS = 60;

export class CollectionView {
  /** `onChange` is called after a write, and `onError` with every failure. */
  constructor(target, onChange, onError) {
    Object.assign(this, {target, onChange, onError, namespace: `${target.db}.${target.collection}`});
    this.names = vocabulary(target);
    this.editors = new ValueEditors(this);
    this.actions = h("div", {class: "buttons"});
    this.summary = h("div", {class: "summary"});
    this.tabs = h("nav", {class: "tabs", "aria-label": "Views of the collection"});
    this.form = this.queryForm();
    this.draftNotice = h("p", {class: "notice draft", hidden: true}, "The results are those of the previous query. Press Run to apply your changes.");
    this.result = h("div", {class: "result", "aria-live": "polite"}, loading());
    const title = h("h1", {}, h("a", {href: link({db: target.db})}, `${target.db}.`), h("wbr"), target.collection);
    this.node = h("div", {}, h("div", {class: "heading"}, title, this.actions), this.summary, this.tabs, this.form, this.draftNotice, this.editors.unplaced, this.result);
  }

  get isBucket() {
    return this.target.collection.endsWith(".files");
  }

  get isView() {
    return this.info?.kind === "view";
  }

  queryForm() {
    const submit = (event) => {
      event.preventDefault();
      rememberQuery(this, Object.fromEntries(new FormData(this.form)));
      this.change({skip: 0}, {mayWrite: true});
    };
    const field = (label, name, attributes) => codeField(label, name, "", {
      names: this.names, ...attributes,
      onkeydown: (event) => {
        if (event.key === "Enter" && !event.shiftKey && !event.isComposing) submit(event);
      },
    });
    return h("form", {class: "query-form", onsubmit: submit, oninput: () => this.showDraft()},
      field("Filter or pipeline", "query", {kinds: queryKinds, placeholder: "{ price: 10 }  or  [ … ]", oninput: () => this.showInputs()}),
      field("Sort", "sort", {placeholder: "{ price: -1 }"}), field("Fields", "projection", {placeholder: "{ name: 1 }"}),
      h("div", {class: "buttons"}, h("button", {class: "main"}, "Run"), h("button", {type: "button", onclick: () => showQueries(this)}, "Queries")),
      h("details", {}, h("summary", {}, "More options"), h("div", {class: "query-options"},
        field("Skip", "querySkip", {placeholder: "0"}), field("Limit", "queryLimit", {placeholder: "all"}),
        field("Collation", "collation", {placeholder: '{ locale: "en", strength: 2 }'}))));
  }

  /** Hides the inputs that do not apply. A pipeline has stages in their place. */
  showInputs() {
    const {inputs} = TABS[this.tab];
    const isPipeline = this.form.elements.query.value.trim().startsWith("[");
    this.form.hidden = !inputs.length;
    for (const name of FIND_INPUTS) this.form.elements[name].closest("label").hidden = isPipeline || !inputs.includes(name);
  }

  /** Returns the parameters with the text of the form, which may not have been run. */
  withDraft() {
    return {...this.parameters, ...Object.fromEntries(new FormData(this.form)), ...(this.hasDraft && {skip: 0})};
  }

  get hasDraft() {
    const normal = (text = "") => text.replaceAll("\r", "").trim();
    return INPUTS.some((name) => normal(this.form.elements[name].value) !== normal(this.parameters[name]));
  }

  /** While the results are not those of the query in the form, nothing may act on all of them. */
  showDraft() {
    this.draftNotice.hidden = !this.hasDraft || this.form.hidden;
    for (const group of this.result.querySelectorAll(".of-query")) group.disabled = this.hasDraft || this.result.hasAttribute("aria-busy");
    for (const tab of this.tabs.children) tab.href = link(this.target, tab.dataset.tab, {...this.withDraft(), create: ""});
  }

  /** Returns the current query as the API takes it. */
  query() {
    const {query = "", collation, ...find} = Object.fromEntries(TABS[this.tab].inputs.map((name) => [name, this.parameters[name]]));
    return {...this.target, collation, ...(query.trim().startsWith("[") ? {pipeline: query} : {filter: query, ...find})};
  }

  show(tab, parameters, trigger = {}) {
    const next = Object.hasOwn(TABS, tab) && (tab !== "files" || this.isBucket) ? tab : "documents";
    if (next !== this.tab) replace(this.result);
    this.tab = next;
    this.parameters = parameters;
    for (const name of INPUTS) setText(this.form.elements[name], parameters[name] || "");
    this.form.querySelector("details").open ||= Boolean(parameters.querySkip || parameters.queryLimit || parameters.collation);
    this.showInputs();
    this.drawTabs();
    this.load(trigger);
  }

  /** The links are created once, because replacing one would lose a click that has begun. */
  drawTabs() {
    const names = Object.keys(TABS).filter((name) => name !== "files" || this.isBucket);
    if (!this.tabs.children.length) replace(this.tabs, names.map((name) => h("a", {"data-tab": name}, TABS[name].title)));
    for (const tab of this.tabs.children) {
      if (tab.dataset.tab === "definition") tab.firstChild.data = this.isView ? "Definition" : TABS.definition.title;
      if (tab.dataset.tab === this.tab) tab.setAttribute("aria-current", "page");
      else tab.removeAttribute("aria-current");
    }
    this.showDraft();
  }

  /** Applies the form and further parameters, as a new entry in the browser's history. */
  change(changes, trigger = {}) {
    const parameters = {...this.withDraft(), ...changes, ...(this.hasDraft && {skip: 0})};
    const url = link(this.target, this.tab, parameters);
    if (url !== location.hash) history.pushState(null, "", url);
    this.show(this.tab, parameters, trigger);
  }

  /** Removes a parameter that must take effect only once. */
  forget(name) {
    delete this.parameters[name];
    history.replaceState(null, "", link(this.target, this.tab, this.parameters));
  }

  refresh() {
    this.onChange();
    this.load({});
  }

  /** Loads the summary and the current tab. Only the Run button sets `trigger.mayWrite`. */
  async load(trigger) {
    this.loading?.abort();
    const request = new AbortController();
    this.loading = request;
    this.result.setAttribute("aria-busy", "true");
    this.showDraft();
    let content;
    try {
      this.info = await callApi("collection", this.target, request.signal);
      replace(this.summary, summary(this.info, this.target));
      replace(this.actions, collectionActions(this));
      this.drawTabs();
      content = await TABS[this.tab].render(this, request.signal, trigger);
    } catch (error) {
      if (request.signal.aborted) return;
      this.onError(error);
      content = errorText(error.message);
    }
    if (request.signal.aborted) return;
    const scrollLeft = this.result.querySelector(".scroll")?.scrollLeft || 0;
    this.result.removeAttribute("aria-busy");
    const focused = document.activeElement;
    replace(this.result, content);
    this.editors.restore(this.result, focused);
    this.showDraft();
    this.result.querySelector(".scroll")?.scrollTo(scrollLeft, 0);
  }
}

function summary(info, target) {
  if (!info.kind && info.gap) return gapNotices([`Whether the collection exists: ${info.gap}`]);
  if (!info.kind) return h("p", {}, h("span", {class: "badge kind"}, "does not exist"));
  const facts = [
    info.count !== undefined && plural(info.count, "document"),
    info.size !== undefined && `${bytes(info.size)} of data`,
    // Until the first checkpoint the data is only in the journal, and the storage size is 0.
    info.storageSize > 0 && `${bytes(info.storageSize)} on disk`,
    info.nindexes !== undefined && `${plural(info.nindexes, "index", "indexes")} (${bytes(info.totalIndexSize)})`,
  ];
  const options = [...(info.shardKey ? [["shard key", info.shardKey]] : []), ...info.options.filter(([name]) => !name.startsWith("validation"))];
  const option = (name, text) => (["pipeline", "validator"].includes(name) && text.length > OPTION_CHARACTERS
    ? h("a", {class: "link", href: link(target, "definition")}, "show") : h("code", {}, text));
  return [
    h("p", {}, h("span", {class: "badge kind"}, `${info.shardKey || info.sharded ? "sharded " : ""}${KINDS[info.kind] || info.kind}`), facts.filter(Boolean).map((text) => h("span", {}, text))),
    info.gap && gapNotices([`The size of the collection: ${info.gap}`]),
    options.length > 0 && h("dl", {}, options.map(([name, text]) => h("div", {}, h("dt", {}, name), h("dd", {}, option(name, text))))),
  ];
}
