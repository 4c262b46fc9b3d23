// Time series charts of the last five minutes. The graphics scale with the page, but their labels do not.

import {gapNotices, h, replace, svg} from "./dom.js";
import {short} from "./format.js";
import {axis, linearScale} from "./scales.js";

const SPAN = 300;
const MINUTES = {ticks: [5, 4, 3, 2, 1, 0].map((ago) => ({at: ago, text: ago ? `−${ago} min` : "now"})), position: (ago) => 100 - 20 * ago};

/** Returns the indexes of each unbroken run of known values. */
function knownRuns(values) {
  const runs = [];
  values.forEach((value, at) => {
    if (value === null) return;
    if (!at || values[at - 1] === null) runs.push([]);
    runs.at(-1).push(at);
  });
  return runs;
}

/** A time series chart. `draw(points, gaps)` displays the latest points. A value of null is unknown. */
export class TimeChart {
  constructor(title, unit, series, least) {
    this.series = series;
    this.unit = unit;
    this.least = least;
    this.points = [];
    this.at = null;
    this.picture = svg("svg", {viewBox: `0 0 ${SPAN} 100`, preserveAspectRatio: "none", "aria-hidden": true});
    this.scale = h("div");
    this.gaps = h("div");
    this.when = h("span", {class: "when"});
    this.values = series.map(() => h("b"));
    const legend = series.map((item, at) => h("span", {class: `key s${at}`}, item.name, this.values[at]));
    const plot = h("div", {
      class: "plot",
      onpointermove: (event) => this.look(event),
      onpointerleave: () => { this.at = null; this.label(); },
    }, this.picture);
    this.node = h("section", {class: "card chart", "aria-label": title},
      h("h2", {}, title, h("small", {}, unit)), this.gaps,
      h("div", {class: "frame"}, this.scale, plot, axis("x", MINUTES)), h("div", {class: "legend"}, legend, this.when));
  }

  look(event) {
    const box = this.picture.getBoundingClientRect();
    const back = Math.round((1 - (event.clientX - box.left) / box.width) * (SPAN - 1));
    this.at = Math.min(Math.max(back, 0), this.points.length - 1);
    this.label();
  }

  draw(points, gaps) {
    replace(this.gaps, gapNotices(gaps));
    this.points = points;
    const lines = this.series.map((item) => points.map(item.value));
    const highest = Math.max(this.least, ...lines.flat().filter((item) => item !== null));
    const scale = linearScale(0, highest, 4);
    const start = SPAN - points.length;
    const shapes = scale.ticks.map((tick) => 100 - scale.position(tick.at))
      .map((y) => svg("line", {class: "grid", x1: 0, x2: SPAN, y1: y, y2: y}));
    lines.forEach((line, at) => {
      for (const run of knownRuns(line)) {
        const corners = run.map((x) => `${start + x},${(100 - scale.position(line[x])).toFixed(1)}`);
        const path = `M${corners.join("L")}h0`; // h0 makes an isolated point visible
        if (this.series[at].area) shapes.push(svg("path", {class: `area s${at}`, d: `${path}V100H${start + run[0]}Z`}));
        shapes.push(svg("path", {class: `line s${at}`, d: path}));
      }
    });
    this.picture.replaceChildren(...shapes);
    this.scale.replaceChildren(axis("y", scale));
    this.label();
  }

  label() {
    const back = this.at || 0;
    const point = this.points[this.points.length - 1 - back];
    this.series.forEach((item, at) => {
      this.values[at].textContent = point ? short(item.value(point)) : "–";
    });
    this.when.textContent = back ? `${back} s ago` : "";
  }
}
