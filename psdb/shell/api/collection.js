// The methods of a collection.

const {
  documentOf,
  filterOf,
  nameOf,
  optionalFilter,
  optionsOf,
  verbosityOf,
} = require("arguments");
const { Cursor, aggregate } = require("cursor");
const { entriesOf } = require("encoder");
const { invalid } = require("errors");
const { isProbe, refusal, refusingMissing } = require("refusals");
const writes = require("writes");

function updateResult({ acknowledged, matchedCount, modifiedCount, upsertedCount, upsertedIds }) {
  const insertedId = upsertedIds[0] ?? null;
  return writes.writeResult(
    { acknowledged, insertedId, matchedCount, modifiedCount, upsertedCount },
    [{ matchedCount, modifiedCount, ...(upsertedCount && { upsertedId: insertedId }) }],
  );
}

const deleteResult = ({ acknowledged, deletedCount }) =>
  writes.writeResult({ acknowledged, deletedCount }, [{ deletedCount }]);

const insertResult = ({ acknowledged, insertedIds: { 0: insertedId } }) =>
  writes.writeResult({ acknowledged, insertedId }, [{ insertedId }]);

// The methods that can also be explained. With a verbosity, each only returns its plan.
class Explainable {
  constructor(db, name, verbosity) {
    Object.assign(this, { _db: db, _name: name, _verbosity: verbosity });
  }

  _plan(command) {
    return this._verbosity && this._db._explain(command, this._verbosity);
  }

  _writeOne(kind, operands, options, toResult) {
    const [fields, own] = writes.splitOptions(options);
    // Scripts often pass these. They have no effect in mongosh, and none that a script could miss.
    for (const name of ["new", "returnNewDocument", "safe"]) delete own[name];
    if (own.multi === kind.endsWith("Many")) delete own.multi;
    const operation = writes.parseOperation({ [kind]: { ...own, ...operands } });
    const name = kind.startsWith("delete") ? "delete" : "update";
    return (
      this._plan({ [name]: this._name, [`${name}s`]: [operation[1]], ...fields }) ??
      toResult(writes.send(this, [operation], fields, { isSingle: true }))
    );
  }

  aggregate(...parts) {
    return aggregate(this._db, this._name, parts, this._verbosity);
  }

  find(filter, projection, options) {
    const fields = { ...optionsOf(options), ...optionsOf({ projection }) };
    const command = { find: this._name, filter: optionalFilter(filter), ...fields };
    return new Cursor(this._db, command, this._verbosity);
  }

  findOne(filter, projection, options) {
    const cursor = this.find(filter, projection, options).limit(-1);
    return this._verbosity ? cursor.finish() : cursor.next();
  }

  count(filter, options) {
    const command = { count: this._name, query: optionalFilter(filter), ...optionsOf(options) };
    return this._plan(command) ?? Number(this._db._read(command).n);
  }

  countDocuments(filter, options) {
    const { skip, limit, ...rest } = optionsOf(options);
    const page = [skip && { $skip: skip }, limit && { $limit: limit }].filter(Boolean);
    const result = this.aggregate([{ $match: filter ?? {} }, ...page, { $count: "n" }], rest);
    return this._verbosity ? result : Number(result.next()?.n ?? 0);
  }

  estimatedDocumentCount(options) {
    return this.count({}, options);
  }

  distinct(key, filter, options) {
    const query = optionalFilter(filter);
    const command = { distinct: this._name, key, query, ...optionsOf(options) };
    return this._plan(command) ?? this._db._read(command).values;
  }

  updateOne(filter, update, options) {
    return this._writeOne("updateOne", { filter, update }, options, updateResult);
  }

  updateMany(filter, update, options) {
    return this._writeOne("updateMany", { filter, update }, options, updateResult);
  }

  replaceOne(filter, replacement, options) {
    return this._writeOne("replaceOne", { filter, replacement }, options, updateResult);
  }

  update(filter, update, options) {
    if (typeof options === "boolean") {
      writes.updateOf(update);
      // mongosh ignores these flags, and updates one document
      throw refusal("update() takes its flags as {upsert: true, multi: true}, also in mongosh");
    }
    const { multi, ...rest } = optionsOf(options);
    return multi ? this.updateMany(filter, update, rest) : this.updateOne(filter, update, rest);
  }

  deleteOne(filter, options) {
    return this._writeOne("deleteOne", { filter }, options, deleteResult);
  }

  deleteMany(filter, options) {
    return this._writeOne("deleteMany", { filter }, options, deleteResult);
  }

  remove(filter, options) {
    const isFlag = typeof options === "boolean";
    const { justOne, ...rest } = isFlag ? { justOne: options } : optionsOf(options);
    return justOne ? this.deleteOne(filter, rest) : this.deleteMany(filter, rest);
  }

  findAndModify(specification) {
    const {
      projection,
      returnDocument,
      returnNewDocument,
      returnOriginal,
      includeResultMetadata,
      ...fields
    } = optionsOf(specification);
    filterOf(fields.query);
    if (![undefined, "before", "after"].includes(returnDocument)) {
      throw invalid('returnDocument must be "before" or "after"');
    }
    const isNew = returnDocument
      ? returnDocument === "after"
      : (returnNewDocument ?? returnOriginal === false);
    const renamed = optionsOf({ fields: projection, new: isNew });
    const command = { findAndModify: this._name, ...renamed, ...fields };
    const reply = this._plan(command) ?? this._db._write(command);
    return this._verbosity || includeResultMetadata ? reply : reply.value;
  }

  findOneAndDelete(query, options) {
    return this.findAndModify({ ...options, query, remove: true });
  }

  findOneAndReplace(query, replacement, options) {
    return this.findAndModify({ ...options, query, update: writes.replacementOf(replacement) });
  }

  findOneAndUpdate(query, update, options) {
    return this.findAndModify({ ...options, query, update: writes.updateOf(update) });
  }

  toBSON() {
    throw invalid(`the collection ${this._name} is not a value`);
  }
  _inspect() {
    return `${this._db._name}.${this._name}`;
  }
}
refusingMissing("explain()", Explainable.prototype);

class Collection extends Explainable {
  getDB() {
    return this._db;
  }
  getFullName() {
    return this._inspect();
  }
  getMongo() {
    return this._db.getMongo();
  }
  getName() {
    return this._name;
  }
  exists() {
    return this._db.getCollectionInfos({ name: this._name })[0] ?? null;
  }
  explain(verbosity) {
    return new Explainable(this._db, this._name, verbosityOf(verbosity));
  }

  runCommand(name, options) {
    return this._db.runCommand(
      typeof name === "string" ? { [name]: this._name, ...options } : name,
    );
  }

  // Inserts and bulk writes

  insertOne(document, options) {
    const operation = writes.parseOperation(writes.insertOfCopy(document));
    return insertResult(writes.send(this, [operation], options, { isSingle: true }));
  }

  insertMany(documents, options) {
    if (!Array.isArray(documents)) throw invalid("insertMany needs an array of documents");
    const operations = Array.from(documents, writes.insertOfCopy);
    const { acknowledged, insertedIds } = this.bulkWrite(operations, options);
    const line = { insertedIds: Object.values(insertedIds) };
    return writes.writeResult({ acknowledged, insertedIds }, [line]);
  }

  insert(documents, options) {
    return this.insertMany([documents].flat(), options);
  }

  bulkWrite(operations, options) {
    if (!Array.isArray(operations)) throw invalid("bulkWrite needs an array of operations");
    return writes.send(this, Array.from(operations, writes.parseOperation), options);
  }

  initializeOrderedBulkOp() {
    return new writes.Bulk(this, true);
  }
  initializeUnorderedBulkOp() {
    return new writes.Bulk(this, false);
  }

  // Indexes

  createIndexes(patterns, options, quorum) {
    if (!Array.isArray(patterns)) throw invalid("createIndexes needs an array of key patterns");
    documentOf(options ?? {}, "the options");
    const [fields, { commitQuorum = quorum, ...own }] = writes.splitOptions(options);
    const indexes = patterns.map((key) => ({
      name: entriesOf(documentOf(key, "the key")).flat().join("_"),
      ...own,
      key,
    }));
    const command = { createIndexes: this._name, indexes, ...fields };
    this._db._write({ ...command, ...optionsOf({ commitQuorum }) });
    return indexes.map((index) => index.name);
  }

  createIndex(key, options, quorum) {
    return this.createIndexes([key], options, quorum)[0];
  }
  ensureIndex(key, options, quorum) {
    return this.createIndexes([key], options, quorum);
  }
  getIndexes() {
    return new Cursor(this._db, { listIndexes: this._name }).toArray();
  }
  getIndices() {
    return this.getIndexes();
  }
  getIndexKeys() {
    return this.getIndexes().map((index) => index.key);
  }
  dropIndexes(index = "*") {
    return this._db._write({ dropIndexes: this._name, index });
  }

  dropIndex(index) {
    if (!index || index === "*") throw invalid("dropIndex drops one index; use dropIndexes()");
    return this.dropIndexes(index);
  }

  _setHidden(index, hidden) {
    const field = typeof index === "string" ? "name" : "keyPattern";
    return this._db._write({ collMod: this._name, index: { [field]: index, hidden } });
  }

  hideIndex(index) {
    return this._setHidden(index, true);
  }
  unhideIndex(index) {
    return this._setHidden(index, false);
  }

  // The name and the type may be omitted, or all three be given as the fields of one document.
  createSearchIndex(...parts) {
    const [name, type] = parts.filter((part) => typeof part === "string");
    const definition = documentOf(parts.at(-1), "the definition");
    const index = definition.definition ? definition : { definition };
    const indexes = [{ name: "default", ...optionsOf({ name, type }), ...index }];
    return this.runCommand("createSearchIndexes", { indexes }).indexesCreated[0].name;
  }

  getSearchIndexes(name, options) {
    if (typeof name === "object") [name, options] = [undefined, name];
    return this.aggregate([{ $listSearchIndexes: optionsOf({ name }) }], options).toArray();
  }

  // Sharding

  analyzeShardKey(key, options) {
    return this._db.adminCommand({ analyzeShardKey: this.getFullName(), key, ...options });
  }
  checkMetadataConsistency(options) {
    return new Cursor(this._db, { checkMetadataConsistency: this._name, ...options });
  }
  configureQueryAnalyzer(options) {
    return this._db.adminCommand({ configureQueryAnalyzer: this.getFullName(), ...options });
  }
  getShardDistribution() {
    return require("sharding").distributionOf(this);
  }

  // Administration

  drop(options) {
    return Boolean(this._db._write({ drop: this._name, ...optionsOf(options) }).ok);
  }

  renameCollection(name, dropTarget = false) {
    if (typeof dropTarget !== "boolean") {
      throw refusal("renameCollection needs a name, and optionally true to drop the target");
    }
    const to = this._db.getCollection(name).getFullName();
    this._db.getSiblingDB("admin")._write({ renameCollection: this.getFullName(), to, dropTarget });
    return { ok: 1 };
  }

  stats(options) {
    const settings = typeof options === "number" ? { scale: options } : options;
    return this._db.runCommand({ collStats: this._name }, settings);
  }

  validate(options) {
    const settings = typeof options === "boolean" ? { full: options } : options;
    return this._db.runCommand({ validate: this._name }, settings);
  }

  dataSize() {
    return this.stats().size;
  }
  isCapped() {
    return Boolean(this.stats().capped);
  }
  storageSize() {
    return this.stats().storageSize;
  }
  totalIndexSize() {
    return this.stats().totalIndexSize;
  }
  totalSize() {
    return this.stats().totalSize;
  }
}
refusingMissing("collection", Collection.prototype);

// Any unknown property names a collection, as in `db.fs.files`.
function collectionOf(db, name) {
  return new Proxy(new Collection(db, nameOf(name, "a collection")), {
    get: (collection, key) =>
      key in collection || isProbe(key) ? collection[key] : collectionOf(db, `${name}.${key}`),
  });
}

Object.assign(exports, { Collection, collectionOf });
