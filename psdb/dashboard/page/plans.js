// The Plan tab: totals, index advice, and trees of stages with the first stage to run at the bottom.

import {callApi} from "./api.js";
import {gapNotices, h, notice} from "./dom.js";
import {parseExtendedJson} from "./extended_json.js";
import {full, plural} from "./format.js";
import {indexAdvice} from "./indexes.js";
import {tree} from "./values.js";

const METRICS = {returned: "returned", docs: "documents examined", keys: "index keys examined", ms: "ms"};

export async function planTab(view, signal) {
  const {advice, total, orphans, parts, plan, executed, isSearch, warnings} = await callApi("explain", view.query(), signal);
  return [
    warnings.map((text) => notice(text)),
    advice.map((item) => h("p", {class: "notice"}, indexAdvice(view.target, view.parameters, item))),
    h("section", {class: "card steps", "aria-label": "Total"}, h("h2", {}, "Total"),
      executed ? metrics(total) : gapNotices(["The query exceeds the time limit, so this is its plan without measurements"]),
      executed && isSearch && h("p", {}, "The server does not measure the stages of a search, so these figures come from a separate run."),
      orphans > 0 && h("p", {}, `The shards skipped ${plural(orphans, "orphaned document")}. Those are copies that a migration has left behind, and are deleted later.`)),
    parts.map((part) => h("section", {class: "card steps"}, part.name && h("h2", {}, part.name),
      executed && !isSearch && parts.length > 1 && metrics(part), part.tree && h("ul", {}, stage(part.tree)))),
    h("details", {}, h("summary", {}, "Full explain output"), tree(parseExtendedJson(plan))),
  ];
}

function metrics(work) {
  return h("p", {class: "legend"}, Object.entries(METRICS).filter(([name]) => name in work).map(([name, label]) => h("span", {}, h("b", {}, full(work[name])), ` ${label}`)));
}

function stage(node) {
  const work = Object.entries({...METRICS, orphans: "orphans skipped"}).filter(([name]) => node[name] || (name === "returned" && node[name] === 0));
  return h("li", {}, h("b", {class: node.problem ? "plan scan" : "plan"}, node.stage),
    h("small", {}, work.map(([name, label]) => `${full(node[name])} ${label}`).join(" · ")),
    h("small", {}, h("code", {}, node.detail)), node.inputs.length > 0 && h("ul", {}, node.inputs.map(stage)));
}
