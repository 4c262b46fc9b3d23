// `structuredClone`.

const { refuseOptions } = require("arguments");
const { namedError } = require("errors");
const { refusal, unsupported } = require("refusals");
const { BsonValue } = require("types");

// For each kind of object, a copy without its members.
const EMPTY_COPIES = {
  Array: ({ length }) => new Array(length),
  Date: (date) => new Date(date),
  Map: () => new Map(),
  Object: () => ({}),
  RegExp: (regex) => new RegExp(regex),
  Set: () => new Set(),
};
const UNCLONABLE = [Function, Promise, WeakMap, WeakRef, WeakSet];

function clone(value, copies) {
  if (typeof value === "symbol" || UNCLONABLE.some((one) => value instanceof one)) {
    throw namedError("DataCloneError", `${String(value)} could not be cloned`, { code: 25 });
  }
  if (Object(value) !== value) return value;
  if (copies.has(value)) return copies.get(value);
  if (value instanceof BsonValue) {
    throw refusal(
      `structuredClone loses the type ${value._bsontype}, also in mongosh; use {...document}`,
    );
  }
  const kind = Object.prototype.toString.call(value).slice("[object ".length, -1);
  if (!EMPTY_COPIES[kind]) throw unsupported(`structuredClone of the type ${kind}`);
  const copy = EMPTY_COPIES[kind](value);
  const inner = (member) => clone(member, copies);
  copies.set(value, copy);
  if (kind === "Map") value.forEach((member, key) => copy.set(inner(key), inner(member)));
  if (kind === "Set") value.forEach((member) => copy.add(inner(member)));
  const fields = Object.fromEntries(Object.entries(value).map(([name, one]) => [name, inner(one)]));
  return Object.defineProperties(copy, Object.getOwnPropertyDescriptors(fields));
}

exports.structuredClone = (value, options) => {
  refuseOptions(options);
  return clone(value, new Map());
};
