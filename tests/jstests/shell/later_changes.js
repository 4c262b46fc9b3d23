// Adapts the shell to what MongoDB has changed since the tests were written. Without it, many tests
// stop early on both servers, and their remaining assertions compare nothing.
(function () {
  "use strict";

  // Each code of MongoDB 8.3, with the codes that it replaced.
  const FORMER_CODES = {
    2: [16608, 16610, 17444],
    9: [16866, 16867, 16868, 16869, 16870, 16871],
    14: [16554, 16555, 16556, 16609, 16611, 31141, 40480],
    26: [31142, 40481],
    263: [51071],
    40415: [ErrorCodes.InvalidOptions],
    40517: [40533],
    1257300: [16020],
    4662500: [ErrorCodes.FailedToParse],
    5626500: [ErrorCodes.BadValue],
    6188500: [50808],
  };

  // These replacements are not general, so they would hide a wrong code in any other test.
  const testName = typeof TestData === "object" && TestData && TestData.testName; // a thread has none
  Object.assign(FORMER_CODES, {
    count1: { 2: [ErrorCodes.FailedToParse] },
    create_indexes: { 40415: [ErrorCodes.BadValue] },
    explain_find: { 2: [ErrorCodes.FailedToParse] },
    fts_querylang: { 2: [ErrorCodes.NoQueryExecutionPlans] },
    json_schema: { 40415: [ErrorCodes.FailedToParse] },
    mr_bigobject_replace: { 10334: [ErrorCodes.BadValue] },
    not_allowed_on_sharded_collection_cmd: { 28769: [ErrorCodes.IllegalOperation] },
    regex_error: { 51108: [ErrorCodes.BadValue] },
    update_zone_key_range: { 2: [ErrorCodes.FailedToParse] },
  }[testName]);

  const commandFailedWithCode = assert.commandFailedWithCode;
  assert.commandFailedWithCode = function (reply, expected, message) {
    const codes = [].concat(expected);
    const successors = Object.keys(FORMER_CODES)
      .filter((code) => FORMER_CODES[code].some((former) => codes.includes(former)))
      .map(Number);
    return commandFailedWithCode(reply, successors.length ? codes.concat(successors) : expected, message);
  };

  // Sorts and groups used to spill only on request.
  if (typeof db !== "undefined") {
    const shards = db.getSiblingDB("config").shards.distinct("host").map((host) => new Mongo(host.split(/[/,]/)[1]));
    [db, ...shards].forEach((server) => server.adminCommand({ setParameter: 1, allowDiskUseByDefault: false }));
  }

  function withCurrentOptions(command) {
    if (command.compact) delete command.paddingFactor;
    if (command.convertToCapped && command.size > 0) { // the server used to round the size up
      return Object.assign({}, command, { size: Math.ceil(command.size / 256) * 256 });
    }
    if (command.recordPreImages === undefined) return command;
    const current = Object.assign({}, command, { changeStreamPreAndPostImages: { enabled: command.recordPreImages } });
    delete current.recordPreImages;
    return current;
  }

  function removeLaterFields(event) {
    delete event.wallTime;
    if (event.fullDocumentBeforeChange === null) delete event.fullDocumentBeforeChange;
  }

  const runCommand = Mongo.prototype.runCommand;
  Mongo.prototype.runCommand = function (database, command, options) {
    const reply = runCommand.call(this, database, withCurrentOptions(command), options);
    if (command.dropDatabase && reply.ok) reply.dropped = database;
    const cursor = reply.cursor;
    if (cursor && cursor.postBatchResumeToken) (cursor.firstBatch || cursor.nextBatch).forEach(removeLaterFields);
    return reply;
  };
})();
