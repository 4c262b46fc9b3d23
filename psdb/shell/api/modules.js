// `require`, and the small part of `crypto` that libraries need for random values.

const host = require("host");
const { Buffer } = require("buffers");
const { namedError } = require("errors");
const { NODE_MODULES } = require("missing");
const { refusingMissing, unsupported } = require("refusals");
const { UUID } = require("types");

function getRandomValues(array) {
  const bytes = new Uint8Array(array.buffer, array.byteOffset, array.byteLength);
  bytes.setFromHex(host.call("random_hex", { size: bytes.length }));
  return array;
}

const crypto = refusingMissing("crypto", {
  getRandomValues,
  randomBytes(size, callback) {
    if (callback !== undefined) throw unsupported("a callback of crypto.randomBytes()");
    if (typeof size !== "number") throw new TypeError("The size must be a number");
    if (!(size >= 0 && size < 2 ** 31)) throw new RangeError(`The size ${size} is out of range`);
    return getRandomValues(new Buffer(size));
  },
  randomUUID: () => String(new UUID()),
});

const MODULES = { assert: require("assertions").assert, fs: require("files").fs };

function requireModule(name) {
  if (typeof name !== "string" || !name) throw new TypeError("require needs the name of a module");
  const bare = name.replace(/^node:/, "");
  if (Object.hasOwn(MODULES, bare)) return MODULES[bare];
  const directories = require("main").scriptDirectories();
  const isBuiltIn = NODE_MODULES.split(/\s+/).some((one) => one === bare || one === name);
  if (isBuiltIn || host.call("module_exists", { name, directories })) {
    throw unsupported(`the module ${name}`);
  }
  const code = bare === name ? "MODULE_NOT_FOUND" : "ERR_UNKNOWN_BUILTIN_MODULE";
  throw namedError("Error", `Cannot find module '${name}'`, { code });
}

Object.assign(exports, MODULES, { crypto, require: refusingMissing("require", requireModule) });
