// The Indexes tab, and links that suggest an index.

import {createSearchIndex, searchIndexes} from "./admin/search_indexes.js";
import {applyChange, callApi, session} from "./api.js";
import {editButton, ifConsequences, openDialog, READ_ONLY, toast} from "./controls.js";
import {checkbox, empty, gapNotices, h, input, notice, table} from "./dom.js";
import {bytes, full, moment} from "./format.js";
import {link} from "./routes.js";
import {applyUndoable} from "./undo.js";

const REASONS = {
  scan: "The query scans the whole collection.",
  waste: "The query examines far more than it returns.",
  sort: "The query sorts in memory.",
  join: "A joined collection lacks an index.",
};

/**
 * Renders advice with a link to the Indexes tab that fills in the key pattern. The link keeps
 * the query, which has the `parameters` and runs on `target`. From a joined collection, it leads back.
 */
export function indexAdvice(target, parameters, {collection, keys, reason}) {
  const kept = collection === target.collection ? parameters : {back: link(target, "plan", parameters)};
  return h("span", {class: "suggestion"}, `${REASONS[reason]} Suggested index on ${collection}: `,
    h("a", {href: link({db: target.db, collection}, "indexes", {...kept, create: keys})}, h("code", {}, keys)));
}

export async function indexesTab(view, signal) {
  if (view.isView) return empty("A view has no indexes of its own. It uses those of its source collection.");
  const [{indexes, gaps}, search] = await Promise.all([callApi("indexes", view.target, signal), view.info.kind !== "timeseries" && searchIndexes(view, signal)]);
  const suggested = view.parameters.create;
  if (suggested && session.mayEdit) {
    view.forget("create");
    createIndex(view, suggested);
  }
  const rows = indexes.map((index) => h("tr", {},
    h("td", {class: "path"}, index.name), h("td", {}, h("code", {}, index.keys)),
    h("td", {}, index.shardKey && h("span", {class: "badge"}, "shard key"), index.properties.map((text) => h("span", {class: "badge"}, text))),
    h("td", {class: "n"}, bytes(index.bytes)),
    h("td", {class: "n", "data-label": "uses"}, full(index.uses), index.since !== null && h("small", {}, ` since ${moment(index.since)}`),
      index.shardKey && h("div", {}, h("small", {}, "also used by the balancer"))),
    h("td", {class: "pinned"}, !index.required && [
      editButton(index.hidden ? "Unhide" : "Hide", () => hideIndex(view, index)), " ", editButton("Drop", () => dropIndex(view, index))])));
  return [
    suggested && !session.mayEdit && h("p", {class: "notice"}, "Suggested index: ", h("code", {}, suggested), `. ${READ_ONLY}`),
    h("div", {class: "toolbar"}, h("div", {class: "buttons"}, editButton("Create index", () => createIndex(view, "")),
      search && editButton("Create search index", () => createSearchIndex(view)))),
    gapNotices(gaps),
    h("div", {class: "card indexes stacked"}, table(["Name", "Keys", "Properties", "Size", "Uses", ""], rows, "No indexes.")),
    search,
  ];
}

function createIndex(view, keys) {
  openDialog({
    title: `Create an index on ${view.namespace}`, action: "Create index",
    content: [
      input("Keys", "keys", {value: keys, placeholder: '{ city: 1, price: -1 }  or  { title: "text" }', required: true}),
      input("Name (optional)", "name"),
      input("Options (optional)", "options", {placeholder: "{ sparse: true, expireAfterSeconds: 3600, partialFilterExpression: … }"}),
      checkbox("Unique", "unique"),
    ],
    preview: (values) => ifConsequences("createIndex", {...view.target, ...values}, "Create anyway"),
    submit: async (values, confirmed) => {
      const {name} = await applyChange("createIndex", {...view.target, ...values, ...confirmed});
      toast(`Created the index ${name}.`);
      if (keys && view.parameters.back?.startsWith("#/data/")) location.hash = view.parameters.back;
      else view.refresh();
    },
  });
}

async function hideIndex(view, {name, hidden}) {
  try {
    await applyChange("hideIndex", {...view.target, name, hidden: !hidden});
    toast(hidden ? `Queries can use ${name} again.` : `Queries no longer use ${name}, but it is kept up to date.`);
    view.refresh();
  } catch (error) {
    toast(error.message, true);
  }
}

function dropIndex(view, {name, keys, properties, version}) {
  openDialog({
    title: `Drop the index ${name}?`, action: "Drop index", danger: true,
    content: [
      h("p", {}, "Queries that use ", h("code", {}, keys), " may become slower."),
      properties.includes("unique") && notice("The collection will accept duplicates of these fields."),
      properties.some((text) => text.startsWith("expireAfterSeconds")) && notice("Documents will no longer expire."),
    ],
    submit: async () => {
      await applyUndoable("dropIndex", {...view.target, name, version});
      toast(`Dropped the index ${name}.`);
      view.refresh();
    },
  });
}
