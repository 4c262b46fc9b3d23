// Running a pipeline that ends with $out or $merge.

import {callApi, changing} from "../api.js";
import {confirmDestruction, consequences, toast} from "../controls.js";
import {empty, errorText, h, notice, replace} from "../dom.js";
import {offerUndo} from "../undo.js";

/** Returns the node that shows the pipeline's state. It asks first if the target has documents. */
export async function runPipeline(view, signal) {
  const query = view.query();
  const preview = () => consequences("runPipeline", query);
  const first = await preview();
  const state = h("div", {class: "output"});
  const showNotRun = () => replace(state, empty("The pipeline has not been run."));

  async function run(confirmed) {
    replace(state, empty("The pipeline is running. ", h("a", {class: "link", href: "#/"}, "Running operations"), " can stop it."));
    try {
      const target = await changing(callApi("runPipeline", {...query, ...confirmed}), {reload: false});
      const outcome = `The pipeline has written its results to ${target.db}.${target.collection}.`;
      replace(state, notice(outcome));
      if (!state.isConnected) toast(outcome);
      if (first.content.length) offerUndo(target, {isWrite: !target.isReplaced, mayBeSingle: !target.isReplaced});
    } catch (error) {
      if (error.isStale) showNotRun();
      else replace(state, errorText(error.message));
      if (error.collection && first.content.length) offerUndo(error, {isWrite: true, mayBeSingle: true}); // a $merge that ended partway
      throw error;
    } finally {
      view.onChange();
    }
  }

  showNotRun();
  if (signal.aborted) return state;
  if (first.content.length) confirmDestruction({title: "Write the results?", action: "Write the results", preview, submit: run});
  else run(first.confirmed).catch((error) => (error.isStale || !state.isConnected) && toast(error.message, true));
  return state;
}
