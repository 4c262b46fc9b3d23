// The tab that shows and edits a collection's validator or a view's pipeline.

import {applyChange, callApi, session} from "../api.js";
import {codeField, codeText, pipelineKinds} from "../code_input.js";
import {editButton, ifConsequences, ofQuery, openDialog, toast} from "../controls.js";
import {documentTable} from "../document_table.js";
import {choice, empty, errorText, h, input, replace} from "../dom.js";
import {parseExtendedJson} from "../extended_json.js";
import {plural} from "../format.js";
import {link} from "../routes.js";

const LEVELS = ["strict", "moderate", "off"].map((name) => [name, name]);
const ACTIONS = ["error", "warn", "errorAndLog"].map((name) => [name, name]);
const EXAMPLE = '{ $jsonSchema: { required: ["name"], properties: { age: { minimum: 0 } } } }';
const VIOLATIONS_SHOWN = 5;

export async function definitionTab(view, signal) {
  const stored = await callApi("definition", view.target, signal);
  if (view.isView) {
    return [
      h("div", {class: "toolbar"}, h("span", {}, "A view of ", h("a", {class: "link", href: link({...view.target, collection: stored.viewOn})}, stored.viewOn)),
        editButton("Edit view", () => editView(view, stored))), codeText(stored.pipeline)];
  }
  const toolbar = h("div", {class: "toolbar"}, h("span", {}, stored.validator ? `Level ${stored.level}, action ${stored.action}` : "The collection has no validator."),
    editButton(stored.validator ? "Edit validator" : "Add validator", () => editValidator(view, stored)));
  return [toolbar, stored.validator && [codeText(stored.validator), await violations(view, stored.validator, {signal})]];
}

/** Renders the number of documents that break a validator, the first of them, and a link to all. `target` is that of the link. */
async function violations(view, validator, {signal, target}) {
  const filter = `{ $nor: [${validator}\n] }`;
  try {
    const {documents, count: known} = await callApi("documents", {...view.target, filter, limit: VIOLATIONS_SHOWN}, signal);
    if (!documents.length) return h("p", {class: "violations"}, "All documents are valid.");
    const count = known ?? (await callApi("count", {...view.target, filter}, signal)).count;
    const query = filter.replace(/\n\s*/g, validator.includes("//") ? "\n" : " ");
    return [
      h("p", {class: "violations notice"}, `${plural(count, "document is", "documents are")} not valid. `,
        h("a", {class: "link", href: link(view.target, "documents", {query}), target}, "Show all")),
      documentTable(documents.map(parseExtendedJson))];
  } catch (error) {
    return errorText(error.message);
  }
}

function editValidator(view, {validator, level, action, version}) {
  const result = h("div", {class: "preview"});
  const check = async () => replace(result, await violations(view, form.elements.validator.value.trim() || "{}", {target: "_blank"}));
  const form = openDialog({
    title: `Validator of ${view.namespace}`, action: "Save",
    content: [
      codeField("Validator; leave it blank to remove it", "validator", validator, {names: view.names, kinds: ["query", "expression"], rows: 8, placeholder: EXAMPLE}),
      h("div", {class: "fields"}, choice("Level", "level", LEVELS, level), choice("Action", "action", ACTIONS, action),
        h("button", {type: "button", onclick: check}, "Check documents")), result,
    ],
    submit: async (values) => {
      await applyChange("setValidator", {...view.target, ...values, version});
      toast("Saved the validator.");
      view.refresh();
    },
  });
}

const pipelineField = (view, text) => codeField("Pipeline", "pipeline", text, {names: view.names, kinds: pipelineKinds, rows: 6});

function editView(view, {viewOn, pipeline, version}) {
  openDialog({
    title: `Definition of ${view.namespace}`, action: "Save",
    content: [input("Source collection", "viewOn", {value: viewOn, required: true}), pipelineField(view, pipeline)],
    preview: () => ifConsequences("setView", view.target, "Save anyway"),
    submit: async (values, confirmed) => {
      await applyChange("setView", {...view.target, ...values, version, ...confirmed});
      toast("Saved the view.");
      view.refresh();
    },
  });
}

export function saveViewButton(view) {
  const {db, collection: viewOn, pipeline, collation} = view.query();
  return session.mayEdit && ofQuery(editButton("Save as view", () => openDialog({
    title: `Create a view of ${view.namespace}`, action: "Create view",
    content: [input("Name", "collection", {required: true}), pipelineField(view, pipeline)],
    submit: async (values) => {
      await applyChange("createView", {db, viewOn, collation, ...values});
      toast(`Created the view ${values.collection}.`);
      location.hash = link({db, collection: values.collection});
    },
  })));
}
