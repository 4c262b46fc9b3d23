// Inserts, updates and deletes. Each is a bulk write, which the driver divides and retries.

const { documentOf, filterOf, optionsOf, refuseOptions, spreadDocumentOf } = require("arguments");
const { Snapshot, entriesOf } = require("encoder");
const { invalid, namedError } = require("errors");
const { withJsonLines } = require("output");
const { inheritingRefusals, refusingMissing } = require("refusals");
const { ObjectId } = require("types");

const hasOperators = (change) =>
  Array.isArray(change) || /^\$/.test(entriesOf(documentOf(change, "the change"))[0]?.[0]);

// The server would take an update with a forgotten `$set` for a replacement.
function updateOf(change) {
  if (!hasOperators(change)) throw invalid("an update needs operators, as in {$set: {a: 1}}");
  return change;
}

function replacementOf(change) {
  if (hasOperators(change)) throw invalid("a replacement cannot have operators");
  return change;
}

const copyOf = (document) => new Map(entriesOf(spreadDocumentOf(document, "each inserted value")));

// As in mongosh, a bulk write adds an `_id` to the caller's document. Other inserts pass a copy.
const insertOfCopy = (document) => ({ insertOne: { document: copyOf(document) } });

function insertStatement(document) {
  const copy = copyOf(document);
  copy.set("_id", copy.get("_id") ?? new ObjectId());
  if (!(document instanceof Map)) Reflect.set(document, "_id", copy.get("_id"));
  return copy;
}

function updateStatement(
  u,
  multi,
  { filter, upsert, arrayFilters, collation, hint, sort, ...rest },
) {
  refuseOptions(rest);
  const options = optionsOf({ upsert, arrayFilters, collation, hint, sort });
  return { q: filterOf(filter), u, multi, ...options };
}

function deleteStatement(limit, { filter, collation, hint, ...rest }) {
  refuseOptions(rest);
  return { q: filterOf(filter), limit, ...optionsOf({ collation, hint }) };
}

// For each operation of `bulkWrite`, its statement in the server's write command.
const STATEMENTS = {
  deleteMany: (fields) => deleteStatement(0, fields),
  deleteOne: (fields) => deleteStatement(1, fields),
  insertOne: (fields) => insertStatement("document" in fields ? fields.document : fields),
  replaceOne: ({ replacement, ...rest }) =>
    updateStatement(replacementOf(replacement), false, rest),
  updateMany: ({ update, ...rest }) => updateStatement(updateOf(update), true, rest),
  updateOne: ({ update, ...rest }) => updateStatement(updateOf(update), false, rest),
};

function parseOperation(operation) {
  const [kind, ...others] = Object.keys(documentOf(operation, "an operation"));
  if (others.length || !Object.hasOwn(STATEMENTS, kind)) {
    throw invalid(`an operation must be one of ${Object.keys(STATEMENTS).join(", ")}`);
  }
  return [kind, STATEMENTS[kind](operation[kind])];
}

// Separate the options of a whole command from those of its statement.
function splitOptions(options) {
  const {
    bypassDocumentValidation,
    comment,
    let: variables,
    maxTimeMS,
    ordered,
    session,
    writeConcern,
    ...rest
  } = optionsOf(options);
  const own = { bypassDocumentValidation, comment, maxTimeMS, ordered, session, writeConcern };
  return [optionsOf({ ...own, let: variables }), rest];
}

const writeResult = (fields, lines) => withJsonLines(inheritingRefusals("result", fields), lines);

function resultOf(reply, statements, isOrdered) {
  const failed = new Set(reply.writeErrors.map((error) => error.index));
  const attempted = statements.slice(0, isOrdered ? reply.writeErrors[0]?.index : undefined);
  const insertedIds = attempted.flatMap(([kind, statement], index) =>
    kind === "insertOne" && !failed.has(index) ? [[index, statement.get("_id")]] : [],
  );
  const result = {
    acknowledged: reply.acknowledged,
    insertedCount: reply.nInserted,
    insertedIds: Object.fromEntries(insertedIds),
    matchedCount: reply.nMatched,
    modifiedCount: reply.nModified,
    deletedCount: reply.nRemoved,
    upsertedCount: reply.nUpserted,
    upsertedIds: Object.fromEntries(reply.upserted.map(({ index, _id }) => [index, _id])),
  };
  const counts = Object.entries(result).filter(([name]) => name.endsWith("Count"));
  return writeResult(result, [Object.fromEntries(counts)]);
}

// Return the `result` of a bulk write's error. Its own `result` has the driver's older format.
function partialResult(counts, statements, { acknowledged, ...reply }) {
  const insertedIds = statements.flatMap(([kind, statement], index) =>
    kind === "insertOne" ? [{ index, _id: statement.get("_id") }] : [],
  );
  const value = { ok: 1, ...reply, insertedIds };
  const hidden = { ok: { value: 1 }, result: { value } };
  return Object.defineProperties(inheritingRefusals("BulkWriteResult", counts), hidden);
}

// Send parsed operations, and return the result of `bulkWrite`.
function send(collection, statements, options, { isSingle = false } = {}) {
  if (!statements.length) throw invalid("a bulk write needs at least one operation");
  const [fields, rest] = splitOptions(options);
  refuseOptions(rest);
  const request = { collection: collection._name, statements, ...fields };
  const reply = collection._db._send("bulk_write", request);
  const result = resultOf(reply, statements, fields.ordered ?? true);
  const { writeErrors, writeConcernErrors } = reply;
  const error = writeErrors[0] ?? writeConcernErrors[0];
  if (!error) return result;
  if (isSingle) {
    const { op, ...errorResponse } = error;
    throw namedError("MongoServerError", error.errmsg, { ...error, errorResponse });
  }
  for (const one of writeErrors) {
    const { index, code, errmsg, errInfo, op } = one;
    Object.defineProperties(one, {
      err: { value: { index, code, errmsg, errInfo, op } },
      toJSON: { value: () => ({ code, index, errmsg, op }) },
    });
    inheritingRefusals("WriteError", one);
  }
  const { acknowledged, ...counts } = result;
  throw namedError("MongoBulkWriteError", error.errmsg, {
    ...error,
    ...counts,
    errorResponse: { message: error.errmsg, code: error.code, writeErrors },
    result: partialResult(counts, statements, reply),
    writeErrors,
  });
}

// The builder that `initializeOrderedBulkOp` and `initializeUnorderedBulkOp` return.
class Bulk {
  #collection;
  #ordered;
  #statements = [];
  #isExecuted = false;

  constructor(collection, ordered) {
    this.#collection = collection;
    this.#ordered = ordered;
  }

  // A loop may reuse its objects for the next operation.
  #add(operation) {
    const [kind, statement] = parseOperation(operation);
    const fixed = ([name, value]) => [name, name === "_id" ? value : new Snapshot(value)];
    this.#statements.push([kind, new Map(entriesOf(statement).map(fixed))]);
    return this;
  }

  get length() {
    return this.#statements.length;
  }
  insert(document) {
    return this.#add({ insertOne: { document } });
  }

  find(filter) {
    const fields = { filter };
    const add = (kind, change) => this.#add({ [kind]: { ...fields, ...change } });
    const set = (option) => {
      Object.assign(fields, option);
      return selection;
    };
    const selection = refusingMissing("Bulk.find()", {
      arrayFilters: (arrayFilters) => set({ arrayFilters }),
      collation: (collation) => set({ collation }),
      hint: (hint) => set({ hint }),
      upsert: () => set({ upsert: true }),
      delete: () => add("deleteMany"),
      deleteOne: () => add("deleteOne"),
      remove: () => add("deleteMany"),
      removeOne: () => add("deleteOne"),
      replaceOne: (replacement) => add("replaceOne", { replacement }),
      update: (update) => add("updateMany", { update }),
      updateOne: (update) => add("updateOne", { update }),
    });
    return selection;
  }

  execute(writeConcern) {
    if (this.#isExecuted) throw invalid("the bulk write has already been executed");
    this.#isExecuted = true;
    return send(this.#collection, this.#statements, { ordered: this.#ordered, writeConcern });
  }

  _inspect() {
    return `Bulk write of ${this.length} operations`;
  }
}
refusingMissing("Bulk", Bulk.prototype);

Object.assign(exports, {
  Bulk,
  insertOfCopy,
  parseOperation,
  replacementOf,
  send,
  splitOptions,
  updateOf,
  writeResult,
});
