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
from psdb_shardsvr.core.tasks import BackgroundTasks
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_world.ports import Clock

if TYPE_CHECKING:
    from psdb_shardsvr.search.index import SearchIndex

DELAY: Final = "searchVisibilityDelayMillis"


def specs_of(collection: Collection) -> list[Document]:
    """Return the stored definitions of a collection's search indexes."""
    specs: list[Document] = (collection.search_indexes or {}).get("indexes", [])
    return specs


def pause_of(op: Operation) -> Callable[[], Awaitable[None]]:
    """Return a function that yields to the event loop and checks `op` for interruption."""
    return partial(op.yield_point, YIELD_DOCUMENTS)


class SearchIndexes:
    """Opens and closes indexes as the catalog changes, on a primary and on a secondary alike."""

    def __init__(
        self, clock: Clock, parameters: Parameters, operations: Operations, tasks: BackgroundTasks
    ) -> None:
        self._clock = clock
        self._parameters = parameters
        self._operations = operations
        self._tasks = tasks
        self._open: dict[Collection, dict[str, SearchIndex]] = {}

    def follow(self, engine: Engine) -> None:
        """Switch to a newly opened engine, and start to build its indexes."""
        while self._open:
            for index in self._open.popitem()[1].values():
                index.close()
        engine.catalog.on_search_change = partial(self._reconcile, is_new=True)
        for collection in engine.catalog.all():
            self._reconcile(collection, is_new=False)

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
                    collection, spec, is_new=is_new and name not in previous
                )
        for index in previous.values():
            index.close()
        if current:
            self._open[collection] = current

    def _start(self, collection: Collection, spec: Document, *, is_new: bool) -> SearchIndex:
        from psdb_shardsvr.search.index import SearchIndex

        index = SearchIndex(collection, spec, self._clock, self._delay_seconds, is_new=is_new)
        self._tasks.keep(index.maintain(self._operations))
        return index

    def _delay_seconds(self) -> float:
        milliseconds: int = self._parameters[DELAY]
        return milliseconds / 1000
