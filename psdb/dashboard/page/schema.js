// The Schema tab: the fields of a sample of documents, with their types and typical values.

import {callApi} from "./api.js";
import {empty, h, table} from "./dom.js";
import {full, plural} from "./format.js";

// Rounding must not turn "almost all" into 100% or "a few" into 0%.
const share = (part, whole) => `${part === whole ? 100 : Math.min(99, Math.max(1, Math.round((100 * part) / whole)))}%`;

export async function schemaTab(view, signal) {
  const {sampled, fields, more} = await callApi("schema", view.query(), signal);
  if (!sampled) return empty("No matching documents.");
  const rows = fields.map((field) => h("tr", {},
    h("td", {class: "path"}, h("code", {}, field.name)), h("td", {}, types(field)),
    h("td", {class: "n", "data-label": "present"}, h("span", {class: "meter"}, h("i", {style: {width: share(field.documents, sampled)}})), share(field.documents, sampled)),
    h("td", {class: "n", "data-label": "distinct"}, field.distinct > 0 && full(field.distinct)),
    h("td", {class: "sample"}, h("code", {}, values(field)))));
  return [
    empty(`Inferred from a sample of ${plural(sampled, "document")}.`, more && ` Showing the first ${fields.length} fields.`),
    h("div", {class: "card schema stacked"}, table(["Field", "Types", "Present", "Distinct", "Values"], rows)),
  ];
}

function types(field) {
  const total = field.types.reduce((sum, [, count]) => sum + count, 0);
  return field.types.map(([type, count]) => h("span", {class: "badge"},
    type === "array" && field.elementTypes.length ? `array of ${field.elementTypes.join(", ")}` : type,
    field.types.length > 1 && ` ${share(count, total)}`));
}

function values(field) {
  if (field.range.length && field.distinct > field.common.length) return field.range.join(" to ");
  return field.common.map(([text, count]) => (count > 1 ? `${text} (${count})` : text)).join(", ");
}
