// The refusal of what only mongosh has. What fails in mongosh too is an ordinary error instead.
//
// A refusal ends the script, even within `try`. A `catch` block was written for failures that occur
// in mongosh, so it might store a default value, or let the script delete what it has not saved.
//
// Reading a missing method or object yields a placeholder, and using that is refused. `undefined`
// would not do: after `const { cpSync } = fs`, the call would fail with an ordinary `TypeError`.
// A test for a feature does see `undefined`, because `instrumentation.py` inserts `tested`.

const { namedError } = require("errors");
const { CONSTANTS, MISSING, REMOVED } = require("missing");

const { __lookupGetter__: getterOf } = Object.prototype;
const getters = new WeakSet();
const placeholders = new WeakSet();
const prototypes = {};
let isExpected = false;
let typeTest; // the innermost `() => typeof …` that is running

const namesIn = (table, label) => table[label]?.split(/\s+/) ?? [];

// A refusal within a function that the operand of `typeof` calls is not tested.
const isTested = (name) =>
  name && typeTest && (String(typeTest).includes(name) || /\]\)*$/.test(typeTest));

// End the script, and return an error that unwinds it. `property` is the name that was read, if any.
function refusal(message, property) {
  const error = namedError("UnsupportedError", message);
  if (!isExpected && !isTested(property)) require("main").fail(error);
  return error;
}

const unsupported = (feature, property) =>
  refusal(`psdb shell does not support ${feature}; try mongosh`, property);

// Run `work`, in which refusals are ordinary errors.
function expectingRefusals(work) {
  const outer = isExpected;
  isExpected = true;
  try {
    return work();
  } finally {
    isExpected = outer;
  }
}

// Tests for a feature

const tested = (value) =>
  typeof value === "function" && placeholders.has(value) ? undefined : value;

// Evaluate `() => typeof …`. If the operand is a variable, `read` returns its value.
function typeOf(test, read) {
  const outer = typeTest;
  typeTest = test;
  try {
    const type = test();
    return read && type === "function" ? typeof tested(read()) : type;
  } catch (error) {
    if (error?.name === "UnsupportedError") return "undefined";
    throw error;
  } finally {
    typeTest = outer;
  }
}

const isMissing = (object, name) => object != null && getters.has(getterOf.call(object, name));

// Return the right operand for `name in object`.
const searched = (object, name) => (isMissing(object, name) ? {} : object);

// Return the receiver for `object.name?.()` or `object.name ??= …`, which need more than a value.
function testedOwner(object, name) {
  if (!isMissing(object, name)) return object;
  const accessors = { get: () => tested(object[name]), set: (value) => (object[name] = value) };
  return Object.defineProperty({}, name, accessors);
}

// Missing properties

// Return whether a property is internal, or one that generic code looks for on any object.
const isProbe = (name) => typeof name === "symbol" || /^(_|(then|toBSON|toJSON)$)/.test(name);

function placeholderOf(feature) {
  const refuse = (property) => {
    throw unsupported(feature, property);
  };
  const placeholder = new Proxy(function () {}, {
    apply: () => refuse(),
    construct: () => refuse(),
    get(_target, name) {
      if (name === Symbol.toPrimitive) return (hint) => (hint === "number" ? refuse() : undefined);
      if (name === Symbol.iterator || name === Symbol.asyncIterator || name === "toBSON") refuse();
      return isProbe(name) ? undefined : refuse(name);
    },
    has: (_target, name) => !isProbe(name) && refuse(name),
    ownKeys: () => refuse(),
    set: () => refuse(),
  });
  placeholders.add(placeholder);
  return placeholder;
}

function assign(object, name, value) {
  const plain = { value, writable: true, enumerable: true, configurable: true };
  Object.defineProperty(object, name, plain);
}

// A script may still assign a missing property.
function defineMissing(object, name, get) {
  const set = function (value) {
    assign(this, name, value);
  };
  getters.add(get);
  Object.defineProperty(object, name, { get, set, configurable: true });
}

function definePlaceholder(object, name, feature) {
  let placeholder;
  defineMissing(object, name, () => (placeholder ??= placeholderOf(feature)));
}

// In mongosh, each function of its API has `help`.
function refusingHelp(object) {
  for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(object))) {
    if (typeof value === "function") definePlaceholder(value, "help", `${name}.help`);
  }
  return object;
}

// Define the properties that `missing.js` lists for a label.
function refusingMissing(label, object) {
  const prefix = label === "globalThis" ? "" : `${label}.`;
  if (namesIn(MISSING, label).includes("help")) refusingHelp(object);
  for (const name of namesIn(MISSING, label)) definePlaceholder(object, name, prefix + name);
  for (const name of namesIn(CONSTANTS, label)) {
    defineMissing(object, name, () => {
      throw unsupported(prefix + name, name);
    });
  }
  for (const name of namesIn(REMOVED, label)) {
    defineMissing(object, name, () => () => {
      const fields = { code: "COMMON-10003", scope: "COMMON" };
      throw namedError("MongoshDeprecatedError", `${prefix}${name}() was removed`, fields);
    });
  }
  return object;
}

// Like `refusingMissing`, for an object without a class. The refusals are not its own properties,
// because scripts read all of those, as in `JSON.stringify(e, Object.getOwnPropertyNames(e))`.
function inheritingRefusals(label, object) {
  prototypes[label] ??= refusingMissing(label, Object.create(Object.getPrototypeOf(object)));
  return Object.setPrototypeOf(object, prototypes[label]);
}

// Return the object of a `with` statement around scripts. It refuses the bare name `Buffer`, which
// a getter of the global object could not distinguish from `globalThis.Buffer`.
function bareNameScope() {
  const isDeclared = new Proxy({}, { get: (_target, name) => Object.hasOwn(globalThis, name) });
  const scope = { __proto__: null, [Symbol.unscopables]: isDeclared };
  for (const name of namesIn(MISSING, "globalThis")) {
    const get = () => {
      throw unsupported(name, name);
    };
    Object.defineProperty(scope, name, { get, set: (value) => assign(globalThis, name, value) });
  }
  return scope;
}

Object.assign(exports, {
  bareNameScope,
  expectingRefusals,
  inheritingRefusals,
  isProbe,
  isRefused: ({ get }) => getters.has(get),
  refusal,
  refusingHelp,
  refusingMissing,
  searched,
  tested,
  testedOwner,
  typeOf,
  unsupported,
});
