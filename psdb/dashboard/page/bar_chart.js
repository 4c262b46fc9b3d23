// Bar charts: horizontal for categories, and vertical on a linear axis for numbers and times.

import {h} from "./dom.js";
import {full} from "./format.js";
import {axis, linearScale, timeScale} from "./scales.js";

const percent = (value) => `${value}%`;

/** Renders the reply of the `chart` call. */
export function barChart(chart, fieldTitle, valueTitle) {
  const values = chart.bars.map((bar) => bar.value ?? 0);
  const scale = linearScale(Math.min(0, ...values), Math.max(0, ...values), 5, {integers: values.every(Number.isInteger)});
  // Every bar begins at zero, so a negative value extends in the other direction.
  const extent = (bar) => [
    percent(scale.position(Math.min(0, bar.value ?? 0))),
    percent(Math.abs(scale.position(bar.value ?? 0) - scale.position(0))),
  ];
  const render = chart.scale === "category" ? horizontal : vertical;
  return h("figure", {class: "card bar-chart"}, render(chart, scale, extent, fieldTitle, valueTitle));
}

function horizontal(chart, scale, extent, fieldTitle, valueTitle) {
  const rows = chart.bars.map((bar) => {
    const [marginLeft, width] = extent(bar);
    return h("li", {title: `${bar.label}: ${bar.value ?? "no value"}`}, h("span", {class: "name"}, bar.label),
      h("span", {class: "track"}, gridLines(scale, "left"), bar.value !== null && h("i", {style: {marginLeft, width}})),
      h("b", {}, full(bar.value)));
  });
  return [
    h("div", {class: "lane"}, h("span", {class: "name title y"}, fieldTitle)),
    h("ol", {class: "bars lying"}, rows),
    h("div", {class: "lane"}, h("span"), h("div", {}, axis("x", scale), h("p", {class: "title x"}, valueTitle))),
  ];
}

function vertical(chart, scale, extent, fieldTitle, valueTitle) {
  const spans = spansOf(chart.bars);
  const [low, high] = [spans[0][0], spans.at(-1)[1]];
  const integers = chart.bars.every((bar) => Number.isInteger(bar.start));
  const across = chart.scale === "time" ? timeScale(low, high, 8, chart.unit) : linearScale(low, high, 10, {extend: false, integers});
  const columns = chart.bars.map((bar, at) => {
    const [bottom, height] = extent(bar);
    const [left, right] = spans[at].map(across.position);
    return h("li", {title: `${bar.label}: ${bar.value ?? "no value"}`, style: {left: percent(left), width: percent(right - left)}},
      bar.value !== null && h("i", {style: {bottom, height}}));
  });
  return [
    h("p", {class: "title y"}, valueTitle),
    h("div", {class: "frame"}, axis("y", scale),
      h("div", {class: "columns"}, gridLines(scale, "bottom"), h("ol", {class: "bars standing"}, columns)), axis("x", across)),
    h("p", {class: "title x"}, chart.unit ? `${fieldTitle}, by ${chart.unit} (UTC)` : fieldTitle),
  ];
}

/** Returns the interval that each bar covers. A bar for a single value is centered on it. */
function spansOf(bars) {
  if (bars[0].end > bars[0].start) return bars.map((bar) => [bar.start, bar.end]);
  const gaps = bars.slice(1).map((bar, at) => bar.start - bars[at].start).filter(Boolean);
  const width = 0.8 * (gaps.length ? Math.min(...gaps) : Math.max(1, Math.abs(bars[0].start) / 1000));
  return bars.map((bar) => [bar.start - width / 2, bar.start + width / 2]);
}

function gridLines(scale, side) {
  return scale.ticks.map((tick) => h("span", {class: `rule ${side}${tick.at ? "" : " zero"}`, style: {[side]: percent(scale.position(tick.at))}}));
}
