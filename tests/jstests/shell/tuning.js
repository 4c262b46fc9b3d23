// Tests set these internal parameters only to make MongoDB yield more often, to merge on a shard,
// or to enable what is now always on. Neither server gets them.
(function () {
  "use strict";
  const DEFAULTS = {
    internalDocumentSourceCursorBatchSizeBytes: 4194304,
    internalQueryAllowShardedLookup: true,
    internalQueryExecYieldIterations: 1000,
    internalQueryExecYieldPeriodMS: 10,
    internalQueryProhibitMergingOnMongoS: false,
  };
  const SLOWING_FAIL_POINTS = ["authUserCacheBypass", "authLocalGetUser"];
  const runCommand = Mongo.prototype.runCommand;
  Mongo.prototype.runCommand = function (database, command, options) {
    if (SLOWING_FAIL_POINTS.includes(command.configureFailPoint)) return { ok: 1 };
    const name = command.setParameter && Object.keys(DEFAULTS).find((name) => name in command);
    return name ? { was: DEFAULTS[name], ok: 1 } : runCommand.apply(this, arguments);
  };
})();
