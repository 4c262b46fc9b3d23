"""Tailable cursors, which stay open at the end of a capped collection."""

from __future__ import annotations

from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_query.context import Env
from psdb_query.filters import Filter
from psdb_query.projection import Projection
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.collections import dropped
from psdb_shardsvr.core.storage import Storage
from psdb_shardsvr.reads.await_data import wait_for_next_commit
from psdb_store.records.collection import Collection, Record
from psdb_store.records.states import State
from psdb_world.ports import Clock

AWAIT_MS_DEFAULT: Final = 1000
_NATURAL: Final = {"$natural": 1}


def check_tailable(args: Document, collection: Collection | None) -> bool:
    """Return whether a `find` opens a tailable cursor.

    Raises BadValue (2) or FailedToParse (9) for options that are incompatible with `tailable`.
    """
    if not args.get("tailable"):
        if args.get("awaitData"):
            raise MongoError(
                Code.FAILED_TO_PARSE, "Cannot set 'awaitData' without also setting 'tailable'"
            )
        return False
    if args.get("singleBatch"):
        raise MongoError(Code.BAD_VALUE, "Cannot set both 'tailable' and 'singleBatch'")
    if args.get("sort") and args["sort"] != _NATURAL:
        raise MongoError(
            Code.BAD_VALUE, "cannot use tailable option with a sort other than {$natural: 1}"
        )
    for name in ("max", "min"):
        if args.get(name):
            raise MongoError(Code.BAD_VALUE, f"cannot use tailable option with '{name}'")
    if collection is not None and not collection.is_capped:
        raise MongoError(
            Code.BAD_VALUE,
            f"error processing query: ns={collection.ns} planner returned error :: caused by :: "
            "tailable cursor requested on non capped collection",
        )
    return True


class TailSource:
    """A cursor source that follows a capped collection in natural order.

    Attributes:
        state: The state of the collection that it reads, either the latest or the committed one.
    """

    def __init__(
        self,
        storage: Storage,
        clock: Clock,
        state: State,
        collection: Collection,
        chosen: Filter,
        env: Env,
        projection: Projection | None,
        args: Document,
    ) -> None:
        self._storage = storage
        self._clock = clock
        self._collection = collection
        self.state = state
        self._filter = chosen
        self._env = env
        self._projection = projection
        self._skip: int = args.get("skip", 0)
        self._left: int | None = args.get("limit") or None
        self._show_record_id: bool = args.get("showRecordId", False)
        self._after: int | None = None
        self.exhausted = False

    async def fetch(self, op: Operation, count: int) -> list[bytes]:
        """Return up to `count` new documents, or none if none is available yet.

        Raises CappedPositionLost (136) if the last document read has been overwritten, and
        QueryPlanKilled (175) if the collection has been dropped.
        """
        found: list[bytes] = []
        self._check_position()
        wanted = count or YIELD_DOCUMENTS
        if self._left is not None:
            wanted = min(wanted, self._left)
        while len(found) < wanted and not self.exhausted:
            records = self.state.scan(self._after, YIELD_DOCUMENTS)
            if not records:
                break
            for record in records:
                self._after = record.rid
                if self._takes(record):
                    found.append(self._shown(record))
                    if len(found) == wanted:
                        break
            await op.yield_point()
            self._check_position()
        if self._left is not None:
            self._left -= len(found)
        return found

    def _check_position(self) -> None:
        if self._collection.dropped:
            raise dropped(self._collection)
        if self._after is not None and self.state.get(self._after) is None:
            raise MongoError(
                Code.CAPPED_POSITION_LOST,
                "CollectionScan died due to position in capped collection being deleted. "
                f"Last seen record id: RecordId({self._after})",
            )

    def _takes(self, record: Record) -> bool:
        if not self._filter.is_trivial and not self._filter.matches(record.document(), self._env):
            return False
        if self._skip:
            self._skip -= 1
            return False
        return True

    def _shown(self, record: Record) -> bytes:
        if self._projection is None and not self._show_record_id:
            return record.raw
        document: Any = record.document()
        if self._projection is not None:
            document = self._projection.apply(document, self._env)
        if self._show_record_id:
            document = {**document, "$recordId": Int64(record.rid)}
        return bson_codec.encode(document)

    async def wait(self, op: Operation, milliseconds: int) -> bool:
        """Return True when a document was inserted, or False on timeout or exhaustion."""
        engine, clock = self._storage.engine, self._clock
        deadline = clock.monotonic() + milliseconds / 1000
        seen = self.state.next_rid
        while not self.exhausted:
            left = deadline - clock.monotonic()
            if self.state.next_rid != seen or left <= 0:
                return self.state.next_rid != seen
            await wait_for_next_commit(engine, op, left)
            self._check_position()
        return False

    async def close(self) -> None:
        self.exhausted = True
