"""A compiled pipeline: stages in the order in which they run, after optimisation.

It is immutable: a server may keep and run it many times.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import Any

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_query.stages.model import Run, Stage, StageContext, close
from psdb_query.stages.ports import Batch
from psdb_query.stages.table import STAGES


class Pipeline(Struct, frozen=True):
    """A compiled pipeline.

    Args:
        stages: The stages as they run.
        spec: The specification as it was given.
        paths: Dotted paths of the source's documents that are read; None for whole documents.
        context: What it was compiled with.

    """

    stages: tuple[Stage, ...]
    spec: tuple[Document, ...]
    paths: frozenset[str] | None
    context: StageContext

    @property
    def foreign(self) -> tuple[tuple[str, str], ...]:
        """Other collections it touches, as (database, collection), each once, in order."""
        return tuple(dict.fromkeys(pair for stage in self.stages for pair in stage.foreign))

    @property
    def writes(self) -> Stage | None:
        """The final `$out` or `$merge`, if there is one."""
        last = self.stages[-1] if self.stages else None
        return last if last is not None and STAGES[last.name].writes else None

    @property
    def source_stage(self) -> Stage | None:
        """The first stage, if it makes its documents itself (then `run` reads no source)."""
        first = self.stages[0] if self.stages else None
        return first if first is not None and STAGES[first.name].source else None

    async def run(
        self, source: AsyncIterator[Batch], run: Run, *, skip_stages: int = 0
    ) -> AsyncIterator[Batch]:
        """Run over batches; the first `skip_stages` stages have been done by the source.

        When it ends, fails or is closed, the source and all stages' resources are closed too.
        """
        streams = [source]
        for stage in self.stages[skip_stages:]:
            streams.append(stage.run(streams[-1], run))
        try:
            async for batch in streams[-1]:
                yield batch
        finally:
            for stream in reversed(streams):
                await close(stream)

    def serialize(self) -> list[Document]:
        """Return the optimised stages, as `explain` shows them."""
        return [stage.serialize() for stage in self.stages]

    def wire(self) -> list[Document]:
        """Return stages that another member compiles (place `internal`) into the same pipeline."""
        return [spec for stage in self.stages for spec in stage.wire()]

    def leading(self) -> Leading:
        """Tell what of the pipeline's beginning a planner may take over."""
        return _leading(self.stages)

    def check_transaction(self) -> None:
        """Raise 263 if a stage may not run in a transaction."""
        for stage in self.stages:
            if STAGES[stage.name].in_transaction:
                continue
            refusal = f"Stage not supported inside of a multi-document transaction: {stage.name}"
            if stage.name in ("$merge", "$out"):
                refusal = f"{stage.name} cannot be used in a transaction"
            raise MongoError(Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION, refusal)


class Leading(Struct, frozen=True):
    """The part of a pipeline that a planner may push into the source.

    Args:
        match: The leading `$match` stage (`.filter`, `.spec`), or None.
        after_match: `skip_stages` for a source that has applied `match`.
        sort: The leading `$sort` stage (`.sorter`, `.limit`) after it, or None.
        after_sort: `skip_stages` for a source that gives the documents in that order (and, if
            the sort has a limit, no more than that many).
        limit: At most this many documents of the source (after match and sort) are looked at.

    """

    match: Any
    after_match: int
    sort: Any
    after_sort: int
    limit: int | None


def _leading(stages: tuple[Stage, ...]) -> Leading:
    match = sort = None
    at = 0
    if at < len(stages) and stages[at].name == "$match":
        match = stages[at]
        at += 1
    after_match = after_sort = at
    if at < len(stages) and stages[at].name == "$sort":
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
    return Leading(match, after_match, sort, after_sort, limit)


def needed_paths(stages: Iterable[Stage]) -> frozenset[str] | None:
    """Return the dotted paths that stages read of their source; None for whole documents."""
    needed: set[str] = set()
    for stage in stages:
        needed |= stage.reads
        if "" in needed:
            return None
        if stage.closed:
            return frozenset(needed)
    return None
