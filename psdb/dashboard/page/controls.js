// Shared controls: buttons that need edit access, modal dialogs and status messages.

import {session} from "./api.js";
import {empty, errorText, h, input, replace, svg} from "./dom.js";

export const READ_ONLY = "This dashboard is read-only. To edit data, open the editing URL that PSDB printed at startup.";
const TOAST_MS = 5000;
const ICONS = {
  View: "M9 2h5v5M14 2 9 7M7 14H2V9M2 14l5-5",
  Edit: "M2 14l1-4 8-8 3 3-8 8zM9.5 3.5l3 3",
  Clone: "M6 6h8v8H6zM10 4V2H2v8h2",
  Remove: "M4 4l8 8M12 4l-8 8",
  Delete: "M2 4h12M6 4V2h4v2M4 4l.6 10h6.8L12 4",
};

/** Creates a button that is disabled, with the reason, unless the user may edit. */
export function editButton(text, onclick, attributes = {}) {
  return h("button", {type: "button", onclick, disabled: !session.mayEdit, title: !session.mayEdit && READ_ONLY, ...attributes}, text);
}

export function iconButton(name, onclick) {
  return h("button", {type: "button", class: "icon", title: name, "aria-label": name, onclick},
    svg("svg", {viewBox: "0 0 16 16", "aria-hidden": true}, svg("path", {d: ICONS[name]})));
}

/**
 * Opens a modal dialog and returns its form. With `action`, it has a button that calls
 * `submit(values)`; the dialog closes on success, and otherwise shows the error and keeps its input.
 * It also stays open if `submit` returns false. Escape asks before it discards changed input.
 */
export function openDialog({title, content, action, danger = false, submit}) {
  const message = errorText("");
  const button = action && h("button", {class: danger ? "main danger" : "main", name: "confirm"}, action);
  const form = h("form", {
    onkeydown: (event) => {
      if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && button) button.click();
    },
    onsubmit: async (event) => {
      event.preventDefault();
      message.textContent = "";
      button.disabled = true;
      try {
        if (await submit(Object.fromEntries(new FormData(form))) !== false) dialog.close();
      } catch (error) {
        if (dialog.open) message.textContent = error.message;
        else toast(error.message, true);
      }
      button.disabled = false;
    },
  }, h("h2", {}, title), content, message,
  h("div", {class: "buttons"}, h("button", {type: "button", autofocus: danger, onclick: () => dialog.close()}, action ? "Cancel" : "Close"), button));
  const state = () => String(new URLSearchParams([...new FormData(form)].filter(([, value]) => value)));
  const initial = state();
  // A browser ignores a second `cancel` event that is prevented, so the key itself is intercepted.
  const guard = (event) => {
    if (event.type === "keydown" && event.key !== "Escape") return;
    if (danger || state() === initial) return;
    event.preventDefault();
    if (confirm("Discard your changes?")) dialog.close();
  };
  const dialog = h("dialog", {"aria-label": title, onclose: () => dialog.remove(), onkeydown: guard, oncancel: guard}, form);
  document.body.append(dialog);
  dialog.showModal();
  return form;
}

/**
 * Asks before an action that cannot be undone. Its button is enabled once `describe()` has returned
 * what would be lost. With `typed`, the user must also enter that text.
 */
export async function confirmDestruction({title, action, describe, typed, submit}) {
  const consequences = h("div", {class: "consequences"}, empty("Counting…"));
  const form = openDialog({
    title, action, danger: true,
    content: [consequences, typed !== undefined && input(`Type ${typed} to confirm`, "typed", {required: true})],
    submit: (values) => {
      if (values.typed !== typed) throw new Error(`Type ${typed} to confirm.`);
      return submit();
    },
  });
  form.elements.confirm.disabled = true;
  try {
    replace(consequences, await describe());
    form.elements.confirm.disabled = false;
  } catch (error) {
    replace(consequences, errorText(error.message));
  }
}

/** Saves a Blob. Its type is application/octet-stream, so the browser never renders it. */
export function saveFile(blob, name) {
  const href = URL.createObjectURL(blob);
  h("a", {href, download: name}).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
  toast(`Downloaded ${name}.`);
}

/** Shows the outcome of an action for a few seconds. */
export function toast(text, failed = false) {
  document.querySelector(".toast")?.remove();
  const node = h("p", {class: failed ? "toast failed" : "toast", role: failed ? "alert" : "status"}, text);
  document.body.append(node);
  setTimeout(() => node.remove(), failed ? 2 * TOAST_MS : TOAST_MS);
}
