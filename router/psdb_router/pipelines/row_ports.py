"""Runs a pipeline on the router over a list of rows in memory, such as those of `$currentOp`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Any, NoReturn, TypeVar

from bson.objectid import ObjectId

from psdb_base.errors import Code, MongoError
from psdb_query.context import Env
from psdb_query.stages.model import Run, collect, rechunk
from psdb_query.stages.pipeline import Pipeline
from psdb_query.stages.ports import Batch, ForeignSource, SpillFile
from psdb_world.ports import Random

T = TypeVar("T")


class RowPorts:
    """`PipelinePorts` without collections or disk; stages that need either are rejected."""

    def __init__(self, random: Random) -> None:
        self._random = random

    async def yield_point(self, documents: int | None = None) -> None:
        """Do not yield, because there are few rows."""

    async def apply(self, work: Callable[[], T]) -> T:
        """Run `work` directly, because these pipelines have no JavaScript engine."""
        return work()

    def foreign(self, database: str, collection: str) -> ForeignSource:
        raise _refused(f"reading {database}.{collection}")

    def source(
        self,
        name: str,
        spec: Any,  # noqa: ARG002
        database: str,  # noqa: ARG002
        collection: str | None,  # noqa: ARG002
    ) -> AsyncIterator[Batch]:
        raise _refused(name)

    def search_source(self, database: str, collection: str) -> NoReturn:
        raise _refused(f"searching {database}.{collection}")

    def geo_key(self, database: str, collection: str, key: str | None) -> str:  # noqa: ARG002
        raise _refused("$geoNear")

    async def out(self, target: Any, batches: AsyncIterator[Batch]) -> None:  # noqa: ARG002
        raise _refused("$out")

    async def merge_key(self, target: Any) -> Any:  # noqa: ARG002
        raise _refused("$merge")

    async def merge(
        self,
        target: Any,  # noqa: ARG002
        key: Any,  # noqa: ARG002
        batch: Batch,  # noqa: ARG002
        env: Env,  # noqa: ARG002
    ) -> MongoError | None:
        raise _refused("$merge")

    def spill(self) -> SpillFile:
        raise _refused("spilling to disk")

    def random(self) -> float:
        return self._random.random()

    def new_object_id(self) -> ObjectId:
        return self._random.object_id()


def _refused(feature: str) -> MongoError:
    return MongoError(
        Code.NOT_IMPLEMENTED, f"{feature} in a pipeline on the router is not supported by PSDB yet"
    )


async def run_over_rows(random: Random, pipeline: Pipeline, rows: Batch, env: Env) -> Batch:
    return await collect(pipeline.run(rechunk(rows), Run(RowPorts(random), env))) or []
