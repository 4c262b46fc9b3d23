// The names that the shell offers for completion.

const { Collection } = require("collection");
const { Cursor } = require("cursor");
const { Database } = require("database");
const { isRefused } = require("refusals");

function namesOf(object) {
  if (object == null || object === Object.prototype) return [];
  const own = Object.entries(Object.getOwnPropertyDescriptors(object))
    .filter(([name]) => !/^(_|\d|(constructor|toBSON|toJSON)$)/.test(name))
    .filter(([, descriptor]) => !isRefused(descriptor))
    .map(([name, { value }]) => (typeof value === "function" ? `${name}(` : name));
  return [...own, ...namesOf(Object.getPrototypeOf(object))];
}

// `receiver` is a kind of object, the name of a variable, or "" for the global names.
exports.completions = (receiver) => {
  const kinds = { "<collection>": Collection, "<cursor>": Cursor, db: Database };
  return namesOf(kinds[receiver]?.prototype ?? (receiver ? globalThis[receiver] : globalThis));
};
