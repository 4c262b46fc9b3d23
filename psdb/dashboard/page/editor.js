// Dialogs that insert, edit, clone and delete documents.

import {callApi} from "./api.js";
import {openDialog, toast} from "./controls.js";
import {h} from "./dom.js";
import {plural} from "./format.js";
import {tree} from "./values.js";

const NOTATION = 'JSON or mongosh notation, such as ObjectId("…"), ISODate("2026-01-31"), Long("5") and Decimal128("1.50").';

function editor(text) {
  const rows = Math.min(24, Math.max(8, text.split("\n").length + 1));
  return [h("textarea", {name: "text", rows, spellcheck: "false", autocapitalize: "off", "aria-label": "Document"}, text), h("small", {}, NOTATION)];
}

export function insertDocument(view, text = "{\n  \n}") {
  const form = openDialog({
    title: `Insert into ${view.namespace}`, content: editor(text), action: "Insert",
    submit: async (values) => {
      try {
        const {inserted} = await callApi("insert", {...view.target, text: values.text});
        toast(`Inserted ${plural(inserted, "document")}.`);
      } finally {
        view.refresh(); // a failed array may be partly inserted
      }
    },
  });
  form.elements.text.setSelectionRange(4, 4);
}

/** Loads the stored document, since the displayed one may be projected or stale. */
async function load(view, key) {
  try {
    return await callApi("document", {...view.target, key});
  } catch (error) {
    toast(error.message, true);
    return null;
  }
}

export async function editDocument(view, key) {
  const stored = await load(view, key);
  if (!stored) return;
  openDialog({
    title: "Edit document", content: editor(stored.text), action: "Save",
    submit: async ({text}) => {
      await callApi("replace", {...view.target, key, version: stored.version, text});
      toast("Saved the document.");
      view.refresh();
    },
  });
}

export async function cloneDocument(view, key) {
  const stored = await load(view, key);
  if (stored) insertDocument(view, stored.text.replace(/^ {2}_id: ObjectId\("\w+"\),?\n/m, ""));
}

export function deleteDocument(view, key, document) {
  openDialog({
    title: "Delete this document?", content: tree(document), action: "Delete", danger: true,
    submit: async () => {
      await callApi("delete", {...view.target, key});
      toast("Deleted the document.");
      view.refresh();
    },
  });
}
