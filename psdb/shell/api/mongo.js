// Connections, sessions and transactions. Each object has the handle of its peer in the host.

const host = require("host");
const { optionsOf, refuseOptions } = require("arguments");
const { Database } = require("database");
const { catchUp, settleCall } = require("promises");
const { refusingMissing } = require("refusals");

const RETRY_MILLISECONDS = 120_000; // as the drivers' specification requires

class Mongo {
  constructor(handle) {
    this._handle = handle;
  }

  close() {
    host.call("disconnect", { connection: this._handle });
  }
  getDB(name) {
    return new Database(this, name);
  }
  getDBNames() {
    return this.getDBs({ nameOnly: true }).databases.map((one) => one.name);
  }
  getDBs(options) {
    return this.getDB("admin").runCommand("listDatabases", options);
  }
  setReadPref(mode, tags) {
    this._readPreference = { mode, tags };
  }
  startSession(options) {
    return new Session(this, options);
  }
  toString() {
    return host.call("address_of", { connection: this._handle });
  }
  _inspect() {
    return this.toString();
  }
}
refusingMissing("Mongo", Mongo.prototype);

function transactionOptions(options) {
  const { readConcern, writeConcern, readPreference, maxCommitTimeMS, ...rest } =
    optionsOf(options);
  refuseOptions(rest);
  if ((readPreference?.mode ?? readPreference ?? "primary") !== "primary") {
    refuseOptions({ readPreference });
  }
  return optionsOf({ readConcern, writeConcern, maxCommitTimeMS });
}

class Session {
  #mongo;
  #defaults;
  #hasEnded = false;

  constructor(mongo, options) {
    const { causalConsistency, snapshot, ...defaults } = optionsOf(options);
    this.#mongo = mongo;
    this.#defaults = transactionOptions(defaults);
    const parameters = { connection: mongo._handle, is_causal: causalConsistency, snapshot };
    [this._handle, this.id] = host.call("start_session", parameters);
  }

  #call(method, parameters) {
    catchUp();
    return host.call(method, { session: this._handle, ...parameters });
  }

  getDatabase(name) {
    return new Database(this.#mongo, name, this);
  }
  hasEnded() {
    return this.#hasEnded;
  }
  abortTransaction() {
    this.#call("abort_transaction");
  }
  commitTransaction() {
    this.#call("commit_transaction");
  }

  startTransaction(options) {
    this.#call("start_transaction", {
      options: { ...this.#defaults, ...transactionOptions(options) },
    });
  }

  endSession() {
    this.#call("end_session");
    this.#hasEnded = true;
  }

  withTransaction(work, options) {
    const deadline = Date.now() + RETRY_MILLISECONDS;
    const retrying = (label, attempt) => {
      for (;;) {
        try {
          return attempt();
        } catch (error) {
          if (!error?.errorLabels?.includes(label) || Date.now() > deadline) throw error;
        }
      }
    };
    return retrying("TransientTransactionError", () => {
      this.startTransaction(options);
      try {
        const result = settleCall(work, this);
        if (this.#call("in_transaction")) {
          retrying("UnknownTransactionCommitResult", () => this.commitTransaction());
        }
        return result;
      } finally {
        if (this.#call("in_transaction")) this.abortTransaction();
      }
    });
  }

  _inspect() {
    return require("inspect").inspect(this.id);
  }
}
refusingMissing("session", Session.prototype);

// Open another connection, and return the database that its address names.
function connect(address, user, password) {
  const [handle, name] = host.call("connect", { address });
  const db = new Mongo(handle).getDB(name);
  if (user !== undefined) db.auth(user, password);
  return db;
}

Object.assign(exports, { Mongo, connect });
