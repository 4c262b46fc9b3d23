// The BSON types that JavaScript lacks, with the methods that they have in mongosh.
//
// Server-side scripts have other types of the same names (`script_worker/prelude.js`), because
// MongoDB's server follows its legacy shell: there, `String(id)` is `ObjectId("…")`.

const host = require("host");
const { Buffer, bytesOf } = require("buffers");
const { namedError } = require("errors");
const { refusingMissing, unsupported } = require("refusals");

class BsonValue {
  get _bsontype() {
    return this.constructor.name;
  }
}

const randomHex = (size) => host.call("random_hex", { size });
const toHex = (number, digits) => number.toString(16).padStart(digits, "0");

class ObjectId extends BsonValue {
  static #process;
  static #counter;
  _hex; // enumerable, or a script that removes empty objects would take the value for one

  constructor(value) {
    super();
    value ??= Date.now() / 1000;
    if (typeof value === "number") value = ObjectId.#generate(value);
    if (value instanceof Uint8Array) value = value.toHex();
    if (!ObjectId.isValid(value))
      throw namedError("BSONError", "an ObjectId needs 24 hexadecimal digits");
    this._hex = String(value).toLowerCase();
  }

  static #generate(seconds) {
    ObjectId.#process ??= randomHex(5);
    ObjectId.#counter = ((ObjectId.#counter ?? parseInt(randomHex(3), 16)) + 1) & 0xffffff;
    return toHex(seconds >>> 0, 8) + ObjectId.#process + toHex(ObjectId.#counter, 6);
  }

  static isValid(value) {
    if (value instanceof Uint8Array) return value.length === 12;
    return typeof value === "string" ? /^[\da-fA-F]{24}$/.test(value) : value instanceof ObjectId;
  }
  static createFromHexString(text) {
    return new ObjectId(String(text));
  }
  static createFromTime(seconds) {
    return new ObjectId(toHex(seconds >>> 0, 8).padEnd(24, "0"));
  }

  get id() {
    return new Buffer(bytesOf(this._hex, "hex"));
  }
  equals(other) {
    return ObjectId.isValid(other) && String(other).toLowerCase() === this._hex;
  }
  getTimestamp() {
    return new Date(parseInt(this._hex.slice(0, 8), 16) * 1000);
  }
  toHexString() {
    return this._hex;
  }
  toJSON() {
    return this._hex;
  }
  toString() {
    return this._hex;
  }
}

class Boxed extends BsonValue {
  constructor(value) {
    super();
    this.value = value;
  }

  toJSON() {
    return this.value;
  }
  toString(radix) {
    return this.value.toString(radix);
  }
  valueOf() {
    return this.value;
  }
}

class Int32 extends Boxed {
  constructor(value) {
    super(value | 0);
  }
}

class Double extends Boxed {
  constructor(value) {
    super(+value);
  }
}

const exact = (value) => Long.fromValue(value).toBigInt();

// As in mongosh, there is no `valueOf`, so `Long(5) + 1` is "51", and `Long(5) * 2` is 10.
class Long extends BsonValue {
  static MAX_VALUE = new Long(2n ** 63n - 1n);
  static MIN_VALUE = new Long(-(2n ** 63n));
  static NEG_ONE = new Long(-1n);
  static ONE = new Long(1n);
  static ZERO = new Long(0n);

  constructor(low = 0, high = undefined, isUnsigned = false) {
    super();
    if (isUnsigned || high === true) throw unsupported("an unsigned Long");
    if (low === "") throw namedError("BSONError", "an empty string is not a Long");
    if (typeof low === "string" && /^-$|.-/s.test(low)) {
      throw namedError("BSONError", `the text "${low}" is not a Long`);
    }
    if (typeof low === "string" && !/^[-+]?\d+$/.test(low.trim())) {
      throw unsupported(`the text "${low}" as a Long`);
    }
    // mongosh takes a single number for the lower 32 bits, so that its `Long(-5)` is 4294967291.
    const isNumber = typeof low === "number" || low instanceof BsonValue;
    if (isNumber && high === undefined) low = exact(low);
    if (typeof low === "string" || typeof low === "bigint") {
      [low, high] = [BigInt(low), BigInt(low) >> 32n].map((n) => Number(BigInt.asIntN(32, n)));
    }
    this.high = high | 0;
    this.low = low | 0;
    this.unsigned = false;
  }

  static fromBigInt(value) {
    return new Long(value);
  }
  static fromBits(low, high, isUnsigned) {
    return new Long(low, high ?? 0, isUnsigned);
  }
  static fromInt(value) {
    return new Long(BigInt(value | 0));
  }
  static fromNumber(value) {
    if (Math.abs(value) >= 2 ** 63) return new Long(value > 0 ? 2n ** 63n - 1n : 2n ** 63n);
    return new Long(BigInt(Math.trunc(value) || 0));
  }
  static fromString(text, ...settings) {
    if (settings.some((one) => one && one !== 10)) throw unsupported("a radix or an unsigned Long");
    return new Long(String(text));
  }
  static fromValue(value) {
    if (value instanceof Boxed) value = value.value;
    if (typeof value === "number") return Long.fromNumber(value);
    return new Long(value instanceof Long ? value.toBigInt() : String(value));
  }
  static isLong(value) {
    return value instanceof Long;
  }

  add(other) {
    return new Long(this.toBigInt() + exact(other));
  }
  subtract(other) {
    return new Long(this.toBigInt() - exact(other));
  }
  multiply(other) {
    return new Long(this.toBigInt() * exact(other));
  }
  divide(other) {
    return new Long(this.toBigInt() / exact(other));
  }
  modulo(other) {
    return new Long(this.toBigInt() % exact(other));
  }
  compare(other) {
    return Math.sign(Number(exact(this) - exact(other)));
  }
  equals(other) {
    return this.compare(other) === 0;
  }
  greaterThan(other) {
    return this.compare(other) > 0;
  }
  lessThan(other) {
    return this.compare(other) < 0;
  }
  isZero() {
    return this.equals(0);
  }
  getHighBits() {
    return this.high;
  }
  getLowBits() {
    return this.low;
  }
  toBigInt() {
    return (BigInt(this.unsigned ? this.high >>> 0 : this.high) << 32n) + BigInt(this.low >>> 0);
  }
  toInt() {
    return this.low;
  }
  toNumber() {
    return Number(this.toBigInt());
  }
  toString(radix) {
    return this.toBigInt().toString(radix);
  }
}

class Timestamp extends Long {
  constructor(t = 0, i = 0) {
    if (typeof t === "object")
      [t, i] = t instanceof Long ? [t.high >>> 0, t.low >>> 0] : [t.t, t.i];
    if (![t, i].every((part) => part >= 0 && part < 2 ** 32)) {
      throw new RangeError("a Timestamp needs two unsigned 32-bit integers");
    }
    super(+i, +t);
    this.unsigned = true;
  }

  get t() {
    return this.high >>> 0;
  }
  get i() {
    return this.low >>> 0;
  }
  toJSON() {
    return { $timestamp: this.toString() };
  }
}

class Decimal128 extends BsonValue {
  constructor(value) {
    super();
    const isEncoded = value instanceof Uint8Array;
    this.bytes = isEncoded
      ? new Buffer(value)
      : host.call("parse_decimal", { text: String(value) }).bytes;
  }

  static fromString(text) {
    return new Decimal128(text);
  }

  toJSON() {
    return { $numberDecimal: this.toString() };
  }
  toString() {
    return host.call("format_decimal", { value: this });
  }
}

class Binary extends BsonValue {
  static SUBTYPE_DEFAULT = 0;
  static SUBTYPE_FUNCTION = 1;
  static SUBTYPE_BYTE_ARRAY = 2;
  static SUBTYPE_UUID_OLD = 3;
  static SUBTYPE_UUID = 4;
  static SUBTYPE_MD5 = 5;
  static SUBTYPE_ENCRYPTED = 6;
  static SUBTYPE_COLUMN = 7;
  static SUBTYPE_SENSITIVE = 8;
  static SUBTYPE_VECTOR = 9;
  static SUBTYPE_USER_DEFINED = 128;

  constructor(bytes = [], subtype = 0) {
    super();
    if (!(Array.isArray(bytes) || bytes instanceof Uint8Array)) {
      throw new TypeError("a Binary needs an array of bytes");
    }
    this.buffer = new Buffer(bytes);
    this.sub_type = subtype;
  }

  static createFromBase64(text, subtype) {
    return new Binary(bytesOf(text, "base64"), subtype);
  }
  static createFromHexString(text, subtype) {
    return new Binary(bytesOf(text, "hex"), subtype);
  }
  static fromFloat32Array(values) {
    return vector(0x27, new Float32Array(values));
  }
  static fromInt8Array(values) {
    return vector(0x03, new Int8Array(values));
  }
  static fromPackedBits(values, padding) {
    return vector(0x10, new Uint8Array(values), padding);
  }

  get position() {
    return this.buffer.length;
  }
  length() {
    return this.buffer.length;
  }
  toJSON() {
    return this.buffer.toBase64();
  }
  toString(encoding) {
    return this.buffer.toString(encoding === "hex" || encoding === "base64" ? encoding : "utf8");
  }
  toUUID() {
    return new UUID(this.buffer.toHex());
  }
}

function vector(elementType, values, padding = 0) {
  return new Binary([elementType, padding, ...new Uint8Array(values.buffer)], 9);
}

class UUID extends Binary {
  constructor(text) {
    super(Uint8Array.fromHex(text?.replaceAll("-", "") ?? randomHex(16)), 4);
    if (this.length() !== 16) throw new TypeError("a UUID needs 32 hexadecimal digits");
    if (text === undefined) {
      // version 4 of RFC 4122
      this.buffer[6] = (this.buffer[6] & 0x0f) | 0x40;
      this.buffer[8] = (this.buffer[8] & 0x3f) | 0x80;
    }
  }

  get _bsontype() {
    return "Binary";
  }
  get id() {
    return this.buffer;
  }
  equals(other) {
    return String(other) === String(this);
  }
  toHexString(hasDashes = true) {
    const hex = this.buffer.toHex();
    return hasDashes ? hex.replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-") : hex;
  }
  toJSON() {
    return this.toHexString();
  }
  toString(encoding) {
    return encoding ? super.toString(encoding) : this.toHexString();
  }
}

class BSONRegExp extends BsonValue {
  constructor(pattern, options = "") {
    super();
    if (/[^ilmsux]/.test(options)) throw new TypeError(`invalid regex options: ${options}`);
    this.pattern = pattern;
    this.options = [...options].sort().join("");
  }
}

class BSONSymbol extends Boxed {}

class Code extends BsonValue {
  constructor(code = "", scope = null) {
    super();
    this.code = String(code);
    this.scope = scope;
  }

  toJSON() {
    return this.scope ? { ...this } : { code: this.code };
  }
}

class DBRef extends BsonValue {
  constructor(collection, oid, db, fields = {}) {
    super();
    Object.assign(this, { collection, oid, db, fields });
  }

  // Return the reference that a document stands for, or else the document.
  static orDocument(document) {
    if (typeof document.$ref !== "string" || document.$id == null) return document;
    const { $ref, $id, $db, ...fields } = document;
    const isReference =
      typeof ($db ?? "") === "string" &&
      $db !== null &&
      !Object.keys(fields).some((name) => name.startsWith("$"));
    return isReference ? new DBRef($ref, $id, $db, fields) : document;
  }

  get namespace() {
    return this.collection;
  }
  toJSON() {
    const db = this.db == null ? {} : { $db: this.db };
    return { $ref: this.collection, $id: this.oid, ...db, ...this.fields };
  }
}

// Scripts also use these two without calling them.
class MinKey extends BsonValue {
  static toBSON() {
    return new MinKey();
  }
}

class MaxKey extends BsonValue {
  static toBSON() {
    return new MaxKey();
  }
}

for (const type of [BSONRegExp, Binary, Decimal128, Double, Int32, Long, ObjectId, Timestamp]) {
  refusingMissing(type.name, type);
}
for (const type of [BSONSymbol, Binary, BsonValue, Long, ObjectId, UUID]) {
  refusingMissing(`${type.name}()`, type.prototype);
}

Object.assign(exports, {
  BSONRegExp,
  BSONSymbol,
  Binary,
  BsonValue,
  Code,
  DBRef,
  Decimal128,
  Double,
  Int32,
  Long,
  MaxKey,
  MinKey,
  ObjectId,
  Timestamp,
  UUID,
});
