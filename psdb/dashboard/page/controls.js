// Shared controls: buttons that need edit access, modal dialogs and status messages.

import {session} from "./api.js";
import {errorText, h, svg} from "./dom.js";

export const READ_ONLY = "This dashboard is read-only. To edit data, open the editing URL that PSDB printed at startup.";
const TOAST_MS = 5000;
const ICONS = {
  View: "M9 2h5v5M14 2 9 7M7 14H2V9M2 14l5-5",
  Edit: "M2 14l1-4 8-8 3 3-8 8zM9.5 3.5l3 3",
  Clone: "M6 6h8v8H6zM10 4V2H2v8h2",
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
        await submit(Object.fromEntries(new FormData(form)));
        dialog.close();
      } catch (error) {
        if (dialog.open) message.textContent = error.message;
        else toast(error.message, true);
      }
      button.disabled = false;
    },
  }, h("h2", {}, title), content, message,
  h("div", {class: "buttons"}, h("button", {type: "button", autofocus: danger, onclick: () => dialog.close()}, action ? "Cancel" : "Close"), button));
  const dialog = h("dialog", {"aria-label": title, onclose: () => dialog.remove()}, form);
  document.body.append(dialog);
  dialog.showModal();
  return form;
}

/** Shows the outcome of an action for a few seconds. */
export function toast(text, failed = false) {
  document.querySelector(".toast")?.remove();
  const node = h("p", {class: failed ? "toast failed" : "toast", role: failed ? "alert" : "status"}, text);
  document.body.append(node);
  setTimeout(() => node.remove(), failed ? 2 * TOAST_MS : TOAST_MS);
}
