"""The `$lookup` stage: a left outer join on equal fields, a sub-pipeline, or both.

The join algorithms are in `join_algorithms`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from copy import copy
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.expressions.core import Expr, check_user_variable, compile_expression, split_path
from psdb_query.older_versions import source_collection
from psdb_query.sizes import size_of, sizes_of
from psdb_query.stages.batch_sizes import BatchSizer
from psdb_query.stages.foreign import lookup_source, parse_error
from psdb_query.stages.joins.join_algorithms import Join
from psdb_query.stages.joins.lookahead import Lookahead
from psdb_query.stages.joins.planner import plan_join
from psdb_query.stages.meta import MetaBatch, cut, envs
from psdb_query.stages.model import (
    BATCH_DOCUMENTS,
    ModifiedPaths,
    Run,
    Stage,
    StageContext,
    modified_by_setting,
)
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch
from psdb_query.stages.specs import read_object
from psdb_query.stages.streaming.unwind import UnwindStage, remove_at, set_at

ARRAY_BYTES_MAX: Final = 100 * 1024 * 1024
"""The limit on the documents that are joined to one document, unless they are unwound."""
_ALWAYS_FITTING: Final = ARRAY_BYTES_MAX // DOCUMENT_BYTES_MAX
_ESTIMATE_MARGIN: Final = 8
_BULK_UNWIND_MAX: Final = 4096
_FIELDS: Final[dict[str, tuple[str, ...]]] = {
    "as": ("string",),
    "foreignField": ("string",),
    "from": (),
    "let": ("object",),
    "localField": ("string",),
    "pipeline": (),
}


class LookupStage(Stage):
    """Adds an array of the matching foreign documents to each document.

    Args:
        spec: The specification as the client sent it.
        database: The database of the foreign collection.
        collection: The foreign collection, or "" if the sub-pipeline starts with `$documents`.
        equality: The local and the foreign path, or None.
        let: The sub-pipeline's variables, which are evaluated on the local document.
        pipeline: The sub-pipeline, or None.
        unwind: An absorbed `$unwind` of the result, or None.
        needed: The top-level fields that later stages read, or None for all fields.
    """

    name = "$lookup"
    slot_based = False
    reads_ahead = True

    def __init__(
        self,
        spec: Document,
        database: str,
        collection: str,
        equality: tuple[str, str] | None,
        let: dict[str, Expr],
        pipeline: Pipeline | None,
        context: StageContext,
        unwind: UnwindStage | None = None,
    ) -> None:
        self.spec = spec
        self.needed: tuple[str, ...] | None = None
        self.database = database
        self.collection = collection
        self.equality = equality
        self.let = let
        self.pipeline = pipeline
        self.context = context
        self.unwind = unwind
        self.as_path: str = spec["as"]
        self._as_parts = split_path(self.as_path)
        paths = set() if equality is None else {equality[0]}
        for expr in paced(let.values()):
            paths |= expr.paths
        self.reads = frozenset(paths)

    def with_unwind(self, unwind: UnwindStage) -> LookupStage:
        """Return a copy that has absorbed the `$unwind` of its result."""
        return LookupStage(
            self.spec, self.database, self.collection, self.equality, self.let, self.pipeline,
            self.context, unwind,
        )  # fmt: skip

    def with_needed(self, needed: tuple[str, ...]) -> LookupStage:
        """Return a copy that may omit all other top-level fields."""
        stage = copy(self)
        stage.needed = needed
        return stage

    def limited(self) -> LookupStage:
        """Return a copy that does not read ahead: its later input may be costly, and not needed."""
        stage = copy(self)
        stage.reads_ahead = False
        return stage

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        """The foreign collection and the collections that the sub-pipeline reads."""
        direct = ((self.database, self.collection),) if self.collection else ()
        return direct if self.pipeline is None else direct + self.pipeline.foreign

    @property
    def one_to_one(self) -> bool:
        return self.unwind is None

    @property
    def _has_misplaced_text(self) -> bool:
        """Whether `$text` follows the equality, which MongoDB reports for the first document."""
        match = self.pipeline and self.pipeline.match
        return bool(self.equality and match and match.is_text)

    async def run(self, source: AsyncIterator[Batch], run: Run) -> AsyncIterator[Batch]:
        join = await plan_join(self, run)
        sizer = BatchSizer()
        async for batch in self._blocks(source, join, sizer):
            await run.ports.yield_point(len(batch))
            if batch and self._has_misplaced_text:
                raise MongoError(17313, "$text cannot follow the equality match of a $lookup")
            matches = await join.matches(batch, list(envs(batch, run.env)))
            self.check_sizes(matches)
            if join.builds_results:
                sizer.observe(matches)
            if self.unwind is not None:
                simple = self._unwind_in_bulk(batch, matches, self.unwind)
                if simple is not None:
                    yield simple
                    continue
            batch = self._prune_fields(batch)
            if self.unwind is None:
                yield self._arrays(batch, matches)
            else:
                for part in self._unwound(batch, matches, self.unwind):
                    yield part

    def check_sizes(self, matches: list[Batch]) -> None:
        """Raise if the array for one document would exceed `ARRAY_BYTES_MAX`."""
        if self.unwind is not None or max(map(len, matches), default=0) <= _ALWAYS_FITTING:
            return
        # Documents with equal keys share one list.
        for found in {id(each): each for each in matches if len(each) > _ALWAYS_FITTING}.values():
            if (
                sizes_of(found) * _ESTIMATE_MARGIN > ARRAY_BYTES_MAX
                and size_of(found) > ARRAY_BYTES_MAX
            ):
                raise self._too_large()

    def _too_large(self) -> MongoError:
        if self.slot_based:
            return MongoError(
                Code.EXCEEDED_MEMORY_LIMIT,
                f"Used too much memory for a single array. Memory limit: {ARRAY_BYTES_MAX} bytes.",
            )
        return MongoError(
            4568,
            f"Total size of documents in {self.collection} matching pipeline's $lookup stage "
            f"exceeds {ARRAY_BYTES_MAX} bytes",
        )

    def _prune_fields(self, batch: Batch) -> Batch:
        """Drop the fields that later stages do not read."""
        needed = self.needed
        if needed is None or needed == self._as_parts:
            return batch  # the result overwrites the only needed field
        result: Batch = [{name: doc[name] for name in needed if name in doc} for doc in batch]
        return MetaBatch(result, batch.meta) if type(batch) is MetaBatch else result

    async def _blocks(
        self, source: AsyncIterator[Batch], join: Join, sizer: BatchSizer
    ) -> AsyncIterator[Batch]:
        """Split batches by the size of their results, or combine them for a join that scans."""
        pending: Batch = []
        if self.reads_ahead:
            source = join.local = Lookahead(source)
        async for batch in source:
            if join.block_documents <= len(batch) or type(batch) is MetaBatch:
                if pending:
                    yield pending
                    pending = []
                while join.builds_results and len(batch) > sizer.count:
                    part, batch = cut(batch, 0, sizer.count), cut(batch, sizer.count, len(batch))
                    yield part
                yield batch
                continue
            pending = pending + batch if pending else batch
            if len(pending) >= join.block_documents:
                yield pending
                pending = []
        if pending:
            yield pending

    def _arrays(self, batch: Batch, matches: list[Batch]) -> Batch:
        parts = self._as_parts
        pairs = zip(batch, matches, strict=True)
        if len(parts) == 1:
            name = parts[0]
            result: Batch = [{**doc, name: found} for doc, found in pairs]
        else:
            result = [set_at(doc, parts, found) for doc, found in pairs]
        return MetaBatch(result, batch.meta) if type(batch) is MetaBatch else result

    def _unwound(self, batch: Batch, matches: list[Batch], unwind: UnwindStage) -> Iterator[Batch]:
        output = MetaBatch() if type(batch) is MetaBatch else []
        metas = batch.meta if type(batch) is MetaBatch else None
        for at, (doc, found) in enumerate(zip(batch, matches, strict=True)):
            output += self._unwind_one(doc, found, unwind)
            if type(output) is MetaBatch and metas is not None:
                output.meta += [metas[at]] * (len(output) - len(output.meta))
            if len(output) >= BATCH_DOCUMENTS:
                yield output
                output = MetaBatch() if metas is not None else []
        if output:
            yield output

    def _unwind_in_bulk(
        self, batch: Batch, matches: list[Batch], unwind: UnwindStage
    ) -> Batch | None:
        """Fast path that unwinds a whole batch at once. Return None if it does not apply."""
        if type(batch) is MetaBatch or len(self._as_parts) > 1 or unwind.index is not None:
            return None
        if not 0 < sum(map(len, matches)) <= _BULK_UNWIND_MAX:
            return None
        if unwind.preserve and not all(matches):
            return None
        (name,) = self._as_parts
        pairs = zip(batch, matches, strict=True)
        others = [field for field in self.needed or () if field != name]
        if self.needed is None:
            return [{**doc, name: match} for doc, found in pairs for match in found]
        if not others:
            return [{name: match} for found in matches for match in found]
        if len(others) == 1:
            (other,) = others
            try:
                return [{other: doc[other], name: match} for doc, found in pairs for match in found]
            except KeyError:
                return None
        return None

    def _unwind_one(self, doc: Document, found: Batch, unwind: UnwindStage) -> Batch:
        parts = self._as_parts
        if found and len(parts) == 1 and unwind.index is None:
            name = parts[0]
            return [{**doc, name: match} for match in found]
        if found:
            return [
                unwind.with_index(set_at(doc, parts, match), at) for at, match in enumerate(found)
            ]
        if not unwind.preserve:
            return []
        if self.placeholders:
            return [unwind.with_index({**doc, **self.placeholders}, None)]
        return [unwind.with_index(remove_at(set_at(doc, parts, None), parts), None)]

    def modified(self) -> ModifiedPaths:
        return modified_by_setting(self.as_path, None if self.unwind is None else self.unwind.index)

    def serialize(self) -> Document:
        """Return the stage, with an absorbed `$unwind` as `unwinding`."""
        spec = dict(self.spec)
        if self.pipeline is not None:
            spec["pipeline"] = self.pipeline.serialize()
        if self.unwind is not None:
            unwinding: Document = {"preserveNullAndEmptyArrays": self.unwind.preserve}
            if self.unwind.index is not None:
                unwinding["includeArrayIndex"] = self.unwind.index
            spec["unwinding"] = unwinding
        return {"$lookup": spec}

    def wire(self) -> list[Document]:
        """Return the original `$lookup` followed by any absorbed `$unwind`."""
        unwound = [] if self.unwind is None else [self.unwind.serialize()]
        return [{"$lookup": self.spec}, *unwound]

    def bind(self, doc: Document, env: Env) -> Env:
        """Return the sub-pipeline's environment for one local document."""
        if not self.let:
            return dict(env)
        values = {name: expr.evaluate(doc, env) for name, expr in paced(self.let.items())}
        return {**env, **values}


def _parse_lookup(spec: Any, context: StageContext) -> list[Stage]:
    database, collection, pipeline = lookup_source(spec, context.database)
    collection = source_collection(collection, pipeline, context.expressions)
    spec = read_object("$lookup", spec, _FIELDS, ("as",))
    return [_build(spec, database, collection, context)]


def _build(spec: Document, database: str, collection: str, context: StageContext) -> LookupStage:
    local, foreign = spec.get("localField", ""), spec.get("foreignField", "")
    if "pipeline" in spec:
        if bool(local) != bool(foreign):
            raise parse_error(
                "$lookup requires both or neither of 'localField' and 'foreignField' to be "
                "specified"
            )
    elif not local or not foreign:
        raise parse_error(
            "$lookup requires either 'pipeline' or both 'localField' and 'foreignField' to be "
            "specified"
        )
    elif "let" in spec:
        raise parse_error("$lookup with a 'let' argument must also specify 'pipeline'")
    split_path(spec["as"])
    equality: tuple[str, str] | None = None
    if local:
        split_path(local)
        split_path(foreign)
        equality = (local, foreign)
    let = compile_let(spec.get("let", {}), context.expressions)
    pipeline: Pipeline | None = None
    if "pipeline" in spec:
        pipeline = context.compile(
            spec["pipeline"],
            context.expressions.binding(*let),
            database=database,
            collection=collection,
            place="$lookup",
            depth=context.depth + 1,
        )
    return LookupStage(spec, database, collection, equality, let, pipeline, context)


def compile_let(let: Document, ctx: CompileContext) -> dict[str, Expr]:
    """Compile the variables of a sub-pipeline."""
    for name in paced(let, 2):
        check_user_variable(name)
    return {str(name): compile_expression(value, ctx) for name, value in let.items()}


PARSERS: Final = {"$lookup": _parse_lookup}
