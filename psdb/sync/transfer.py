"""Documents on their way from one side to the other.

What two threads do to a collection of the target is safe by these rules: copying only inserts; a
document that is gone from the source while its collection is being copied is looked up once more
when the copy is whole; and a dropped collection begins a new generation, whose copy starts anew.
A document is read again and written under one lock, so an older state never replaces a newer one.
One whose unique value another still holds in the target waits outside of it: the holder's own
change is still to come.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any, Final, TypeAlias

from bson import Binary, Code, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Timestamp
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.raw_bson import RawBSONDocument
from pymongo import InsertOne, MongoClient, ReplaceOne
from pymongo.collection import Collection
from pymongo.database import Database
from pymongo.errors import BulkWriteError
from pymongo.read_concern import ReadConcern

from psdb.sync import definitions
from psdb.sync.job import Job, Progress
from psdb.sync.rewriting import Choice

Client: TypeAlias = MongoClient[dict[str, Any]]

BATCH: Final = 1000
"""Documents written at once."""
_RAW: Final[CodecOptions[RawBSONDocument]] = CodecOptions(
    document_class=RawBSONDocument, datetime_conversion=DatetimeConversion.DATETIME_AUTO
)
_DUPLICATE_KEY: Final = 11000
_ORDER: Final[tuple[tuple[str, tuple[type, ...]], ...]] = (
    ("minKey", (MinKey,)),
    ("null", (type(None),)),
    ("number", (int, float, Decimal128, Int64)),
    ("string", (str,)),
    ("object", (dict, DBRef, RawBSONDocument)),
    ("binData", (Binary, bytes)),
    ("objectId", (ObjectId,)),
    ("bool", (bool,)),
    ("date", ()),
    ("timestamp", (Timestamp,)),
    ("javascript", (Code,)),
    ("maxKey", (MaxKey,)),
)
"""Types of `_id` in their order, with those of Python."""


class Transfer:
    """Both sides, and what was seen of their collections."""

    def __init__(self, source: Client, target: Client, job: Job) -> None:
        self.source = source
        self.target = target
        self.job = job
        self.choice = Choice(job)
        self.shards = definitions.is_router(target)
        self.going = threading.Event()
        self.going.set()
        self.over = False
        self._locks: dict[str, threading.RLock] = defaultdict(threading.RLock)
        self._generations: dict[str, int] = defaultdict(int)
        self._gone: dict[str, list[Any]] = defaultdict(list)

    def raw(self, client: Client, ns: str) -> Collection[RawBSONDocument]:
        """Return a collection whose documents are not taken apart."""
        db, _, name = ns.partition(".")
        database: Database[Any] = client[db]
        return database.get_collection(
            name, codec_options=_RAW, read_concern=ReadConcern("majority")
        )

    # -- the copy ----------------------------------------------------------------------------------

    def copy(self, ns: str) -> None:
        """Copy a collection, from where an earlier attempt has ended."""
        progress = self.job.collections[ns]
        while not progress.done and not self.over:
            generation = self._generations[ns]
            if self._copy_rest(ns, progress, generation):
                progress.done = True
        with self._locks[ns]:
            self.bring(ns, self._gone[ns][:])
            del self._gone[ns]

    def _copy_rest(self, ns: str, progress: Progress, generation: int) -> bool:
        """Copy what is left; False when it has to begin anew or to stop."""
        found = self._rest(ns, progress)
        rewrite = self.choice.rewriter(ns)
        while batch := list(islice(found, BATCH)):
            self.going.wait()
            with self._locks[ns]:
                if self.over or generation != self._generations[ns]:
                    return False
                self._insert(ns, batch if rewrite is None else [rewrite(one) for one in batch])
                progress.copied += len(batch)
                progress.size += sum(len(one.raw) for one in batch)
                progress.last = [batch[-1].get("_id")]
        return True

    def _rest(self, ns: str, progress: Progress) -> Iterator[RawBSONDocument]:
        collection = self.raw(self.source, ns)
        definition = definitions.read(self.source, *ns.split(".", 1))
        ordered = (
            definition is not None
            and definition.kind == "collection"
            and not (definition.options.get("capped"))
        )
        if not ordered:  # it has to keep its own order, and can only be copied as a whole
            with self._locks[ns]:
                definitions.drop(self.target, *ns.split(".", 1))
                self.define(ns)
                progress.copied = progress.size = 0
            return iter(collection.find({}))
        after = following(progress.last[0]) if progress.last else {}
        return iter(collection.find(after).sort("_id", 1))

    def _insert(self, ns: str, documents: Sequence[Any]) -> None:
        """Insert what is missing."""
        try:
            self.raw(self.target, ns).insert_many(
                documents, ordered=False, bypass_document_validation=True
            )
        except BulkWriteError as error:
            self.bring(ns, _duplicates(documents, error))

    # -- what changes meanwhile --------------------------------------------------------------------

    def bring(self, ns: str, keys: Sequence[Any]) -> None:
        """Bring the present state of documents."""
        for first in range(0, len(keys), BATCH):
            with self._locks[ns]:
                self._bring_batch(ns, list(keys[first : first + BATCH]))

    def bring_waiting(self) -> None:
        """Try again to bring the documents whose unique values were taken."""
        for ns, progress in list(self.job.collections.items()):
            self.bring(ns, progress.waiting)

    def _bring_batch(self, ns: str, keys: list[Any]) -> None:
        progress = self.job.collections.get(ns)
        if progress is None:
            return  # it was dropped or renamed before it could be defined; that event is to come
        wanted = {definitions.key_bytes(key): key for key in keys}
        found = {
            definitions.key_bytes(one.get("_id")): one
            for one in self.raw(self.source, ns).find({"_id": {"$in": keys}})
        }
        gone = [key for encoded, key in wanted.items() if encoded not in found]
        self._delete(ns, gone)
        refused = self._replace(ns, list(found.values())) if found else []
        self._delete(ns, refused)  # two that have exchanged values would wait for each other
        if not progress.done:
            self._gone[ns] += gone
        progress.waiting = refused + [
            key for key in progress.waiting if definitions.key_bytes(key) not in wanted
        ]

    def _delete(self, ns: str, keys: list[Any]) -> None:
        if keys:
            self.raw(self.target, ns).delete_many({"_id": {"$in": keys}})

    def _replace(self, ns: str, documents: list[RawBSONDocument]) -> list[Any]:
        """Write documents over their copies; return the keys that a unique index has refused."""
        rewrite = self.choice.rewriter(ns)
        rewritten = documents if rewrite is None else [rewrite(one) for one in documents]
        writes: list[InsertOne[Any] | ReplaceOne[Any]]
        if self._is_capped(ns):  # a document keeps its place
            writes = [ReplaceOne({"_id": one["_id"]}, one, upsert=True) for one in rewritten]
        else:  # it may belong on another shard now, and not every engine's update knows of 11000
            self._delete(ns, [one["_id"] for one in rewritten])
            writes = [InsertOne(one) for one in rewritten]
        try:
            self.raw(self.target, ns).bulk_write(
                writes, ordered=False, bypass_document_validation=True
            )
        except BulkWriteError as error:
            return _duplicates(rewritten, error)
        return []

    def _is_capped(self, ns: str) -> bool:
        return bool(self.raw(self.target, ns).options().get("capped"))

    # -- definitions -------------------------------------------------------------------------------

    def define(self, ns: str) -> None:
        """Make the target's definition that of the source."""
        wanted = definitions.read(self.source, *ns.split(".", 1))
        if wanted is None:
            return
        definitions.bring(self.target, wanted, shards=self.shards)
        if wanted.kind != "view":
            self.job.collections.setdefault(ns, Progress(done=True))  # its events bring the rest

    def replaced(self, ns: str) -> None:
        """Follow a drop or a renaming: nothing that was copied before counts."""
        with self._locks[ns]:
            self._generations[ns] += 1
            self._gone.pop(ns, None)
            definitions.drop(self.target, *ns.split(".", 1))
            progress = self.job.collections.get(ns)
            if progress is not None and progress.done:
                del self.job.collections[ns]
            elif progress is not None:
                progress.copied, progress.size, progress.last, progress.waiting = 0, 0, [], []
            self.define(ns)

    def copy_again(self, ns: str) -> None:
        """Copy a collection that has come with all its documents and no event for them."""
        progress = self.job.collections.get(ns)
        if progress is not None:  # else it is gone again
            progress.done = False
            self.copy(ns)


def following(key: Any) -> dict[str, Any]:
    """Return the filter of documents behind an `_id`, whatever types there are."""
    place = next(
        (place for place, (_, types) in enumerate(_ORDER) if type(key) in types),
        next(place for place, (name, _) in enumerate(_ORDER) if name == "date"),
    )
    later = [name for name, _ in _ORDER[place + 1 :]]
    same = {"_id": {"$gt": key}}
    return {"$or": [same, {"_id": {"$type": later}}]} if later else same


def _duplicates(documents: Sequence[Any], error: BulkWriteError) -> list[Any]:
    """Return the keys of documents that were refused as duplicates; raise for anything else."""
    failed = error.details["writeErrors"]
    if error.details["writeConcernErrors"] or any(one["code"] != _DUPLICATE_KEY for one in failed):
        raise error
    return [documents[one["index"]]["_id"] for one in failed]
