"""The search indexes of a member, kept in step with the definitions in its catalog."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.numpy_support import has_numpy
from psdb_server.dispatch.operations import Operation, Operations
from psdb_server.parameters import Parameters
from psdb_shardsvr.core.fsync_lock import FsyncLock
from psdb_shardsvr.search.environment import Environment
from psdb_shardsvr.search.pages import SearchCache
from psdb_store.engine import Engine
from psdb_store.files import derived
from psdb_store.records.collection import Collection
from psdb_world.background import BackgroundTasks

if TYPE_CHECKING:
    from psdb_shardsvr.search.index import SearchIndex

DELAY: Final = "searchVisibilityDelayMillis"
_FINAL_BACKLOG_MAX: Final = 10_000


def _index_class() -> type[SearchIndex]:
    """The gateway to the search engines, which import NumPy."""
    from psdb_shardsvr.search.index import SearchIndex

    return SearchIndex


async def _continue() -> None:
    """The `pause` of a wait that cannot be interrupted."""


def specs_of(collection: Collection) -> list[Document]:
    """Return the stored definitions of a collection's search indexes."""
    specs: list[Document] = (collection.search_indexes or {}).get("indexes", [])
    return specs


def pause_of(op: Operation) -> Callable[[], Awaitable[None]]:
    """Return a function that yields to the event loop and checks `op` for interruption."""
    return partial(op.yield_point, YIELD_DOCUMENTS)


class SearchIndexes:
    """Opens and closes indexes as the catalog changes, on a primary and on a secondary alike."""

    _environment: Environment

    def __init__(
        self,
        parameters: Parameters,
        operations: Operations,
        tasks: BackgroundTasks,
        fsync_lock: FsyncLock,
    ) -> None:
        self._parameters = parameters
        self._operations = operations
        self._tasks = tasks
        self._fsync_lock = fsync_lock
        self._open: dict[Collection, dict[str, SearchIndex]] = {}

    def follow(self, engine: Engine) -> None:
        """Switch to a newly opened engine, and start to load or build its indexes."""
        while self._open:
            for index in self._open.popitem()[1].values():
                index.close()
        self._environment = Environment(
            engine,
            SearchCache(engine.record_cache.budget),
            self._operations,
            self._tasks,
            engine.world.log.bind(component="INDEX"),
            self._delay_seconds,
            lambda: bool(self._fsync_lock.locks),
        )
        engine.catalog.on_search_change = partial(self._reconcile, is_new=True)
        for collection in engine.catalog.all():
            self._reconcile(collection, is_new=False)
        if self.is_enabled:
            self._remove_unused_files()

    def _all(self) -> list[SearchIndex]:
        return [index for indexes in self._open.values() for index in indexes.values()]

    async def prepare_to_stop(self) -> None:
        """Apply short backlogs, so that the next start need not look for their changes."""
        for index in self._all():
            if index.status == "READY" and index.backlog_length <= _FINAL_BACKLOG_MAX:
                await index.catch_up(_continue)

    async def save(self) -> None:
        """Save all indexes. Call this after the last checkpoint, once their tasks have stopped."""
        for index in self._all():
            if index.opened is not None:
                await index.opened.upkeep.save()

    def _remove_unused_files(self) -> None:
        disk, directory = self._environment.engine.world.disk, self._environment.directory

        async def remove() -> None:
            used = {index.directory_name for index in self._all()}
            await disk.submit(
                derived.THREAD, partial(derived.retain_derived, disk, directory, used)
            )

        if disk.exists(directory):
            self._tasks.keep(remove())

    @property
    def is_enabled(self) -> bool:
        enabled: bool = self._parameters["enableSearch"]
        return enabled

    def check_enabled(self) -> None:
        """Raise SearchNotEnabled (31082) if the member imitates a MongoDB without search."""
        if not self.is_enabled:
            raise MongoError(
                Code.SEARCH_NOT_ENABLED,
                "Atlas Search and Vector Search are disabled by the server parameter enableSearch",
            )

    def of(self, collection: Collection) -> dict[str, SearchIndex]:
        """Return a collection's indexes by name."""
        return self._open.get(collection, {})

    async def wait_for_builds(self, collection: Collection, op: Operation) -> None:
        for index in list(self.of(collection).values()):
            if index.status == "BUILDING":
                await index.catch_up(pause_of(op))

    def describe(self, collection: Collection, selector: Document) -> list[Document]:
        """Return the rows of `$listSearchIndexes` that have the `name` or `id` in `selector`."""
        return [
            {
                **{field: index.spec[field] for field in ("id", "name", "type")},
                "status": (status := index.status),
                "queryable": status == "READY",
                "latestVersion": index.spec["version"],
                "latestDefinition": index.spec["definition"],
                **({"message": index.failure} if status == "FAILED" else {}),
            }
            for index in self.of(collection).values()
            if selector.items() <= index.spec.items()
        ]

    def _reconcile(self, collection: Collection, *, is_new: bool) -> None:
        previous = self._open.pop(collection, {})
        current = {}
        specs = specs_of(collection) if self.is_enabled and not collection.dropped else []
        # Without NumPy the member still serves the collection, and only searches fail.
        for spec in specs if specs and has_numpy() else []:
            name = spec["name"]
            if name in previous and previous[name].spec == spec:
                current[name] = previous.pop(name)
            else:
                current[name] = self._start(
                    collection, spec, is_new=is_new and name not in previous, resumes=not is_new
                )
        for index in previous.values():
            index.close()
        if current:
            self._open[collection] = current
        if previous:
            self._remove_unused_files()

    def _start(
        self, collection: Collection, spec: Document, *, is_new: bool, resumes: bool
    ) -> SearchIndex:
        def restart(*, resumes: bool) -> None:
            indexes = self._open[collection]
            indexes[spec["name"]].close()
            indexes[spec["name"]] = self._start(collection, spec, is_new=False, resumes=resumes)

        return _index_class()(
            self._environment, collection, spec, restart, is_new=is_new, resumes=resumes
        )

    def _delay_seconds(self) -> float:
        milliseconds: int = self._parameters[DELAY]
        return milliseconds / 1000
