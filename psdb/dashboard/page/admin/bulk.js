// The dialogs that update or delete all documents that match the filter.

import {callApi} from "../api.js";
import {codeField, pipelineKinds} from "../code_input.js";
import {confirmDestruction, openDialog, toast} from "../controls.js";
import {documentTable} from "../document_table.js";
import {empty, h} from "../dom.js";
import {inline, parseExtendedJson} from "../extended_json.js";
import {plural} from "../format.js";
import {applyUndoable} from "../undo.js";

const selection = (view) => ({...view.target, filter: view.query().filter.trim() || "{}", collation: view.query().collation});
const filterText = ({filter, collation}) => h("p", {}, "Filter: ", h("code", {}, filter), Boolean(collation) && [", collation: ", h("code", {}, collation)]);

/** Returns `[path, before, after]` for each value that differs. */
function differences(before, after, path = []) {
  const areAlike = (before instanceof Map && after instanceof Map) || (Array.isArray(before) && Array.isArray(after) && before.length === after.length);
  if (!areAlike) return before && after && inline(before) === inline(after) ? [] : [[path.join("."), before, after]];
  const [old, current] = [before, after].map((value) => new Map(value.entries()));
  return [...new Set([...old.keys(), ...current.keys()])].flatMap((name) => differences(old.get(name), current.get(name), [...path, name]));
}

function change([before, after]) {
  const rows = differences(before, after).map(([path, old, current]) => h("div", {class: "row"}, h("span", {class: "field"}, path),
    old && h("del", {class: "v"}, inline(old)), old && current && " → ", current && h("ins", {class: "v"}, inline(current))));
  return h("article", {class: "document change"}, before.has("_id") && h("small", {}, inline(before.get("_id"))),
    rows.length ? rows : empty(after.size > 1 ? "A value changes beyond the part that is displayed." : "No change."));
}

export function updateMany(view) {
  const selected = selection(view);
  openDialog({
    title: `Update documents of ${view.namespace}`, action: "Preview",
    content: [
      filterText(selected),
      codeField("Update operators or a pipeline", "update", "", {
        names: view.names, kinds: (text) => (text.trim().startsWith("[") ? pipelineKinds() : ["update"]), rows: 4, required: true, placeholder: '{ $set: { status: "done" } }',
      }),
      h("details", {}, h("summary", {}, "Options"), codeField("Array filters", "arrayFilters", "", {names: view.names, kinds: ["query"], placeholder: '[{ "item.qty": { $gt: 1 } }]'})),
    ],
    preview: async (values) => {
      const {count, basis, changes} = await callApi("previewUpdate", {...selected, ...values});
      const matches = h("p", {class: "detected"}, `The filter matches ${plural(count, "document")}.`,
        view.info.kind === "timeseries" && " The update changes their series, with any measurements that these receive while it runs.",
        count > changes.length && ` These are the first ${changes.length}.`);
      return {action: `Update ${plural(count, "document")}`, confirmed: {basis}, content: h("div", {class: "preview"}, matches, changes.map((pair) => change(pair.map(parseExtendedJson))))};
    },
    submit: async (values, confirmed) => {
      const {matched, modified} = await applyUndoable("updateMany", {...selected, ...values, ...confirmed}, {isWrite: true});
      toast(`Changed ${modified === matched ? "" : `${modified} of `}${plural(matched, "document")}.`);
      view.refresh();
    },
  });
}

export function deleteMany(view) {
  const selected = selection(view);
  confirmDestruction({
    title: `Delete documents of ${view.namespace}?`, action: "Delete documents",
    preview: async () => {
      const {count, basis, documents} = await callApi("previewDelete", selected);
      const first = count > documents.length && empty(`These are the first ${documents.length}.`);
      const content = [`This deletes ${plural(count, "document")}.`, filterText(selected), count > 0 && documentTable(documents.map(parseExtendedJson)), first];
      return {content, confirmed: {basis}};
    },
    submit: async (confirmed) => {
      const {deleted} = await applyUndoable("deleteMany", {...selected, ...confirmed}, {isWrite: true});
      toast(`Deleted ${plural(deleted, "document")}.`);
      view.refresh();
    },
  });
}
