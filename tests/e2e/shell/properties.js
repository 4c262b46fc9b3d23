// The objects whose properties test_shell_against_mongosh.py compares. Both shells load this file.

function errorOf(work) {
  try {
    work();
  } catch (error) {
    return error;
  }
}

db.properties.drop();
const uuid = UUID("00112233445546778899aabbccddeeff");
const subjects = {
  globalThis, db, rs, sh, EJSON, console, process, assert, fs, require, performance, print, crypto,
  Array, ArrayBuffer, BigInt, Date, Error, JSON, Map, Math, Number, Object, Promise, Reflect, RegExp,
  Set, String, Symbol, Uint8Array, BSONRegExp, BSONSymbol, BinData, Binary, Code, DBRef, Decimal128,
  Double, HexData, ISODate, Int32, Long, MD5, MaxKey, MinKey, NumberDecimal, NumberInt, NumberLong,
  ObjectId, Timestamp, UUID,
  array: [], date: new Date(0), map: new Map(), number: Object(1), regex: /a/, set: new Set(),
  string: Object("a"),
  collection: db.properties,
  cursor: db.properties.find(),
  connection: db.getMongo(),
  session: db.getMongo().startSession(),
  explained: db.properties.explain(),
  bulk: db.properties.initializeOrderedBulkOp(),
  selection: db.properties.initializeOrderedBulkOp().find({}),
  stdout: process.stdout,
  Stats: fs.statSync(__filename),
  insertOne: db.properties.insertOne({ _id: 1, uuid }),
  insertMany: db.properties.insertMany([{ _id: 2 }]),
  updateOne: db.properties.updateOne({ _id: 3 }, { $set: { a: 1 } }, { upsert: true }),
  deleteOne: db.properties.deleteOne({ _id: 3 }),
  bulkWrite: db.properties.bulkWrite([{ insertOne: { document: { _id: 4 } } }]),
  MongoError: errorOf(() => db.properties.insertOne({ _id: 1 })),
  bulkError: errorOf(() => db.properties.insertMany([{ _id: 5 }, { _id: 1 }])),
  commandError: errorOf(() => db.runCommand("nonsense")),
  inputError: errorOf(() => db.properties.deleteMany()),
  bsonError: errorOf(() => ObjectId("x")),
  fileError: errorOf(() => fs.readFileSync("/no/such/file")),
  assertionError: errorOf(() => assert.strictEqual(1, 2)),
  Buffer: BinData(0, "aGk=").buffer,
  "BSONRegExp()": BSONRegExp("a", "i"),
  "BSONSymbol()": BSONSymbol("a"),
  "Binary()": BinData(0, "aGk="),
  "Code()": Code("f"),
  "DBRef()": DBRef("c", 1, "d"),
  "Decimal128()": Decimal128("1.5"),
  "Double()": Double(1),
  "Int32()": Int32(1),
  "Long()": Long("-5000000000"),
  "MaxKey()": MaxKey(),
  "MinKey()": MinKey(),
  "ObjectId()": ObjectId("00112233445566778899aabb"),
  "Timestamp()": Timestamp(5, 6),
  "UUID()": db.properties.findOne({ _id: 1 }).uuid,
};
subjects.WriteError = subjects.bulkError.writeErrors[0];
subjects.BulkWriteResult = subjects.bulkError.result;

// Of these, only the type is compared, because the value depends on the run or on the engine.
const VARYING =
  /^(globalThis|process|performance|session)\.|^Stats\.atime|\.(stack|stackTraceLimit|\$clusterTime|operationTime|byteOffset)$|^(input|bson|assertion)Error\.message|^commandError\.errorResponse/;

function describe(label, name) {
  const subject = subjects[label];
  /(b)(c)/.test("abcd");
  let value = label === "RegExp" ? RegExp[name] : subject[name];
  // What psdb shell lacks looks undefined to a test, and using it must end the script.
  if (typeof value === "undefined" && !Object.is(value, undefined)) value();
  if (label.endsWith("()") && /^(to[A-Z]|get|is[A-OQ-Z]|valueOf|length)/.test(name) && value) {
    if (errorOf(() => (value = subject[name]()))) return ["failure"];
  }
  if (VARYING.test(`${label}.${name}`) || typeof value === "function") return [typeof value];
  return [typeof value, typeof value === "object" ? JSON.parse(JSON.stringify(value)) : String(value)];
}

function namesOf(object) {
  const parent = Object.getPrototypeOf(object);
  return parent ? [...Object.getOwnPropertyNames(object), ...namesOf(parent)] : [];
}

// Run by mongosh. Some of its globals are inherited from Node, and appear in no list of its own.
function describeAll() {
  const ofNode = require("vm").runInThisContext("Object.getOwnPropertyNames(globalThis)");
  const globals = [...ofNode, ...require("module").builtinModules, "module"];
  const INTERNAL = /^(_(?!bsontype)|@|\w+\/|orig[A-Z]|(TypedArray|MongoshAsyncWriterError)$)/;
  const OF_FUNCTIONS = /^(arguments|caller|length|name|prototype)$/;
  const rows = [];
  for (const [label, subject] of Object.entries(subjects)) {
    for (const name of new Set([...namesOf(subject), ...(label === "globalThis" ? globals : [])])) {
      if (INTERNAL.test(name) || (typeof subject === "function" && OF_FUNCTIONS.test(name))) continue;
      let description = ["unreadable"];
      errorOf(() => (description = describe(label, name)));
      if (description[0] !== "undefined") rows.push([label, name, description]);
    }
  }
  return rows;
}
