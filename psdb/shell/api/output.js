// Printing, and the display of a statement's value.

const host = require("host");
const { inspect, toText } = require("inspect");
const { expectingRefusals, tested } = require("refusals");

const PAGE_DOCUMENTS = 20;

// For some results, the values that a piped script prints instead, one on each line.
const jsonLines = new WeakMap();
let unfinishedCursor = null;

const write = (text) => void host.call("write", { text });
const print = (...values) => write(`${values.map((value) => toText(value)).join(" ")}\n`);
const printjson = (...values) => print(...values.map((value) => toText(value, 0)));

function withJsonLines(result, lines) {
  jsonLines.set(result, lines);
  return result;
}

// Return the next documents of a cursor, and leave the others for the command `it`.
function nextPage(cursor) {
  const page = [];
  while (page.length < PAGE_DOCUMENTS && cursor.hasNext()) page.push(cursor.next());
  unfinishedCursor = cursor.hasNext() ? cursor : null;
  return page;
}

function inspectCursor(cursor) {
  const page = host.call("is_interactive") ? nextPage(cursor) : Array.from(cursor);
  return (page.length ? inspect(page) : "") + (unfinishedCursor ? '\nType "it" for more' : "");
}

function showJsonLines(value) {
  if (value instanceof require("cursor").Cursor) {
    do host.call("write_json", { values: nextPage(value), is_indented: value._isPretty });
    while (unfinishedCursor);
  } else if (typeof value === "function" || typeof value?._inspect === "function") {
    print(value);
  } else {
    try {
      const values = jsonLines.get(value) ?? [value];
      expectingRefusals(() => host.call("write_json", { values, is_indented: false }));
    } catch {
      // a value without a BSON form must not end the script
      print(value);
    }
  }
}

// Show a value in one of the formats of `engine.Display`.
function show(value, display) {
  if (tested(value) === undefined || display === "none") return;
  if (value?._verbosity && value instanceof require("cursor").Cursor) value = value.finish();
  if (display === "lines") showJsonLines(value);
  else if (display === "mongosh") print(value);
  else print(require("ejson").stringify(value, null, 2, { relaxed: display === "relaxed" }));
}

Object.assign(exports, { inspectCursor, print, printjson, show, withJsonLines, write });
exports.unfinishedCursor = () => unfinishedCursor;
