// Dialogs that insert, edit, clone and delete documents, and the editor of one value.

import {applyChange, callApi} from "./api.js";
import {codeInput, setText} from "./code_input.js";
import {openDialog, toast} from "./controls.js";
import {checkbox, errorText, h} from "./dom.js";
import {plural} from "./format.js";
import {tree} from "./values.js";

const NOTATION = 'JSON or mongosh notation, such as ObjectId("…"), ISODate("2026-01-31"), Long("5") and Decimal128("1.50").';

function editor(view, text) {
  return [codeInput(text, {name: "text", names: view.names, rows: 8, "aria-label": "Document"}), h("small", {}, NOTATION)];
}

export function insertDocument(view, text = "{\n  \n}") {
  const form = openDialog({
    title: `Insert into ${view.namespace}`, content: editor(view, text), action: "Insert",
    submit: async (values) => {
      try {
        const {inserted} = await applyChange("insert", {...view.target, text: values.text});
        toast(`Inserted ${plural(inserted, "document")}.`);
        view.refresh();
      } catch (error) {
        if (error.remainingText) {
          setText(form.elements.text, error.remainingText);
          error.mayHaveChanged = false; // another attempt now repeats nothing
        }
        throw error;
      }
    },
  });
  form.elements.text.setSelectionRange(4, 4);
}

/** Loads the stored document, since the displayed one may be projected or stale. */
async function load(view, key, path) {
  try {
    return await callApi(path ? "value" : "document", {...view.target, key, path});
  } catch (error) {
    toast(error.message, true);
    return null;
  }
}

export async function editDocument(view, key) {
  const stored = await load(view, key);
  if (!stored) return;
  openDialog({
    title: "Edit document", content: editor(view, stored.text), action: "Save",
    submit: async ({text}) => {
      await applyChange("replace", {...view.target, key, version: stored.version, text});
      toast("Saved the document.");
      view.refresh();
    },
  });
}

/** Replaces the node of a value with an input. Enter saves, and Escape restores the node. */
export async function editValue(view, key, path, node) {
  const stored = await load(view, key, path);
  if (!stored || !node.isConnected) return;
  const message = errorText("");
  const cancel = () => {
    form.replaceWith(node);
    node.focus();
  };
  const form = h("form", {
    class: "in-place",
    onkeydown: (event) => {
      if (event.key === "Escape" && (form.elements.value.value === stored.text || confirm("Discard your changes?"))) cancel();
      if (event.key !== "Enter" || event.shiftKey || event.isComposing || event.target.tagName === "BUTTON") return;
      event.preventDefault();
      form.requestSubmit();
    },
    onsubmit: async (event) => {
      event.preventDefault();
      try {
        const {value, changeType} = form.elements;
        await applyChange("setValue", {...view.target, key, path, version: stored.version, text: value.value, changeType: changeType.checked});
        toast(`Saved ${path.join(".")}.`);
        view.refresh();
      } catch (error) {
        if (error.mayHaveChanged) toast(error.message, true); // the reload removes this form
        message.textContent = error.message;
      }
    },
  }, codeInput(stored.text, {name: "value", names: view.names, "aria-label": path.join(".")}),
  h("button", {class: "main"}, "Save"), h("button", {type: "button", onclick: cancel}, "Cancel"), checkbox("Change the type", "changeType"), message);
  node.replaceWith(form);
  form.elements.value.select();
  form.elements.value.focus();
  form.scrollIntoView({block: "nearest", inline: "center"});
}

export async function cloneDocument(view, key) {
  const stored = await load(view, key);
  if (stored) insertDocument(view, stored.text.replace(/^ {2}_id: ObjectId\("\w+"\),?\n/m, ""));
}

export function deleteDocument(view, key, document) {
  openDialog({
    title: "Delete this document?", content: tree(document), action: "Delete", danger: true,
    submit: async () => {
      await applyChange("delete", {...view.target, key});
      toast("Deleted the document.");
      view.refresh();
    },
  });
}
