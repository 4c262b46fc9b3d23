// Since MongoDB 5.0, a chunk names its collection by UUID. The tests still use its namespace and
// epoch, so this script translates their queries of config.chunks, and completes the results.
(function () {
  "use strict";
  const runCommand = Mongo.prototype.runCommand;
  Mongo.prototype.runCommand = function (database, command, options) {
    const name = Object.keys(command)[0];
    if (database === "config" && command.find === "databases") {
      // Every database can have sharded collections now, so its document no longer says so.
      const found = runCommand.apply(this, arguments);
      if (found.ok) found.cursor.firstBatch.forEach((entry) => (entry.partitioned = true));
      return found;
    }
    if (database !== "config" || command[name] !== "chunks") return runCommand.apply(this, arguments);

    const collections = (filter) => this.getDB("config").collections.find(filter).toArray();
    function byUuid(filter) {
      if (!filter.ns) return filter;
      const uuid = { $in: collections({ _id: filter.ns }).map((entry) => entry.uuid) };
      const translated = Object.assign({ uuid }, filter);
      delete translated.ns;
      return translated;
    }

    const sent = Object.assign({}, command);
    if (sent.filter) sent.filter = byUuid(sent.filter);
    if (sent.query) sent.query = byUuid(sent.query);
    if (sent.pipeline) sent.pipeline = sent.pipeline.map((stage) => (stage.$match ? { $match: byUuid(stage.$match) } : stage));
    const reply = runCommand.call(this, database, sent, options);
    if (name !== "find" || !reply.ok) return reply;

    const entries = new Map(collections({}).map((entry) => [String(entry.uuid), entry]));
    for (const chunk of reply.cursor.firstBatch) {
      const entry = entries.get(String(chunk.uuid));
      if (entry) Object.assign(chunk, { ns: entry._id, lastmodEpoch: entry.lastmodEpoch });
    }
    return reply;
  };
})();
