// The subset of the mongosh API that init scripts commonly use. BSON values are represented by
// their Extended JSON objects.
"use strict";
(function (global) {
  const { __command: command, __print: print, __db, __environment } = global;
  for (const name of ["__command", "__print", "__db", "__environment"]) delete global[name];

  function toExtended(value) {
    if (value === null || typeof value !== "object") {
      return typeof value === "bigint" ? { $numberLong: String(value) } : value;
    }
    if (value instanceof Date) return { $date: { $numberLong: String(value.getTime()) } };
    if (value instanceof RegExp) {
      return { $regularExpression: { pattern: value.source, options: value.flags } };
    }
    if (Array.isArray(value)) return value.map((one) => toExtended(one === undefined ? null : one));
    const fields = Object.entries(value).filter(([, one]) => one !== undefined);
    return Object.fromEntries(fields.map(([name, one]) => [name, toExtended(one)]));
  }

  function fromExtended(value) {
    if (value === null || typeof value !== "object") return value;
    if (Array.isArray(value)) return value.map(fromExtended);
    if ("$date" in value) return new Date(value.$date.$numberLong ? +value.$date.$numberLong : value.$date);
    return Object.fromEntries(Object.entries(value).map(([name, one]) => [name, fromExtended(one)]));
  }

  function run(db, request) {
    const reply = fromExtended(JSON.parse(command(db, JSON.stringify(toExtended(request)))));
    if (!reply.ok) throw new Error(reply.errmsg);
    const failed = reply.writeErrors && reply.writeErrors[0] || reply.writeConcernError;
    if (failed) throw new Error(failed.errmsg);
    return reply;
  }

  const hex = (size) => Array.from({ length: size }, () => Math.floor(Math.random() * 16).toString(16)).join("");
  const newId = () => ({ $oid: Math.floor(Date.now() / 1000).toString(16).padStart(8, "0") + hex(16) });
  const indexName = (keys) => Object.entries(keys).map((pair) => pair.join("_")).join("_");
  const withId = (document) => ("_id" in document ? document : { _id: newId(), ...document });

  // The result of find and aggregate. The command runs when its documents are first needed.
  class Cursor {
    constructor(db, request) { this.db = db; this.request = request; }
    with(options) { Object.assign(this.request, options); return this; }
    sort(sort) { return this.with({ sort }); }
    limit(limit) { return this.with({ limit }); }
    skip(skip) { return this.with({ skip }); }
    toArray() { return run(this.db, this.request).cursor.firstBatch; }
    forEach(use) { this.toArray().forEach(use); }
    map(make) { return this.toArray().map(make); }
    [Symbol.iterator]() { return this.toArray()[Symbol.iterator](); }
  }

  class Collection {
    constructor(db, name) { this.db = db; this.name = name; }
    run(kind, fields) { return run(this.db, { [kind]: this.name, ...fields }); }
    getName() { return this.name; }
    insertOne(document) {
      const whole = withId(document);
      this.run("insert", { documents: [whole] });
      return { acknowledged: true, insertedId: whole._id };
    }
    insertMany(documents, { ordered = true } = {}) {
      const whole = documents.map(withId);
      for (let at = 0; at < whole.length; at += 1000)
        this.run("insert", { documents: whole.slice(at, at + 1000), ordered });
      return { acknowledged: true, insertedIds: { ...whole.map((one) => one._id) } };
    }
    insert(given) { return Array.isArray(given) ? this.insertMany(given) : this.insertOne(given); }
    change(q, u, options, multi) {
      const reply = this.run("update", { updates: [{ q, u, multi, ...options }] });
      const upserted = (reply.upserted || [])[0];
      return {
        acknowledged: true, matchedCount: reply.n - (upserted ? 1 : 0), modifiedCount: reply.nModified,
        upsertedCount: upserted ? 1 : 0, upsertedId: upserted ? upserted._id : null,
      };
    }
    updateOne(filter, update, options) { return this.change(filter, update, options, false); }
    updateMany(filter, update, options) { return this.change(filter, update, options, true); }
    replaceOne(filter, document, options) { return this.change(filter, document, options, false); }
    remove(q, limit) {
      return { acknowledged: true, deletedCount: this.run("delete", { deletes: [{ q, limit }] }).n };
    }
    deleteOne(filter) { return this.remove(filter, 1); }
    deleteMany(filter) { return this.remove(filter, 0); }
    find(filter = {}, projection) { return new Cursor(this.db, { find: this.name, filter, projection }); }
    findOne(filter, projection) { return this.find(filter, projection).limit(1).toArray()[0] || null; }
    aggregate(pipeline, options) {
      return new Cursor(this.db, { aggregate: this.name, pipeline, cursor: {}, ...options });
    }
    countDocuments(query = {}) {
      const [row] = this.aggregate([{ $match: query }, { $count: "n" }]).toArray();
      return row ? row.n : 0;
    }
    estimatedDocumentCount() { return this.run("count").n; }
    distinct(key, query) { return this.run("distinct", { key, query }).values; }
    createIndex(key, options = {}) { return this.createIndexes([key], options)[0]; }
    createIndexes(keys, options = {}) {
      const indexes = keys.map((key) => ({ key, name: indexName(key), ...options }));
      this.run("createIndexes", { indexes });
      return indexes.map((one) => one.name);
    }
    getIndexes() { return this.run("listIndexes").cursor.firstBatch; }
    drop() { this.run("drop"); return true; }
  }

  const OWN = {
    runCommand(request) { return run(this._name, typeof request === "string" ? { [request]: 1 } : request); },
    adminCommand(request) { return run("admin", typeof request === "string" ? { [request]: 1 } : request); },
    getName() { return this._name; },
    getSiblingDB(name) { return database(name); },
    getCollection(name) { return new Collection(this._name, name); },
    getCollectionNames() {
      return run(this._name, { listCollections: 1, nameOnly: true }).cursor.firstBatch.map((one) => one.name);
    },
    createCollection(create, options) { return run(this._name, { create, ...options }); },
    createView(create, viewOn, pipeline) { return run(this._name, { create, viewOn, pipeline }); },
    createUser({ user, ...fields }) { return run(this._name, { createUser: user, ...fields }); },
    updateUser(updateUser, fields) { return run(this._name, { updateUser, ...fields }); },
    createRole({ role, ...fields }) { return run(this._name, { createRole: role, ...fields }); },
    grantRolesToUser(grantRolesToUser, roles) { return run(this._name, { grantRolesToUser, roles }); },
    dropUser(dropUser) { return run(this._name, { dropUser }); },
    getUsers() { return run(this._name, { usersInfo: 1 }).users; },
    auth() { return { ok: 1 }; }, // the temporary server requires no authentication
    dropDatabase() { return run(this._name, { dropDatabase: 1 }); },
  };

  function database(name) {
    return new Proxy({ ...OWN, _name: name }, {
      get: (own, field) => (field in own || typeof field !== "string" ? own[field] : new Collection(name, field)),
    });
  }

  const shown = (value) => (typeof value === "string" ? value : JSON.stringify(toExtended(value)));
  const say = (...values) => print(values.map(shown).join(" "));
  const long = (value) => ({ $numberLong: String(value) });
  Object.assign(global, {
    db: database(__db),
    print: say, printjson: say, console: { log: say, info: say, warn: say, error: say },
    process: { env: JSON.parse(__environment) },
    ObjectId: (text) => (text === undefined ? newId() : { $oid: String(text) }),
    ISODate: (text) => (text === undefined ? new Date() : new Date(text)),
    Long: long, NumberLong: long,
    Int32: Number, NumberInt: Number, Double: (value) => ({ $numberDouble: String(value) }),
    NumberDecimal: (value) => ({ $numberDecimal: String(value) }),
    Decimal128: (value) => ({ $numberDecimal: String(value) }),
    UUID: (text) => ({ $uuid: text || `${hex(8)}-${hex(4)}-4${hex(3)}-a${hex(3)}-${hex(12)}` }),
    Timestamp: (t, i) => ({ $timestamp: t instanceof Object ? t : { t, i } }),
    connect: (address) => database(String(address).replace(/\?.*/, "").split("/").pop() || "test"),
    rs: {
      initiate: (config) => run("admin", { replSetInitiate: config }),
      status: () => run("admin", { replSetGetStatus: 1 }),
    },
  });
  for (const name of ["ObjectId", "ISODate", "NumberLong", "NumberInt", "NumberDecimal", "UUID", "Timestamp", "Long", "Int32", "Double", "Decimal128"]) {
    const make = global[name];
    global[name] = function (...values) { return make(...values); }; // with `new` or without
  }
})(globalThis);
