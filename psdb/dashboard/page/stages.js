// The Stages tab: the first results of each stage of a pipeline.

import {saveViewButton} from "./admin/definitions.js";
import {callApi} from "./api.js";
import {empty, errorText, h} from "./dom.js";
import {parseExtendedJson} from "./extended_json.js";
import {plural} from "./format.js";
import {documentTable} from "./document_table.js";

export async function stagesTab(view, signal) {
  if (!view.query().pipeline) return empty("Enter a pipeline, such as [{ $match: … }, { $group: … }], to see the output of each stage.");
  const {stages} = await callApi("stages", view.query(), signal);
  return [h("div", {class: "toolbar"}, saveViewButton(view)), stages.map(({name, text, documents, more, error}, at) => h("section", {class: "stage"},
    h("h3", {}, `${at + 1}. ${name}`, documents && h("small", {}, `${more ? "the first " : ""}${plural(documents.length, "document")}`)),
    h("code", {}, text), error ? errorText(error) : documents.length > 0 && documentTable(documents.map(parseExtendedJson))))];
}
