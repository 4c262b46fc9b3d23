// Time series and bar charts. The graphics scale with the page, but their labels do not.

import {h, short, svg} from "./dom.js";

const SPAN = 300;

function niceTop(value) {
  const power = 10 ** Math.floor(Math.log10(Math.max(value, 1e-9)));
  return [1, 2, 5, 10].map((item) => item * power).find((item) => item >= value) || 1;
}

/** A time series chart. `draw(points)` displays the latest points. */
export class TimeChart {
  constructor(title, unit, series, least) {
    this.series = series;
    this.unit = unit;
    this.least = least;
    this.points = [];
    this.at = null;
    this.picture = svg("svg", {viewBox: `0 0 ${SPAN} 100`, preserveAspectRatio: "none", "aria-hidden": true});
    this.top = h("span", {class: "top"});
    this.when = h("span", {class: "when"}, "now");
    this.values = series.map(() => h("b"));
    const legend = series.map((item, at) => h("span", {class: `key s${at}`}, item.name, this.values[at]));
    const plot = h("div", {
      class: "plot",
      onpointermove: (event) => this.look(event),
      onpointerleave: () => { this.at = null; this.label(); },
    }, this.picture, this.top);
    this.node = h("section", {class: "card chart", "aria-label": title},
      h("h2", {}, title, h("small", {}, unit)), plot,
      h("div", {class: "axis"}, h("span", {}, "5 min ago"), this.when), h("div", {class: "legend"}, legend));
  }

  look(event) {
    const box = this.picture.getBoundingClientRect();
    const back = Math.round((1 - (event.clientX - box.left) / box.width) * (SPAN - 1));
    this.at = Math.min(Math.max(back, 0), this.points.length - 1);
    this.label();
  }

  draw(points) {
    this.points = points;
    const lines = this.series.map((item) => points.map(item.value));
    const highest = Math.max(this.least, ...lines.flat().filter((item) => item !== null));
    const top = niceTop(highest);
    const start = SPAN - points.length;
    const shapes = [25, 50, 75].map((y) => svg("line", {class: "grid", x1: 0, x2: SPAN, y1: y, y2: y}));
    lines.forEach((line, at) => {
      let path = "";
      let pen = "M";
      line.forEach((value, x) => {
        if (value === null) { pen = "M"; return; }
        path += `${pen}${start + x},${(98 - (96 * value) / top).toFixed(1)}`;
        pen = "L";
      });
      if (!path) return;
      if (this.series[at].area) {
        shapes.push(svg("path", {class: `area s${at}`, d: `${path}L${SPAN - 1},100L${start},100Z`}));
      }
      shapes.push(svg("path", {class: `line s${at}`, d: path}));
    });
    this.picture.replaceChildren(...shapes);
    this.top.textContent = short(top);
    this.label();
  }

  label() {
    const back = this.at || 0;
    const point = this.points[this.points.length - 1 - back];
    this.series.forEach((item, at) => {
      this.values[at].textContent = point ? short(item.value(point)) : "–";
    });
    this.when.textContent = back ? `${back} s ago` : "now";
  }
}

/** Renders labeled bars: horizontal for categories, vertical for ordered values. */
export function bars(rows, order) {
  const top = Math.max(...rows.map((row) => Math.abs(row.value || 0)), 1e-9);
  const part = (row) => `${(100 * Math.abs(row.value || 0)) / top}%`;
  if (order === "height") {
    return h("ol", {class: "bars lying"}, rows.map((row) => h("li", {},
      h("span", {class: "name", title: row.label}, row.label),
      h("span", {class: "track"}, h("i", {style: {width: part(row)}})),
      h("b", {}, short(row.value)))));
  }
  const every = Math.ceil(rows.length / 8);
  return h("ol", {class: "bars standing"}, rows.map((row, at) => h("li", {title: `${row.label}: ${row.value}`},
    h("span", {class: "track"}, h("i", {style: {height: part(row)}})),
    h("span", {class: "name"}, at % every ? "" : row.label))));
}
