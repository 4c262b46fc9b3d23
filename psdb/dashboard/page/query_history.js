// Recent and saved queries. The browser stores them, for each user and collection.

import {session} from "./api.js";
import {iconButton, openDialog, toast} from "./controls.js";
import {empty, h, input, notice, replace} from "./dom.js";

const RECENT_MAX = 20;
const LABELS = {sort: "sort", projection: "fields", querySkip: "skip", queryLimit: "limit", collation: "collation"};
// A stored query may lack some options, which must not keep their current values.
const BLANK = Object.fromEntries(Object.keys(LABELS).map((name) => [name, ""]));

const keyOf = (view) => `psdb-queries:${JSON.stringify([session.user, view.namespace])}`;
const load = (view) => ({recent: [], saved: [], ...JSON.parse(localStorage.getItem(keyOf(view)))});
const textOf = (entry) => [entry.query || "{}", ...Object.entries(LABELS).map(([name, label]) => entry[name] && `${label} ${entry[name]}`)].filter(Boolean).join("  ");

function change(view, list, edit) {
  const stored = load(view);
  localStorage.setItem(keyOf(view), JSON.stringify({...stored, [list]: edit(stored[list])}));
}

export function rememberQuery(view, entry) {
  if (!Object.values(entry).some(Boolean)) return;
  try {
    change(view, "recent", (all) => [entry, ...all.filter((other) => textOf(other) !== textOf(entry))].slice(0, RECENT_MAX));
  } catch {
    toast("The browser's storage is full, so the query is not added to the history.", true);
  }
}

export function showQueries(view) {
  const current = Object.fromEntries(new FormData(view.form));
  const lists = h("div", {class: "queries"});
  const form = openDialog({
    title: `Queries of ${view.namespace}`, action: "Save",
    content: [lists, input("Save the current query in this browser as", "name", {required: true})],
    preview: ({name}) => {
      const saved = load(view).saved.find((other) => other.name === name);
      return saved && textOf(saved) !== textOf(current) && {action: "Replace", content: notice(`This replaces the saved query ${name}: `, h("code", {}, textOf(saved)))};
    },
    submit: ({name}) => {
      change(view, "saved", (all) => [...all.filter((other) => other.name !== name), {...current, name}]);
      toast(`Saved the query ${name}.`);
    },
  });
  const row = (list) => ({name, ...entry}, at) => h("li", {},
    h("button", {type: "button", onclick: () => { form.parentNode.close(); view.change({...BLANK, ...entry, skip: 0}); }}, name && h("b", {}, name), h("code", {}, textOf(entry))),
    iconButton("Remove", () => { change(view, list, (all) => all.filter((_, other) => other !== at)); draw(); }));

  function draw() {
    const stored = load(view);
    replace(lists, [["saved", "Saved"], ["recent", "Recent"]].map(([list, title]) => [
      h("h3", {}, title), stored[list].length ? h("ul", {class: list}, stored[list].map(row(list))) : empty("None yet.")]));
  }

  draw();
}
