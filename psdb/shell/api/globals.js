// The global names of scripts, except `db`, `use` and `load`, which `main.js` defines.

const host = require("host");
const { refuseOptions } = require("arguments");
const { encode } = require("encoder");
const { invalid, warn } = require("errors");
const { connect } = require("mongo");
const { print, printjson, write } = require("output");
const promises = require("promises");
const { refusal, refusingHelp, refusingMissing, unsupported } = require("refusals");
const { BsonValue, ...types } = require("types");

const { clearTimeout, setTimeout, sleep } = promises;
const { Binary, Decimal128, Int32, Long } = types;

function quit(code) {
  promises.catchUp(Date.now()); // a rejected promise must not end in success
  host.call("quit", { code: code === undefined ? null : Number(code) | 0 });
}

// Define a constructor that works with and without `new`.
function defineConstructor(name, type, make = (...parts) => new type(...parts)) {
  refusingHelp({ [name]: type });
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

function numberLongOf(value = 0) {
  const isNumeric = ["bigint", "number", "string"].includes(typeof value);
  if (!isNumeric && value !== null && !(value instanceof BsonValue)) {
    throw invalid("NumberLong needs a string or a number");
  }
  return Long.fromValue(warningIfRounded(value));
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
defineConstructor("NumberLong", Long, numberLongOf);
defineConstructor("UUID", types.UUID, uuidOf);
defineConstructor("Mongo", require("mongo").Mongo, (address, options) => {
  refuseOptions(options);
  return connect(address).getMongo();
});

for (const name of ["cloning", "dates", "modules", "replication"]) {
  Object.assign(globalThis, require(name));
}
Object.assign(globalThis, refusingHelp({ ISODate, connect, print, printjson, quit, sleep }), {
  clearTimeout,
  setTimeout,
  Promise: promises.Promise,
  queueMicrotask: promises.queueMicrotask,
  sh: require("sharding").sh,
  EJSON: refusingMissing("EJSON", require("ejson")),
  bsonsize: (document) => encode(document).length,
  console: require("console").console,
  disableTelemetry: () => "psdb shell has no telemetry",
  exit: quit,
  global: globalThis,
  passwordPrompt: () => host.call("ask_password"),
  process: refusingMissing("process", {
    argv: host.call("command_line"),
    env: host.call("environment"),
    exit: quit,
    stdout: refusingMissing("process.stdout", { write: (text) => write(String(text)) }),
    set exitCode(_code) {
      throw unsupported("process.exitCode");
    },
  }),
});

// The refusals are inherited, so that a script's own `var path` begins as undefined.
Object.setPrototypeOf(globalThis, refusingMissing("globalThis", {}));
refusingMissing("performance", performance);
