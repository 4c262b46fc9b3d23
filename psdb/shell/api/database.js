// The methods of a database, except those for users and roles.

const host = require("host");
const { documentOf, nameOf, optionsOf } = require("arguments");
const { collectionOf } = require("collection");
const { Cursor, aggregate } = require("cursor");
const { invalid, namedError } = require("errors");
const { withJsonLines } = require("output");
const { catchUp } = require("promises");
const { isProbe, refusal, refusingMissing } = require("refusals");

// The server rejects an unknown option. For some commands, mongosh omits it and succeeds. For
// `create`, it omits only the driver's own options, unless it creates a view.
const UNKNOWN_FIELD = /^BSON field '(\w+)\.(\w+)' is an unknown/;
const OMITTING = /^(aggregate|count|distinct|drop|find|listColl|readConcern|writeConcern)/i;
const DRIVER_OPTIONS = `autoIndexId bsonRegExp enableUtf8Validation fieldsAsRaw fsync
  ignoreUndefined pkFactory promoteBuffers promoteLongs promoteValues raw serializeFunctions
  timeoutMS useBigInt64`.split(/\s+/);

function succeedsInMongosh({ message }, command) {
  const [, owner, name] = UNKNOWN_FIELD.exec(message) ?? [];
  if (/User|Role/.test(Object.keys(command)[0])) return false; // mongosh sends all their fields
  if (owner === "create") return "viewOn" in command || DRIVER_OPTIONS.includes(name);
  return owner ? OMITTING.test(owner) : message.includes("is not valid for an index spec");
}

class Database {
  constructor(mongo, name, session) {
    if (/[/\\. "\0]/.test(nameOf(name, "a database")))
      throw invalid(`invalid database name: ${name}`);
    Object.assign(this, { _mongo: mongo, _name: name, _session: session });
    return new Proxy(this, {
      get: (target, key, db) =>
        key in target || isProbe(key) ? target[key] : collectionOf(db, key),
    });
  }

  // Call a method of the host's `Driver`. Two options are for the driver, and not for the server.
  _send(method, { session = this._session, readPreference, ...command }, parameters) {
    catchUp();
    readPreference ??= this._mongo._readPreference;
    if (session && session._handle === undefined) throw invalid("the session is not valid");
    const target = {
      connection: this._mongo._handle,
      db: this._name,
      session: session?._handle,
      readPreference:
        typeof readPreference === "string" ? { mode: readPreference } : readPreference,
    };
    try {
      return host.call(method, { target, command, ...parameters });
    } catch (error) {
      const isVerbatim = method === "run_command" && !parameters.concern && !command.verbosity;
      throw !isVerbatim && succeedsInMongosh(error, command) ? refusal(error.message) : error;
    }
  }

  // `concern` names the setting of the connection that applies, if any.
  _command(command, concern) {
    const reply = this._send("run_command", command, { concern });
    const { $clusterTime, operationTime, ...brief } = reply;
    const failure = reply.writeConcernError;
    if (failure)
      throw namedError("MongoWriteConcernError", failure.errmsg, {
        ...failure,
        errorResponse: { ...failure, ...reply },
        result: reply,
      });
    return withJsonLines(reply, [brief]);
  }

  _read(command) {
    return this._command(command, "readConcern");
  }
  _write(command) {
    return this._command(command, "writeConcern");
  }
  _explain({ session, readPreference, ...explain }, verbosity) {
    return this._command({ explain, verbosity, session, readPreference });
  }

  runCommand(command, options) {
    if (typeof command === "string") command = { [command]: 1 };
    if (command instanceof Map) command = Object.fromEntries(command);
    if (!Object.keys(documentOf(command, "the command")).length)
      throw invalid("the command is empty");
    const fields = optionsOf(options);
    try {
      return this._command({ ...command, ...fields });
    } catch (error) {
      // mongosh sends the command as it is, but omits the options that it does not know.
      const name = UNKNOWN_FIELD.exec(error.message)?.[2];
      throw Object.hasOwn(fields, name) ? refusal(error.message) : error;
    }
  }

  adminCommand(command) {
    return this.getSiblingDB("admin").runCommand(command);
  }
  aggregate(...parts) {
    return aggregate(this, 1, parts);
  }
  getCollection(name) {
    return collectionOf(this, name);
  }
  getMongo() {
    return this._mongo;
  }
  getName() {
    return this._name;
  }
  getSiblingDB(name) {
    return new Database(this._mongo, name, this._session);
  }
  toBSON() {
    throw invalid(`the database ${this._name} is not a value`);
  }
  _inspect() {
    return this._name;
  }

  // Collections and views

  createCollection(name, options) {
    this._write({ create: nameOf(name, "a collection"), ...optionsOf(options) });
    return { ok: 1 };
  }

  createView(name, viewOn, pipeline, options) {
    return this.createCollection(name, {
      ...options,
      viewOn: nameOf(viewOn, "a source"),
      pipeline,
    });
  }

  dropDatabase(writeConcern) {
    this._write({ dropDatabase: 1, ...optionsOf(writeConcern) });
    return { ok: 1, dropped: this._name };
  }

  getCollectionInfos(filter = {}, nameOnly = false, authorizedCollections = false) {
    const options = typeof nameOnly === "object" ? nameOnly : { nameOnly, authorizedCollections };
    return new Cursor(this, { listCollections: 1, filter, ...options }).toArray();
  }

  getCollectionNames() {
    return this.getCollectionInfos({}, true, true)
      .map((info) => info.name)
      .sort();
  }

  // The server

  currentOp(filter = {}) {
    const fields = typeof filter === "boolean" ? { $all: filter } : filter;
    return this.adminCommand({ currentOp: 1, ...fields });
  }

  setProfilingLevel(profile, options) {
    const fields = typeof options === "number" ? { slowms: options } : optionsOf(options);
    return this.runCommand({ profile, ...fields });
  }

  setLogLevel(verbosity, component) {
    const nest = (inner, name) => ({ [name]: inner });
    const logComponentVerbosity = (component?.split(".") ?? []).reduceRight(nest, { verbosity });
    return this.adminCommand({ setParameter: 1, logComponentVerbosity });
  }

  checkMetadataConsistency(options) {
    return new Cursor(this, { checkMetadataConsistency: 1, ...options });
  }

  stats(options) {
    const fields = typeof options === "number" ? { scale: options } : optionsOf(options);
    return this.runCommand({ dbStats: 1, ...fields });
  }

  fsyncLock() {
    return this.adminCommand({ fsync: 1, lock: true });
  }
  fsyncUnlock() {
    return this.adminCommand("fsyncUnlock");
  }
  getProfilingStatus() {
    return this.runCommand({ profile: -1 });
  }
  hello() {
    return this.runCommand("hello");
  }
  hostInfo() {
    return this.adminCommand("hostInfo");
  }
  isMaster() {
    const reply = this.runCommand("isMaster");
    return { ...reply, isWritablePrimary: reply.ismaster };
  }
  killOp(op) {
    return this.adminCommand({ killOp: 1, op });
  }
  rotateCertificates(message) {
    return this.adminCommand({ rotateCertificates: 1, ...optionsOf({ message }) });
  }
  serverBuildInfo() {
    return this.adminCommand("buildInfo");
  }
  serverCmdLineOpts() {
    return this.adminCommand("getCmdLineOpts");
  }
  serverStatus(options) {
    return this.adminCommand({ serverStatus: 1, ...options });
  }
  shutdownServer(options) {
    return this.adminCommand({ shutdown: 1, ...options });
  }
  version() {
    return this.serverBuildInfo().version;
  }
}
Object.assign(Database.prototype, require("accounts"));
refusingMissing("db", Database.prototype);

exports.Database = Database;
