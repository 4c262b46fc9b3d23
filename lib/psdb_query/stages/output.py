"""`$out` and `$merge`: what they are asked to write, as data for the server that writes it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any, Final

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_base.limits import WRITE_BATCH_COUNT_MAX
from psdb_base.namespaces import check_new_namespace, is_database_name
from psdb_base.values import MISSING, UNDEFINED, Document
from psdb_query.context import Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import Expr, split_path
from psdb_query.stages.lookup import compile_let
from psdb_query.stages.model import EVERYTHING, Run, Stage, StageContext
from psdb_query.stages.ports import Batch, MergePorts
from psdb_query.stages.specs import check_object, read_object


class OutTarget(Struct, frozen=True):
    """Where `$out` puts all documents, in place of what is there.

    Args:
        database: Its database.
        collection: Its collection.
        time_series: `{timeField, metaField?, granularity?, …}` for a time-series collection.

    """

    database: str
    collection: str
    time_series: Document | None = None


class MergeKey(Struct, frozen=True):
    """By what documents are the same for a `$merge`.

    Args:
        fields: Their equality.
        sparse: Their index leaves out documents that lack them, so each has to be there.

    """

    fields: tuple[str, ...] = ("_id",)
    sparse: bool = False

    def of(self, doc: Document) -> Document:
        """Return a document's values; 51132 for one that is not there, 51185 for an array."""
        return {field: self._value(doc, field) for field in self.fields}

    def _value(self, doc: Document, field: str) -> Any:
        value: Any = doc
        for name in field.split("."):
            value = value.get(name, MISSING) if type(value) is dict else MISSING
        if type(value) is list:
            raise MongoError(51185, f"$merge write error: 'on' field '{field}' is an array")
        if value is UNDEFINED or (self.sparse and (value is MISSING or value is None)):
            raise MongoError(
                51132,
                f"$merge write error: 'on' field '{field}' cannot be missing, null, undefined or "
                "an array",
            )
        return None if value is MISSING else value


class MergeStatement(Struct, frozen=True):
    """One document's write, as a statement of an update or insert command.

    Args:
        kind: `insert`, or `update` for the other fields to count.
        document: What is inserted.
        query: Equality of the `on` fields.
        update: A replacement, update operators, or a pipeline.
        constants: Variables of that pipeline.
        upsert: Insert when nothing matches; with a pipeline, the document as it came.
        must_match: When nothing matches, the error is 13113.

    """

    kind: str
    document: Document
    query: Document
    update: Document | list[Document] | None = None
    constants: Document | None = None
    upsert: bool = False
    must_match: bool = False

    @property
    def filter(self) -> Document:
        """The filter of the update."""
        return {field: {"$eq": value} for field, value in self.query.items()}

    @property
    def supplied(self) -> bool:
        """Tell whether an upsert inserts the constant `new`, not what the update makes."""
        return self.upsert and self.constants is not None


class MergeTarget(Struct, frozen=True):
    """What `$merge` does with each document.

    Args:
        database: Database of the target.
        collection: The target.
        on: Fields by which documents are the same; None for the target's own (`_id`, and the
            shard key). They need a unique index, which the server finds (`merge_key`).
        when_matched: `replace`, `merge`, `keepExisting`, `fail`, or `pipeline`.
        pipeline: The update for `pipeline`.
        let: Its variables, over the incoming document; `$$new`, the document, is one of them.
        outer: Names of the variables that the whole pipeline has: the update may use them.
        when_not_matched: `insert`, `discard` or `fail`.
        collation: The pipeline's, a `psdb_query.collation.spec.Collation` or None; the index has it too.

    """

    database: str
    collection: str
    on: tuple[str, ...] | None
    when_matched: str
    pipeline: list[Document] | None
    let: dict[str, Expr]
    outer: tuple[str, ...]
    when_not_matched: str
    collation: Any = None

    def statements(self, batch: Batch, env: Env, key: MergeKey) -> list[MergeStatement]:
        """Return the write of each document.

        Raises 51132 (an `on` field is not there or null), 51185 (is an array): then nothing of the
        batch is to be written.
        """
        return [self._statement(doc, key.of(doc), env) for doc in batch]

    def _statement(self, doc: Document, query: Document, env: Env) -> MergeStatement:
        if self.when_matched == "fail":
            return MergeStatement("insert", doc, query)
        update: Document | list[Document] = doc
        constants: Document | None = None
        if self.when_matched == "keepExisting":
            update = {"$setOnInsert": doc}
        elif self.when_matched == "merge":
            # A document found by `_id` keeps it: the number may be of another type here.
            found_by_id = "_id" in query
            update = {"$set": {n: v for n, v in doc.items() if n != "_id" or not found_by_id}}
        elif self.pipeline is not None:
            update = self.pipeline
            values = {name: env[name] for name in self.outer}
            values |= {name: expr.evaluate(doc, env) for name, expr in self.let.items()}
            constants = {name: value for name, value in values.items() if value is not MISSING}
        return MergeStatement(
            "update",
            doc,
            query,
            update,
            constants,
            self.when_not_matched == "insert",
            self.when_not_matched == "fail",
        )


async def merge_all(
    ports: MergePorts, target: MergeTarget, batches: AsyncIterator[Batch], env: Env
) -> None:
    """Write all documents into a target.

    Those after one that fails are written as well, as far as MongoDB has them in the same batch;
    then the first error is raised.
    """
    key = await ports.merge_key(target)
    failed: MongoError | None = None
    count = 0
    async for batch in batches:
        whole = batch
        if "_id" in key.fields:
            whole = [
                doc if "_id" in doc else {"_id": ports.new_object_id(), **doc} for doc in batch
            ]
        error = await ports.merge(target, key, whole, env)
        failed = failed or error
        count += len(batch)
        if count >= WRITE_BATCH_COUNT_MAX:
            if failed is not None:
                break
            count = 0
    if failed is not None:
        raise failed


class OutStage(Stage):
    """Writes all documents, gives none."""

    name = "$out"
    reads = EVERYTHING

    def __init__(self, spec: Any, target: OutTarget) -> None:
        self.spec = spec
        self.target = target

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        """The target."""
        return ((self.target.database, self.target.collection),)

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        """Hand everything to the server."""
        await run.ports.out(self.target, source)
        return
        yield []

    def serialize(self) -> Document:
        """Return the stage with its database."""
        spec: Document = {"coll": self.target.collection, "db": self.target.database}
        if self.target.time_series is not None:
            spec["timeseries"] = self.target.time_series
        return {"$out": spec}


class MergeStage(Stage):
    """Writes each document, gives none."""

    name = "$merge"
    reads = EVERYTHING

    def __init__(self, spec: Any, target: MergeTarget) -> None:
        self.spec = spec
        self.target = target

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        """The target."""
        return ((self.target.database, self.target.collection),)

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        """Hand the batches to the server."""
        await merge_all(run.ports, self.target, source, run.env)
        return
        yield []

    def serialize(self) -> Document:
        """Return the stage in full."""
        target = self.target
        spec: Document = {
            "into": {"db": target.database, "coll": target.collection},
            "on": list(target.on) if target.on else "_id",
            "whenMatched": target.when_matched if target.pipeline is None else target.pipeline,
            "whenNotMatched": target.when_not_matched,
        }
        if type(self.spec) is dict and self.spec.get("let") is not None:
            spec["let"] = self.spec["let"]
        return {"$merge": spec}


def _parse_out(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is str:
        return [OutStage(spec, OutTarget(*_named(context.database, spec, "$out")))]
    if type(spec) is not dict:
        raise MongoError(
            16990, f"$out only supports a string or object argument, but found {type_name(spec)}"
        )
    fields = {"db": ("string",), "coll": ("string",), "timeseries": ("object",)}
    spec = _without_nulls(spec, *fields)
    check_object("$out", spec, fields, ("coll", "db"))
    series = spec.get("timeseries")
    if series is not None:
        series = _without_nulls(series)
        check_object(
            "$out.timeseries",
            series,
            {
                "bucketMaxSpanSeconds": ("int", "long", "double", "decimal"),
                "bucketRoundingSeconds": ("int", "long", "double", "decimal"),
                "granularity": ("string",),
                "metaField": ("string",),
                "timeField": ("string",),
            },
            ("timeField",),
        )
    return [OutStage(spec, OutTarget(*_named(spec["db"], spec["coll"], "$out"), series))]


def _without_nulls(spec: Document, *names: str) -> Document:
    """Leave out the options (those that are named, or any) that are null: they are not given."""
    return {
        name: value
        for name, value in spec.items()
        if value is not None or (names and name not in names)
    }


def _named(database: str, collection: str, stage: str) -> tuple[str, str]:
    """Return the names of a target, checked."""
    if (
        not is_database_name(database)
        or not collection
        or "\0" in collection
        or collection.startswith(".")
    ):
        raise MongoError(
            Code.INVALID_NAMESPACE,
            f"Invalid {stage} target namespace: '{database[:100]}.{collection[:200]}'",
        )
    special, internal = _NO_TARGETS[stage]
    if database in ("admin", "config", "local"):
        raise MongoError(internal, f"Cannot {stage} to internal database: {database}")
    if collection.startswith("system."):
        raise MongoError(special, f"Cannot {stage} to special collection: {collection}")
    if stage == "$out":
        try:
            check_new_namespace(database, collection)
        except MongoError as error:
            raise MongoError(
                Code.ILLEGAL_OPERATION, f"error with target namespace: {error.message}"
            ) from error
    return database, collection


_NO_TARGETS: Final = {"$merge": (31319, 31320), "$out": (17385, 31321)}
"""Codes for a collection of the system's, and for a database of its own."""


_WHEN_MATCHED: Final = ("fail", "keepExisting", "merge", "replace")
_WHEN_NOT_MATCHED: Final = ("discard", "fail", "insert")
_COMBINATIONS: Final = {
    "fail": ("insert",),
    "keepExisting": ("insert",),
    "merge": _WHEN_NOT_MATCHED,
    "pipeline": _WHEN_NOT_MATCHED,
    "replace": _WHEN_NOT_MATCHED,
}
"""What `whenNotMatched` may be, by `whenMatched`."""


def _parse_merge(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is str:
        _named(context.database, spec, "$merge")
        spec = {"into": spec}
    elif type(spec) is not dict:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"$merge requires a string or object argument, but found {type_name(spec)}",
        )
    spec = _without_nulls(spec, "let", "whenNotMatched")
    fields: dict[str, tuple[str, ...]] = {
        "into": (), "let": ("object",), "on": (), "whenMatched": (), "whenNotMatched": ("string",),
    }  # fmt: skip
    check_object("$merge", spec, fields, ("into",))
    database, collection = _into(spec["into"], context.database)
    on = _on(spec["on"]) if "on" in spec else None
    matched, pipeline = _when_matched(spec.get("whenMatched", "merge"))
    not_matched = spec.get("whenNotMatched", "insert")
    if not_matched not in _WHEN_NOT_MATCHED:
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{not_matched}' for field '$merge.whenNotMatched' is not a valid "
            "value.",
        )
    if not_matched not in _COMBINATIONS[matched]:
        raise MongoError(
            51181,
            f"Combination of $merge modes 'whenMatched: {matched}' and 'whenNotMatched: "
            f"{not_matched}' is not supported",
        )
    if "let" in spec and pipeline is None:
        raise MongoError(51199, f"Cannot use 'let' variables with 'whenMatched: {matched}' mode")
    variables = spec.get("let", {})
    if variables.get("new", "$$ROOT") != "$$ROOT":
        raise MongoError(
            51273,
            "'let' may not define a value for the reserved 'new' variable other than '$$ROOT'",
        )
    let = compile_let({**variables, "new": "$$ROOT"}, context.expressions)
    target = MergeTarget(
        database,
        collection,
        on,
        matched,
        pipeline,
        let,
        tuple(context.expressions.variables),
        not_matched,
        context.expressions.collation,
    )
    return [MergeStage(spec, target)]


def _into(value: Any, database: str) -> tuple[str, str]:
    if type(value) is str:
        if not value:
            raise MongoError(5786800, "Invalid $merge target namespace: 'into' must not be empty")
        return _named(database, value, "$merge")
    if type(value) is not dict:
        raise MongoError(
            51178,
            "$merge 'into' field  must be either a string or an object, but found "
            f"{type_name(value)}",
        )
    value = read_object("into", value, {"coll": ("string",), "db": ("string",)})
    if not value.get("coll"):
        raise MongoError(
            5786801,
            "$merge 'into' field must specify a 'coll' that is not empty, null or undefined",
        )
    return _named(value.get("db") or database, value["coll"], "$merge")


def _on(value: Any) -> tuple[str, ...]:
    if type(value) is str:
        split_path(value)
        return (value,)
    if type(value) is not list:
        raise MongoError(
            51186,
            "$merge 'on' field  must be either a string or an array of strings, but found "
            f"{type_name(value)}",
        )
    if not value:
        raise MongoError(
            51187, "If explicitly specifying $merge 'on', must include at least one field"
        )
    for name in value:
        if type(name) is not str:
            raise MongoError(
                51134, f"$merge 'on' array elements must be strings, but found {type_name(name)}"
            )
        split_path(name)
    if len(dict.fromkeys(value)) != len(value):
        repeated = next(name for name in value if value.count(name) > 1)
        raise MongoError(31465, f"Found a duplicate field '{repeated}'")
    return tuple(value)


def _when_matched(value: Any) -> tuple[str, list[Document] | None]:
    if type(value) is list:
        if any(type(stage) is not dict for stage in value):
            raise MongoError(
                Code.TYPE_MISMATCH, "Each element of the 'pipeline' array must be an object"
            )
        return "pipeline", value  # its stages are looked at when a document needs them
    if type(value) is not str:
        raise MongoError(
            51191,
            "$merge 'whenMatched' field  must be either a string or an array, but found "
            f"{type_name(value)}",
        )
    if value not in _WHEN_MATCHED:
        raise MongoError(
            Code.BAD_VALUE,
            f"Enumeration value '{value}' for field '$merge.whenMatched' is not a valid value.",
        )
    return value, None


def not_updated(error: MongoError) -> MongoError:
    """Return the error of a `$merge` whose update failed: with the likely cause, if it has one."""
    if error.code != Code.IMMUTABLE_FIELD:
        return error
    return MongoError(
        error.code,
        "$merge failed to update the matching document, did you attempt to modify the _id or the "
        f"shard key? :: caused by :: {error.message}",
    )


def check_level(level: Any, stage: str) -> None:
    """Refuse to write what a linearizable read finds, as MongoDB does."""
    if level == "linearizable":
        raise MongoError(
            Code.INVALID_OPTIONS,
            f'Command aggregate does not support {{ readConcern: {{ level: "{level}" }} }} '
            f":: caused by :: {stage} cannot be used with a '{level}' read concern level",
        )


PARSERS: Final = {"$merge": _parse_merge, "$out": _parse_out}
