// Chart scales and axes. A scale has `ticks`, and `position`, which maps a value to a percentage.

import {h} from "./dom.js";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;
const MONTH = 30.44 * DAY;
const TIME_STEPS = [1, 2, 5, 15, 30].map((n) => n * MINUTE).concat([1, 3, 6, 12].map((n) => n * HOUR), [1, 2, 7, 14].map((n) => n * DAY));
const UNITS = {minute: MINUTE, hour: HOUR, day: DAY, month: MONTH, year: 12 * MONTH};

/** Rounds up to 1, 2 or 5 times a power of ten. */
function niceStep(minimum) {
  const power = 10 ** Math.floor(Math.log10(minimum));
  return power * [1, 2, 5, 10].find((factor) => factor * power >= minimum * 0.999);
}

const positions = (low, high) => (value) => (100 * (value - low)) / (high - low);

function tickText(value, step) {
  const [unit, suffix] = [[1e12, "T"], [1e9, "G"], [1e6, "M"], [1e3, "k"]].find(([size]) => step >= Math.max(size, 5000)) || [1, ""];
  return value ? `${Number((value / unit).toPrecision(14))}${suffix}` : "0";
}

/** Returns a scale with up to about `count` intervals. With `extend`, it begins and ends at a tick. */
export function linearScale(low, high, count, {extend = true, integers = false} = {}) {
  const end = high > low ? high : low + 1;
  const step = Math.max(niceStep((end - low) / count), integers ? 1 : 0);
  const first = extend ? Math.floor(low / step + 1e-9) : Math.ceil(low / step - 1e-9);
  const last = extend ? Math.ceil(end / step - 1e-9) : Math.floor(end / step + 1e-9);
  const ticks = Array.from({length: last - first + 1}, (_, at) => (first + at) * step).map((at) => ({at, text: tickText(at, step)}));
  return {ticks, position: extend ? positions(first * step, last * step) : positions(low, end)};
}

/** Returns a scale of UTC milliseconds, with ticks on calendar boundaries at least one `unit` apart. */
export function timeScale(low, high, count, unit) {
  const least = Math.max((high - low) / count, UNITS[unit]);
  const step = TIME_STEPS.find((length) => length >= least);
  const ticks = [];
  const iso = (at) => new Date(at).toISOString();
  if (step) {
    for (let at = Math.ceil(low / step) * step; at <= high; at += step) {
      ticks.push({at, text: at % DAY || (step < DAY && !ticks.length) ? iso(at).slice(ticks.length ? 11 : 5, 16).replace("T", " ") : iso(at).slice(0, 10)});
    }
  } else {
    const months = [1, 2, 3, 6].find((length) => length * MONTH >= least) || 12 * Math.max(1, niceStep(least / UNITS.year));
    const start = new Date(low);
    for (let month = Math.floor((start.getUTCFullYear() * 12 + start.getUTCMonth()) / months) * months; ; month += months) {
      const at = new Date(0).setUTCFullYear(0, month, 1);
      if (at > high) break;
      if (at >= low) ticks.push({at, text: months < 12 ? iso(at).slice(0, 7) : String(month / 12)});
    }
  }
  return {ticks, position: positions(low, high)};
}

/** Renders the tick labels of the `x` or `y` axis. */
export function axis(name, scale) {
  const side = name === "x" ? "left" : "bottom";
  const longest = Math.max(...scale.ticks.map((tick) => tick.text.length));
  return h("div", {class: `ticks ${name}${scale.ticks.length * longest > 28 ? " dense" : ""}`, style: name === "y" && {width: `${Math.max(longest, 3) + 1}ch`}},
    scale.ticks.map((tick) => h("span", {style: {[side]: `${scale.position(tick.at)}%`}}, tick.text)));
}
