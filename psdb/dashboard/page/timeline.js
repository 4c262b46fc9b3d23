// The timeline of cluster events: starts, outages, elections and chunk moves.

import {empty, gapNotices, h, whenComplete} from "./dom.js";
import {moment} from "./format.js";

export function timeline(events, isCut, gaps) {
  const items = events.map(({at, kind, text}) => h("li", {class: kind},
    h("time", {datetime: new Date(at).toISOString()}, moment(at)), h("i"), h("b", {}, kind), h("span", {}, text)));
  return [
    h("h2", {}, "Events", h("small", {}, isCut ? `the latest ${events.length}` : "latest first")),
    gapNotices(gaps),
    items.length ? h("ol", {class: "timeline scroll", tabindex: 0}, items) : whenComplete(gaps, empty("No events.")),
  ];
}
