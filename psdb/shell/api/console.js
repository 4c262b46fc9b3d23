// `console`. As in mongosh, every level prints to the standard output.

const { warn } = require("errors");
const { inspect } = require("inspect");
const { print } = require("output");
const { refusingMissing } = require("refusals");

const startTimes = new Map();
const isObject = (value) => Object(value) === value;

function table(data, columns) {
  if (!isObject(data)) return print(data);
  const entries = Object.entries(data[Symbol.iterator] ? [...data] : data);
  const records = entries.map(([, value]) => (isObject(value) ? value : { Values: value }));
  columns ??= [...new Set(records.flatMap(Object.keys))];
  const cells = (record) =>
    columns.map((name) => (name in record ? inspect(record[name], Infinity) : ""));
  const header = ["(index)", ...columns];
  const rows = entries.map(([key], at) => [key, ...cells(records[at])]);
  const widths = header.map((name, at) =>
    rows.reduce((most, row) => Math.max(most, row[at].length), name.length),
  );
  const line = (row) => `│ ${row.map((cell, at) => cell.padEnd(widths[at])).join(" │ ")} │`;
  const rule = ([left, middle, right]) =>
    left + widths.map((width) => "─".repeat(width + 2)).join(middle) + right;
  return print([rule("┌┬┐"), line(header), rule("├┼┤"), ...rows.map(line), rule("└┴┘")].join("\n"));
}

function timeLog(label = "default", ...values) {
  if (!startTimes.has(label)) return warn(`console.time() has not started the timer ${label}`);
  return print(`${label}: ${(performance.now() - startTimes.get(label)).toFixed(3)}ms`, ...values);
}

exports.console = refusingMissing("console", {
  debug: print,
  error: print,
  info: print,
  log: print,
  warn: print,
  table,
  time: (label = "default") => void startTimes.set(label, performance.now()),
  timeLog,
  timeEnd(label = "default") {
    timeLog(label);
    startTimes.delete(label);
  },
});
