// The global names of scripts, except `db`, `use` and `load`, which `main.js` defines.

const host = require("host");
const { refuseOptions } = require("arguments");
const { encode } = require("encoder");
const { invalid, warn } = require("errors");
const { connect } = require("mongo");
const { print, printjson, write } = require("output");
const promises = require("promises");
const { refusal, refusingMissing, refusingOthers, unsupported } = require("refusals");
const { BsonValue, ...types } = require("types");

const { clearTimeout, setTimeout, sleep } = promises;
const { Binary, Decimal128, Int32, Long } = types;
const MODULES = { assert: require("assertions").assert, fs: require("files").fs };

function quit(code) {
  promises.catchUp(); // a rejected promise must not end in success
  host.call("quit", { code: code === undefined ? null : Number(code) | 0 });
}

// Define a constructor that works with and without `new`.
function defineConstructor(name, type, make = (...parts) => new type(...parts)) {
  globalThis[name] = new Proxy(type, {
    apply: (_type, _self, parts) => make(...parts),
    construct: (_type, parts) => make(...parts),
  });
}

function warningIfRounded(value) {
  if (typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER) {
    warn('JavaScript rounds numbers of this size; give a string, as in NumberLong("5")');
  }
  return value;
}

function uuidOf(text) {
  if (text !== undefined) {
    if (typeof text !== "string") throw invalid("a UUID needs a string");
    const isComplete = /^[\da-f]{32}$/i.test(text.replaceAll("-", ""));
    if (!isComplete) throw refusal("a UUID needs 32 hexadecimal digits"); // mongosh uses a prefix
  }
  // In mongosh, only a UUID that came from the server has the methods of its class.
  return new Binary(new types.UUID(text).buffer, 4);
}

for (const [name, type] of Object.entries(types)) defineConstructor(name, type);
defineConstructor("BinData", Binary, (subtype, text) => Binary.createFromBase64(text, subtype));
defineConstructor("HexData", Binary, (subtype, text) => Binary.createFromHexString(text, subtype));
defineConstructor("MD5", Binary, (text) => Binary.createFromHexString(text, 5));
defineConstructor("NumberDecimal", Decimal128, (value = "0") => new Decimal128(value));
defineConstructor("NumberInt", Int32, (value = 0) => new Int32(parseInt(value, 10)));
defineConstructor("Long", Long, (low, ...rest) => new Long(warningIfRounded(low), ...rest));
defineConstructor("NumberLong", Long, (value = 0) => Long.fromValue(warningIfRounded(value)));
defineConstructor("UUID", types.UUID, uuidOf);
defineConstructor("Mongo", require("mongo").Mongo, (address, options) => {
  refuseOptions(options);
  return connect(address).getMongo();
});

Object.assign(globalThis, require("dates"), require("replication"), require("cloning"), MODULES, {
  clearTimeout,
  connect,
  print,
  printjson,
  quit,
  setTimeout,
  sleep,
  Promise: promises.Promise,
  queueMicrotask: promises.queueMicrotask,
  sh: require("sharding").sh,
  EJSON: refusingOthers("EJSON", require("ejson")),
  bsonsize: (document) => encode(document).length,
  console: require("console").console,
  disableTelemetry: () => "psdb shell has no telemetry",
  exit: quit,
  global: globalThis,
  passwordPrompt: () => host.call("ask_password"),
  process: refusingOthers("process", {
    argv: host.call("command_line"),
    env: host.call("environment"),
    exit: quit,
    stdout: refusingOthers("process.stdout", { write: (text) => write(String(text)) }),
    set exitCode(_code) {
      throw unsupported("process.exitCode");
    },
  }),
  require(name) {
    const bare = name.replace(/^node:/, "");
    if (!Object.hasOwn(MODULES, bare)) throw unsupported(`the module ${name}`);
    return MODULES[bare];
  },
});

// The refusals are inherited, so that a script's own `var path` begins as undefined.
Object.setPrototypeOf(globalThis, refusingMissing("globalThis", {}));
refusingMissing("function", Function.prototype);
refusingMissing("require", globalThis.require);
refusingOthers("performance", refusingMissing("performance", performance));
