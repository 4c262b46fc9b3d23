// The search indexes on the Indexes tab.

import {applyChange, callApi, session} from "../api.js";
import {codeField, setText} from "../code_input.js";
import {confirmDestruction, editButton, openDialog, toast} from "../controls.js";
import {choice, gapNotices, h, input, table} from "../dom.js";

const TYPES = [["search", "Full-text search"], ["vectorSearch", "Vector search"]];
const EXAMPLES = {
  search: "{\n  mappings: { dynamic: true }\n}",
  vectorSearch: '{\n  fields: [\n    { type: "vector", path: "embedding", numDimensions: 384, similarity: "cosine" }\n  ]\n}',
};
const BUILD_POLL_MS = 1000;

export async function searchIndexes(view, signal) {
  const {indexes, unavailable} = await callApi("searchIndexes", view.target, signal);
  if (unavailable) return h("div", {}, gapNotices([`Search indexes are not listed: ${unavailable}`]));
  const rows = indexes.map((index) => h("tr", {},
    h("td", {class: "path"}, index.name), h("td", {}, index.type),
    h("td", {}, h("span", {class: "badge"}, index.status), index.message && h("small", {}, ` ${index.message}`)),
    h("td", {class: "sample"}, h("code", {}, index.definition)),
    h("td", {class: "pinned"}, session.mayEdit && [editButton("Edit", () => edit(view, index)), " ", editButton("Drop", () => drop(view, index))])));
  const node = h("div", {}, h("h3", {}, "Search indexes"),
    h("div", {class: "card listing search-indexes stacked"}, table(["Name", "Type", "Status", "Definition", ""], rows, "No search indexes.")));
  if (indexes.some(({status}) => ["BUILDING", "DELETING", "PENDING"].includes(status))) {
    setTimeout(() => node.isConnected && searchIndexes(view, signal).then((next) => node.replaceWith(next), () => {}), BUILD_POLL_MS);
  }
  return node;
}

const definitionField = (view, text) => codeField("Definition", "definition", text, {names: view.names, rows: 6, required: true});

export function createSearchIndex(view) {
  const form = openDialog({
    title: `Create a search index on ${view.namespace}`, action: "Create search index",
    content: [h("div", {class: "fields"}, input("Name", "name", {value: "default", required: true}), choice("Type", "type", TYPES)), definitionField(view, EXAMPLES.search)],
    submit: async (values) => {
      await applyChange("createSearchIndex", {...view.target, ...values});
      toast(`Created the search index ${values.name}.`);
      view.refresh();
    },
  });
  const {type, definition} = form.elements;
  type.addEventListener("change", () => Object.values(EXAMPLES).includes(definition.value) && setText(definition, EXAMPLES[type.value]));
}

function edit(view, {name, definition, version}) {
  openDialog({
    title: `Search index ${name}`, action: "Save", content: definitionField(view, definition),
    submit: async (values) => {
      await applyChange("updateSearchIndex", {...view.target, name, version, ...values});
      toast(`Saved the search index ${name}.`);
      view.refresh();
    },
  });
}

function drop(view, {name, version}) {
  confirmDestruction({
    title: `Drop the search index ${name}?`, action: "Drop index", preview: () => ({content: "Searches that use this index will find nothing."}),
    submit: async () => {
      await applyChange("dropSearchIndex", {...view.target, name, version});
      toast(`Dropped the search index ${name}.`);
      view.refresh();
    },
  });
}
