// Errors with mongosh's names, and the refusal of what only mongosh has.

function namedError(name, message, fields = {}) {
  const error = Object.assign(new Error(message), fields);
  return Object.defineProperties(error, {
    name: { value: name, writable: true },
    hasErrorLabel: { value: (label) => Boolean(fields.errorLabels?.includes(label)) },
  });
}

const invalid = (message) => namedError("MongoshInvalidInputError", message);

function unsupported(feature) {
  return namedError("UnsupportedError", `psdb shell does not support ${feature}; try mongosh`);
}

const warnings = new Set();

function warn(message) {
  if (!warnings.has(message)) require("host").call("warn", { message });
  warnings.add(message);
}

// Return whether a property is internal, or one that generic code looks for on any object.
const isProbe = (name) => typeof name === "symbol" || /^(_|(then|toBSON|toJSON)$)/.test(name);

// Make an object throw for each property that it lacks, instead of yielding `undefined`.
function refusingOthers(label, object) {
  return Object.setPrototypeOf(
    object,
    new Proxy(
      {},
      {
        get(target, name, receiver) {
          const isOrdinary = name in target || isProbe(name) || /^(\d+|length)$/.test(name);
          if (isOrdinary) return Reflect.get(target, name, receiver);
          throw unsupported(`${label}.${name}`);
        },
      },
    ),
  );
}

Object.assign(exports, { invalid, isProbe, namedError, refusingOthers, unsupported, warn });
