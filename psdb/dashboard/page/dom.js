// DOM helpers. User data only ever becomes text nodes and attribute values, never markup.

const SVG = "http://www.w3.org/2000/svg";

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes || {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) node.addEventListener(name.slice(2), value);
    else if (name === "style") Object.assign(node.style, value);
    else node.setAttribute(name, value === true ? "" : value);
  }
  node.append(...children.flat(Infinity).filter((item) => item !== null && item !== undefined && item !== false));
  return node;
}

/** Creates an HTML element: `h("p", {class: "x"}, "text", child)`. */
export function h(name, attributes, ...children) {
  return fill(document.createElement(name), attributes, children);
}

/** Creates an SVG element. */
export function svg(name, attributes, ...children) {
  return fill(document.createElementNS(SVG, name), attributes, children);
}

/** Replaces the children of a node. Accepts the same nested lists and gaps as `h`. */
export function replace(node, ...children) {
  node.replaceChildren();
  fill(node, {}, children);
}

/** Creates a labeled text input. */
export function input(label, name, attributes = {}) {
  return h("label", {}, h("span", {}, label),
    h("input", {name, autocomplete: "off", spellcheck: "false", autocapitalize: "off", ...attributes}));
}

export function checkbox(label, name) {
  return h("label", {class: "check"}, h("input", {type: "checkbox", name}), label);
}

/** Creates a drop-down list from `[value, text]` pairs. */
export function select(options, selected, attributes) {
  return h("select", attributes, options.map(([value, text]) => h("option", {value, selected: value === selected}, text)));
}

/** Creates a labeled drop-down list. */
export const choice = (label, name, options, selected) => h("label", {}, h("span", {}, label), select(options, selected, {name}));

/** Creates a scrollable table. Each heading takes the class of the first cell below it. */
export function table(headings, rows, emptyText) {
  if (!rows.length) return emptyText && empty(emptyText);
  const head = headings.map((name, at) => h("th", {scope: "col", class: rows[0].children[at].className}, name));
  return h("div", {class: "scroll"}, h("table", {}, h("thead", {}, h("tr", {}, head)), h("tbody", {}, rows)));
}

export const empty = (...text) => h("p", {class: "empty"}, text);
export const loading = (text = "Loading…") => h("p", {class: "loading", role: "status"}, text);
export const errorText = (text) => h("p", {class: "error", role: "alert"}, text);
export const notice = (...text) => h("p", {class: "notice"}, text);

/** The gap of a source that has not been asked yet. */
export const PENDING = "pending";

/**
 * Renders the reasons why a panel is incomplete. A panel that has any must not also claim that it is
 * empty, so it passes `whenComplete(gaps, text)` as its empty text.
 */
export function gapNotices(gaps) {
  const reasons = gaps.filter((gap) => gap && gap !== PENDING);
  if (!reasons.length) return gaps.includes(PENDING) && empty("Loading…");
  return reasons.map((reason) => h("p", {class: "notice gap"}, h("b", {}, "Unknown. "), `${reason.replace(/\.$/, "")}.`));
}

export const whenComplete = (gaps, text) => !gaps.some(Boolean) && text;
