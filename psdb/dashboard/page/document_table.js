// Documents as a table, with a column for each field and embedded field.

import {h} from "./dom.js";
import {inline, REST_FIELD, Scalar, typeOf} from "./extended_json.js";
import {editable} from "./values.js";

const CELL_CHARACTERS = 500;
const DEPTH_MAX = 3;
const EMBEDDED_COLUMNS_MAX = 20;

/** Returns `{path, values}` for each column. A field is split if it never holds another type. */
function columns(containers, prefix) {
  const names = new Set(containers.flatMap((item) => (item instanceof Map ? [...item.keys()] : [])));
  return [...names].flatMap((name) => {
    const path = [...prefix, name];
    const values = containers.map((item) => (item instanceof Map ? item.get(name) : undefined));
    const splits = path.length < DEPTH_MAX && values.every((value) => value === undefined || value.size > 0);
    const inner = splits ? columns(values, path) : [];
    return inner.length && inner.length <= EMBEDDED_COLUMNS_MAX ? inner : [{path, values}];
  });
}

/** Returns the function that gives a value's text. The heading names the type, if there is only one. */
function formatter(values, types) {
  if (types.filter((type) => type !== "null").length > 1) return inline;
  const areDays = values.every((value) => value?.type !== "date" || value.text.endsWith('T00:00:00Z")'));
  return (value) => {
    const bare = value instanceof Scalar && value.text.match(/^(?:Decimal128|ISODate|Long|ObjectId|UUID)\("(.*)"\)$/)?.[1];
    if (!bare) return inline(value);
    if (value.type !== "date") return bare;
    return areDays ? bare.slice(0, 10) : bare.replace("T", " ").replace("Z", "");
  };
}

function cell(value, format, editor, path) {
  if (value === undefined) return h("td", {class: "missing", title: "no such field"});
  const title = `${typeOf(value)}: ${inline(value).slice(0, CELL_CHARACTERS)}`;
  return h("td", {}, editable(h("span", {class: `v ${value.style || "nested"}`, title}, format(value).slice(0, CELL_CHARACTERS)), editor, path));
}

/**
 * Renders the table. `heading(path)` renders a column's name, `actions(index)` the buttons of a
 * row, and `editor(index)` returns the editor of that row's values, if there is one.
 */
export function documentTable(documents, {heading = (path) => path.join("."), actions, editor} = {}) {
  const all = columns(documents, []).map(({path, values}) => {
    const types = [...new Set(values.filter((value) => value !== undefined).map(typeOf))];
    return {path, values, types, format: formatter(values, types)};
  });
  const head = all.map(({path, types}) => h("th", {scope: "col"}, path.at(-1) === REST_FIELD ? "" : [heading(path), h("small", {class: "type"}, types.join(", "))]));
  const rows = documents.map((_, at) => {
    const ofRow = editor?.(at);
    return h("tr", {}, all.map(({path, values, format}) => cell(values[at], format, ofRow, path)), actions && h("td", {class: "pinned"}, actions(at)));
  });
  return h("div", {class: "card scroll documents", tabindex: 0, role: "region", "aria-label": "Documents"}, h("table", {},
    h("thead", {}, h("tr", {}, head, actions && h("th", {class: "pinned", "aria-label": "Actions"}))), h("tbody", {}, rows)));
}
