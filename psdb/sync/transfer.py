"""The writer of a sync: it copies collections and refreshes changed documents and definitions.

A copy thread and the change stream can work on one collection at the same time. These rules make
that safe:

- The copy only inserts. A document that changes is read and written under the collection's lock, so
  an older version never replaces a newer one.
- The copy can reinsert a document that was deleted after the copy read it. Such documents are
  refreshed again when the copy is complete.
- Recreating a collection replaces its `CollectionProgress`, which ends the running copy.
- A document that violates a unique index stays out of the target until the conflicting document has
  been refreshed too.

The job is saved before a namespace is created or emptied, so that a restarted sync knows that it
owns the namespace and has to copy it.
"""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import Any, Final, NamedTuple

from bson import encode
from bson.raw_bson import RawBSONDocument

from psdb.sync import catalog
from psdb.sync.deployment import RAW_CODEC, Deployment, write_failure
from psdb.sync.errors import SyncError, rejection
from psdb.sync.job import CollectionProgress, Job
from psdb.sync.renames import Renames
from psdb.sync.selection import Selection
from psdb_base import collection_definitions
from psdb_base.collection_definitions import Definition
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code

BATCH_DOCUMENTS: Final = 1000
BATCH_BYTES: Final = 4 * 1024 * 1024
_CAPPED_BATCH_DOCUMENTS: Final = 16
"""Changed documents of a capped collection are sorted in memory, so few are read at once."""
_ID_TYPES: Final = {
    order.RANK_MIN_KEY: "minKey",
    order.RANK_NULL: "null",
    order.RANK_NUMBER: "number",
    order.RANK_STRING: "string",
    order.RANK_OBJECT: "object",
    order.RANK_BINARY: "binData",
    order.RANK_OBJECT_ID: "objectId",
    order.RANK_BOOL: "bool",
    order.RANK_DATE: "date",
    order.RANK_TIMESTAMP: "timestamp",
    order.RANK_DB_POINTER: "dbPointer",
    order.RANK_CODE: "javascript",
    order.RANK_CODE_WITH_SCOPE: "javascriptWithScope",
    order.RANK_MAX_KEY: "maxKey",
}


class Change(NamedTuple):
    """A changed document. An `inserted` document belongs at the end of a capped collection."""

    key: Any
    inserted: bool = True


class Transfer:
    """The operations that make the target's namespaces equal to the source's.

    Attributes:
        unpaused: Cleared while the sync is paused.
        stopped: Set to end all copies.
    """

    def __init__(
        self, source: Deployment, target: Deployment, job: Job, save: Callable[[], None]
    ) -> None:
        self.source = source
        self.target = target
        self.job = job
        self.selection = Selection(job)
        self.renames = Renames(source, job, self.selection)
        self.unpaused = threading.Event()
        self.unpaused.set()
        self.stopped = False
        self._save = save
        self._locks: dict[str, threading.RLock] = defaultdict(threading.RLock)
        self._definitions: dict[str, Definition] = {}
        """The definition last applied to each collection."""
        self._after_copy: dict[str, list[Change]] = defaultdict(list)

    def source_namespaces(self) -> list[str]:
        """Return the selected namespaces of the source, views last."""
        return list(filter(self.selection.includes, catalog.namespaces(self.source)))

    def has_expiry(self, ns: str) -> bool:
        return ns in self._definitions and self._definitions[ns].has_expiry

    # Definitions

    def define(self, ns: str, *, final: bool = False) -> list[str]:
        """Apply the source's current definition, and return the differences that remain.

        A difference can be temporary: a new unique index fails while the target still holds
        outdated duplicates. Unless `final`, the definition is that of `while_copying`. A collection
        that is new or has to be recreated is left for `copy`.
        """
        with self._locks[ns]:
            definition = catalog.read(self.source, ns)
            if definition is None:
                self.drop(ns)
                return []
            wanted = definition if final else collection_definitions.while_copying(definition)
            present = catalog.read(self.target, ns)
            is_owned = ns in self.job.namespaces()
            if present is not None and not is_owned:
                raise SyncError(f"{ns} already exists on the target: drop it there, and resume")
            self._definitions[ns] = definition
            if present is None or not collection_definitions.can_alter(wanted, present):
                self._start_over(ns, definition)
            return catalog.alter(self.source, self.target, ns, wanted)

    def define_all(self, *, final: bool = False) -> dict[str, list[str]]:
        """Apply all definitions, and return the remaining differences by namespace."""
        selected = self.source_namespaces()
        dropped = [ns for ns in self.job.namespaces() if ns not in selected]
        remaining = {ns: self.define(ns, final=final) for ns in (*dropped, *selected)}
        return {ns: differences for ns, differences in remaining.items() if differences}

    def recreate(self, ns: str) -> None:
        """Discard a namespace's copy, because its documents were replaced without change events."""
        with self._locks[ns]:
            self.drop(ns)
            self.define(ns)

    def drop(self, ns: str) -> None:
        """Drop a namespace on the target if this sync owns it."""
        with self._locks[ns]:
            if ns in self.job.namespaces():
                catalog.drop(self.target, ns)
                self._forget(ns)

    def _start_over(self, ns: str, definition: Definition) -> None:
        self._after_copy.pop(ns, None)
        assert self.job.views is not None, "the runner has upgraded the job"
        # The namespace stays owned throughout, because another thread can save the job.
        if definition.is_view:
            if ns not in self.job.views:
                self.job.views.append(ns)
            self.job.collections.pop(ns, None)
        else:
            self.job.collections[ns] = CollectionProgress()
            if ns in self.job.views:
                self.job.views.remove(ns)
        self._save()
        catalog.drop(self.target, ns)

    def _forget(self, ns: str) -> None:
        self.job.collections.pop(ns, None)
        self._after_copy.pop(ns, None)
        self._definitions.pop(ns, None)
        if self.job.views and ns in self.job.views:
            self.job.views.remove(ns)

    # The initial copy

    def incomplete(self) -> list[str]:
        """Return the collections that still have to be copied."""
        return [ns for ns, progress in list(self.job.collections.items()) if not progress.done]

    def copy(self, ns: str) -> None:
        """Copy a collection, continuing an earlier attempt where possible."""
        while not self.stopped:
            with self._locks[ns]:
                if ns not in self.incomplete():
                    return
                self.define(ns)
                progress = self.job.collections.get(ns)
                if progress is None:
                    return
                definition = self._definitions[ns]
                documents = self._remaining(ns, definition, progress)
            if self._insert_all(ns, progress, documents):
                self._complete(ns, definition, progress)

    def _remaining(
        self, ns: str, definition: Definition, progress: CollectionProgress
    ) -> Iterator[RawBSONDocument]:
        if not definition.is_capped and not definition.is_time_series:
            after = ids_after(progress.last[0]) if progress.last else {}
            return self.source.find(ns, filter=after, sort={"_id": 1})
        # These are read in natural order, which cannot be resumed.
        wanted = collection_definitions.while_copying(definition)
        if definition.is_capped and self._exceeds_limits(ns, definition):
            wanted = collection_definitions.without_eviction(wanted)
        catalog.drop(self.target, ns)
        catalog.alter(self.source, self.target, ns, wanted)
        progress.copied = progress.size = 0
        return self.source.find(ns)

    def _exceeds_limits(self, ns: str, definition: Definition) -> bool:
        db, _, name = ns.partition(".")
        statistics = self.source.client[db].command("collStats", name)
        return collection_definitions.exceeds_limits(definition, statistics)

    def _insert_all(
        self, ns: str, progress: CollectionProgress, documents: Iterable[RawBSONDocument]
    ) -> bool:
        """Insert documents in batches. Returns False if the copy was stopped or superseded."""
        for batch in batches(documents, _size):
            self.unpaused.wait()
            with self._locks[ns]:
                if self.stopped or self.job.collections.get(ns) is not progress:
                    return False
                self.refresh(ns, [Change(key) for key in self._insert(ns, batch)])
                progress.copied += len(batch)
                progress.size += sum(map(_size, batch))
                progress.last = [batch[-1].get("_id")]
        return True

    def _complete(self, ns: str, definition: Definition, progress: CollectionProgress) -> None:
        with self._locks[ns]:
            if self.job.collections.get(ns) is not progress:
                return
            if definition.is_capped:
                self.define(ns)  # sets the limits if they were lifted
            self._apply(ns, progress, self._after_copy[ns][:])
            self._after_copy.pop(ns, None)
            progress.done = True

    # Changed documents

    def refresh(self, ns: str, changes: list[Change]) -> None:
        """Replace the target's version of changed documents with the source's current one."""
        with self._locks[ns]:
            progress = self.job.collections.get(ns)
            if progress is None or not changes:
                return  # a later event drops, renames or creates the collection
            if self._definitions[ns].is_capped and not progress.done:
                self._after_copy[ns] += changes  # inserting now would disturb the order
            else:
                self._apply(ns, progress, changes)

    def retry_waiting(self) -> None:
        """Refresh the documents that a unique index has rejected."""
        for ns, progress in list(self.job.collections.items()):
            self.refresh(ns, [Change(key) for key in progress.waiting])

    def _apply(self, ns: str, progress: CollectionProgress, changes: list[Change]) -> None:
        definition = self._definitions.get(ns)
        if definition is None or definition.is_time_series:
            return  # `_id` does not identify a measurement; the commit compares them all
        limit = _CAPPED_BATCH_DOCUMENTS if definition.is_capped else BATCH_DOCUMENTS
        for batch in batches(changes, lambda change: len(key_bytes(change.key)), limit):
            if self.job.collections.get(ns) is not progress:
                return
            if definition.is_capped:
                rejected = self._apply_in_order(ns, batch)
            else:
                rejected = self._apply_unordered(ns, progress, batch)
            applied = {key_bytes(change.key) for change in batch}
            still_waiting = [key for key in progress.waiting if key_bytes(key) not in applied]
            progress.waiting = still_waiting + rejected

    def _apply_unordered(
        self, ns: str, progress: CollectionProgress, changes: list[Change]
    ) -> list[Any]:
        """Delete and reinsert documents, and return the `_id`s that a unique index rejected.

        An update would not do: a document may belong on another shard now, and two documents may
        have exchanged their unique values.
        """
        keys = [change.key for change in changes]
        current = batches(self.source.find(ns, filter={"_id": {"$in": keys}}), _size)
        first = next(current, [])  # delete nothing while the source is unreachable
        self._delete(ns, keys)
        rejected, found = [], set()
        for batch in chain([first], current):
            rejected += self._insert(ns, batch)
            if self.job.collections.get(ns) is not progress:
                return []
            found |= {key_bytes(document["_id"]) for document in batch}
        if not progress.done:
            self._after_copy[ns] += [c for c in changes if key_bytes(c.key) not in found]
        return rejected

    def _apply_in_order(self, ns: str, changes: list[Change]) -> list[Any]:
        """Apply changes to a capped collection: inserts are appended, updates keep their place."""
        documents = self.source.find(ns, filter={"_id": {"$in": [c.key for c in changes]}})
        current = {key_bytes(document["_id"]): document for document in documents}
        removed: list[Any] = []
        updated: list[RawBSONDocument] = []
        inserted: list[RawBSONDocument] = []
        for change in changes:
            document = current.get(key_bytes(change.key))
            if document is None or change.inserted:
                removed.append(change.key)
            if document is not None:
                (inserted if change.inserted else updated).append(document)
        self._delete(ns, removed)
        rejected = [key for batch in batches(updated, _size) for key in self._replace(ns, batch)]
        return rejected + [k for batch in batches(inserted, _size) for k in self._insert(ns, batch)]

    # Writes

    def _delete(self, ns: str, keys: list[Any]) -> None:
        if keys:
            db, _, name = ns.partition(".")
            statement = RawBSONDocument(encode({"q": {"_id": {"$in": keys}}, "limit": 0}))
            for error in self.target.write(db, {"delete": name, "deletes": [statement]}):
                raise write_failure(error)

    def _insert(self, ns: str, documents: list[RawBSONDocument]) -> list[Any]:
        name = ns.partition(".")[2]
        return self._write(ns, documents, lambda copies: {"insert": name, "documents": copies})

    def _replace(self, ns: str, documents: list[RawBSONDocument]) -> list[Any]:
        def command(copies: list[RawBSONDocument]) -> Document:
            updates = [encode({"q": {"_id": copy["_id"]}, "u": copy}) for copy in copies]
            return {"update": ns.partition(".")[2], "updates": list(map(RawBSONDocument, updates))}

        return self._write(ns, documents, command)

    def _write(
        self,
        ns: str,
        documents: list[RawBSONDocument],
        command: Callable[[list[RawBSONDocument]], Document],
        *,
        may_redefine: bool = True,
    ) -> list[Any]:
        """Write documents, and return the `_id`s of those rejected with DuplicateKey (11000)."""
        if not documents:
            return []
        definition = self._definitions.get(ns)
        time_series = definition.options.get("timeseries", {}) if definition else {}
        self.renames.check(ns, documents, time_series.get("metaField"))
        raws = [self.selection.rewrite(ns, bytes(document.raw)) for document in documents]
        options = {"ordered": False, "bypassDocumentValidation": True}
        errors = self.target.write(
            ns.partition(".")[0],
            command([RawBSONDocument(raw, RAW_CODEC) for raw in raws])
            | options
            | collection_definitions.write_options(raws),
        )
        failed = [documents[error["index"]] for error in errors]
        error = next((error for error in errors if error["code"] != Code.DUPLICATE_KEY), None)
        if error is None:
            return [document["_id"] for document in failed]
        reason = rejection(write_failure(error))
        if not may_redefine:
            raise SyncError(f"the target rejects a document of {ns}: {reason}")
        # The document can be newer than the target's definition, for example after an index drop.
        progress = self.job.collections.get(ns)
        self.define(ns)
        if self.job.collections.get(ns) is not progress:
            return []
        return self._write(ns, failed, command, may_redefine=False)


def batches[T](
    items: Iterable[T], size: Callable[[T], int], count_max: int = BATCH_DOCUMENTS
) -> Iterator[list[T]]:
    """Group items into batches of at most `BATCH_BYTES`. A larger item forms a batch by itself."""
    batch: list[T] = []
    total = 0
    for item in items:
        item_size = size(item)
        if batch and (len(batch) == count_max or total + item_size > BATCH_BYTES):
            yield batch
            batch, total = [], 0
        batch.append(item)
        total += item_size
    if batch:
        yield batch


def _size(document: RawBSONDocument) -> int:
    return len(document.raw)


def key_bytes(key: Any) -> bytes:
    """Return an `_id` as a dictionary key. Python itself considers 1 and True equal."""
    return encode({"": key})


def ids_after(key: Any) -> Document:
    """Return a filter for the documents that sort after an `_id`. `$gt` covers only one type."""
    value = bson_codec.decode(key_bytes(key))[""]
    rank = order.type_rank(value)
    is_nan = order.equal(value, float("nan"))
    same_type = {"_id": {"$gte": float("-inf")} if is_nan else {"$gt": key}}
    later_types = [name for other, name in _ID_TYPES.items() if other > rank]
    return {"$or": [same_type, {"_id": {"$type": later_types}}]} if later_types else same_type
