// Rendering of parsed documents: as a tree and as JSON.

import {h} from "./dom.js";
import {REST_FIELD, Scalar} from "./extended_json.js";

const OPEN_FIELDS = 12;
const LONG_CHARACTERS = 600;

const sizeOf = (value) => value.size ?? value.length;
const brackets = (value) => (Array.isArray(value) ? "[]" : "{}");
const scalar = (value, text) => h("span", {class: `v ${value.style}${text.length > LONG_CHARACTERS ? " long" : ""}`, title: value.type}, text);

/** Makes a value start `editor.edit(path, node)` on a double click or Enter, if there is an editor. */
export function editable(node, editor, path) {
  if (!editor) return node;
  const edit = () => editor.edit(path, node);
  node.dataset.cell = editor.cellOf(path);
  Object.assign(node, {tabIndex: 0, title: `${node.title}\nDouble-click to edit`});
  node.addEventListener("dblclick", edit);
  node.addEventListener("keydown", (event) => {
    if (event.key !== "Enter") return;
    event.preventDefault();
    edit();
  });
  return node;
}

function treeRow(path, value, open, editor) {
  if (value.type === "omitted") return h("div", {class: "row"}, scalar(value, value.text));
  const label = h("span", {class: "field"}, String(path.at(-1)));
  if (value instanceof Scalar || !sizeOf(value)) {
    const text = value instanceof Scalar ? scalar(value, value.text) : h("span", {class: "v nothing"}, brackets(value));
    return h("div", {class: "row"}, label, editable(text, editor, path));
  }
  const inner = h("div", {class: "inner"});
  const isCut = [...value.values()].at(-1).type === "omitted";
  const size = `${Array.isArray(value) ? "Array" : "Object"} (${isCut ? "shortened" : sizeOf(value)})`;
  const node = h("details", {open}, h("summary", {}, label, h("span", {class: "v nothing"}, size)), inner);
  const fill = () => {
    if (node.open && !inner.childNodes.length) inner.append(...treeRows(value, path, false, editor));
  };
  node.addEventListener("toggle", fill);
  fill();
  return node;
}

function treeRows(value, path, open, editor) {
  return Array.from(value.entries(), ([name, item]) => treeRow([...path, name], item, open && sizeOf(item) <= OPEN_FIELDS, editor));
}

/**
 * Renders a document as a tree. Small nested values start expanded if it has few fields.
 * `editor` edits a value in place; see `editable`.
 */
export function tree(document, actions, editor) {
  return h("article", {class: "document"}, actions, treeRows(document, [], document.size <= OPEN_FIELDS, editor));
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
    node.append(`${separator}\n${indent}  ${Array.isArray(value) || name === REST_FIELD ? "" : `${JSON.stringify(name)}: `}`);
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
