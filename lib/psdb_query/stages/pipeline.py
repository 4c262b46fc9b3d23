"""The compiled pipeline, with dependency analysis and the prefix that a query plan can execute."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from itertools import takewhile
from typing import Any

from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_base.scheduling.large_requests import paced_repr
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.sizes import check_results, may_multiply
from psdb_query.stages.model import Run, Stage, StageContext, close
from psdb_query.stages.ports import Batch, EncodedBatch
from psdb_query.stages.table import STAGES


class Pipeline(Struct, frozen=True):
    """A compiled pipeline. It is immutable, so a server can cache it and run it many times.

    Attributes:
        stages: The optimized stages, in execution order.
        spec: The specification as the client sent it.
        paths: The dotted paths that it reads from its input, or None for whole documents.
        context: The context in which it was compiled.
        derived: What other modules have computed from its shape, such as its split for shards.
            Copies with other constants in their `$match` stages share it.
    """

    stages: tuple[Stage, ...]
    spec: tuple[Document, ...]
    paths: frozenset[str] | None
    context: StageContext
    derived: dict[str, Any] = field(default_factory=dict)

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        """The other collections that it accesses, as distinct (database, collection) pairs."""
        return tuple(dict.fromkeys(pair for stage in self.stages for pair in stage.foreign))

    @property
    def writes(self) -> Stage | None:
        """The final `$out` or `$merge`, if there is one."""
        last = self.stages[-1] if self.stages else None
        return last if last is not None and STAGES[last.name].writes else None

    @property
    def source_stage(self) -> Stage | None:
        """The first stage if it generates its own documents; `run` then ignores `source`."""
        first = self.stages[0] if self.stages else None
        return first if first is not None and STAGES[first.name].source else None

    @property
    def is_search(self) -> bool:
        """Whether the first stage reads a search index."""
        return bool(self.stages) and STAGES[self.stages[0].name].searches

    @property
    @pausable
    def may_read_meta(self) -> bool:
        """False if no stage uses `$meta`. A leading filter, which may be long, is not searched."""
        if (known := self.derived.get("reads_meta")) is None:
            match = self.leading().match
            is_plain = match is not None and not match.filter.has_expression
            searched = self.spec[1:] if is_plain and "$match" in self.spec[0] else self.spec
            known = self.derived["reads_meta"] = "$meta" in paced_repr(searched)
        return bool(known)

    @property
    @pausable
    def multiplies(self) -> bool:
        """Whether a result may be small in memory, but too large to encode; see `may_multiply`."""
        if (known := self.derived.get("multiplies")) is None:
            known = self.derived["multiplies"] = may_multiply(self.spec)
        return bool(known)

    async def run(
        self,
        source: AsyncIterator[Batch],
        run: Run,
        *,
        skip_stages: int = 0,
        counts: list[int] | None = None,
    ) -> AsyncIterator[Batch]:
        """Run the pipeline, omitting the first `skip_stages` stages, which the source has applied.

        The source and all stages are closed when the result is exhausted, fails or is closed.
        For `explain`, `counts` receives the number of documents that each stage returns, and the
        final `$out` or `$merge` is omitted.
        """
        streams, multiplies = [source], self.multiplies
        stages = self.stages[skip_stages : -1 if counts is not None and self.writes else None]
        try:
            if stages and stages[0].binds_variables:
                output, run = await stages[0].begin(source, run)
                streams += _observed(output, counts)
                stages = stages[1:]
            for stage in stages:
                if multiplies and stage is self.writes:
                    streams.append(_checked(streams[-1]))
                output = stage.run(streams[-1], run)
                streams += _observed(output, counts)
            if multiplies:
                streams.append(_checked(streams[-1]))
            async for batch in streams[-1]:
                yield batch
        finally:
            for stream in reversed(streams):
                await close(stream)

    def serialize(self) -> list[Document]:
        """Return the optimized stages as `explain` shows them."""
        return [stage.serialize() for stage in self.stages]

    def wire(self) -> list[Document]:
        """Return the specification to send to another server, for use with place `internal`."""
        return [spec for stage in self.stages for spec in stage.wire()]

    def leading(self) -> LeadingStages:
        """Return the leading stages that the query planner can execute."""
        return _leading(self.stages)


def pipeline_of(stages: Sequence[Stage], context: StageContext) -> Pipeline:
    """Return the pipeline that consists of some compiled stages."""
    spec = tuple(spec for stage in stages for spec in stage.wire())
    return Pipeline(tuple(stages), spec, needed_paths(stages), context)


class LeadingStages(Struct, frozen=True):
    """The leading stages of a pipeline, which the planner can push down into the source query.

    Attributes:
        match: The leading `$match` stage, or None.
        after_match: The `skip_stages` value for a source that applies `match`.
        sort: The `$sort` stage that comes next, or None.
        after_sort: The `skip_stages` value for a source that also applies the sort and its limit.
        limit: The most documents that the pipeline consumes after `match` and `sort`, or None.
    """

    match: Any
    after_match: int
    sort: Any
    after_sort: int
    limit: int | None


def _leading(stages: tuple[Stage, ...]) -> LeadingStages:
    match = sort = None
    at = 0
    if at < len(stages) and stages[at].name == "$match":
        match = stages[at]
        at += 1
    after_match = after_sort = at
    if at < len(stages) and stages[at].name == "$sort" and not stages[at].sets_metadata:
        sort = stages[at]
        at += 1
        after_sort = at
    limit: int | None = getattr(sort, "limit", None)
    skipped = 0
    for stage in stages[at:]:
        if stage.name == "$skip":
            skipped += getattr(stage, "count", 0)
        elif stage.name == "$limit":
            bound = skipped + getattr(stage, "count", 0)
            limit = bound if limit is None else min(limit, bound)
            break
        elif not stage.one_to_one:
            break
    return LeadingStages(match, after_match, sort, after_sort, limit)


def wants_bson(stages: Sequence[Stage]) -> bool:
    """Return whether the last stages of a pipeline with encoded results would only encode."""
    return all(STAGES[stage.name].takes_bson for stage in stages)


def gains_from_columns(stages: Sequence[Stage], *, encodes: bool) -> bool:
    """Return whether vectorized execution can avoid decoding every input document in full.

    `encodes` means that the results are wanted as BSON.
    """
    vectorized = list(takewhile(lambda stage: STAGES[stage.name].vectorized, stages))
    if encodes and vectorized and wants_bson(stages[len(vectorized) :]):
        return True
    return needed_paths(stages) is not None or any(STAGES[s.name].selects for s in vectorized)


def needed_paths(stages: Iterable[Stage]) -> frozenset[str] | None:
    """Return the dotted paths that the stages read from their input, or None for all fields."""
    needed: set[str] = set()
    for stage in stages:
        needed.update(paced(stage.reads))
        if "" in needed:
            return None
        if stage.reads_exhaustive:
            return frozenset(needed)
    return None


@pausable
async def _checked(batches: AsyncIterator[Batch]) -> AsyncIterator[Batch]:
    async for batch in batches:
        if type(batch) is not EncodedBatch:
            check_results(batch)
        yield batch


def _observed(stream: AsyncIterator[Batch], counts: list[int] | None) -> list[AsyncIterator[Batch]]:
    """Return a stage's output, followed by a stream that counts it if there are `counts`."""
    if counts is None:
        return [stream]
    at = len(counts)
    counts.append(0)

    async def counting() -> AsyncIterator[Batch]:
        async for batch in stream:
            counts[at] += len(batch)
            yield batch

    return [stream, counting()]
