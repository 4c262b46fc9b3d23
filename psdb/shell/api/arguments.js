// Checks and conversions of the arguments that several methods share.

const { entriesOf } = require("encoder");
const { invalid } = require("errors");
const { refusal, unsupported } = require("refusals");
const { BsonValue, ObjectId } = require("types");

const DIRECTIONS = { 1: 1, asc: 1, ascending: 1, "-1": -1, desc: -1, descending: -1 };
const CONCERN_FIELDS = {
  w: "w",
  j: "j",
  journal: "j",
  wtimeout: "wtimeout",
  wtimeoutMS: "wtimeout",
};

const isDocument = (value) =>
  value instanceof Map ||
  (Object.prototype.toString.call(value) === "[object Object]" && !(value instanceof BsonValue));

// A Set or a Promise would otherwise pass for the empty filter, which matches every document.
// mongosh accepts such objects, so they are refused.
function documentOf(value, meaning, failsInMongosh = Object(value) !== value) {
  if (isDocument(value)) return value;
  throw (failsInMongosh ? invalid : refusal)(`${meaning} must be a document, such as {a: 1}`);
}

// mongosh copies the properties of some arguments, and therefore also accepts a primitive.
const spreadDocumentOf = (value, meaning) => documentOf(value, meaning, value === undefined);

function filterOf(value) {
  const hasOtherType = Array.isArray(value) || value instanceof BsonValue;
  return documentOf(value, "the filter", hasOtherType || Object(value) !== value);
}

const optionalFilter = (value) =>
  value instanceof ObjectId ? { _id: value } : filterOf(value ?? {});

function nameOf(value, meaning) {
  if (typeof value === "string" && value.trim()) return value;
  throw invalid(`the name of ${meaning} must be a nonempty string`);
}

function sortOf(sort, direction = 1) {
  if (typeof sort === "string") sort = [sort, direction];
  if (!Array.isArray(sort)) sort = entriesOf(documentOf(sort, "the sort order"));
  else if (sort.length === 2 && sort[1] in DIRECTIONS) sort = [sort];
  const pairs = sort.map((one) => (typeof one === "string" ? [one, 1] : one));
  return new Map(pairs.map(([path, way]) => [path, DIRECTIONS[String(way).toLowerCase()] ?? way]));
}

const concernOf = (concern) =>
  typeof concern !== "object"
    ? { w: concern }
    : Object.fromEntries(
        Object.entries(concern).map(([name, value]) => [CONCERN_FIELDS[name] ?? name, value]),
      );

// Return options as the fields of a command. The server rejects those that it does not know.
function optionsOf(options) {
  const fields = {};
  for (const [name, value] of entriesOf(spreadDocumentOf(options ?? {}, "the options"))) {
    if (value == null) continue;
    if (name === "writeConcern" || Object.hasOwn(CONCERN_FIELDS, name)) {
      const concern = concernOf(name === "writeConcern" ? value : { [name]: value });
      fields.writeConcern = { ...fields.writeConcern, ...concern };
    } else if (name === "readConcern" && typeof value === "string") {
      fields.readConcern = { level: value };
    } else {
      fields[name] = name === "sort" ? sortOf(value) : value;
    }
  }
  return fields;
}

function refuseOptions(rest) {
  for (const name in rest) throw unsupported(`the option ${name} here`);
}

function verbosityOf(value) {
  return typeof value === "string" ? value : value ? "allPlansExecution" : "queryPlanner";
}

Object.assign(exports, {
  documentOf,
  filterOf,
  nameOf,
  optionalFilter,
  optionsOf,
  refuseOptions,
  sortOf,
  spreadDocumentOf,
  verbosityOf,
});
