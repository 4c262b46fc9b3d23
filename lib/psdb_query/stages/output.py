"""The `$out` and `$merge` stages, which describe writes for the server to perform."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import AsyncIterator
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.limits import DOCUMENT_BYTES_MAX, WRITE_BATCH_COUNT_MAX
from psdb_base.mongodb_versions import LATEST
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import Env
from psdb_query.describe import type_name
from psdb_query.expressions.core import split_path
from psdb_query.stages.encoding import encode_result
from psdb_query.stages.foreign import output_namespace
from psdb_query.stages.joins.lookup import compile_let
from psdb_query.stages.model import BATCH_DOCUMENTS, EVERYTHING, Run, Stage, StageContext
from psdb_query.stages.output_targets import MergeKey, MergeStatement, MergeTarget, OutTarget
from psdb_query.stages.ports import Batch, MergePorts
from psdb_query.stages.specs import check_object, without_nulls
from psdb_query.updates.update import compile_update

_DECODED_BYTES: Final = 256 * 1024
"""The BSON of a write batch that is decoded at a time."""


async def merge_all(
    ports: MergePorts, target: MergeTarget, batches: AsyncIterator[Batch], env: Env
) -> None:
    """Write all documents to the target, one of MongoDB's write batches at a time.

    A batch is written only when the next document exceeds it, or the input has ended. A pipeline
    of up to one batch therefore never reads its own writes, and writes nothing if it fails.
    """
    key = await ports.merge_key(target)
    if Former.MERGE_NEEDS_KEY.applies(target.version):  # as with a sparse index
        key = replace(key, sparse=True)
    pending = _WriteBatch(ports, target, key, env)
    async for batch in batches:
        await pending.add(batch)
    await pending.write()


class _WriteBatch:
    """The documents that `$merge` has yet to write, with the values of their `let` variables.

    They are held as BSON, because decoded values would take up to ten times the batch's limit.
    """

    def __init__(self, ports: MergePorts, target: MergeTarget, key: MergeKey, env: Env) -> None:
        self._ports, self._target, self._key, self._env = ports, target, key, env
        self._documents: deque[bytes] = deque()
        self._variables: deque[bytes] = deque()
        self._size_bytes = 0
        # MongoDB limits the size of a document only if its statement can store it.
        is_stored = target.pipeline is None or target.when_not_matched == "insert"
        self._encode = encode_result if is_stored else bson_codec.encode

    @pausable
    async def add(self, batch: Batch) -> None:
        """Add documents, and write whenever they do not fit. Raises for an invalid document."""
        for doc in paced(batch, 8):
            if "_id" not in doc and "_id" in self._key.fields:
                doc = {"_id": self._ports.new_object_id(), **doc}
            self._key.of(doc)
            raw, values = self._encode(doc), self._target.variables(doc, self._env)
            variables = bson_codec.encode(values) if values else b""
            size = len(raw) + len(variables)
            is_full = len(self._documents) == WRITE_BATCH_COUNT_MAX
            if is_full or self._size_bytes + size > DOCUMENT_BYTES_MAX:
                await self.write()
            self._documents.append(raw)
            self._variables.append(variables)
            self._size_bytes += size

    @pausable
    async def write(self) -> None:
        """Write every document, and then raise the first write error, as MongoDB does."""
        failed: MongoError | None = None
        while self._documents:
            error = await self._ports.merge(self._target, self._take_statements(), self._env)
            failed = failed or error
        self._size_bytes = 0
        if failed is not None:
            raise failed

    def _take_statements(self) -> list[MergeStatement]:
        raws: list[bytes] = []
        size = 0
        while self._documents and len(raws) < BATCH_DOCUMENTS and size < _DECODED_BYTES:
            raws.append(self._documents.popleft())
            size += len(raws[-1]) + len(self._variables[len(raws) - 1])
        statements = []
        for doc in paced(bson_codec.decode_all(raws), 4):
            values = bson_codec.decode(raw) if (raw := self._variables.popleft()) else {}
            statements.append(self._target.statement(doc, values, self._env, self._key))
        return statements


class OutStage(Stage):
    """Replaces a collection with its input and outputs nothing."""

    name = "$out"
    reads = EVERYTHING

    def __init__(self, spec: Any, target: OutTarget) -> None:
        self.spec = spec
        self.target = target

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        return ((self.target.database, self.target.collection),)

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        await run.ports.out(self.target, source)
        return
        yield []

    def serialize(self) -> Document:
        spec: Document = {"coll": self.target.collection, "db": self.target.database}
        if self.target.time_series is not None:
            spec["timeseries"] = self.target.time_series
        return {"$out": spec}


class MergeStage(Stage):
    """Merges its input into a collection and outputs nothing."""

    name = "$merge"
    reads = EVERYTHING

    def __init__(self, spec: Any, target: MergeTarget) -> None:
        self.spec = spec
        self.target = target

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        return ((self.target.database, self.target.collection),)

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        await merge_all(run.ports, self.target, source, run.env)
        return
        yield []

    def serialize(self) -> Document:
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
    database, collection = output_namespace("$out", spec, context.database)
    if type(spec) is str:
        return [OutStage(spec, OutTarget(database, collection))]
    spec = without_nulls(spec)
    series = spec.get("timeseries")
    if series is not None:
        series = without_nulls(series)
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
    return [OutStage(spec, OutTarget(database, collection, series))]


_WHEN_MATCHED: Final = ("fail", "keepExisting", "merge", "replace")
_WHEN_NOT_MATCHED: Final = ("discard", "fail", "insert")
_COMBINATIONS: Final = {
    "fail": ("insert",),
    "keepExisting": ("insert",),
    "merge": _WHEN_NOT_MATCHED,
    "pipeline": _WHEN_NOT_MATCHED,
    "replace": _WHEN_NOT_MATCHED,
}
"""The allowed `whenNotMatched` modes for each `whenMatched` mode."""


def _parse_merge(spec: Any, context: StageContext) -> list[Stage]:
    database, collection = output_namespace("$merge", spec, context.database)
    spec = {"into": spec} if type(spec) is str else without_nulls(spec, "let", "whenNotMatched")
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
    if pipeline and context.expressions.syntax < LATEST:  # its target accepts every feature
        compile_update(pipeline, context.expressions.binding(*let))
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
        context.expressions.version,
    )
    return [MergeStage(spec, target)]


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
    for name in paced(value, 3):
        if type(name) is not str:
            raise MongoError(
                51134, f"$merge 'on' array elements must be strings, but found {type_name(name)}"
            )
        split_path(name)
    repeated = next((name for name, count in Counter(value).items() if count > 1), None)
    if repeated is not None:
        raise MongoError(31465, f"Found a duplicate field '{repeated}'")
    return tuple(value)


def _when_matched(value: Any) -> tuple[str, list[Document] | None]:
    if type(value) is list:
        if any(type(stage) is not dict for stage in value):
            raise MongoError(
                Code.TYPE_MISMATCH, "Each element of the 'pipeline' array must be an object"
            )
        return "pipeline", value  # the stages are validated when an update first runs them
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


def identifies(key_pattern: Document, on: tuple[str, ...]) -> bool:
    """Return whether the keys of an index are exactly the values of the `on` fields."""
    return sorted(key_pattern) == sorted(on) and str not in map(type, key_pattern.values())


def no_unique_index(*, through_router: bool) -> MongoError:
    """Return the error for `on` fields that no unique index covers. mongos has its own code."""
    return MongoError(
        51190 if through_router else 51183,
        "Cannot find index to verify that join fields will be unique",
    )


def merge_update_error(error: MongoError) -> MongoError:
    """Add MongoDB's hint about `_id` and the shard key to an ImmutableField (66) error."""
    if error.code != Code.IMMUTABLE_FIELD:
        return error
    return MongoError(
        error.code,
        "$merge failed to update the matching document, did you attempt to modify the _id or the "
        f"shard key? :: caused by :: {error.message}",
    )


def check_output_read_concern(level: Any, stage: str) -> None:
    """Reject read concern `linearizable` for a pipeline that writes, as MongoDB does."""
    if level == "linearizable":
        raise MongoError(
            Code.INVALID_OPTIONS,
            f'Command aggregate does not support {{ readConcern: {{ level: "{level}" }} }} '
            f":: caused by :: {stage} cannot be used with a '{level}' read concern level",
        )


PARSERS: Final = {"$merge": _parse_merge, "$out": _parse_out}
