// The pages of all databases and of one, and the dialogs that create, rename and drop.

import {applyChange, callApi, session} from "../api.js";
import {codeField} from "../code_input.js";
import {confirmDestruction, consequences, editButton, openDialog, toast} from "../controls.js";
import {gapNotices, h, input, table, whenComplete} from "../dom.js";
import {bytes, full, plural} from "../format.js";
import {link} from "../routes.js";
import {applyUndoable} from "../undo.js";
import {bucketOf, dropBucket, uploadButton} from "./files.js";

export const SYSTEM_DATABASES = new Set(["admin", "config", "local"]);
export const KINDS = {capped: "capped collection", timeseries: "time series"};

const sum = (rows, name) => rows.reduce((total, row) => total + (row[name] || 0), 0);
const counted = (collections, gap) => `${gap ? "at least " : ""}${plural(collections.length, "collection")}`;
const number = (label, text) => h("td", {class: "n", "data-label": label}, text);

export function databasesPage(databases, gaps) {
  // Until the first checkpoint the data is only in the journal, and the size on disk is 0.
  const rows = databases.map(({name, collections, bytes: size, gap}) => h("tr", {},
    h("td", {class: "path"}, h("a", {href: link({db: name})}, name)), number("collections", gap ? "unknown" : full(collections.length)), number("on disk", bytes(size || null))));
  return [
    h("div", {class: "heading"}, h("h1", {}, "Databases"), session.mayEdit && editButton("Create database", () => createCollection(""))),
    gapNotices(gaps),
    h("div", {class: "card listing stacked"}, table(["Name", "Collections", "On disk"], rows, whenComplete(gaps, "No databases."))),
  ];
}

export async function databasePage(db) {
  const {collections, gap} = await callApi("database", {db});
  const names = collections.map(({name}) => name);
  const rows = collections.map(({name, kind, count, size, nindexes, totalIndexSize}) => h("tr", {},
    h("td", {class: "path"}, h("a", {href: link({db, collection: name}, bucketOf(name, names) ? "files" : "")}, name)),
    h("td", {}, bucketOf(name, names) ? "GridFS files" : KINDS[kind] || kind),
    kind === "view" ? [1, 2, 3, 4].map(() => h("td", {class: "n"})) : [number("documents", full(count)), number("data", bytes(size)),
      number("indexes", full(nindexes)), number("index size", bytes(totalIndexSize))]));
  const gaps = [gap && `The full list of collections: ${gap}`, ...collections.map((one) => one.gap && `The size of ${one.name}: ${one.gap}`)].filter(Boolean);
  const facts = [counted(collections, gap), ...(gaps.length ? [] : [plural(sum(collections, "count"), "document"), `${bytes(sum(collections, "size"))} of data`])];
  return [
    h("div", {class: "heading"}, h("h1", {}, db), session.mayEdit && h("div", {class: "buttons"},
      editButton("Create collection", () => createCollection(db)),
      uploadButton(db, "fs", (bucket) => { location.hash = link({db, collection: `${bucket}.files`}, "files"); }),
      !SYSTEM_DATABASES.has(db) && editButton("Drop database", () => dropDatabase(db), {class: "danger"}))),
    h("div", {class: "summary"}, h("p", {}, facts.map((text) => h("span", {}, text)))),
    gapNotices(gaps),
    h("div", {class: "card listing stacked"}, table(["Name", "Kind", "Documents", "Data", "Indexes", "Index size"], rows, whenComplete(gaps, "No collections. Create one, or drop a file here to import it."))),
  ];
}

function createCollection(db) {
  openDialog({
    title: db ? `Create a collection in ${db}` : "Create a database", action: "Create",
    content: [
      !db && input("Database", "db", {required: true}), input(db ? "Collection" : "Its first collection", "collection", {required: true}),
      codeField("Options (optional)", "options", "", {rows: 2, placeholder: '{ capped: true, size: 1e6 }  or  { timeseries: { timeField: "at" } }'}),
    ],
    submit: async (values) => {
      const target = {db, ...values};
      await applyChange("createCollection", target);
      toast(`Created ${target.db}.${target.collection}.`);
      location.hash = link(target);
    },
  });
}

function dropDatabase(db) {
  confirmDestruction({
    title: `Drop the database ${db}?`, action: "Drop database", typed: db,
    preview: () => consequences("dropDatabase", {db}),
    submit: async (confirmed) => {
      await applyUndoable("dropDatabase", {db, ...confirmed});
      toast(`Dropped the database ${db}.`);
      location.hash = link({});
    },
  });
}

/** Renders the buttons beside a collection's name. */
export function collectionActions(view) {
  if (!session.mayEdit || !view.info.kind) return null;
  if (view.tab === "files") return editButton("Drop bucket", () => dropBucket(view), {class: "danger"});
  return [
    !view.isView && editButton("Rename", () => renameCollection(view)),
    editButton(view.isView ? "Drop view" : "Drop collection", () => dropCollection(view), {class: "danger"}),
  ];
}

function renameCollection({target, namespace}) {
  openDialog({
    title: `Rename ${namespace}`, action: "Rename", content: input("New name", "name", {value: target.collection, required: true}),
    previewsAtOnce: true, preview: () => consequences("renameCollection", target),
    submit: async ({name}, confirmed) => {
      await applyChange("renameCollection", {...target, name, ...confirmed});
      toast(`Renamed ${target.collection} to ${name}.`);
      location.hash = link({db: target.db, collection: name});
    },
  });
}

function dropCollection({target, namespace, isView}) {
  confirmDestruction({
    title: `Drop ${namespace}?`, action: isView ? "Drop view" : "Drop collection",
    preview: () => consequences("dropCollection", target),
    submit: async (confirmed) => {
      await applyUndoable("dropCollection", {...target, ...confirmed});
      toast(`Dropped ${namespace}.`);
      location.hash = link({db: target.db});
    },
  });
}
