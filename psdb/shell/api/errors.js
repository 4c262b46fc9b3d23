// Errors with mongosh's names, and warnings.

function namedError(name, message, fields = {}) {
  const error = Object.assign(new Error(message), fields);
  Object.defineProperty(error, "name", { value: name, writable: true });
  if (name === "BSONError") error.bsonError = true;
  if (!/^Mongo[A-Z]/.test(name)) return error;
  error.errmsg ??= message;
  error.errorLabels ??= [];
  const hasErrorLabel = { value: (label) => error.errorLabels.includes(label) };
  Object.defineProperties(error, { hasErrorLabel });
  return require("refusals").inheritingRefusals("MongoError", error);
}

const invalid = (message) =>
  namedError("MongoshInvalidInputError", message, { code: "COMMON-10001", scope: "COMMON" });

const warnings = new Set();

function warn(message) {
  if (!warnings.has(message)) require("host").call("notify", { text: `warning: ${message}` });
  warnings.add(message);
}

Object.assign(exports, { invalid, namedError, warn });
