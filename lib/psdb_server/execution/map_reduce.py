"""Execution of `mapReduce`, shared by members and routers.

Input batches are mapped on the script thread. The values of a key are reduced as soon as there are
more than `VALUES_MAX`, so memory use grows with the number of keys, not with the input. Results are
produced in key order.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from functools import partial
from typing import Any, Final, Protocol

from bson.code import Code as JavaScript
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.repeated_names import repeated_name
from psdb_base.documents.values import UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.namespaces import check_database_name
from psdb_query.context import Env
from psdb_query.describe import type_name
from psdb_query.sizes import size_of
from psdb_query.stages.output import merge_all
from psdb_query.stages.output_targets import MergeTarget, OutTarget
from psdb_query.stages.ports import Batch, MergePorts
from psdb_server.arguments.namespaces import check_collection_name
from psdb_server.dispatch.operations import Operation
from psdb_server.execution.scripting import Scripts

VALUES_MAX: Final = 100
"""The number of values that a key accumulates before they are reduced."""
MEMORY_BYTES_MAX: Final = 100 * 1024 * 1024
CALLS: Final = 256
_INTERNAL: Final = ("admin", "config", "local")
_KINDS: Final = ("normal", "replace", "merge", "reduce", "inline")


class Output(Struct, frozen=True):
    """The destination of the results. `kind` is `inline`, `replace`, `merge` or `reduce`."""

    kind: str
    database: str = ""
    collection: str = ""
    named: bool = False
    sharded: bool = False

    def check_unsharded(self) -> None:
        """Reject the option `sharded` for a target that is not sharded already."""
        if self.sharded:
            raise MongoError(
                Code.INVALID_OPTIONS,
                "Cannot use mapReduce to create a new sharded collection. Please create and shard "
                "the target collection before proceeding.",
            )


def parse_output(spec: Any, db: str) -> Output:
    """Parse the `out` field. Raises MongoDB's error for an invalid or forbidden destination."""
    if type(spec) is str:
        return Output("replace", db, _output_name(db, spec))
    if type(spec) is not dict:
        raise MongoError(13606, "'out' has to be a string or an object")
    if (repeated := repeated_name(spec)) is not None:
        raise MongoError(Code.INVALID_OPTIONS, f"'out' specifies '{repeated}' more than once")
    kind = next((name for name in _KINDS if name in spec), None)
    if kind is None:
        raise MongoError(
            13522, "please specify one of [replace|merge|reduce|inline] in 'out' object"
        )
    for name in spec:
        if name not in (kind, "db", "nonAtomic", "sharded"):
            raise MongoError(40415, f"BSON field 'mapReduce.out.{name}' is an unknown field.")
    if kind == "inline":
        if "sharded" in spec:
            raise MongoError(
                Code.INVALID_OPTIONS, "cannot specify 'sharded' in combination with 'inline'"
            )
        return Output("inline")
    if spec.get("nonAtomic", True) is not True:
        raise MongoError(
            15895,
            "The nonAtomic:false option is no longer allowed in the mapReduce command. Please "
            "omit or specify nonAtomic:true",
        )
    database = spec.get("db", db)
    if type(database) is not str or type(spec[kind]) is not str:
        raise MongoError(Code.TYPE_MISMATCH, "names in 'out' must be strings")
    if database in _INTERNAL:
        raise MongoError(Code.COMMAND_NOT_SUPPORTED, "cannot target internal database as output")
    check_database_name(database)
    name = _output_name(database, spec[kind])
    return Output(
        "replace" if kind == "normal" else kind,
        database,
        name,
        "db" in spec,
        bool(spec.get("sharded")),
    )


def _output_name(db: str, name: str) -> str:
    if check_collection_name(db, name).startswith("system."):
        raise MongoError(31319, f"Can't output mapReduce results to special collection {name}")
    return name


def _source_of(args: Document, name: str) -> str | None:
    value = args.get(name)
    if value is None:
        return None
    if type(value) is JavaScript and value.scope:
        raise MongoError(Code.BAD_VALUE, f"'{name}' must not have a scope; use the scope option")
    if type(value) not in (str, JavaScript):
        raise MongoError(
            Code.BAD_VALUE, f"'{name}' must be of string or code type, got {type_name(value)}"
        )
    return str(value)


class Job:
    """One map-reduce run: its JavaScript functions and the intermediate values by key."""

    def __init__(self, scripts: Scripts, op: Operation, args: Document, collation: Any) -> None:
        self._scripts = scripts
        self._op = op
        self._scope = args.get("scope")
        self._collation = collation
        self._map = _source_of(args, "map") or ""
        self._reduce = _source_of(args, "reduce") or ""
        self._finalize = _source_of(args, "finalize")
        self._keys: dict[bytes, Any] = {}
        self._values: dict[bytes, list[Any]] = {}
        self._unreduced: dict[bytes, None] = {}
        self._size = 0

    async def take_all(self, batches: AsyncIterator[Batch]) -> None:
        """Map and reduce the whole input."""
        async for batch in batches:
            await self.take(batch)

    async def take(self, batch: Batch) -> None:
        """Map a batch, then reduce the keys that have too many values."""
        scripts, source, scope = self._scripts, self._map, self._scope
        for start in range(0, len(batch), CALLS):
            part = batch[start : start + CALLS]
            pairs = await scripts.run(self._op, partial(scripts.map_many, source, part, scope))
            full = self._add(pairs)
            if self._size > MEMORY_BYTES_MAX:
                full = [key for key, values in self._values.items() if len(values) > 1]
            await self._reduce_keys(full)
            if self._size > MEMORY_BYTES_MAX:
                self._measure()

    def _add(self, pairs: list[tuple[Any, Any]]) -> list[bytes]:
        full: dict[bytes, None] = {}
        for key, value in pairs:
            id_ = None if key is UNDEFINED else key
            at = order.key(id_, self._collation)
            self._keys.setdefault(at, id_)
            values = self._values.setdefault(at, [])
            values.append(value)
            self._unreduced[at] = None
            self._size += size_of(value)
            if len(values) > VALUES_MAX:
                full[at] = None
        return list(full)

    def _measure(self) -> None:
        self._size = sum(size_of(values) for values in self._values.values())
        if self._size > MEMORY_BYTES_MAX:
            raise MongoError(
                Code.EXCEEDED_MEMORY_LIMIT, "mapReduce would use too much memory for its values"
            )

    async def _reduce_keys(self, keys: list[bytes]) -> None:
        scripts, source, scope = self._scripts, self._reduce, self._scope
        for start in range(0, len(keys), CALLS):
            part = keys[start : start + CALLS]
            calls = [[self._keys[key], self._values[key]] for key in part]
            results = await scripts.run(self._op, partial(scripts.call_many, source, calls, scope))
            for key, result in zip(part, results, strict=True):
                self._values[key] = [result]
                self._unreduced.pop(key, None)

    async def results(self) -> AsyncIterator[Batch]:
        """Yield finalized `{_id, value}` documents in key order.

        As in MongoDB, a key with a single value is reduced too.
        """
        await self._reduce_keys(list(self._unreduced))
        for keys in _parts(sorted(self._values)):
            yield await self._finish([(self._keys[key], self._values[key][0]) for key in keys])

    async def _finish(self, pairs: list[tuple[Any, Any]]) -> Batch:
        scripts, source, scope = self._scripts, self._finalize, self._scope
        if source is not None:
            calls = [list(pair) for pair in pairs]
            values = await scripts.run(self._op, lambda: scripts.call_many(source, calls, scope))
            pairs = [(key, value) for (key, _old), value in zip(pairs, values, strict=True)]
        return [
            {"_id": key, "value": None if value is UNDEFINED else value} for key, value in pairs
        ]

    async def join(self, batch: Batch, old: dict[bytes, Any]) -> Batch:
        """Reduce results with the values already in the target collection (`out: {reduce}`)."""
        scripts, source, scope = self._scripts, self._reduce, self._scope
        keys = [order.key(document["_id"]) for document in batch]
        calls = [
            [document["_id"], [old[key], document["value"]]]
            for key, document in zip(keys, batch, strict=True)
            if key in old
        ]
        if not calls:
            return batch
        joined = iter(await scripts.run(self._op, lambda: scripts.call_many(source, calls, scope)))
        found = [
            (key in old, document["_id"], next(joined) if key in old else document["value"])
            for key, document in zip(keys, batch, strict=True)
        ]
        renewed = iter(await self._finish([(id_, value) for is_old, id_, value in found if is_old]))
        return [
            next(renewed) if is_old else {"_id": id_, "value": value}
            for is_old, id_, value in found
        ]


def _parts(keys: list[bytes]) -> Iterator[list[bytes]]:
    for start in range(0, len(keys), CALLS):
        yield keys[start : start + CALLS]


def pipeline_of(args: Document) -> list[Document]:
    """Return the pipeline that selects the input documents."""
    spec: list[Document] = [{"$match": args.get("query") or {}}]
    if args.get("sort"):
        spec.append({"$sort": args["sort"]})
    if args.get("limit"):
        spec.append({"$limit": args["limit"]})
    return spec


def pruning(args: Document, scripts: Scripts, op: Operation) -> list[Document]:
    """Return a stage that keeps only the fields that `map` reads, if those are known."""
    names = scripts.selection_of(str(args.get("map")))
    if names is None or "pruneFields" in op.optimizations.disabled or "$" in "".join(names):
        return []
    return [{"$project": {"_id": not names, **dict.fromkeys(names, True)}}]


class OutputPorts(MergePorts, Protocol):
    """The operations needed to write results to a collection."""

    async def out(self, target: Any, batches: AsyncIterator[Batch]) -> None:
        """Replace a collection."""
        ...

    def matching(
        self, database: str, collection: str, spec: Document, env: Env
    ) -> AsyncIterator[Batch]:
        """Read the documents of a collection that match a filter."""
        ...


async def write_results(job: Job, output: Output, target: OutputPorts, env: Env) -> Document:
    """Write the results and return the command's reply."""
    if output.kind == "replace":
        await target.out(OutTarget(output.database, output.collection), job.results())
    else:
        merging = MergeTarget(
            output.database, output.collection, ("_id",), "replace", None, {}, (), "insert"
        )
        results = job.results()
        if output.kind == "reduce":
            results = _joined(job, output, target, env)
        await merge_all(target, merging, results, env)
    where: Any = output.collection
    if output.named:
        where = {"db": output.database, "collection": output.collection}
    return {"result": where}


async def _joined(job: Job, output: Output, target: OutputPorts, env: Env) -> AsyncIterator[Batch]:
    """Yield the results, reduced with the target's existing values."""
    async for batch in job.results():
        yield await job.join(batch, await _existing(target, output, batch, env))


async def _existing(
    target: OutputPorts, output: Output, batch: Batch, env: Env
) -> dict[bytes, Any]:
    """Return the target's existing values for the keys of a batch."""
    spec: Document = {"_id": {"$in": [document["_id"] for document in batch]}}
    found: dict[bytes, Any] = {}
    async for documents in target.matching(output.database, output.collection, spec, env):
        for document in documents:
            found[order.key(document["_id"])] = document.get("value")
    return found
