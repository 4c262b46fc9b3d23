// Rendering of parsed documents: as a tree, as a table, and as JSON.

import {h} from "./dom.js";
import {Scalar, typeOf} from "./extended_json.js";

const OPEN_FIELDS = 12;
const CELL_CHARACTERS = 500;

const sizeOf = (value) => value.size ?? value.length;
const brackets = (value) => (Array.isArray(value) ? "[]" : "{}");
const scalar = (value, text) => h("span", {class: `v ${value.style}`, title: value.type}, text);

export const fieldName = (name) => (/^[$A-Za-z_][\w$]*$/.test(name) ? name : JSON.stringify(name));

/** Returns a value in mongosh notation, on one line. */
function inline(value) {
  if (value instanceof Scalar) return value.text;
  const items = Array.isArray(value) ? value.map(inline) : Array.from(value, ([name, item]) => `${fieldName(name)}: ${inline(item)}`);
  const [start, end] = brackets(value);
  return items.length ? `${start} ${items.join(", ")} ${end}` : start + end;
}

function treeRow(name, value, open) {
  const label = h("span", {class: "field"}, String(name));
  if (value instanceof Scalar) return h("div", {class: "row"}, label, scalar(value, value.text));
  if (!sizeOf(value)) return h("div", {class: "row"}, label, h("span", {class: "v nothing"}, brackets(value)));
  const inner = h("div", {class: "inner"});
  const size = `${Array.isArray(value) ? "Array" : "Object"} (${sizeOf(value)})`;
  const node = h("details", {open}, h("summary", {}, label, h("span", {class: "v nothing"}, size)), inner);
  const fill = () => {
    if (node.open && !inner.childNodes.length) inner.append(...treeRows(value, false));
  };
  node.addEventListener("toggle", fill);
  fill();
  return node;
}

function treeRows(value, open) {
  return Array.from(value.entries(), ([name, item]) => treeRow(name, item, open && sizeOf(item) <= OPEN_FIELDS));
}

/** Renders a document as a tree. Small nested values start expanded if it has few fields. */
export function tree(document, actions) {
  return h("article", {class: "document"}, actions, treeRows(document, document.size <= OPEN_FIELDS));
}

function appendJson(node, value, indent) {
  if (value instanceof Scalar) {
    node.append(scalar(value, value.json));
    return;
  }
  const [start, end] = brackets(value);
  let separator = "";
  node.append(start);
  for (const [name, item] of value.entries()) {
    node.append(`${separator}\n${indent}  ${Array.isArray(value) ? "" : `${JSON.stringify(name)}: `}`);
    appendJson(node, item, `${indent}  `);
    separator = ",";
  }
  node.append(separator ? `\n${indent}${end}` : end);
}

/** Renders a document as Extended JSON that preserves the type of each number. */
export function json(document, actions) {
  const text = h("pre");
  appendJson(text, document, "");
  return h("article", {class: "document"}, actions, text);
}

export const isFlat = (document) => [...document.values()].every((value) => value instanceof Scalar);

function cell(value) {
  if (value === undefined) return h("td", {class: "missing", title: "no such field"});
  const text = inline(value).slice(0, CELL_CHARACTERS);
  return h("td", {}, h("span", {class: `v ${value.style || "nested"}`, title: `${typeOf(value)}: ${text}`}, text));
}

/**
 * Renders documents as a table with the types under each field name. `heading(name)` renders a field
 * name, and `actions(index)` the buttons of a row.
 */
export function documentTable(documents, heading = (name) => name, actions = null) {
  const names = [...new Set(documents.flatMap((item) => [...item.keys()]))];
  const types = (name) => [...new Set(documents.filter((item) => item.has(name)).map((item) => typeOf(item.get(name))))];
  const head = names.map((name) => h("th", {scope: "col"}, heading(name), h("small", {class: "type"}, types(name).join(", "))));
  const rows = documents.map((item, at) => h("tr", {}, names.map((name) => cell(item.get(name))), actions && h("td", {class: "pinned"}, actions(at))));
  return h("div", {class: "card scroll documents", tabindex: 0, role: "region", "aria-label": "Documents"}, h("table", {},
    h("thead", {}, h("tr", {}, head, actions && h("th", {class: "pinned", "aria-label": "Actions"}))), h("tbody", {}, rows)));
}
