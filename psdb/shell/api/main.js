// The worker's request loop: it runs the programs of `script.py`, and locates their errors.

const host = require("host");
const { Cursor } = require("cursor");
const { Database } = require("database");
const { invalid } = require("errors");
const { inspect, toText } = require("inspect");
const { Mongo } = require("mongo");
const output = require("output");
const promises = require("promises");
const { bareNameScope, refusingHelp, searched, tested, testedOwner, typeOf } = require("refusals");
const { noteRegExpReads } = require("regexps");
const { toUtf8 } = require("text");
require("async_functions");
require("globals");
require("locales");
require("sorting");

const { BUSY, ENDS, WAITS } = promises;
const globalEval = eval;
const { stringify } = JSON;
Error.stackTraceLimit = 50;

// The current database

let current = null;
let isStale = true; // a command may have selected another database

function adopt({ connection, name }) {
  const mongo = current?._mongo._handle === connection ? current._mongo : new Mongo(connection);
  current = mongo.getDB(name);
}

Object.defineProperty(globalThis, "db", {
  get() {
    if (isStale) adopt(host.call("current_database"));
    isStale = false;
    return current;
  },
  set(database) {
    if (!(database instanceof Database)) throw invalid("db can only be set to a database");
    host.call("select_database", { connection: database._mongo._handle, name: database._name });
    [current, isStale] = [database, false];
  },
});

globalThis.use = (name) => {
  db = db.getMongo().getDB(name);
  return `switched to db ${name}`;
};

// Programs

// QuickJS gives all code the same file name. Each program therefore gets its own range of line
// numbers, which begins after those of the shell's modules.
const programs = [];
const MODULE_LINES = 1000;
let nextLine = MODULE_LINES;
let running;

// Return whether a script, and not a module, has called the caller of this function.
exports.isScriptCaller = () => parseInt(new Error().stack.split("<input>:")[3]) > MODULE_LINES;

// mongosh awaits the last result of a file, and that of each line of a pipe or a terminal.
const isAwaited = () => !running.steps || (running.showsEach && !running.sharesLine);
const isOver = () => !running.steps && running.lastState === ENDS;
const settle = (value) => promises.settle(value, !isOver());

// Give code its own range of lines, and return it with the padding that puts it there.
function place(program, code) {
  programs.push(Object.assign(program, { offset: nextLine, lines: code.split("\n"), uses: {} }));
  nextLine += program.lines.length;
  return "\n".repeat(program.offset) + code;
}

function instrumented(text) {
  const code = host.call("instrument", { code: text });
  return code.includes("/*use ") ? place({ name: "eval", firstLine: 1 }, code) : code;
}

function evaluate(program, display, showsEach, lastState) {
  const { name, code, first_line: firstLine, path, steps } = program;
  const outer = running;
  const { __dirname, __filename } = globalThis;
  running = { name, display, showsEach, firstLine, line: firstLine, path, steps, lastState };
  noteRegExpReads(code);
  if (path) Object.assign(globalThis, { __dirname: path[0], __filename: path[1] });
  try {
    // The inner `eval` is direct, and its declarations are still global. The constant spares
    // each instrumented test a search of the scope.
    const text = stringify(place(running, code));
    const value = globalEval(`with (__shell.scope) { const { __shell } = this; eval(${text}) }`);
    settle(running.result);
    return settle(value);
  } finally {
    running = outer ?? running;
    if (outer) Object.assign(globalThis, { __dirname, __filename });
  }
}

globalThis.load = (path) => {
  const program = host.call("read_script", { path: String(path) });
  promises.runLoaded((state) => evaluate(program, "none", false, state));
  return true;
};

refusingHelp({ load, use });

exports.scriptDirectories = () => programs.flatMap(({ path }) => path?.[0] ?? []);

// The functions that a translated script calls.
Object.defineProperty(globalThis, "__shell", {
  value: {
    has: (name) => Object.hasOwn(globalThis, name),
    constructorOf: (value) => (value === Promise ? promises.Promise : value),
    defers: promises.defers,
    instrumented: (code) => (typeof code === "string" ? instrumented(code) : code),
    none: [],
    scope: bareNameScope(),
    searched,
    slept: promises.slept,
    task: (callee, parts) => promises.runTask(2, callee, parts),
    tested,
    testedOwner,
    typeOf,

    set result(value) {
      running.result = value;
    },

    showResult: () => __shell.value(running.result),

    at(line, sharesLine) {
      if (isAwaited()) running.result = void settle(running.result);
      Object.assign(running, { line, sharesLine, steps: running.steps - 1 });
      promises.beginStatement(isOver() ? ENDS : isAwaited() ? WAITS : BUSY);
    },

    // Showing a cursor takes its first documents, which a later statement would then miss.
    value(value, isKept) {
      if (!running.showsEach || (!isAwaited() && value instanceof Promise)) return value;
      if (value instanceof Cursor && isKept?.(value)) return undefined;
      // The name of an assigned database or collection is not JSON.
      if (running.display === "lines" && value?._inspect && isKept?.(value)) {
        return void host.call("notify", { text: toText(value) });
      }
      output.show(settle(value), running.display);
      return isAwaited() && running.steps ? promises.catchUp(Date.now()) : undefined;
    },

    command(name, text) {
      const cursor = name === "it" && output.unfinishedCursor();
      if (cursor) return this.value(cursor);
      promises.catchUp();
      const wasStale = isStale;
      isStale = true; // if the call throws
      const is_in_file = Boolean(running.path);
      isStale = host.call("run_shell_command", { name, text, is_in_file }) || wasStale;
      return undefined;
    },
  },
});

// Return the calls on the stack of an error, or else above this one, innermost first.
exports.calls = (error) =>
  String((error ?? new Error()).stack)
    .matchAll(/at (.*) \((?:native|<input>:(\d+):?(\d*))/g)
    .drop(error ? 0 : 1)
    .map(([, name, number, column]) => {
      const program = programs.findLast(({ offset }) => offset < number);
      const line = number - program?.offset - 1;
      const use = program && (program.uses[[line, column]] ??= useAt(program.lines[line], column));
      return { name, isNative: !number, program, line, use };
    });

// QuickJS counts a column in bytes.
const useAt = (line = "", at) => /^[\w.]*\/\*use (\d+=?)|/.exec(toUtf8(line).slice(at))[1] ?? "";

function locate(error) {
  const { program, line } = exports.calls(Object(error)).find((call) => call.program) ?? {};
  const { name, firstLine } = program ?? running;
  return { name, line: program ? firstLine + line : running.line };
}

function describe(error) {
  if (!(error instanceof Error)) return `Uncaught ${toText(error)}`;
  const code = error.codeName ? ` [${error.codeName} (${error.code})]` : "";
  const details = error.errInfo ? `\n${inspect(error.errInfo)}` : "";
  const hint = /(is not defined|not a function)$/.test(error.message)
    ? "; `help` lists what psdb shell has, and mongosh has more"
    : "";
  return `${error}${code}${hint}${details}`;
}

// End the script: the host refuses all later calls.
exports.fail = (error) =>
  host.exchange({ failure: { ...locate(error), message: describe(error) } });

function run({ program, display, showsEach }) {
  try {
    if (program) {
      running = undefined;
      output.show(evaluate(program, display, showsEach, program.is_part ? WAITS : ENDS), display);
    }
    if (!program || (program.is_part && showsEach)) promises.idle();
    else promises.catchUp(program.is_part ? Date.now() : Infinity);
  } catch (error) {
    exports.fail(error);
    promises.abandon();
  }
  return promises.secondsToNextTimer();
}

for (let result = null; ;) {
  const { receiver, ...request } = host.exchange({ result });
  result = receiver === undefined ? run(request) : require("completion").completions(receiver);
}
