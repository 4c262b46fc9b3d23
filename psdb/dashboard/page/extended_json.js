// A parser of Extended JSON. Documents become Maps, because a JavaScript object would reorder
// field names such as "2026". Arrays stay arrays, and all other values become Scalars.

/** A value with its BSON type, its CSS class, its mongosh notation and its Extended JSON. */
export class Scalar {
  constructor(type, style, text, json = text) {
    Object.assign(this, {type, style, text, json});
  }
}

/** The name under which a shortened document states how many fields it omits. */
export const REST_FIELD = "$psdbRest";

const quote = JSON.stringify;

function date(inner) {
  const time = new Date(typeof inner === "string" ? inner : Number(inner.$numberLong));
  if (!(time.getUTCFullYear() >= 1 && time.getUTCFullYear() <= 9999)) return ["date", "date", quote({$date: inner})];
  const text = time.toISOString().replace(".000Z", "Z");
  return ["date", "date", `ISODate("${text}")`, quote({$date: text})];
}

function binary({base64, subType}) {
  const hex = subType === "04" && Array.from(atob(base64), (item) => item.charCodeAt(0).toString(16).padStart(2, "0")).join("");
  if (hex?.length !== 32) return ["binData", "id", `BinData(${parseInt(subType, 16)}, "${base64}")`];
  return ["binData", "id", `UUID("${hex.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-")}")`];
}

/** A literal cannot be empty, or hold a slash or a control character as it is. */
function regex({pattern, options}) {
  const isLiteral = /^[^*/\p{C}\p{Zl}\p{Zp}][^/\p{C}\p{Zl}\p{Zp}]*$/u.test(pattern) && !/\\$|\[[^\]]*$/.test(pattern);
  return ["regex", "id", isLiteral ? `/${pattern}/${options}` : `RegExp(${quote(pattern)}, ${quote(options)})`];
}

function code(text, {$scope}) {
  if (!$scope) return ["javascript", "id", `Code(${quote(text)})`];
  return ["javascriptWithScope", "id", `Code(${quote(text)}, ${inline(convert($scope))})`];
}

function shortened({start, rest}) {
  const {type = "omitted", style = "nothing", text = ""} = start === undefined ? {} : convert(start);
  return [type, style, `${text}… (${rest})`, `${text}… (${rest})`];
}

// Each returns the arguments of a Scalar. The JSON defaults to the wrapper itself.
const WRAPPERS = new Map(Object.entries({
  $binary: binary,
  $code: code,
  $date: date,
  $dbPointer: (pointer) => ["dbPointer", "id", quote({$dbPointer: pointer})], // mongosh has no notation for it
  $maxKey: () => ["maxKey", "word", "MaxKey()"],
  $minKey: () => ["minKey", "word", "MinKey()"],
  $numberDecimal: (text) => ["decimal", "number", `Decimal128("${text}")`],
  $numberDouble: (text) => ["double", "number", text, Number.isFinite(Number(text)) ? text : undefined],
  $numberInt: (text) => ["int", "number", text, text],
  $numberLong: (text) => ["long", "number", `Long("${text}")`],
  $oid: (hex) => ["objectId", "id", `ObjectId("${hex}")`],
  $psdbShortened: shortened,
  $regularExpression: regex,
  $symbol: (name) => ["symbol", "text", `BSONSymbol(${quote(name)})`],
  $timestamp: ({t, i}) => ["timestamp", "date", `Timestamp(${t}, ${i})`],
  $undefined: () => ["undefined", "nothing", "undefined"],
}));

function unwrap(entries) {
  const [[name] = [], second] = entries;
  if (!WRAPPERS.has(name) || (second && second[0] !== "$scope")) return null;
  const wrapper = Object.fromEntries(entries);
  try {
    const [type, style, text, json = quote(wrapper)] = WRAPPERS.get(name)(wrapper[name], wrapper);
    return typeof text === "string" ? new Scalar(type, style, text, json) : null;
  } catch {
    return null; // a stored document whose field only has the name of a wrapper
  }
}

function convert(value) {
  if (value === null) return new Scalar("null", "nothing", "null");
  if (typeof value === "string") return new Scalar("string", "text", quote(value));
  if (typeof value === "boolean") return new Scalar("bool", "word", String(value));
  if (typeof value === "number") return new Scalar("number", "number", String(value));
  if (Array.isArray(value)) return value.map(convert);
  const entries = Object.entries(value).map(([name, item]) => [name.replace(/^#/, ""), item]);
  return unwrap(entries) || new Map(entries.map(([name, item]) => [name, convert(item)]));
}

export function parseExtendedJson(text) {
  // A prefix on numeric names preserves their order. Names that begin with the prefix get one too.
  const prefixed = text.replace(/"(?:[^"\\]|\\.)*"(\s*:)?/g, (token, colon) => (colon && /^"[\d#]/.test(token) ? `"#${token.slice(1)}` : token));
  return convert(JSON.parse(prefixed));
}

export function typeOf(value) {
  if (value instanceof Scalar) return value.type;
  return Array.isArray(value) ? "array" : "object";
}

export const fieldName = (name) => (/^[$A-Za-z_][\w$]*$/.test(name) ? name : quote(name));

/** Returns a value in mongosh notation, on one line. */
export function inline(value) {
  if (value instanceof Scalar) return value.text;
  const items = Array.isArray(value) ? value.map(inline) : Array.from(value, ([name, item]) => (name === REST_FIELD ? "" : `${fieldName(name)}: `) + inline(item));
  const [start, end] = Array.isArray(value) ? "[]" : "{}";
  return items.length ? `${start} ${items.join(", ")} ${end}` : start + end;
}
