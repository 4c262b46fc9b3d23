"""`explain` for `update`, `delete` and `findAndModify`: a query plan under a write stage.

Nothing is written. To count the modifications, each matching document is run through the update and
the result is discarded.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import pausable
from psdb_server.arguments.writes import DELETE_STATEMENT, UPDATE_STATEMENT
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.commands.diagnostics.stats import as_number
from psdb_shardsvr.member import Member
from psdb_shardsvr.planning import Execution, Plan, next_records
from psdb_shardsvr.writes.selections import plan_for
from psdb_shardsvr.writes.statements import Statement
from psdb_shardsvr.writes.update_evaluator import UpdateEvaluator
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record

_EXPRESS: Final = {
    "BATCHED_DELETE": "EXPRESS_DELETE",
    "DELETE": "EXPRESS_DELETE",
    "UPDATE": "EXPRESS_UPDATE",
}


class ExplainedWrite:
    """A query plan combined with the write that would be applied to its results.

    Args:
        stage: `UPDATE`, `DELETE` or `BATCHED_DELETE`.

    Attributes:
        returns: The version of the document that `findAndModify` returns: "old" or "new".
    """

    returns: str | None = None

    def __init__(self, plan: Plan, stage: str, statement: Statement) -> None:
        self._plan = plan
        self._stage = stage
        self._statement = statement
        self._update = statement.update
        self._found = 0
        self._changed = 0

    def open(self) -> DryRun:
        """Start a dry run."""
        return DryRun(self._plan.open(), self)

    @pausable
    async def note(self, op: Operation, records: list[Record]) -> None:
        """Count the matched documents, and those that the update would modify."""
        self._found += len(records)
        if self._update is None:
            return
        statement = self._statement
        evaluator = UpdateEvaluator(self._update, statement.context, statement.env)
        if evaluator.lacks(records):
            await evaluator.precompute(op, records)
        for record in records:
            position = statement.position_in(record) if self._update.needs_position else None
            old, new = evaluator.take(record, position)
            if new is not old and bson_codec.encode(new) != record.raw:
                self._changed += 1

    @pausable
    def explain(self, verbosity: str, run: DryRun | None = None) -> Document:
        """Return the explain output, like `Plan.explain`."""
        execution = None if run is None else run.execution
        document = self._plan.explain(verbosity, execution)
        planner = document["queryPlanner"]
        planner["winningPlan"] = self._around(planner["winningPlan"])
        planner["rejectedPlans"] = [self._around(plan) for plan in planner["rejectedPlans"]]
        statistics = document.get("executionStats")
        if statistics is not None:
            has_image = self._found or (self._statement.upsert and self.returns == "new")
            statistics["nReturned"] = int(bool(self.returns and has_image))
            stages = statistics["executionStages"] = self._ran(statistics["executionStages"])
            if self.returns:
                stages["nReturned"] = stages["advanced"] = statistics["nReturned"]
        return document

    def _around(self, plan: Document) -> Document:
        """Wrap a plan in the write stage."""
        if plan["stage"].startswith("EXPRESS_"):
            return {**plan, "stage": _EXPRESS[self._stage]}
        is_cached = plan.get("isCached", False)
        inner = {name: value for name, value in _unlimited(plan).items() if name != "isCached"}
        return {"isCached": is_cached, "stage": self._stage, "inputStage": inner}

    def _ran(self, stages: Document) -> Document:
        counts: Document
        if self._update is None:
            counts = {"nWouldDelete": as_number(self._found)}
        else:
            counts = {
                "nMatched": as_number(self._found),
                "nWouldModify": as_number(self._changed),
                "nWouldUpsert": int(self._statement.upsert and not self._found),
            }
        if stages["stage"].startswith("EXPRESS_"):
            return {**stages, "stage": _EXPRESS[self._stage], **counts}
        shared = ("executionTimeMillisEstimate", "needYield", "saveState", "restoreState", "isEOF")
        return {
            "stage": self._stage,
            "nReturned": 0,
            "works": stages["works"],
            "advanced": 0,
            "needTime": stages["works"] - stages["isEOF"],
            **{name: stages[name] for name in shared},
            **counts,
            "inputStage": _unlimited(stages),
        }


def _unlimited(plan: Document) -> Document:
    """Remove a top-level LIMIT stage, since a single-document write stops by itself."""
    return plan["inputStage"] if plan["stage"] == "LIMIT" else plan


class DryRun:
    """An execution whose documents are counted instead of written."""

    def __init__(self, execution: Execution, plan: ExplainedWrite) -> None:
        self.execution = execution
        self._plan = plan

    @property
    def done(self) -> bool:
        return self.execution.done

    async def fetch(self, op: Operation, count: int) -> list[Record]:
        """Fetch and count the next documents."""
        records = await next_records(self.execution, op, count)
        await self._plan.note(op, records)
        return records


@pausable
def _plan(
    request: Request[Member], collection: Collection, source: Document, stage: str, limit: int
) -> ExplainedWrite:
    executor, name = request.node.statements, collection.name
    compiler = executor.compiler(request, name)
    compile_ = compiler.update if stage == "UPDATE" else compiler.selection
    statement = compile_(*executor.open(request, name), source)
    statement.multi = not limit
    statement.check_filter()
    return ExplainedWrite(plan_for(collection, statement), stage, statement)


def _single(request: Request[Member], name: str) -> Document:
    statements: list[Document] = request.args[name]
    if len(statements) != 1:
        raise MongoError(Code.INVALID_LENGTH, "explained write batches must be of size 1")
    return statements[0]


@pausable
def plan_update(request: Request[Member], collection: Collection) -> ExplainedWrite:
    """Plan an update command of one statement."""
    statement = UPDATE_STATEMENT.parse(_single(request, "updates"))
    return _plan(request, collection, statement, "UPDATE", 0 if statement.get("multi") else 1)


@pausable
def plan_delete(request: Request[Member], collection: Collection) -> ExplainedWrite:
    """Plan a delete command of one statement."""
    statement = DELETE_STATEMENT.parse(_single(request, "deletes"))
    is_batched = not (statement["limit"] or collection.is_capped)
    stage = "BATCHED_DELETE" if is_batched else "DELETE"
    return _plan(request, collection, statement, stage, statement["limit"])


@pausable
def plan_find_and_modify(request: Request[Member], collection: Collection) -> ExplainedWrite:
    """Plan a findAndModify command."""
    args = request.args
    statement = {
        "q": args.get("query", {}),
        "collation": args.get("collation"),
        "hint": args.get("hint"),
        "sort": args.get("sort"),
        "upsert": args.get("upsert", False),
        "arrayFilters": args.get("arrayFilters"),
    }
    if args.get("remove"):
        plan = _plan(request, collection, statement, "DELETE", 1)
    elif "update" in args:
        plan = _plan(request, collection, {**statement, "u": args["update"]}, "UPDATE", 1)
    else:
        raise MongoError(Code.FAILED_TO_PARSE, "Either an update or remove=true must be specified")
    plan.returns = "new" if args.get("new") else "old"
    return plan
