"""The compiled pipeline, and the analysis of the fields that stages need."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from itertools import takewhile
from typing import Any

from msgspec import Struct, field

from psdb_base.documents.values import Document
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import Env
from psdb_query.dependencies import INDEPENDENT, Dependencies
from psdb_query.filters.filter import Filter
from psdb_query.sizes import check_results, may_multiply
from psdb_query.stages.model import Run, Stage, StageContext, Transform, close
from psdb_query.stages.ports import Batch, EncodedBatch
from psdb_query.stages.statistics import Work
from psdb_query.stages.table import STAGES


class Pipeline(Struct, frozen=True):
    """A compiled pipeline. It is immutable, so a server can cache it and run it many times.

    Attributes:
        stages: The optimized stages, in execution order.
        spec: The specification as the client sent it.
        paths: The dotted paths that it reads from its input, or None for whole documents.
        context: The context in which it was compiled.
        dependencies: What it reads, other than `paths`.
        stage_dependencies: The same for each element of `spec`, unless it is a `part`.
        derived: What other modules have computed from its shape, such as its split for shards.
            Copies with other constants in their `$match` stages share it.
    """

    stages: tuple[Stage, ...]
    spec: tuple[Document, ...]
    paths: frozenset[str] | None
    context: StageContext
    dependencies: Dependencies = INDEPENDENT
    stage_dependencies: tuple[Dependencies, ...] = ()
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
    def match(self) -> Any:
        """The leading `MatchStage`, or None."""
        first = self.stages[0] if self.stages else None
        return first if first and first.name == "$match" and not first.is_redundant else None

    @property
    def prefilter(self) -> Any:
        """The `PrefilterStage` that only `match` precedes, or None."""
        at = int(self.match is not None)
        return self.stages[at] if at < len(self.stages) and self.stages[at].is_redundant else None

    def input_filter(self, env: Env) -> Filter | None:
        """Return the filter that selects its input: `match`, and what is safe of `prefilter`."""
        found: Filter | None = None if (match := self.match) is None else match.filter
        if (prefilter := self.prefilter) is not None:
            found = prefilter.added_to(found, env)
        return found

    @property
    def needs_index(self) -> bool:
        """Whether it has `$text` or `$geoNear`, and so cannot run over a list of documents."""
        is_text = self.match is not None and self.match.is_text
        return is_text or any(STAGES[stage.name].needs_index for stage in self.stages)

    @property
    def is_search(self) -> bool:
        """Whether the first stage reads a search index."""
        return bool(self.stages) and STAGES[self.stages[0].name].searches

    @property
    @pausable
    def multiplies(self) -> bool:
        """Whether a result may be small in memory, but too large to encode; see `may_multiply`."""
        if (known := self.derived.get("multiplies")) is None:
            known = self.derived["multiplies"] = may_multiply(self.spec)
        return bool(known)

    async def run(
        self, source: AsyncIterator[Batch], run: Run, *, skip_stages: int = 0
    ) -> AsyncIterator[Batch]:
        """Run the pipeline, omitting the first `skip_stages` stages, which the source has applied.

        The source and all stages are closed when the result is exhausted, fails or is closed.
        """
        streams, multiplies = [source], self.multiplies
        stages = self.stages[skip_stages:]
        if run.report is not None and self.writes:
            stages, run.report[self.writes] = stages[:-1], Work()
        try:
            if stages and stages[0].binds_variables:
                output, run = await stages[0].begin(source, run)
                streams.append(output)
                stages = stages[1:]
            for stage in stages:
                if multiplies and stage is self.writes:
                    streams.append(_checked(streams[-1]))
                streams += run.streams(stage, stage.run, streams[-1])
            if multiplies and not _check_their_output(stages):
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

    def part(self, stages: Sequence[Stage]) -> Pipeline:
        """Return a pipeline of stages that do a part of this one's work, with its dependencies."""
        spec = tuple(spec for stage in stages for spec in stage.wire())
        return Pipeline(tuple(stages), spec, needed_paths(stages), self.context, self.dependencies)


def _check_their_output(stages: Sequence[Stage]) -> bool:
    """Return whether the last stage that may repeat values checks their expanded size itself."""
    for stage in reversed(stages):
        if not isinstance(stage, Transform) or stage.may_expand:
            return isinstance(stage, Transform) and stage.checks_expansion
    return False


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


def needed_paths(stages: Sequence[Stage]) -> frozenset[str] | None:
    """Return the dotted paths that the stages read from their input, or None for all fields."""
    if not any(stage.reads_exhaustive for stage in stages):
        return None
    return None if "" in (paths := named_paths(stages)) else paths


def named_paths(stages: Iterable[Stage]) -> frozenset[str]:
    """Return the paths that the stages name, up to the first that discards all other fields."""
    named: set[str] = set()
    for stage in stages:
        named.update(paced(stage.reads))
        if stage.reads_exhaustive:
            break
    return frozenset(named)


@pausable
async def _checked(batches: AsyncIterator[Batch]) -> AsyncIterator[Batch]:
    async for batch in batches:
        if type(batch) is not EncodedBatch:
            check_results(batch)
        yield batch
