// Rendering of documents. The input is canonical Extended JSON, which preserves every BSON type.

import {h} from "./dom.js";

const PLAIN = {
  $numberInt: "number", $numberLong: "number", $numberDouble: "number", $numberDecimal: "number",
  $oid: "id", $symbol: "text",
};
const OPEN_FIELDS = 12;
const COLUMNS_MAX = 14;

function date(inner) {
  const time = new Date(typeof inner === "string" ? inner : Number(inner.$numberLong));
  return Number.isNaN(time.getTime()) ? JSON.stringify(inner) : time.toISOString().replace("T", " ").replace(".000Z", "Z");
}

/** Returns the CSS class and text of a scalar, or null for a nonempty array or document. */
function plain(value) {
  if (value === null) return ["nothing", "null"];
  if (typeof value === "string") return ["text", value];
  if (typeof value === "boolean") return ["word", String(value)];
  if (typeof value !== "object") return ["number", String(value)];
  if (Array.isArray(value)) return value.length ? null : ["nothing", "[ ]"];
  const names = Object.keys(value);
  if (!names.length) return ["nothing", "{ }"];
  const [name] = names;
  if (names.length > 2 || !name.startsWith("$")) return null;
  if (name in PLAIN) return [PLAIN[name], String(value[name])];
  if (name === "$date") return ["date", date(value.$date)];
  if (name === "$timestamp") return ["date", `Timestamp(${value.$timestamp.t}, ${value.$timestamp.i})`];
  if (name === "$binary") {
    const {base64, subType} = value.$binary;
    return ["id", subType === "04" ? uuid(base64) : `Binary(${subType}, ${base64})`];
  }
  if (name === "$regularExpression") {
    return ["id", `/${value.$regularExpression.pattern}/${value.$regularExpression.options}`];
  }
  return ["id", JSON.stringify(value)];
}

function uuid(base64) {
  const hex = Array.from(atob(base64), (item) => item.charCodeAt(0).toString(16).padStart(2, "0")).join("");
  return hex.replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, "$1-$2-$3-$4-$5");
}

function row(name, value, open) {
  const scalar = plain(value);
  const label = h("span", {class: "field"}, name);
  if (scalar) return h("div", {class: "row"}, label, h("span", {class: `v ${scalar[0]}`}, scalar[1]));
  const list = Array.isArray(value);
  const size = list ? `[ ${value.length} ]` : `{ ${Object.keys(value).length} }`;
  const inner = h("div", {class: "inner"});
  const node = h("details", {open}, h("summary", {}, label, h("span", {class: "v nothing"}, size)), inner);
  const fill = () => {
    if (node.open && !inner.childNodes.length) inner.append(...fields(value, false));
  };
  node.addEventListener("toggle", fill);
  fill();
  return node;
}

function fields(value, open) {
  return Object.entries(value).map(([name, item]) => row(name, item, open && !Array.isArray(item)));
}

/** Renders a document. Subdocuments start expanded if it has few fields. */
export function renderDocument(document) {
  return h("article", {class: "document"}, fields(document, Object.keys(document).length <= OPEN_FIELDS));
}

/** Renders any JSON value as a tree. */
export function tree(value) {
  return h("article", {class: "document"}, fields(value, true));
}

/** Renders flat documents as a table. Returns null if any is nested or there are too many fields. */
export function table(documents) {
  const names = [...new Set(documents.flatMap((item) => Object.keys(item)))];
  if (names.length > COLUMNS_MAX || documents.length < 2) return null;
  const rows = documents.map((item) => names.map((name) => (name in item ? plain(item[name]) : ["nothing", ""])));
  if (rows.some((row) => row.includes(null))) return null;
  return h("div", {class: "card scroll documents"}, h("table", {},
    h("thead", {}, h("tr", {}, names.map((name) => h("th", {scope: "col"}, name)))),
    h("tbody", {}, rows.map((row) => h("tr", {}, row.map(([kind, text]) => h("td", {}, h("span", {class: `v ${kind}`, title: text.length > 40 && text}, text))))))));
}
