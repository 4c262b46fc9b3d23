// The Plan tab: query plans as trees of stages, with the first stage to run at the bottom.

import {callApi} from "./api.js";
import {h} from "./dom.js";
import {parseExtendedJson} from "./extended_json.js";
import {indexSuggestions} from "./indexes.js";
import {tree} from "./values.js";

const DETAIL_FIELDS = ["indexName", "keyPattern", "direction", "filter", "sortPattern", "limitAmount", "skipAmount"];

export async function planTab(view, signal) {
  const reply = await callApi("explain", view.query(), signal);
  const found = plans(JSON.parse(reply.plan));
  const scans = found.some(({plan}) => hasScan(plan));
  return [
    scans && reply.suggestedIndexes.length > 0 && h("p", {class: "notice"}, "This query scans the whole collection. ",
      indexSuggestions(view.target, reply.suggestedIndexes)),
    found.map(renderPlan), h("details", {}, h("summary", {}, "Full explain output"), tree(parseExtendedJson(reply.plan))),
  ];
}

const inputsOf = (plan) => plan.inputStages || (plan.inputStage ? [plan.inputStage] : []);
const hasScan = (plan) => plan.stage === "COLLSCAN" || inputsOf(plan).some(hasScan);

/** Extracts each shard's winning plan and execution statistics from an `explain` reply. */
function plans(reply, shard = "") {
  if (reply === null || typeof reply !== "object") return [];
  const planner = reply.queryPlanner;
  if (planner?.winningPlan && !planner.winningPlan.shards) {
    const plan = planner.winningPlan.queryPlan || planner.winningPlan;
    return [{shard: shard || planner.winningPlan.shardName, plan, stats: reply.executionStats}];
  }
  if (planner?.winningPlan?.shards) {
    const stats = reply.executionStats?.executionStages?.shards || [];
    return planner.winningPlan.shards.map((item) => ({
      shard: item.shardName, plan: item.winningPlan.queryPlan || item.winningPlan,
      stats: stats.find((row) => row.shardName === item.shardName) || reply.executionStats,
    }));
  }
  if (Array.isArray(reply)) return reply.flatMap((item) => plans(item, shard));
  if (reply.shards) return Object.entries(reply.shards).flatMap(([name, item]) => plans(item, name));
  return Object.values(reply).flatMap((item) => plans(item, shard));
}

function steps(plan) {
  const inner = inputsOf(plan);
  const about = DETAIL_FIELDS.filter((name) => plan[name] !== undefined && plan[name] !== "forward")
    .map((name) => `${name}: ${typeof plan[name] === "string" ? plan[name] : JSON.stringify(plan[name])}`);
  return h("li", {}, h("b", {class: plan.stage === "COLLSCAN" ? "plan scan" : "plan"}, plan.stage),
    h("small", {}, about.join("  ")), inner.length > 0 && h("ul", {}, inner.map(steps)));
}

function renderPlan({shard, plan, stats}) {
  const metrics = stats && [
    [stats.nReturned, "returned"], [stats.totalDocsExamined, "documents examined"],
    [stats.totalKeysExamined, "index keys examined"], [stats.executionTimeMillis, "ms"],
  ].filter(([count]) => count !== undefined);
  return h("section", {class: "card steps"}, shard && h("h2", {}, shard),
    h("p", {class: "legend"}, (metrics || []).map(([count, label]) => h("span", {}, h("b", {}, String(count)), ` ${label}`))),
    h("ul", {}, steps(plan)));
}
