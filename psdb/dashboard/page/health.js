// The health of one server, and the summary of all that the header shows.

import {PENDING} from "./dom.js";
import {plural} from "./format.js";

const GOOD = new Set(["PRIMARY", "SECONDARY", "ARBITER", "ROUTER", "STANDALONE"]);
const UNKNOWN = new Set(["CONNECTING", "UNKNOWN"]);

export function conditionOf({role}) {
  if (GOOD.has(role)) return "good";
  return UNKNOWN.has(role) ? "unknown" : "bad";
}

/** Returns a CSS class and a text. It says "healthy" only if nothing that could contradict it is unknown. */
export function summarize({routers, sets, findings: [worst], gaps}) {
  const members = [...routers, ...sets.flatMap((set) => set.members)].filter((item) => !item.inside);
  const share = (items) => `${items.length} of ${plural(members.length, "server")}`;
  const down = members.filter((item) => ["DOWN", "SILENT"].includes(item.role));
  const [bad, unknown] = ["bad", "unknown"].map((condition) => members.filter((item) => conditionOf(item) === condition));
  const withoutPrimary = sets.filter((set) => set.needsPrimary
    && !set.members.some((item) => ["PRIMARY", "STANDALONE"].includes(item.role) || conditionOf(item) === "unknown"));
  const missing = [...gaps.servers, ...gaps.findings];
  if (down.length && down.length + unknown.length === members.length) return ["bad", "No server answers"];
  if (withoutPrimary.length) return ["bad", `${withoutPrimary.map((set) => set.name).join(", ")}: no primary`];
  if (worst?.severity === "error") return ["bad", `${worst.member}: writes are blocked`];
  if (down.length) return ["warn", `${share(down)} down`];
  if (worst || bad.length) return ["warn", `${worst?.member || bad[0].address} needs attention`];
  if (unknown.length) return ["warn", `${share(unknown)} not visible from here`];
  if (missing.length) return ["unknown", missing.every((gap) => gap === PENDING) ? "Checking…" : "Health unknown"];
  return ["good", members.length === 1 ? "1 server, healthy" : `${members.length} servers, all healthy`];
}
