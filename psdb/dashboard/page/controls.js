// Shared controls: buttons that need edit access, modal dialogs and status messages.

import {callApi, session} from "./api.js";
import {empty, errorText, h, input, notice, replace, svg} from "./dom.js";

export const READ_ONLY = "This dashboard is read-only. To edit data, open the editing URL that PSDB printed at startup.";
const TOAST_MS = 5000;
const BACKGROUND_OFFER_MS = 1000;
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

/** Groups the buttons that act on the query's results. They are disabled while the form shows another query. */
export const ofQuery = (...buttons) => h("fieldset", {class: "of-query"}, buttons);

export function iconButton(name, onclick) {
  return h("button", {type: "button", class: "icon", title: name, "aria-label": name, onclick},
    svg("svg", {viewBox: "0 0 16 16", "aria-hidden": true}, svg("path", {d: ICONS[name]})));
}

/**
 * Opens a modal dialog and returns its form. With `action`, it has a button that calls
 * `submit(values, confirmed)`; the dialog closes on success, and otherwise shows the error and keeps its
 * input. It also stays open if `submit` returns false. Escape asks before it discards changed input.
 *
 * `preview(values)` returns `{content, action, confirmed}`, which the user must see before `submit` is
 * called, or nothing if there is nothing to confirm. A dialog with `previewsAtOnce` calls it when it
 * opens, and any other again after each edit of its input. `confirmed` has the `basis` or `version` of
 * what it shows. If the server finds that outdated, the dialog previews again.
 *
 * A change that was sent cannot be canceled, so Cancel is disabled meanwhile. A dialog whose `submit` only
 * reads has `onCancel`, which ends that.
 *
 * A change that has failed is never repeated by one more click. It needs a new preview or, in a
 * dialog without one, the user's statement that they have checked its outcome.
 */
export function openDialog({title, content, action, danger = false, submit, preview, previewsAtOnce = false, onCancel}) {
  const message = errorText("");
  const previewed = h("div", {class: "consequences"});
  const retry = h("label", {class: "check retry"}, h("input", {type: "checkbox", required: true}), "I have checked the outcome, and want to try again");
  const waiver = h("label", {class: "check waiver"}, h("input", {type: "checkbox"}), "Also apply it to whatever other clients write until I confirm");
  const button = action && h("button", {class: danger ? "main danger" : "main", name: "confirm"}, action);
  const cancel = h("button", {type: "button", autofocus: danger, onclick: () => dialog.close()}, action ? "Cancel" : "Close");
  const background = h("button", {type: "button", onclick: () => dialog.close()}, "Continue in the background");
  let isArmed = !preview;
  let confirmed = {};
  let edits = 0;

  function disarm(label) {
    isArmed = false;
    button.textContent = label;
    replace(previewed);
  }

  /** Returns whether the user has something to confirm, or has edited the input meanwhile. */
  async function showPreview(values) {
    const before = edits;
    const shown = await preview(values);
    if (edits !== before) return true;
    isArmed = true;
    confirmed = shown?.confirmed || {};
    button.textContent = shown?.action || action;
    replace(previewed, shown?.content);
    return Boolean(shown);
  }

  async function send(values) {
    const isWaived = waiver.isConnected && waiver.firstChild.checked;
    const offer = !onCancel && setTimeout(() => cancel.before(background), BACKGROUND_OFFER_MS);
    cancel.disabled = !onCancel;
    dialog.closedBy = onCancel ? "closerequest" : "none";
    try {
      return await submit(values, isWaived ? {} : confirmed);
    } catch (error) {
      if (!error.asksAgain || !dialog.open) throw error;
      message.textContent = error.message;
      isArmed = false;
      await showPreview(values);
      if (confirmed.basis) message.after(waiver);
      return false;
    } finally {
      clearTimeout(offer);
      background.remove();
      cancel.disabled = false;
      dialog.closedBy = "closerequest";
    }
  }

  async function attempt(work) {
    message.textContent = "";
    retry.remove();
    button.disabled = true;
    try {
      await work(Object.fromEntries(new FormData(form)));
    } catch (error) {
      if (dialog.isConnected) message.textContent = error.message;
      else if (error.name !== "AbortError") toast(error.message, true);
      if (preview && (error.isOfChange || !isArmed)) disarm(previewed.hasChildNodes() ? "Preview" : button.textContent);
      if (error.mayHaveChanged && button.textContent !== "Preview") {
        retry.firstChild.checked = false;
        message.after(retry);
      }
    }
    button.disabled = false;
  }

  const form = h("form", {
    onkeydown: (event) => {
      if (event.key === "Enter" && event.repeat && event.target.tagName !== "TEXTAREA") event.preventDefault();
      else if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && !event.repeat && button) button.click();
    },
    oninput: (event) => {
      if (!preview || previewsAtOnce || retry.contains(event.target) || waiver.contains(event.target)) return;
      edits += 1;
      disarm(action);
    },
    onsubmit: (event) => {
      event.preventDefault();
      attempt(async (values) => {
        if (!isArmed && await showPreview(values)) return;
        if (!dialog.open) return; // it was canceled during the preview
        if (await send(values) === false) return;
        dialog.close();
        dialog.remove(); // it may have been suspended meanwhile, and must not offer the change again
      });
    },
  }, h("h2", {}, title), previewsAtOnce ? [previewed, content] : [content, previewed], message,
  h("div", {
    class: "buttons",
    // Leaving an input may start work that moves the buttons before the click is complete.
    onmousedown: (event) => event.preventDefault(),
    // The second click of a double click must not confirm the preview that the first has shown.
    onclick: (event) => { if (event.detail > 1) event.preventDefault(); },
  }, cancel, button));
  const state = () => String(new URLSearchParams([...new FormData(form)].filter(([, value]) => value)));
  const initial = state();
  // A browser ignores a second `cancel` event that is prevented, so the key itself is intercepted.
  const guard = (event) => {
    if (event.type === "keydown" && event.key !== "Escape") return;
    if (!cancel.disabled && (danger || state() === initial)) return;
    event.preventDefault();
    if (!cancel.disabled && confirm("Discard your changes?")) dialog.close();
  };
  const closed = () => {
    onCancel?.();
    if (!dialog.hidden) dialog.remove();
  };
  const dialog = h("dialog", {"aria-label": title, onclose: closed, onkeydown: guard, oncancel: guard}, form);
  document.body.append(dialog);
  dialog.showModal();
  if (previewsAtOnce) {
    replace(previewed, empty("Checking…"));
    attempt(showPreview);
  }
  return form;
}

/** Hides the open dialogs, and returns a function that restores them or, given false, discards them. */
export function suspendDialogs() {
  const dialogs = [...document.querySelectorAll("dialog[open]")];
  for (const dialog of dialogs) Object.assign(dialog, {hidden: true}).close();
  return (restore) => dialogs.filter((dialog) => dialog.isConnected)
    .forEach((dialog) => (restore ? Object.assign(dialog, {hidden: false}).showModal() : dialog.remove()));
}

/** Returns the preview of an edit call: what it deletes, and a notice for everything else that it affects. */
export async function consequences(change, request) {
  const {loss, consequences: others, basis} = await callApi("consequences", {...request, change});
  return {content: [...(loss ? [loss] : []), ...others.map((text) => notice(text))], confirmed: {basis}};
}

/** Returns the preview of a change that needs a confirmation only if it affects something else. */
export async function ifConsequences(change, request, action) {
  const shown = await consequences(change, request);
  return shown.content.length > 0 && {...shown, action};
}

/**
 * Asks before an action that destroys data. Its button is enabled once `preview()` has returned what
 * would be lost, and calls `submit(confirmed)`. With `typed`, the user must also enter that text.
 */
export function confirmDestruction({title, action, preview, typed, submit}) {
  openDialog({
    title, action, danger: true, previewsAtOnce: true, preview,
    content: typed !== undefined && input(`Type ${typed} to confirm`, "typed"),
    submit: (values, confirmed) => {
      if (values.typed !== typed) throw new Error(`Type ${typed} to confirm.`);
      return submit(confirmed);
    },
  });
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
