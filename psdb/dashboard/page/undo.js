// The bar that shows how to undo the last deletion, update of many documents or drop.

import {applyChange, callApi} from "./api.js";
import {h} from "./dom.js";

export const forgetUndo = () => document.getElementById("undo")?.remove();

/** Shows the commands, if `psdb undo` applies. The call `undoAdvice` describes the `facts`. A change with `hasBatches` may be several operations. */
export async function offerUndo({db, collection}, {hasBatches, ...facts}) {
  forgetUndo();
  const time = new Date().toISOString().slice(11, 19);
  const {commands = [], hasDirectory} = await callApi("undoAdvice", {db, collection, ...facts}).catch(() => ({}));
  if (!commands.length) return;
  forgetUndo();
  const [list, reverse] = commands.map((text) => h("code", {}, text));
  document.body.append(h("section", {id: "undo", "aria-label": "Undo"},
    h("div", {}, h("p", {}, `The change of ${time} UTC can be undone on the server's machine. `, hasDirectory ? "" : "DIR is its data directory. ",
      hasBatches ? "Find the names of its batches with " : "Find its name with ", list),
      h("p", {}, hasBatches ? "Then run for each " : "Then run ", reverse)),
    h("button", {type: "button", class: "quiet", onclick: forgetUndo}, "Dismiss")));
}

/** Like `applyChange`, and then offers the undo, also of a change that has failed partway. */
export async function applyUndoable(call, request, {isWrite = false} = {}) {
  try {
    const reply = await applyChange(call, request);
    if (reply.deleted !== 0 && reply.modified !== 0) offerUndo(request, {isWrite, mayBeSingle: reply.modified === 1});
    return reply;
  } catch (error) {
    if (error.mayHaveChanged) offerUndo(request, {isWrite, mayBeSingle: isWrite});
    throw error;
  }
}
