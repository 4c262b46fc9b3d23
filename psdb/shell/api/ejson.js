// `EJSON`: Extended JSON, version 2.

const { entriesOf, isInt32, toBsonValue } = require("encoder");
const { namedError } = require("errors");
const types = require("types");

const YEAR_10000 = Date.UTC(10000);
const isInt64 = (n) => Number.isInteger(n) && Math.abs(n) <= 2 ** 63 && !Object.is(n, -0);

function boxed(number) {
  if (isInt32(number)) return new types.Int32(number);
  return isInt64(number) ? types.Long.fromNumber(number) : new types.Double(number);
}

function mapValues(value, convert) {
  if (Array.isArray(value)) return Array.from(value, (one) => convert(one));
  return Object.fromEntries(entriesOf(value).map(([name, one]) => [name, convert(one)]));
}

const WRITERS = {
  BSONRegExp: ({ pattern, options }) => ({ $regularExpression: { pattern, options } }),
  BSONSymbol: ({ value }) => ({ $symbol: value }),
  Binary: ({ buffer, sub_type: subtype }) => ({
    $binary: { base64: buffer.toBase64(), subType: subtype.toString(16).padStart(2, "0") },
  }),
  Code: ({ code, scope }, relaxed) => ({
    $code: code,
    ...(scope && { $scope: serialize(scope, { relaxed }) }),
  }),
  DBRef: (reference, relaxed) => serialize(reference.toJSON(), { relaxed }),
  Decimal128: (decimal) => decimal.toJSON(),
  Double({ value }, relaxed) {
    if (relaxed && isFinite(value)) return value;
    if (Object.is(value, -0)) return { $numberDouble: "-0.0" };
    return { $numberDouble: Number.isInteger(value) ? value.toFixed(1) : String(value) };
  },
  Int32: ({ value }, relaxed) => (relaxed ? value : { $numberInt: String(value) }),
  Long: (long, relaxed) => (relaxed ? long.toNumber() : { $numberLong: String(long) }),
  MaxKey: () => ({ $maxKey: 1 }),
  MinKey: () => ({ $minKey: 1 }),
  ObjectId: (id) => ({ $oid: String(id) }),
  Timestamp: ({ t, i }) => ({ $timestamp: { t, i } }),
};

function serialize(value, { relaxed = true } = {}) {
  value = typeof value === "number" ? boxed(value) : toBsonValue(value);
  if (value instanceof types.BsonValue) return WRITERS[value._bsontype](value, relaxed);
  if (value instanceof Date) {
    const isText = relaxed && value >= 0 && value < YEAR_10000;
    return {
      $date: isText ? value.toISOString().replace(".000", "") : { $numberLong: `${+value}` },
    };
  }
  if (value == null || typeof value !== "object") return value ?? null;
  return mapValues(value, (one) => serialize(one, { relaxed }));
}

// Each function takes the value of its field, and the whole object.
const READERS = {
  $binary({ base64, subType }) {
    const binary = types.Binary.createFromBase64(base64, parseInt(subType, 16));
    return binary.sub_type === 4 ? binary.toUUID() : binary;
  },
  $code: (code, { $scope }) => new types.Code(code, $scope),
  $date: (value) => new Date(typeof value === "string" ? Date.parse(value) : Number(value)),
  $maxKey: () => new types.MaxKey(),
  $minKey: () => new types.MinKey(),
  $numberDecimal: (text) => new types.Decimal128(text),
  $numberDouble: (text) => new types.Double(text),
  $numberInt: (text) => new types.Int32(text),
  $numberLong(text) {
    if (/^[-+]?\d+$/.test(text)) return types.Long.fromString(text);
    throw namedError("BSONError", `$numberLong needs an integer, not "${text}"`);
  },
  $oid: (text) => new types.ObjectId(text),
  $regex: (pattern, object) =>
    typeof pattern === "string" ? new types.BSONRegExp(pattern, object.$options) : object,
  $regularExpression: ({ pattern, options }) => new types.BSONRegExp(pattern, options),
  $symbol: (text) => new types.BSONSymbol(text),
  $timestamp: (parts) => new types.Timestamp(parts),
  $undefined: () => null,
  $uuid: (text) => new types.UUID(text),
};

function parse(text, { relaxed = true } = {}) {
  return JSON.parse(text, (_name, value) => {
    if (typeof value === "number") return relaxed ? value : boxed(value);
    if (value === null || typeof value !== "object") return value;
    const key = Object.keys(value).find((name) => Object.hasOwn(READERS, name));
    if (!key) return types.DBRef.orDocument(value);
    const result = READERS[key](value[key], value);
    return relaxed && /^\$number(Double|Int|Long)/.test(key) ? (result.value ?? +result) : result;
  });
}

// The options may follow the value, the replacer or the indentation.
function stringify(value, ...rest) {
  const at = rest.findIndex((one) => one?.constructor === Object);
  return JSON.stringify(serialize(value, rest[at]), ...(at < 0 ? rest : rest.slice(0, at)));
}

const deserialize = (value, options) => parse(JSON.stringify(value), options);

Object.assign(exports, { deserialize, parse, serialize, stringify });
