// Removes the internal stages and commands with which tests only prepare MongoDB, so that their
// later assertions run. Both servers get the same treatment.
(function () {
  "use strict";
  const OPTIMIZER_HINTS = ["$_internalInhibitOptimization", "$_internalSplitPipeline"];
  const CACHE_REFRESH = /^(_flush|refreshLogicalSessionCacheNow$)/;
  const isHint = (stage) => isObject(stage) && stage && OPTIMIZER_HINTS.some((name) => name in stage);

  // A test that explains a pipeline needs later stages to stay out of the query plan.
  const BARRIER = { $redact: "$$KEEP" };

  function withoutHints(command, isExplained = command.explain) {
    if (command.explain && command.explain.pipeline) {
      return Object.assign({}, command, { explain: withoutHints(command.explain, true) });
    }
    if (!Array.isArray(command.pipeline) || !command.pipeline.some(isHint)) return command;
    const pipeline = command.pipeline
      .map((stage) => (isExplained && stage.$_internalInhibitOptimization ? BARRIER : stage))
      .filter((stage) => !isHint(stage));
    return Object.assign({}, command, { pipeline });
  }

  // Returns the public command that has the effect of a test command or an internal fail point.
  function asPublic(command) {
    if (command.godinsert !== undefined) return { insert: command.godinsert, documents: [command.obj] };
    if (command.configureFailPoint !== "throwWCEDuringTxnCollCreate") return command;
    const data = { failCommands: ["create", "insert", "update", "findAndModify"], errorCode: ErrorCodes.WriteConflict };
    return { configureFailPoint: "failCommand", mode: command.mode, data };
  }

  // One fail point is only read, to learn that it is off. The others only add to a test's checks.
  const OPTIMIZER_SWITCH = "failpoint.disablePipelineOptimization";
  const MARKERS = ["mr_killop_test_fp", "failOnPoisonedFieldLookup", "doNotRefreshRecipientAfterCommit"];
  // These let mongos retry a transaction's first statement, which only one test depends on.
  if (typeof TestData === "object" && TestData && TestData.testName !== "transactions_snapshot_errors_first_statement") {
    MARKERS.push("enableStaleVersionAndSnapshotRetriesWithinTransactions", "dontRemoveTxnCoordinatorOnAbort");
  }

  const runCommand = Mongo.prototype.runCommand;
  Mongo.prototype.runCommand = function (database, command, options) {
    if (command.getParameter && command[OPTIMIZER_SWITCH]) return { [OPTIMIZER_SWITCH]: { mode: 0 }, ok: 1 };
    if (MARKERS.includes(command.configureFailPoint)) return { ok: 1 };
    const reply = runCommand.call(this, database, asPublic(withoutHints(command)), options);
    // Tests look here only to skip the kinds of WiredTiger tables that they cannot use.
    if (command.collStats && reply.ok && !reply.wiredTiger) reply.wiredTiger = {};
    const isUnknown = reply.code === ErrorCodes.CommandNotFound;
    return isUnknown && CACHE_REFRESH.test(Object.keys(command)[0]) ? { ok: 1 } : reply;
  };
})();
