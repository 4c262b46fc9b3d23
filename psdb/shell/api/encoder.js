// Encoding of JavaScript values as BSON, with the types that mongosh chooses.

const { storedPatterns } = require("decoder");
const { warn } = require("errors");
const { refusal } = require("refusals");
const { toBinaryString, toUtf8 } = require("text");
const { BSONRegExp, Binary, BsonValue, Code, Long } = require("types");

const DEPTH_MAX = 200;
const WRAPPER = /^\$(binary|date|number[A-Z]\w+|oid|regularExpression|timestamp|uuid)$/;
const scratch = new DataView(new ArrayBuffer(8));
const bytes = String.fromCharCode;

const int32 = (n) => bytes(n & 255, (n >> 8) & 255, (n >> 16) & 255, n >>> 24);
const int64 = ({ low, high }) => int32(low) + int32(high);
const withSize = (body) => int32(body.length + 4) + body;
const isInt32 = (number) => Object.is(number | 0, number);

function double(number) {
  scratch.setFloat64(0, number);
  return int32(scratch.getInt32(4)) + int32(scratch.getInt32(0));
}

function string(text) {
  const encoded = toUtf8(text);
  return `${int32(encoded.length + 1)}${encoded}\0`;
}

function cstring(text) {
  if (text.includes("\0")) throw new TypeError(`${JSON.stringify(text)} contains a null byte`);
  return `${toUtf8(text)}\0`;
}

// The encoding of a value, which later changes to the value do not affect.
class Snapshot extends BsonValue {
  constructor(value) {
    super();
    this.encoded = element(value, 0);
  }
}

// Each function returns the type number and the content of an element.
const ENCODERS = {
  BSONRegExp: ({ pattern, options }) => [0x0b, cstring(pattern) + cstring(options)],
  BSONSymbol: ({ value }) => [0x0e, string(value)],
  Binary({ buffer, sub_type: subtype }) {
    const data = (subtype === 2 ? int32(buffer.length) : "") + toBinaryString(buffer);
    return [0x05, int32(data.length) + bytes(subtype) + data];
  },
  Code: ({ code, scope }, depth) =>
    scope ? [0x0f, withSize(string(code) + encode(scope, depth))] : [0x0d, string(code)],
  DBRef: (reference, depth) => [0x03, encode(reference.toJSON(), depth)],
  Decimal128: (decimal) => [0x13, toBinaryString(decimal.bytes)],
  Double: ({ value }) => [0x01, double(value)],
  Int32: ({ value }) => [0x10, int32(value)],
  Long: (long) => [0x12, int64(long)],
  MaxKey: () => [0x7f, ""],
  MinKey: () => [0xff, ""],
  ObjectId: (id) => [0x07, toBinaryString(Uint8Array.fromHex(id.toHexString()))],
  Snapshot: ({ encoded }) => encoded,
  Timestamp: (timestamp) => [0x11, int64(timestamp)],
};

// Return the BSON type that stands for a built-in one, or else the value itself.
function toBsonValue(value) {
  if (typeof value?.toBSON === "function") return value.toBSON();
  if (typeof value === "function") return new Code(value);
  if (typeof value === "bigint") return new Long(value);
  if (value instanceof Uint8Array) return new Binary(value);
  if (!(value instanceof RegExp)) return value;
  // mongosh sends the flag `g` as `s`, and omits all others but `i` and `m`.
  const options = value.flags.replace(/[^gim]/g, "").replace("g", "s");
  return storedPatterns.get(value) ?? new BSONRegExp(value.source, options);
}

function element(value, depth) {
  if (typeof value === "string") return [0x02, string(value)];
  if (typeof value === "number") {
    return isInt32(value) ? [0x10, int32(value)] : [0x01, double(value)];
  }
  if (typeof value === "boolean") return [0x08, bytes(+value)];
  if (value == null) return [0x0a, ""];
  if (value instanceof BsonValue) return ENCODERS[value._bsontype](value, depth);
  if (value instanceof Date) {
    if (isNaN(value)) throw refusal("an invalid date cannot be sent to the server");
    return [0x09, int64(Long.fromNumber(value.getTime()))];
  }
  const converted = toBsonValue(value);
  if (converted !== value) return element(converted, depth);
  if (typeof value === "symbol" || value instanceof Promise) {
    throw refusal(`${String(value)} cannot be sent to the server`);
  }
  return [Array.isArray(value) ? 0x04 : 0x03, encode(value, depth)];
}

const entriesOf = (value) =>
  Array.isArray(value) || value instanceof Map ? [...value.entries()] : Object.entries(value);

// Return an object, a Map or an array as a binary string.
function encode(document, depth = 0) {
  if (depth > DEPTH_MAX) throw new RangeError("the document is circular, or nested too deeply");
  const elements = entriesOf(document).map(([name, value]) => {
    if (name[0] === "$" && WRAPPER.test(name)) {
      warn(`${name} is an ordinary field here, as in mongosh; EJSON.deserialize(…) converts it`);
    }
    const [type, content] = element(value, depth + 1);
    return bytes(type) + cstring(String(name)) + content;
  });
  return withSize(`${elements.join("")}\0`);
}

Object.assign(exports, { Snapshot, encode, entriesOf, isInt32, toBsonValue });
