// The Documents tab: one page of results as a table, a list or JSON, with paging and actions.

import {deleteMany, updateMany} from "./admin/bulk.js";
import {saveViewButton} from "./admin/definitions.js";
import {runPipeline} from "./admin/pipeline_output.js";
import {callApi, fetchFile, session} from "./api.js";
import {editButton, iconButton, ofQuery, openDialog, saveFile} from "./controls.js";
import {documentTable} from "./document_table.js";
import {empty, h, notice, select} from "./dom.js";
import {cloneDocument, deleteDocument, editDocument, insertDocument} from "./editor.js";
import {fieldName, parseExtendedJson} from "./extended_json.js";
import {full} from "./format.js";
import {chooseFile} from "./importing.js";
import {isFlat, json, tree} from "./values.js";

const PAGE_SIZES = ["25", "50", "100"];
const LAYOUTS = {table: "Table", list: "List", json: "JSON"};
const FORMATS = [
  ["json", "json", "JSON"], ["canonical", "json", "Canonical Extended JSON, which preserves every type"],
  ["csv", "csv", "CSV, with cells that look like formulas escaped"], ["xlsx", "xlsx", "Excel workbook"],
];

export async function documentsTab(view, signal, {mayWrite}) {
  const {skip, limit} = view.parameters;
  let page;
  try {
    page = await callApi("documents", {...view.query(), skip, limit}, signal);
  } catch (error) {
    if (error.writes && mayWrite) return runPipeline(view, signal);
    throw error;
  }
  const warnings = page.warnings.map((text) => notice(text));
  const documents = page.documents.map(parseExtendedJson);
  const layout = Object.hasOwn(LAYOUTS, view.parameters.view) ? view.parameters.view : documents.every(isFlat) ? "table" : "list";
  const toolbar = [warnings, h("div", {class: "toolbar"}, pager(view, page, signal),
    h("div", {class: "segments", role: "group", "aria-label": "Layout"}, Object.entries(LAYOUTS).map(([name, text]) => h("button",
      {"aria-pressed": String(name === layout), onclick: () => view.change({view: name})}, text))),
    h("div", {class: "buttons"},
      !view.isView && [editButton("Insert", () => insertDocument(view)), editButton("Import", () => chooseFile(view.target, () => view.refresh()))],
      view.query().pipeline ? saveViewButton(view) : session.mayEdit && !view.isView && documents.length > 0 && showsAllMatches(view)
        && ofQuery(editButton("Update all", () => updateMany(view)), editButton("Delete all", () => deleteMany(view))),
      ofQuery(h("button", {disabled: !documents.length, onclick: () => download(view)}, "Download"))))];
  if (!documents.length) return [toolbar, empty(emptyReason(view, page))];
  const actions = (at) => documentActions(view, page.keys[at], page.documents[at], layout);
  // A projection may rename fields or move array elements, so its paths are not those of the stored document.
  const editor = (at) => isEditable(view, page.keys[at]) && !view.parameters.projection && view.editors.of(page.keys[at]);
  if (layout === "table") return [toolbar, documentTable(documents, {heading: (path) => sortButton(view, path), actions, editor})];
  return [toolbar, documents.map((item, at) => (layout === "json" ? json : tree)(item, actions(at), editor(at)))];
}

// A bulk change takes no skip or limit, so it would also reach documents that the results omit.
const showsAllMatches = ({parameters}) => !Number(parameters.querySkip) && !Number(parameters.queryLimit);
const isStored = (view, key) => session.mayEdit && key !== null && !view.isView;
// The server updates a time series only by its metadata, and many documents at a time.
const isEditable = (view, key) => isStored(view, key) && view.info.kind !== "timeseries";

function emptyReason(view, page) {
  if (!view.info.kind) return `The collection ${view.namespace} does not exist. Inserting or importing a document creates it.`;
  if (page.skip) return "No more documents.";
  return view.parameters.query || !showsAllMatches(view) ? "No documents match." : "No documents.";
}

function pager(view, page, signal) {
  const size = PAGE_SIZES.includes(view.parameters.limit) ? view.parameters.limit : PAGE_SIZES[0];
  const last = page.skip + page.documents.length;
  const total = h("span", {class: "count"}, page.count === undefined ? "…" : full(page.count));
  if (page.count === undefined) {
    callApi("count", view.query(), signal).then(({count}) => { total.textContent = full(count); }, (error) => {
      total.textContent = "an unknown number";
      total.title = error.message;
    });
  }
  return h("div", {class: "pager"},
    h("button", {disabled: !page.skip, onclick: () => view.change({skip: Math.max(0, page.skip - size)})}, "Previous"),
    h("span", {}, page.documents.length ? `${full(page.skip + 1)} to ${full(last)} of ` : "0 of ", total),
    h("button", {disabled: !page.more, onclick: () => view.change({skip: last})}, "Next"),
    select(PAGE_SIZES.map((item) => [item, `${item} per page`]), size,
      {class: "wide", "aria-label": "Page size", onchange: (event) => view.change({limit: event.target.value, skip: 0})}));
}

/** Renders a column's name as a button that cycles through ascending, descending and unsorted. */
function sortButton(view, path) {
  const name = path.join(".");
  if (view.query().pipeline || path.some((part) => /^$|^\$|\./.test(part))) return h("span", {class: "column"}, name);
  const sorts = [`{ ${fieldName(name)}: 1 }`, `{ ${fieldName(name)}: -1 }`, ""];
  const current = sorts.indexOf(view.parameters.sort || null);
  return h("button", {class: "column", title: "Sort by this field", onclick: () => view.change({sort: sorts[current + 1], skip: 0})},
    name, [" ↑", " ↓"][current]);
}

function documentActions(view, key, text, layout) {
  return h("div", {class: "actions"},
    layout === "table" && iconButton("View", () => openDialog({title: "Document", content: tree(parseExtendedJson(text))})),
    isEditable(view, key) && iconButton("Edit", () => editDocument(view, key)),
    isStored(view, key) && [
      iconButton("Clone", () => cloneDocument(view, key)), iconButton("Delete", () => deleteDocument(view, key, !view.parameters.projection && text)),
    ]);
}

function download(view) {
  let request;
  openDialog({
    title: "Download all results", action: "Download", onCancel: () => request?.abort(),
    content: FORMATS.map(([value, , text], at) => h("label", {class: "check"}, h("input", {type: "radio", name: "format", value, checked: !at}), text)),
    submit: async ({format}) => {
      const extension = FORMATS.find(([value]) => value === format)[1];
      request = new AbortController();
      saveFile(await fetchFile("download", {...view.query(), format}, request.signal), `${view.namespace}.${extension}`);
    },
  });
}
