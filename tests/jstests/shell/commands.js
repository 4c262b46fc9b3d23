// Removes the internal stages and commands with which tests only prepare MongoDB, so that their
// later assertions run. Both servers get the same treatment.
(function () {
  "use strict";
  const OPTIMIZER_HINTS = ["$_internalInhibitOptimization", "$_internalSplitPipeline"];
  const CACHE_REFRESH = /^(_flush|refreshLogicalSessionCacheNow$)/;
  const isHint = (stage) => isObject(stage) && stage && OPTIMIZER_HINTS.some((name) => name in stage);

  function withoutHints(command) {
    if (command.explain && isObject(command.explain)) {
      const explain = withoutHints(command.explain);
      return explain === command.explain ? command : Object.assign({}, command, { explain });
    }
    if (!Array.isArray(command.pipeline) || !command.pipeline.some(isHint)) return command;
    const pipeline = command.pipeline.filter((stage) => !isHint(stage));
    return Object.assign({}, command, { pipeline });
  }

  const runCommand = Mongo.prototype.runCommand;
  Mongo.prototype.runCommand = function (database, command, options) {
    const reply = runCommand.call(this, database, withoutHints(command), options);
    const isUnknown = reply.code === ErrorCodes.CommandNotFound;
    return isUnknown && CACHE_REFRESH.test(Object.keys(command)[0]) ? { ok: 1 } : reply;
  };
})();
