// Cursors. One holds a command until its first document is needed, and then one batch at a time.

const host = require("host");
const { optionsOf, sortOf, verbosityOf } = require("arguments");
const { invalid, namedError } = require("errors");
const { inspect } = require("inspect");
const { inspectCursor, withJsonLines } = require("output");
const { settleCall } = require("promises");
const { refusingMissing } = require("refusals");

const STAGES = { limit: "$limit", projection: "$project", skip: "$skip", sort: "$sort" };
const SETTERS = "batchSize collation comment hint limit max maxTimeMS min projection skip";
const NO_VALUE = "a cursor is not a value; call toArray() first";
const COUNT_OPTION = /^(collation|hint|limit|maxTimeMS|readConcern|readPreference|session|skip)$/;

class Cursor {
  #db;
  #command;
  #handle = null; // null before the command is sent, and 0 after the last batch
  #batch = [];
  #position = 0;
  #transforms = [];
  _isPretty = false;

  // With a verbosity, the cursor is displayed as its plan.
  constructor(db, command, verbosity) {
    this.#db = db;
    this.#command = command;
    this._verbosity = verbosity;
  }

  #set(field, value) {
    if (this.#handle !== null) throw invalid(`${field} cannot change after a cursor was read`);
    if (value === undefined) throw invalid(`${field} needs a value`);
    const command = this.#command;
    if (command.pipeline && field in STAGES) command.pipeline.push({ [STAGES[field]]: value });
    else command[field] = value;
    return this;
  }

  #finalCommand() {
    const { batchSize, ...command } = this.#command;
    const size = batchSize === undefined ? {} : { batchSize };
    if (!command.find) return { ...command, cursor: { ...command.cursor, ...size } };
    // The server rejects a negative limit, which drivers translate to a single batch.
    const single = command.limit < 0 ? { limit: -command.limit, singleBatch: true } : {};
    return { ...command, ...size, ...single };
  }

  // These methods have the names of their fields.
  static {
    for (const field of SETTERS.split(" ")) {
      const set = function (value) {
        return this.#set(field, value);
      };
      Object.defineProperty(this.prototype, field, { value: set, writable: true });
    }
  }

  allowDiskUse(isAllowed = true) {
    return this.#set("allowDiskUse", isAllowed);
  }
  allowPartialResults() {
    return this.#set("allowPartialResults", true);
  }
  noCursorTimeout() {
    return this.#set("noCursorTimeout", true);
  }
  readConcern(level) {
    return this.#set("readConcern", { level });
  }
  readPref(mode, tags) {
    return this.#set("readPreference", { mode, tags });
  }
  returnKey(isEnabled = true) {
    return this.#set("returnKey", isEnabled);
  }
  showRecordId() {
    return this.#set("showRecordId", true);
  }
  sort(order, direction) {
    return this.#set("sort", sortOf(order ?? {}, direction));
  }

  map(transform) {
    this.#transforms.push(transform);
    return this;
  }

  pretty() {
    this._isPretty = true;
    return this;
  }

  hasNext() {
    if (this._verbosity) throw invalid("an explained query has no documents; call finish()");
    if (!this.objsLeftInBatch() && this.#handle !== 0) {
      [this.#handle, this.#batch] =
        this.#handle === null
          ? this.#db._send("open_cursor", this.#finalCommand())
          : host.call("next_batch", { handle: this.#handle });
      this.#position = 0;
    }
    return this.objsLeftInBatch() > 0;
  }

  next() {
    if (!this.hasNext()) return null;
    const document = this.#batch[this.#position++];
    return this.#transforms.reduce((value, transform) => settleCall(transform, value), document);
  }

  *[Symbol.iterator]() {
    while (this.hasNext()) yield this.next();
  }

  forEach(visit) {
    for (const document of this) if (settleCall(visit, document) === false) break;
  }

  toArray() {
    const documents = Array.from(this);
    return withJsonLines(documents, documents);
  }

  itcount() {
    return Iterator.from(this).reduce((count) => count + 1, 0);
  }
  tryNext() {
    return this.next();
  }
  objsLeftInBatch() {
    return this.#batch.length - this.#position;
  }
  isClosed() {
    return this.#handle === 0;
  }
  isExhausted() {
    return this.isClosed() && !this.objsLeftInBatch();
  }

  close() {
    if (this.#handle) host.call("close_cursor", { handle: this.#handle });
    [this.#handle, this.#batch, this.#position] = [0, [], 0];
  }

  count() {
    const { find, filter, ...fields } = this.#finalCommand();
    if (!find) throw invalid("count() applies to find(); use itcount(), or a $count stage");
    const options = new Map(Object.entries(fields).filter(([name]) => COUNT_OPTION.test(name)));
    return this.#db.getCollection(find).count(filter, options);
  }

  size() {
    return this.count();
  }
  explain(verbosity) {
    return this.#db._explain(this.#finalCommand(), verbosityOf(verbosity));
  }
  finish() {
    return this.explain(this._verbosity);
  }
  toBSON() {
    throw namedError("BSONError", NO_VALUE);
  }
  toJSON() {
    throw invalid(NO_VALUE);
  }
  _inspect() {
    return this._verbosity ? inspect(this.finish()) : inspectCursor(this);
  }
}
refusingMissing("cursor", Cursor.prototype);

// `parts` is a pipeline and its options, or the stages themselves.
function aggregate(db, target, parts, verbosity) {
  const [stages, options] = Array.isArray(parts[0]) ? parts : [parts];
  const { explain = verbosity, ...fields } = optionsOf(options);
  const cursor = new Cursor(db, { aggregate: target, pipeline: [...stages], ...fields });
  if (explain) return cursor.explain(explain === true ? "queryPlanner" : explain);
  if (stages.some((stage) => stage?.$out || stage?.$merge)) cursor.hasNext(); // nothing reads it
  return cursor;
}

Object.assign(exports, { Cursor, aggregate });
