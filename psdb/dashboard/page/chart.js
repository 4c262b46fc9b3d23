// The Chart tab: a choice of field and measure, and the resulting bars.

import {callApi} from "./api.js";
import {barChart} from "./bar_chart.js";
import {empty, h, select, table} from "./dom.js";
import {full, plural} from "./format.js";

const MEASURES = {sum: "Sum", avg: "Mean", min: "Minimum", max: "Maximum"};

export async function chartTab(view, signal) {
  const query = view.query();
  const {fields, grouped, sampled} = await callApi("fields", query, signal);
  if (!fields.length) return empty("No matching documents have fields that can be charted.");
  const measures = [{id: "count", title: "Number of documents"}, ...fields
    .filter((item) => item.kind === "number" && item.name !== "_id" && !item.list)
    .flatMap((item) => Object.entries(MEASURES).map(([measure, word]) => (
      {id: `${measure} ${item.name}`, title: `${word} of ${item.name}`, measure, ofPath: item.path})))];
  const field = fields.find((item) => item.name === view.parameters.by) || (grouped ? groupKey(fields) : best(fields));
  const {id, title, measure, ofPath} = measures.find((item) => item.id === view.parameters.measure) || usualMeasure(measures, field, grouped);
  const chart = await callApi("chart", {...query, path: field.path, paths: field.paths, kind: field.kind, measure, ofPath}, signal);
  const choice = (name, label, options, selected) => select(options, selected,
    {name, "aria-label": label, onchange: (event) => view.change({[name]: event.target.value})});
  const picker = h("div", {class: "picker"},
    h("label", {}, choice("measure", "Measure", measures.map((item) => [item.id, item.title]), id)),
    h("label", {}, h("span", {}, "by"), choice("by", "Field", fields.map((item) => [item.name, item.name]), field.name)));
  if (!chart.bars.length) return [picker, empty("No matching data.")];
  const rows = chart.bars.map((bar) => h("tr", {}, h("td", {}, bar.label), h("td", {class: "n"}, String(bar.value ?? "–"))));
  return [
    picker, barChart(chart, field.name, title),
    grouped && !field.paths && (fields[0].paths || field.distinct < field.seen) && empty(`A bar combines all groups that have the same ${field.name}.`),
    chart.more && empty(`Showing the ${chart.order === "height" ? "top" : "first"} ${full(chart.bars.length)}.`),
    chart.skipped > 0 && empty(`Not shown: ${plural(chart.skipped, "document")} in which ${field.name} is missing or has another type.`),
    sampled && h("p", {}, h("small", {}, `The chart covers all results. The fields that are offered are those of the first ${full(sampled)}.`)),
    h("details", {class: "chart-values"}, h("summary", {}, "Values"), h("div", {class: "card"}, table([field.name, title], rows))),
  ];
}

/** Picks the field by which a pipeline has grouped: `_id` or a part of it, unless that was renamed. */
function groupKey(fields) {
  if (fields[0].paths) return fields[0];
  const parts = fields.filter((item) => item.path[0] === "_id").sort((a, b) => b.distinct - a.distinct);
  return parts[0] || fields.find((item) => item.kind !== "number") || fields[0];
}

/** Picks a sum if each value of the field has one document, because every count would be 1. */
function usualMeasure(measures, field, grouped) {
  const isKey = grouped || (field.distinct === field.seen && field.kind !== "number");
  const keys = (field.paths || [field.path]).map((path) => JSON.stringify(path));
  const sum = measures.find(({measure, ofPath}) => measure === "sum" && ofPath[0] !== "_id" && !keys.includes(JSON.stringify(ofPath)));
  return (isKey && sum) || measures[0];
}

/** Picks the most informative field: a few repeated values, otherwise dates, then numbers. */
function best(fields) {
  const score = (item) => {
    if (item.distinct < 2) return 0;
    if (item.name === "_id" && item.kind !== "period") return 0.5;
    if (item.kind === "text") return item.distinct <= 24 && item.distinct < item.seen ? 4 : 1;
    return item.kind === "number" ? 2 : 3;
  };
  return [...fields].sort((a, b) => score(b) - score(a))[0];
}
