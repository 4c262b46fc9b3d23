// The globals available to user scripts, and the dispatcher that runs them.
//
// This file evaluates to a function from JSON text to JSON text. The request is
//   {k: kind, f: source, g: stored functions, s: scope, a: [[this, arguments], ...]}
// and the reply is {r: [result, ...]} or {e: message, c: code, n: calls completed before the error}.
// The kind determines each call's result: "where" (a boolean), "fn" (the return value), "map" (the
// list of emitted [key, value] pairs), "fold" (the state after one call for each list in the second
// argument) or "compile" (only checks the syntax). A reply that took long may have fewer results
// than there were calls, so that the time limit of a request is nearly that of one call.
//
// Values are plain JSON where possible, and {$: kind, ...} otherwise. An integer in a request is an
// int32; a plain number in a reply is a double. An object from a request remembers which of its
// fields were int32, and they keep that type if the script leaves them unchanged. The elements of
// an array do not, as in MongoDB.
(function () {
  "use strict";
  const global = globalThis;
  const sleepFor = global.__sleep, md5Of = global.__md5, decimalOf = global.__decimal;
  delete global.__sleep;
  delete global.__md5;
  delete global.__decimal;
  const DEPTH_MAX = 150;
  const REQUEST_MS = 100;
  const { parse, stringify } = JSON;
  const { now } = Date;
  const { isInteger, isFinite } = Number;
  const isArray = Array.isArray;
  const isString = (value) => typeof value === "string";
  const hasOwn = Object.prototype.hasOwnProperty;
  const ints = new WeakMap();
  const ordered = new WeakSet();
  // Adds a property that `Object.keys` and `for ... in` omit.
  const extend = (object, name, value) =>
    Object.defineProperty(object, name, { value, writable: true, configurable: true });
  const define = (name, value) => extend(global, name, value);

  // The built-in functions fail with MongoDB's codes. A script cannot choose the code of an error.
  const BAD_VALUE = 2, INVALID_UUID = 207, INVALID_OBJECT_ID = 10448, TOO_DEEP = 17279;
  const errorCodes = new WeakMap();
  const codeOf = errorCodes.get.bind(errorCodes), setCode = errorCodes.set.bind(errorCodes);

  function fail(message, code = BAD_VALUE) {
    const error = new Error(message);
    setCode(error, code);
    throw error;
  }

  // ---- BSON types

  function hex(bytes) {
    let text = "";
    for (const byte of bytes) text += byte.toString(16).padStart(2, "0");
    return text;
  }

  const LETTERS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

  function fromBase64(text) {
    const bytes = [];
    let bits = 0, count = 0;
    for (const letter of text) {
      if (letter === "=") break;
      const at = LETTERS.indexOf(letter);
      if (at < 0) throw new Error("invalid base64");
      bits = ((bits << 6) | at) & 0xffffff;
      count += 6;
      if (count >= 8) { count -= 8; bytes.push((bits >> count) & 255); }
    }
    return bytes;
  }

  function toBase64(bytes) {
    let text = "";
    for (let at = 0; at < bytes.length; at += 3) {
      const left = bytes.length - at;
      const word = (bytes[at] << 16) | ((left > 1 ? bytes[at + 1] : 0) << 8)
        | (left > 2 ? bytes[at + 2] : 0);
      text += LETTERS[word >> 18] + LETTERS[(word >> 12) & 63]
        + (left > 1 ? LETTERS[(word >> 6) & 63] : "=") + (left > 2 ? LETTERS[word & 63] : "=");
    }
    return text;
  }

  function fromHex(text) {
    if (!isString(text) || !/^([0-9a-fA-F]{2})*$/.test(text)) fail("invalid hex string");
    const bytes = [];
    for (let at = 0; at < text.length; at += 2) bytes.push(parseInt(text.slice(at, at + 2), 16));
    return bytes;
  }

  let counter = Math.floor(Math.random() * 0x1000000);

  function ObjectId(text) {
    if (!(this instanceof ObjectId)) return new ObjectId(text);
    if (text === undefined) {
      counter = (counter + 1) & 0xffffff;
      text = Math.floor(Date.now() / 1000).toString(16).padStart(8, "0")
        + Math.floor(Math.random() * 0x10000000000).toString(16).padStart(10, "0")
        + counter.toString(16).padStart(6, "0");
    } else if (text instanceof ObjectId) {
      text = text.str;
    }
    if (typeof text !== "string" || !/^[0-9a-fA-F]{24}$/.test(text))
      fail("invalid object id: length", INVALID_OBJECT_ID);
    extend(this, "str", text.toLowerCase());
  }
  ObjectId.prototype.toString = function () { return 'ObjectId("' + this.str + '")'; };
  ObjectId.prototype.valueOf = function () { return this.str; };
  ObjectId.prototype.toHexString = function () { return this.str; };
  ObjectId.prototype.equals = function (other) { return String(other) === String(this); };
  ObjectId.prototype.getTimestamp = function () {
    return new Date(parseInt(this.str.slice(0, 8), 16) * 1000);
  };

  function NumberLong(value) {
    if (!(this instanceof NumberLong)) return new NumberLong(value);
    let exact;
    if (value === undefined) exact = 0n;
    else if (value instanceof NumberLong) exact = value.exact;
    else if (typeof value === "bigint") exact = value;
    else if (typeof value === "number") {
      if (!isInteger(value)) value = Math.trunc(value) || 0;
      exact = BigInt(value);
    } else {
      if (!/^[-+]?\d+$/.test(String(value)))
        throw new Error("could not convert \"" + value + "\" to NumberLong");
      exact = BigInt(String(value).replace(/^\+/, ""));
    }
    if (BigInt.asIntN(64, exact) !== exact)
      throw new Error("number out of range of a NumberLong");
    Object.defineProperty(this, "exact", { value: exact });
    extend(this, "floatApprox", Number(exact));
    if (!Number.isSafeInteger(this.floatApprox)) {
      extend(this, "top", Number(exact >> 32n));
      extend(this, "bottom", Number(BigInt.asUintN(32, exact)));
    }
  }
  NumberLong.prototype.toNumber = NumberLong.prototype.valueOf = function () {
    return Number(this.exact);
  };
  NumberLong.prototype.toString = function () {
    return Number.isSafeInteger(Number(this.exact))
      ? "NumberLong(" + this.exact + ")" : 'NumberLong("' + this.exact + '")';
  };
  NumberLong.prototype.exactValueString = function () { return String(this.exact); };
  NumberLong.prototype.compare = function (other) {
    const that = NumberLong(other).exact;
    return this.exact < that ? -1 : this.exact > that ? 1 : 0;
  };

  function NumberInt(value) {
    if (!(this instanceof NumberInt)) return new NumberInt(value);
    Object.defineProperty(this, "exact", { value: value === undefined ? 0 : Number(value) | 0 });
  }
  NumberInt.prototype.toNumber = NumberInt.prototype.valueOf = function () { return this.exact; };
  NumberInt.prototype.toString = function () { return "NumberInt(" + this.exact + ")"; };

  function NumberDecimal(value) {
    if (!(this instanceof NumberDecimal)) return new NumberDecimal(value);
    if (value instanceof NumberInt) value = String(value.exact);
    if (Object.is(value, -0)) value = "-0";
    if (typeof value === "number" && value !== 0) value = value.toPrecision(15);
    Object.defineProperty(this, "exact", { value: value === undefined ? "0" : String(
      value instanceof NumberDecimal || value instanceof NumberLong ? value.exact : value) });
    if (!/^[-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d+)?$|^[-+]?inf(inity)?$|^nan$/i.test(this.exact))
      throw new Error("Input is not a valid Decimal128 value.");
  }
  NumberDecimal.prototype.toString = function () {
    return 'NumberDecimal("' + decimalOf(this.exact) + '")';
  };

  function Timestamp(...parts) {
    if (!(this instanceof Timestamp)) return new Timestamp(...parts);
    if (parts.length !== 0 && parts.length !== 2) fail("Timestamp needs 0 or 2 arguments");
    if (!parts.every((part) => typeof part === "number" && part >= 0 && part <= 0xffffffff))
      fail("Each part of a Timestamp must be a number from 0 to 4294967295");
    [this.t = 0, this.i = 0] = parts;
  }
  Timestamp.prototype.getTime = function () { return this.t; };
  Timestamp.prototype.getInc = function () { return this.i; };
  Timestamp.prototype.toString = function () {
    return "Timestamp(" + this.t + ", " + this.i + ")";
  };

  function BinData(subtype, text) {
    if (!(this instanceof BinData)) return new BinData(...arguments);
    if (arguments.length !== 2) fail("BinData needs 2 arguments");
    if (!(typeof subtype === "number" && subtype >= 0 && subtype <= 255))
      fail("BinData subtype must be a Number between 0 and 255 inclusive");
    if (!isString(text)) fail("BinData data must be a String");
    const bytes = fromBase64(text);
    Object.defineProperty(this, "bytes", { value: bytes });
    extend(this, "type", subtype);
    extend(this, "len", bytes.length);
  }
  BinData.prototype.length = function () { return this.len; };
  BinData.prototype.subtype = function () { return this.type; };
  BinData.prototype.base64 = function () { return toBase64(this.bytes); };
  BinData.prototype.hex = function () { return hex(this.bytes); };
  BinData.prototype.toString = function () {
    if (this.type === 4 && this.len === 16) {
      const text = hex(this.bytes);
      return 'UUID("' + [text.slice(0, 8), text.slice(8, 12), text.slice(12, 16),
        text.slice(16, 20), text.slice(20)].join("-") + '")';
    }
    return "BinData(" + this.type + ',"' + toBase64(this.bytes) + '")';
  };

  function HexData(subtype, text) {
    if (arguments.length !== 2) fail("HexData needs 2 arguments");
    return new BinData(subtype, toBase64(fromHex(text)));
  }

  function MD5(text) {
    if (arguments.length !== 1 || text?.length !== 32) fail("MD5 string must have 32 characters");
    return HexData(5, text);
  }

  function UUID(text) {
    if (arguments.length > 1) fail("UUID needs 0 or 1 arguments");
    if (arguments.length === 0) {
      const bytes = Array.from({ length: 16 }, () => Math.floor(Math.random() * 256));
      bytes[6] = (bytes[6] & 15) | 64;
      bytes[8] = (bytes[8] & 63) | 128;
      return HexData(4, hex(bytes));
    }
    if (!/^[0-9a-f]{8}(-?)([0-9a-f]{4}\1){3}[0-9a-f]{12}$/i.test(text))
      fail("Invalid UUID string: " + text, INVALID_UUID);
    return HexData(String(text).includes("-") ? 4 : 3, String(text).replace(/-/g, ""));
  }

  function DBRef(collection, id, database) {
    if (!(this instanceof DBRef)) return new DBRef(...arguments);
    if (arguments.length !== 2 && arguments.length !== 3) fail("DBRef needs 2 or 3 arguments");
    if (!isString(collection)) fail("DBRef 1st parameter must be a string");
    if (arguments.length === 3 && !isString(database)) fail("DBRef 3rd parameter must be a string");
    this.$ref = collection;
    this.$id = id;
    if (database !== undefined) this.$db = database;
  }
  DBRef.prototype.getCollection = DBRef.prototype.getRef = function () { return this.$ref; };
  DBRef.prototype.getId = function () { return this.$id; };
  DBRef.prototype.getDb = function () { return this.$db; };
  DBRef.prototype.toString = DBRef.prototype.tojson = function () {
    const parts = [this.$ref, this.$id, ...(this.$db ? [this.$db] : [])];
    return "DBRef(" + parts.map(oneLine).join(", ") + ")";
  };

  function DBPointer(collection, id) {
    if (!(this instanceof DBPointer)) return new DBPointer(...arguments);
    if (arguments.length !== 2) fail("DBPointer needs 2 arguments");
    if (!isString(collection)) fail("DBPointer 1st parameter must be a string");
    if (!(id instanceof ObjectId)) fail("DBPointer 2nd parameter must be an ObjectId");
    this.ns = collection;
    this.id = id;
  }

  function Bound(name, key) {
    const type = function () {
      return this instanceof type ? this : instance;
    };
    type.prototype.toString = () => "[object " + name + "]";
    type.prototype.tojson = () => '{ "' + key + '" : 1 }';
    extend(type.prototype, "toJSON", () => ({ [key]: 1 }));
    const instance = new type();
    return [type, instance];
  }
  const [MinKeyType, minKey] = Bound("MinKey", "$minKey");
  const [MaxKeyType, maxKey] = Bound("MaxKey", "$maxKey");

  // `JSON.stringify` gives the legacy form of Extended JSON.
  for (const [type, convert] of [
    [BinData, (v) => ({ $binary: v.base64(), $type: String(v.type).padStart(2, "0") })],
    [NumberDecimal, (v) => ({ $numberDecimal: decimalOf(v.exact) })],
    [NumberInt, (v) => v.exact],
    [NumberLong, (v) => ({ $numberLong: String(v.exact) })],
    [ObjectId, (v) => ({ $oid: v.str })],
    [RegExp, (v) => ({ $regex: v.source, $options: v.flags })],
    [Timestamp, (v) => ({ $timestamp: { t: v.t, i: v.i } })],
  ]) extend(type.prototype, "toJSON", function () { return convert(this); });

  function ISODate(text) {
    if (text === undefined) return new Date();
    const found = /^(\d{4})-?(\d\d)-?(\d\d)(?:[T ](\d\d)(?::?(\d\d)(?::?(\d\d)(?:\.(\d+))?)?)?(Z|[-+]\d\d(?::?\d\d)?)?)?$/
      .exec(String(text));
    if (found === null) throw new Error("invalid ISO date: " + text);
    const [, year, month, day, hour, minute, second, fraction, zone] = found;
    let at = Date.UTC(+year, +month - 1, +day, +(hour || 0), +(minute || 0), +(second || 0),
      fraction ? Math.round(Number("0." + fraction) * 1000) : 0);
    if (+year < 100) { const date = new Date(at); date.setUTCFullYear(+year); at = +date; }
    if (zone && zone !== "Z") {
      const minutes = +zone.slice(1, 3) * 60 + +(zone.replace(":", "").slice(3, 5) || 0);
      at -= (zone[0] === "-" ? -1 : 1) * minutes * 60000;
    }
    return new Date(at);
  }

  // ---- Built-in functions

  function tojson(value, indent, nolint, depth) {
    if (depth > DEPTH_MAX) throw new Error("tojson: object is nested too deep");
    if (value === null) return "null";
    switch (typeof value) {
      case "undefined": return "undefined";
      case "string": return stringify(value);
      case "number": case "boolean": case "bigint": return String(value);
      case "function": return String(value);
      case "symbol": return String(value);
    }
    if (value instanceof Date) return "ISODate(" + stringify(value).replace(".000Z", "Z") + ")";
    if (value instanceof MinKeyType || value instanceof MaxKeyType) return value.tojson();
    if (value instanceof RegExp) return String(value);
    if (isArray(value)) {
      return value.length === 0 ? "[ ]"
        : "[ " + value.map((one) => tojson(one, "", true, (depth || 0) + 1)).join(", ") + " ]";
    }
    for (const type of [ObjectId, NumberLong, NumberInt, NumberDecimal, Timestamp, BinData, DBRef])
      if (value instanceof type) return value.toString();
    const fields = Object.keys(value).map(
      (name) => stringify(name) + " : " + tojson(value[name], "", true, (depth || 0) + 1));
    return fields.length === 0 ? "{ }" : "{ " + fields.join(", ") + " }";
  }
  const oneLine = (value) => tojson(value, "", true);

  function doassert(message) {
    throw new Error(typeof message === "function" ? message() : String(message));
  }
  function assert(condition, message) {
    if (!condition) doassert("assert failed" + (message === undefined ? "" : " : " + message));
  }
  const areEqual = (a, b) => a == b || tojson(a) === tojson(b);
  for (const [name, holds] of Object.entries({
    eq: areEqual, neq: (a, b) => !areEqual(a, b),
    lt: (a, b) => a < b, lte: (a, b) => a <= b, gt: (a, b) => a > b, gte: (a, b) => a >= b,
  })) assert[name] = (a, b, message) => assert(holds(a, b), message);
  assert.isnull = (value, message) => assert(value == null, message);
  assert.doesNotThrow = (run, args = []) => run(...args);
  assert.throws = (run, args = [], message) => {
    try { run(...args); } catch (error) { return error; }
    assert(false, message);
  };
  const quiet = () => undefined;
  const isObject = (value) => value !== null && typeof value === "object";

  for (const [name, value] of Object.entries({
    ObjectId, ObjectID: ObjectId, NumberLong, NumberInt, NumberDecimal, Timestamp, BinData, UUID,
    DBRef, DBPointer, ISODate, tojson, tojsononeline: oneLine, tojsonObject: tojson, doassert,
    assert, isObject, MinKey: minKey, MaxKey: maxKey, print: quiet, printjson: quiet,
    printjsononeline: quiet, gc: quiet, sleep: (ms) => { sleepFor(Number(ms) || 0); },
    HexData, MD5, isString, hex_md5: (text) => md5Of(String(text)), version: () => "8.3.0",
    isNumber: (value) => typeof value === "number" || value instanceof NumberLong,
  })) define(name, value);

  extend(Array, "contains", (array, value) => array.some((one) => one == value));
  extend(Array, "unique", (array) => [...new Set(array)]);
  extend(Array, "sum", (array) => array.length === 0 ? null : array.reduce((a, b) => a + b));
  extend(Array, "avg", (array) =>
    array.length === 0 ? null : array.reduce((a, b) => a + b) / array.length);
  extend(Array, "tojson", (array) => tojson(array));
  extend(Array, "stdDev", (array) => {
    const mean = Array.avg(array);
    return Math.sqrt(Array.avg(array.map((one) => (one - mean) ** 2)));
  });
  extend(Object, "keySet", Object.keys);
  extend(Object, "extend", (target, source, deep) => {
    for (const [name, value] of Object.entries(source ?? {})) {
      const isCopied = deep && isObject(value) && leaf(value) === undefined;
      target[name] = isCopied ? Object.extend(isArray(value) ? [] : {}, value, true) : value;
    }
    return target;
  });
  extend(Object, "merge", (a, b, deep) => Object.extend(Object.extend({}, a, deep), b, deep));
  extend(Object, "bsonsize", (value) => {
    if (typeof value !== "object") fail("argument to bsonsize has to be an object");
    return sizeOf(flatten(value, undefined, "", 2)); // MongoDB allows two levels fewer here
  });
  extend(Date.prototype, "tojson", function () { return tojson(this); });

  // QuickJS lacks the static properties of RegExp that describe the last match. `test`, `match`,
  // `replace` and `split` all call `exec`. Replacing it slows them down, so that is done only for a
  // script that may read those properties.
  const READS_LAST_MATCH = /RegExp\s*(\[|\.\s*(\$|input|last|left|right))/;
  const nativeExec = RegExp.prototype.exec;
  let lastMatch = Object.assign([""], { input: "", index: 0 });

  function recordingExec(text) {
    const found = nativeExec.call(this, text);
    if (found !== null) lastMatch = Object.assign([...found], { input: found.input, index: found.index });
    return found;
  }

  const MATCH_PROPERTIES = [
    [["input", "$_"], () => lastMatch.input],
    [["lastMatch", "$&"], () => lastMatch[0]],
    [["lastParen", "$+"], () => (lastMatch.length > 1 && lastMatch[lastMatch.length - 1]) || ""],
    [["leftContext", "$`"], () => lastMatch.input.slice(0, lastMatch.index)],
    [["rightContext", "$'"], () => lastMatch.input.slice(lastMatch.index + lastMatch[0].length)],
    ...[1, 2, 3, 4, 5, 6, 7, 8, 9].map((n) => [["$" + n], () => lastMatch[n] || ""]),
  ];
  for (const [names, get] of MATCH_PROPERTIES)
    for (const name of names) Object.defineProperty(RegExp, name, { get, configurable: true });

  // ---- Decoding request values

  const IN = {
    b: (v) => new BinData(v.s, v.v),
    c: (v) => toFunction(v.v),
    d: (v) => Number(v.v),
    l: (v) => new NumberLong(v.v),
    m: (v) => {
      const isReference = v.k[0] === "$ref" && v.k[1] === "$id" && isString(v.v[0]);
      const object = isReference ? Object.create(DBRef.prototype) : {};
      v.k.forEach((name, at) => Object.defineProperty(object, name, {
        value: v.v[at], writable: true, enumerable: true, configurable: true }));
      return reviveFields(inOrder(object, v.k));
    },
    n: (v) => new NumberDecimal(v.v),
    o: (v) => new ObjectId(v.v),
    p: (v) => new DBPointer(v.c, new ObjectId(v.v)),
    r: (v) => { try { return new RegExp(v.v, v.o); } catch { return new RegExp(v.v); } },
    s: (v) => new Timestamp(v.t, v.i),
    t: (v) => new Date(v.v),
    u: () => undefined,
    x: (v) => v.v < 0 ? minKey : maxKey,
  };

  // JavaScript lists the names that are integers first, but MongoDB keeps a document's order. Objects
  // that are in JavaScript's order stay plain, so those that a script has built never change theirs.
  function inOrder(object, names) {
    if (Object.keys(object).every((name, at) => name === names[at])) return object;
    const stored = new Set(names);
    const proxy = new Proxy(object, {
      ownKeys: () => [...names.filter((name) => hasOwn.call(object, name)),
        ...Reflect.ownKeys(object).filter((name) => !stored.has(name))],
    });
    ordered.add(proxy);
    return proxy;
  }

  function revive(value) {
    if (value === null || typeof value !== "object") return value;
    if (isArray(value)) {
      for (let at = 0; at < value.length; at++) {
        const one = value[at];
        if (one !== null && typeof one === "object") value[at] = revive(one);
      }
      return value;
    }
    return hasOwn.call(value, "$") ? IN[value.$](value) : reviveFields(value);
  }

  function reviveFields(value) {
    let found;
    for (const name in value) {
      const one = value[name];
      if (typeof one === "number") {
        if (isInteger(one)) (found ||= new Set()).add(name);
      } else if (one !== null && typeof one === "object") value[name] = revive(one);
    }
    if (found) ints.set(value, found);
    return value;
  }

  // ---- Encoding reply values

  function flatten(value, known, name, depth) {
    switch (typeof value) {
      case "string": case "boolean": return value;
      case "number":
        if (known !== undefined && known.has(name) && isInteger(value)
            && value >= -2147483648 && value <= 2147483647) return { $: "i", v: value };
        return isFinite(value) && !Object.is(value, -0) ? value
          : { $: "d", v: Object.is(value, -0) ? "-0.0" : String(value) };
      case "undefined": case "symbol": return { $: "u" };
      case "bigint": return { $: "l", v: String(BigInt.asIntN(64, value)) };
      case "function": return { $: "c", v: String(value) };
    }
    if (value === null) return null;
    if (depth > DEPTH_MAX)
      fail("exceeded depth limit of " + DEPTH_MAX
        + " when converting js object to BSON. Do you have a cycle?", TOO_DEEP);
    if (isArray(value)) {
      const out = [];
      for (let at = 0; at < value.length; at++)
        out.push(flatten(value[at], undefined, "", depth + 1));
      return out;
    }
    const special = leaf(value);
    if (special !== undefined) return special;
    const inner = ints.get(value);
    const names = Object.keys(value);
    if (!names.includes("$") && !names.includes("__proto__") && !ordered.has(value)) {
      const out = {};
      for (const key of names) out[key] = flatten(value[key], inner, key, depth + 1);
      return out;
    }
    return { $: "m", k: names, v: names.map((key) => flatten(value[key], inner, key, depth + 1)) };
  }

  function leaf(value) {
    if (value instanceof Date) return { $: "t", v: String(value.getTime()) };
    if (value instanceof ObjectId) return { $: "o", v: value.str };
    if (value instanceof NumberLong) return { $: "l", v: String(value.exact) };
    if (value instanceof NumberInt) return { $: "i", v: value.exact };
    if (value instanceof NumberDecimal) return { $: "n", v: value.exact };
    if (value instanceof BinData) return { $: "b", s: value.type, v: toBase64(value.bytes) };
    if (value instanceof RegExp) {
      let flags = "";
      for (const letter of value.flags) if ("imsux".includes(letter)) flags += letter;
      return { $: "r", v: value.source === "(?:)" ? "" : value.source, o: flags };
    }
    if (value instanceof Timestamp) return { $: "s", t: value.t, i: value.i };
    if (value instanceof MinKeyType) return { $: "x", v: -1 };
    if (value instanceof MaxKeyType) return { $: "x", v: 1 };
    if (value instanceof DBPointer) return { $: "p", c: value.ns, v: value.id.str };
    if (value instanceof Number || value instanceof String || value instanceof Boolean)
      return flatten(value.valueOf(), undefined, "", 0);
    return undefined;
  }

  // Returns the size in BSON of a result of `flatten`.
  function sizeOf(value) {
    const textSize = (text) => unescape(encodeURIComponent(text)).length + 1;
    const objectSize = (names, values) =>
      names.reduce((size, name, at) => size + 1 + textSize(name) + sizeOf(values[at]), 5);
    switch (isObject(value) ? value.$ : typeof value) {
      case undefined: return objectSize(Object.keys(value), Object.values(value));
      case "m": return objectSize(value.k, value.v);
      case "string": return 4 + textSize(value);
      case "b": return 5 + fromBase64(value.v).length;
      case "c": return sizeOf(value.v);
      case "p": return sizeOf(value.c) + 12;
      case "r": return textSize(value.v) + textSize(value.o);
      case "object": case "u": case "x": return 0;
      case "boolean": return 1;
      case "i": return 4;
      case "o": return 12;
      case "n": return 16;
      default: return 8;
    }
  }

  // ---- Execution

  const evaluate = global.eval, MakeFunction = Function;
  const compiled = new Map();

  function toFunction(source) {
    if (READS_LAST_MATCH.test(source)) extend(RegExp.prototype, "exec", recordingExec);
    let text = source.trim();
    for (;;) {
      const bare = text.replace(/^(\/\/[^\n]*(\n|$)|\/\*[^]*?\*\/|\s+)/, "");
      if (bare === text) break;
      text = bare;
    }
    text = text.replace(/[;\s]+$/, "");
    if (/^(async\s+)?function\b|^(async\s*)?(\([^]*?\)|[A-Za-z_$][\w$]*)\s*=>/.test(text)) {
      let made;
      try { made = evaluate("(" + text + "\n)"); } catch (error) {
        if (!(error instanceof SyntaxError)) throw error;
      }
      if (typeof made === "function") return made;
    }
    try {
      return MakeFunction("return (" + text + "\n);");
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
    }
    return withLastValue(text) || MakeFunction(source);
  }

  // Code without a `return` statement evaluates to its last expression.
  function withLastValue(text) {
    if (!isScript(text)) return undefined;
    for (let at = text.length - 1; at > 0; at--) {
      if (text[at] !== ";" && text[at] !== "\n") continue;
      const last = text.slice(at + 1);
      const made = madeOf("return (" + last + "\n);")
        && madeOf(text.slice(0, at) + "\n; return (" + last + "\n);");
      if (made) return made;
    }
    return undefined;
  }

  function madeOf(body) {
    try { return MakeFunction(body); } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
      return undefined;
    }
  }

  // Outside a function, `return` is a syntax error. The block is parsed but never run.
  function isScript(text) {
    try { evaluate("throw 0; {\n" + text + "\n}"); } catch (error) { return error === 0; }
  }

  // A stored function is compiled at its first use, so that a library costs other scripts little.
  // As in MongoDB, one that does not compile is undefined, and none replaces `emit`.
  function defineStored([name, value]) {
    const set = (replacement) => define(name, replacement);
    const get = () => {
      try { set(revive(value)); } catch { set(undefined); }
      return global[name];
    };
    if (name !== "emit") Reflect.defineProperty(global, name, { get, set, configurable: true });
  }

  function prepare(source, stored, scope) {
    let made = compiled.get(source);
    if (made === undefined) {
      if (scope) {
        const values = revive(scope);
        for (const name of Object.keys(values)) define(name, values[name]);
      }
      if (stored && (scope || compiled.size === 0)) stored.forEach(defineStored); // they override the scope
      made = toFunction(source);
      compiled.set(source, made);
    }
    return made;
  }

  let emitted = null;
  define("emit", function (key, value) {
    if (arguments.length !== 2) throw new Error("emit takes 2 args");
    if (emitted === null) throw new Error("emit is not defined here");
    emitted.push([flatten(key === undefined ? null : key, undefined, "", 0),
      flatten(value, undefined, "", 0)]);
  });

  const RUN = {
    where: (run, self, args) => {
      define("obj", self);
      return Boolean(run.apply(self, args));
    },
    fn: (run, self, args) =>
      flatten(run.apply(self === null ? undefined : self, args), undefined, "", 0),
    fold: (run, self, [state, calls]) => {
      for (const args of calls) state = run(state, ...args);
      return flatten(state, undefined, "", 0);
    },
    map: (run, self, args) => {
      emitted = [];
      try { run.apply(self, args); return emitted; } finally { emitted = null; }
    },
  };

  function describe(error) {
    if (!(error instanceof Error)) return "uncaught exception: " + tojson(error);
    // The frames of the script precede the dispatcher's last `apply`.
    const frames = String(error.stack).replace(/\s+at apply \(native\)(?![^]*at apply )[^]*/, "");
    const trace = [...frames.matchAll(/at (?:<?anonymous>?|(\S+)) \(.*?(:\d+:\d+)\)/g)]
      .map(([, name = "", place]) => name + "@" + place + "\n");
    return error.name + ": " + error.message + " :\n" + (trace.join("") || "@\n");
  }

  return function dispatch(text) {
    const results = [];
    try {
      const asked = parse(text);
      const run = prepare(asked.f, asked.g, asked.s);
      const end = now() + REQUEST_MS;
      for (const [self, args] of asked.k === "compile" ? [] : asked.a) {
        results.push(RUN[asked.k](run, revive(self), revive(args)));
        if (now() > end) break;
      }
      return stringify({ r: results });
    } catch (error) {
      return stringify({ e: describe(error), c: codeOf(error), n: results.length });
    }
  };
})()
