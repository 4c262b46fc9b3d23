"""What the search indexes of one storage engine share."""

from __future__ import annotations

from collections.abc import Callable

from msgspec import Struct
from xxhash import xxh3_128_hexdigest

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_server.dispatch.operations import Operations
from psdb_shardsvr.search.pages import SearchCache
from psdb_store.engine import Engine
from psdb_store.files import derived
from psdb_store.records.collection import Collection
from psdb_world.background import BackgroundTasks
from psdb_world.log import Logger


class Environment(Struct, frozen=True):
    """The collaborators of an index.

    Attributes:
        delay_seconds: Returns how long a change stays invisible.
        is_locked: Returns whether the fsync lock forbids changes to the data directory.
    """

    engine: Engine
    cache: SearchCache
    operations: Operations
    tasks: BackgroundTasks
    log: Logger
    delay_seconds: Callable[[], float]
    is_locked: Callable[[], bool]

    @property
    def directory(self) -> str:
        """The parent of the directories of all indexes."""
        return f"{self.engine.dbpath}/{derived.DIRECTORY}/search"


def directory_name(collection: Collection, spec: Document) -> str:
    """Return the name of an index's directory, which depends on everything that defines it."""
    return xxh3_128_hexdigest(bytes(collection.uuid) + bson_codec.encode(spec))
