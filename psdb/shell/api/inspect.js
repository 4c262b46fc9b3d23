// Formatting of values in mongosh's notation, which the shell can read back. Nothing is shortened.

const { tested } = require("refusals");
const { BsonValue } = require("types");

const LINE_COLUMNS = 72;

function quote(text) {
  const json = JSON.stringify(text).replace(
    /[\x7f-\x9f]/g,
    (control) => `\\x${control.charCodeAt(0).toString(16)}`,
  );
  return text.includes("'") ? json : `'${json.slice(1, -1).replaceAll('\\"', '"')}'`;
}

// The arguments of each constructor that does not take the value's text.
const ARGUMENTS = {
  BSONRegExp: ({ pattern, options }) => [pattern, options],
  Code: ({ code, scope }) => (scope ? [code, scope] : [code]),
  DBRef({ collection, oid, db, fields }) {
    if (Object.keys(fields).length) return [collection, oid, db, fields];
    return db ? [collection, oid, db] : [collection, oid];
  },
  Double: ({ value }) => [value],
  Int32: ({ value }) => [value],
  MaxKey: () => [],
  MinKey: () => [],
  Timestamp: ({ t, i }) => [{ t, i }],
};

function constructorCall(value) {
  const type = value._bsontype;
  if (type === "Binary") {
    if (value.sub_type === 4 && value.length() === 16) return `UUID('${value.toUUID()}')`;
    return `Binary.createFromBase64('${value.toString("base64")}', ${value.sub_type})`;
  }
  const parts = ARGUMENTS[type]?.(value) ?? [String(value)];
  return `${type}(${parts.map((part) => inspect(part)).join(", ")})`;
}

function bracketed(open, items, close, depth, columns) {
  if (!items.length) return open + close;
  const line = `${open} ${items.join(", ")} ${close}`;
  if (line.length + 2 * depth <= columns && !line.includes("\n")) return line;
  const newline = `\n${"  ".repeat(depth)}`;
  return `${open}${newline}  ${items.join(`,${newline}  `)}${newline}${close}`;
}

function inspect(value, columns = LINE_COLUMNS, parents = []) {
  value = tested(value);
  if (typeof value === "string") return quote(value);
  if (typeof value === "bigint") return `${value}n`;
  if (Object(value) !== value) return Object.is(value, -0) ? "-0" : String(value);
  if (typeof value._inspect === "function") return value._inspect();
  if (typeof value === "function") return `[Function: ${value.name || "anonymous"}]`;
  if (value instanceof BsonValue) return constructorCall(value);
  if (value instanceof Date && !isNaN(value)) return `ISODate('${value.toISOString()}')`;
  if ([Date, Error, Promise, RegExp].some((type) => value instanceof type)) return String(value);
  if (parents.includes(value)) return "[Circular]";

  const inner = (one) => inspect(one, columns, [...parents, value]);
  const layOut = (open, items, close) => bracketed(open, items, close, parents.length, columns);
  if (Array.isArray(value)) return layOut("[", Array.from(value, inner), "]");
  if (value instanceof Set) return layOut(`Set(${value.size}) {`, Array.from(value, inner), "}");
  if (value instanceof Map) {
    const pairs = Array.from(value, (pair) => pair.map(inner).join(" => "));
    return layOut(`Map(${value.size}) {`, pairs, "}");
  }
  const fields = Object.entries(value).map(
    ([name, one]) => `${/^[a-z_]\w*$/i.test(name) ? name : quote(name)}: ${inner(one)}`,
  );
  return layOut("{", fields, "}");
}

exports.inspect = inspect;
exports.toText = (value, columns) => (typeof value === "string" ? value : inspect(value, columns));
