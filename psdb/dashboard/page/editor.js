// Dialogs that insert, edit, clone and delete documents, and the editor of one value.

import {applyChange, callApi} from "./api.js";
import {codeInput, setText} from "./code_input.js";
import {confirmDestruction, openDialog, toast} from "./controls.js";
import {checkbox, errorText, h, notice} from "./dom.js";
import {parseExtendedJson} from "./extended_json.js";
import {plural} from "./format.js";
import {applyUndoable} from "./undo.js";
import {tree} from "./values.js";

const TOAST_CHARACTERS = 80;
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

/** The open editors of single values. They outlast a reload of the results, so that no typed text is lost. */
export class ValueEditors {
  constructor(view) {
    this.view = view;
    this.open = new Map();
    this.unplaced = h("div");
  }

  /** Returns the editor of a document's values, as `editable` takes it. */
  of(key) {
    return {cellOf: (path) => JSON.stringify([key, path]), edit: (path, node) => this.edit(key, path, node)};
  }

  /** Moves the editors into new results. One whose value these do not show goes to `unplaced`. */
  restore(results, focused) {
    const nodes = new Map([...results.querySelectorAll("[data-cell]")].map((node) => [node.dataset.cell, node]));
    this.unplaced.replaceChildren();
    for (const [cell, editor] of this.open) {
      if (!editor.isEdited() && !(nodes.has(cell) && editor.form.contains(focused))) this.open.delete(cell);
      else if (nodes.has(cell)) (editor.node = nodes.get(cell)).replaceWith(editor.form);
      else {
        editor.node = null;
        this.unplaced.append(h("div", {class: "notice unsaved"}, h("p", {}, `Your edit of ${editor.title} is not saved yet.`), editor.form));
      }
      if (editor.form.contains(focused)) focused.focus();
    }
  }

  /** Replaces the node of a value with an input. Enter saves, and Escape restores the node. */
  async edit(key, path, node) {
    const {view} = this;
    const {cell} = node.dataset;
    const stored = await load(view, key, path);
    if (!stored || !node.isConnected) return;
    const message = errorText("");
    const editor = {node, title: path.join("."), isEdited: () => form.elements.value.value !== stored.text};
    const cancel = () => {
      this.open.delete(cell);
      if (editor.node) form.replaceWith(editor.node);
      else form.parentNode.remove();
      editor.node?.focus();
    };
    const form = h("form", {
      class: "in-place",
      onkeydown: (event) => {
        if (event.key === "Escape" && !form.elements.dismiss.disabled && (!editor.isEdited() || confirm("Discard your changes?"))) cancel();
        if (event.key !== "Enter" || event.shiftKey || event.isComposing || event.target.tagName === "BUTTON") return;
        event.preventDefault();
        form.requestSubmit();
      },
      onsubmit: async (event) => {
        event.preventDefault();
        const {value, changeType, dismiss} = form.elements;
        if (dismiss.disabled) return;
        dismiss.disabled = true;
        try {
          const saved = await applyChange("setValue", {...view.target, key, path, version: stored.version, text: value.value, changeType: changeType.checked});
          this.open.delete(cell);
          toast(`Saved ${editor.title} as ${saved.type}: ${saved.text.length > TOAST_CHARACTERS ? `${saved.text.slice(0, TOAST_CHARACTERS)}…` : saved.text}`);
          view.refresh();
        } catch (error) {
          message.textContent = error.message;
          dismiss.disabled = false;
        }
      },
    }, codeInput(stored.text, {name: "value", names: view.names, "aria-label": editor.title}), h("button", {class: "main"}, "Save"),
    h("button", {type: "button", name: "dismiss", onclick: cancel}, "Cancel"), checkbox("Change the type", "changeType"), message);
    this.open.set(cell, Object.assign(editor, {form}));
    node.replaceWith(form);
    form.elements.value.select();
    form.elements.value.focus();
    form.scrollIntoView({block: "nearest", inline: "center"});
  }
}

export async function cloneDocument(view, key) {
  const stored = await load(view, key);
  if (stored) insertDocument(view, stored.text.replace(/^ {2}_id: ObjectId\("\w+"\),?\n/m, ""));
}

/** `listed` is the document's text in the results, unless they have a projection. */
export function deleteDocument(view, key, listed) {
  confirmDestruction({
    title: "Delete this document?", action: "Delete",
    preview: async () => {
      const {document, version} = await callApi("storedDocument", {...view.target, key});
      const changed = Boolean(listed) && listed !== document && notice("Another client has changed this document since the results were loaded.");
      return {content: [changed, tree(parseExtendedJson(document))], confirmed: {version}};
    },
    submit: async (confirmed) => {
      await applyUndoable("delete", {...view.target, key, ...confirmed}, {isWrite: true});
      toast("Deleted the document.");
      view.refresh();
    },
  });
}
