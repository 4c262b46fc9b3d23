// The refusal of what only mongosh has.
//
// A refusal ends the script, even within `try`. A `catch` block was written for failures that occur
// in mongosh, so it might store a default value, or let the script delete what it has not saved.
// For the same reason, a property that only mongosh has is refused, and never yields `undefined`.

const { namedError } = require("errors");
const MISSING = require("missing");

const getters = new WeakSet();
const prototypes = {};
let isExpected = () => false;
let typeTest; // the innermost `() => typeof …` that is running

// A refusal within a function that the operand of `typeof` calls is not tested.
const isTested = (name) =>
  name && typeTest && (String(typeTest).includes(name) || /\]\)*$/.test(typeTest));

// End the script, and return an error that unwinds it. `property` is the name that was read, if any.
function refusal(message, property) {
  const error = namedError("UnsupportedError", message);
  if (!isExpected(property) && !isTested(property)) require("main").fail(error);
  return error;
}

const unsupported = (feature, property) =>
  refusal(`psdb shell does not support ${feature}; try mongosh`, property);

// Run `work`, in which the refusals that `expects` accepts are ordinary errors.
function expecting(expects, work) {
  const outer = isExpected;
  isExpected = expects;
  try {
    return work();
  } finally {
    isExpected = outer;
  }
}

// Evaluate `() => typeof …`. Scripts do so for every field, so this creates no closure.
function typeOf(test) {
  const outer = typeTest;
  typeTest = test;
  try {
    return test();
  } catch (error) {
    if (error?.name === "UnsupportedError") return "undefined";
    throw error;
  } finally {
    typeTest = outer;
  }
}

// Refuse the properties that `missing.js` lists for a label. A script may still assign them.
function refusingMissing(label, object) {
  for (const name of MISSING[label].split(/\s+/)) {
    const get = () => {
      throw unsupported(label === "globalThis" ? name : `${label}.${name}`, name);
    };
    const set = function (value) {
      const plain = { value, writable: true, enumerable: true, configurable: true };
      Object.defineProperty(this, name, plain);
    };
    getters.add(get);
    Object.defineProperty(object, name, { get, set, configurable: true });
  }
  return object;
}

// Like `refusingMissing`, for an object without a class. The refusals are not its own properties,
// because scripts read all of those, as in `JSON.stringify(e, Object.getOwnPropertyNames(e))`.
function inheritingRefusals(label, object) {
  prototypes[label] ??= refusingMissing(label, Object.create(Object.getPrototypeOf(object)));
  return Object.setPrototypeOf(object, prototypes[label]);
}

// Return whether a property is internal, or one that generic code looks for on any object.
const isProbe = (name) => typeof name === "symbol" || /^(_|(then|toBSON|toJSON)$)/.test(name);

// Refuse every property that an object lacks. That does not suit values, which scripts identify
// by reading properties that they may lack.
function refusingOthers(label, object) {
  const get = (target, name, receiver) => {
    const isOrdinary = name in target || isProbe(name) || /^(\d+|length)$/.test(name);
    if (isOrdinary) return Reflect.get(target, name, receiver);
    throw unsupported(`${label}.${name}`, name);
  };
  return Object.setPrototypeOf(object, new Proxy({}, { get }));
}

Object.assign(exports, {
  expecting,
  inheritingRefusals,
  isProbe,
  isRefused: ({ get }) => getters.has(get),
  refusal,
  refusingMissing,
  refusingOthers,
  typeOf,
  unsupported,
});
