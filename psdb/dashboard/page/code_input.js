// A text area for mongosh notation, with highlighting and completion. The text area is transparent
// and lies over a colored copy of its text, so editing, undo and screen readers work natively.

import {callApi} from "./api.js";
import {h, replace} from "./dom.js";

const HIGHLIGHT_CHARACTERS = 50_000;
const SUGGESTIONS_MAX = 8;
const TOKEN = /(?<nothing>\/\/.*|\/\*[^]*?\*\/)|(?<text>"(?:[^"\\\n]|\\.)*"?|'(?:[^'\\\n]|\\.)*'?)|(?<word>\$[\w$]+|\b(?:true|false|null|new)\b)|(?<id>\b[A-Z][\w.]*(?=\())|[A-Za-z_]\w*|(?<number>-?\d[\w.]*)/g;
const WORD = /(["']?)([\p{L}\p{N}_$.]+)$/u;
let lists = 0;

function highlight(text) {
  if (text.length > HIGHLIGHT_CHARACTERS) return [text];
  const nodes = [];
  let end = 0;
  for (const match of text.matchAll(TOKEN)) {
    const style = Object.keys(match.groups).find((name) => match.groups[name]);
    if (!style) continue;
    const isName = style === "text" && text[match.index + match[0].length] === ":";
    nodes.push(text.slice(end, match.index), h("span", {class: !isName && `token ${style}`}, match[0]));
    end = match.index + match[0].length;
  }
  return [...nodes, text.slice(end)];
}

/** Returns a function that fetches a collection's field names and the operators, once. */
export function vocabulary(target) {
  let names;
  return () => {
    names ??= callApi("completions", target).catch(() => ({}));
    return names;
  };
}

/** Returns the names that continue the word before the cursor, as `{kind, name, text}`. */
function suggestions(names, kinds, quote, word) {
  const operators = kinds.flatMap((kind) => (names[kind] || []).map((name) => ({kind, name, text: name})));
  const quoted = (name) => (quote || /^[A-Za-z_]\w*$/.test(name) ? name : JSON.stringify(name));
  const fields = (names.field || []).map((name) => (word[0] === "$" ? {kind: "field", name: `$${name}`, text: quoted(`$${name}`)} : {kind: "field", name, text: quoted(name)}));
  const types = (names.type || []).map((name) => ({kind: "type", name, text: `${name}(`}));
  const found = new Map();
  for (const item of quote ? [...fields, ...operators] : [...operators, ...fields, ...types]) {
    if (item.name !== word && item.name.toLowerCase().startsWith(word.toLowerCase()) && !found.has(item.name)) found.set(item.name, item);
  }
  return [...found.values()].slice(0, SUGGESTIONS_MAX);
}

class Completion {
  constructor(area, copy, names, kinds) {
    Object.assign(this, {area, copy, names, kinds, items: [], selected: -1});
    lists += 1;
    this.list = h("ul", {class: "completions", id: `completions-${lists}`, role: "listbox", popover: "manual", onmousedown: (event) => event.preventDefault()});
    area.setAttribute("aria-controls", this.list.id);
    area.setAttribute("aria-autocomplete", "list");
    area.addEventListener("input", (event) => (event.inputType === "insertText" && event.data?.length === 1 ? this.open() : this.close()));
    area.addEventListener("keydown", (event) => this.key(event), {capture: true});
    for (const name of ["blur", "click"]) area.addEventListener(name, () => this.close());
  }

  async open() {
    const names = await this.names();
    const {area} = this;
    const before = area.value.slice(0, area.selectionStart);
    const [, quote, word] = before.slice(-200).match(WORD) || [];
    this.close();
    if (!word || document.activeElement !== area) return;
    this.start = before.length - word.length;
    this.items = suggestions(names, this.kinds(area.value), quote, word);
    if (!this.items.length) return;
    replace(this.list, this.items.map((item, at) => h("li", {role: "option", id: `${this.list.id}-${at}`, onclick: () => this.accept(at)}, item.name, h("small", {}, item.kind))));
    this.list.showPopover();
    const {left, top, bottom} = this.rectangleAt(this.start);
    const {offsetWidth, offsetHeight} = this.list;
    Object.assign(this.list.style, {
      left: `${Math.max(0, Math.min(left, innerWidth - offsetWidth))}px`,
      top: `${bottom + offsetHeight > innerHeight ? top - offsetHeight : bottom}px`,
    });
  }

  /** Returns where a character is on the screen, by finding it in the colored copy. */
  rectangleAt(offset) {
    const walker = document.createTreeWalker(this.copy, NodeFilter.SHOW_TEXT);
    let rest = offset;
    while (walker.nextNode() && rest >= walker.currentNode.length) rest -= walker.currentNode.length;
    const range = new Range();
    range.setStart(walker.currentNode, rest);
    range.setEnd(walker.currentNode, rest + 1);
    return range.getBoundingClientRect();
  }

  close() {
    if (this.items.length) this.list.hidePopover();
    Object.assign(this, {items: [], selected: -1});
    this.area.removeAttribute("aria-activedescendant");
  }

  accept(at) {
    this.area.setSelectionRange(this.start, this.area.selectionStart);
    // Unlike setRangeText, this can be undone.
    document.execCommand("insertText", false, this.items[at].text);
  }

  /** Tab accepts a suggestion. Enter does only after the arrow keys have selected one. */
  key(event) {
    const count = this.items.length;
    if (!count) return;
    if (event.key === "ArrowDown" || event.key === "ArrowUp") {
      this.selected = event.key === "ArrowDown" ? (this.selected + 1) % count : (Math.max(0, this.selected) + count - 1) % count;
      [...this.list.children].forEach((item, at) => item.setAttribute("aria-selected", at === this.selected));
      this.area.setAttribute("aria-activedescendant", this.list.children[this.selected].id);
    } else if (event.key === "Tab" || (event.key === "Enter" && this.selected >= 0)) this.accept(Math.max(0, this.selected));
    else if (event.key === "Escape") this.close();
    else {
      if (/^(Arrow|Enter|Home|End)/.test(event.key)) this.close();
      return;
    }
    event.preventDefault();
    event.stopImmediatePropagation();
  }
}

/**
 * Creates the input. `names` is a `vocabulary`, and `kinds` lists its operators that apply, or is
 * a function of the text that does. `attributes` are those of the text area.
 */
export function codeInput(text, {names, kinds = [], rows = 1, ...attributes}) {
  const area = h("textarea", {rows: 1, spellcheck: "false", autocapitalize: "off", autocomplete: "off", ...attributes}, text);
  const copy = h("div", {class: "copy", "aria-hidden": "true", style: {minHeight: `calc(${rows}lh + .7rem)`}});
  const draw = () => {
    copy.replaceChildren();
    for (const node of highlight(`${area.value}\n`)) copy.append(node);
  };
  area.addEventListener("input", draw);
  draw();
  const completion = names && new Completion(area, copy, names, typeof kinds === "function" ? kinds : () => kinds);
  return h("div", {class: "code-input"}, h("div", {}, copy, area), completion?.list);
}

/** Creates a `codeInput` with a label. */
export function codeField(label, name, text, attributes = {}) {
  return h("label", {class: name}, h("span", {}, label), codeInput(text, {name, "aria-label": label, ...attributes}));
}

/** Renders notation with highlighting, for reading only. */
export const codeText = (text) => h("pre", {class: "card code-text"}, highlight(text));

export function setText(area, text) {
  area.value = text;
  area.dispatchEvent(new Event("input"));
}

const PIPELINE = ["stage", "accumulator", "expression", "query"];
export const pipelineKinds = () => PIPELINE;
export const queryKinds = (text) => (text.trim().startsWith("[") ? PIPELINE : ["query", "expression"]);
