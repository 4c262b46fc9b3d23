"""The catalog of collections, and the replay of the log entries that change it.

A catalog change is a `c` effect in an entry of kind `catalogue`. Its `o` field is one of:

| document | effect |
|---|---|
| `{create: name, options, idIndex?}` | creates a collection whose UUID is the effect's `ui` |
| `{drop: name, view?, count?}` | drops a view, or a collection with `count` documents |
| `{dropDatabase: 1}` | ends an entry that dropped all collections of a database |
| `{renameCollection: ns, to: ns, uuid?}` | renames; the UUID changes between databases |
| `{collMod: name, options, before, asked?}` | replaces the options; `before` has the old ones |
| `{collMod: name, options, search: true}` | replaces the option `searchIndexes` |
| `{collMod: name, index, spec, before, options, asked?}` | replaces an index's specification |
| `{createIndexes: name, spec, built?}` | adds a finished index; `built` if there were documents |
| `{dropIndexes: name, index, spec}` | drops an index |
| `{membership: {…}}` | replica set configuration (in an entry of kind `config`) |
| `{forgetSessions: [lsid, …]}` | removes the retryable-write records of idle sessions |

`asked` is the client's `collMod` request, kept for oplog readers. Earlier versions did not log it.

The leader, followers and recovery all apply a change with the same code, once its entry is
committed. They differ only in how a new index is filled.

A member may have built or dropped indexes as a standalone (`psdb_store.own_indexes`). An entry
therefore states what an index becomes: it may exist already, or be missing.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import reduce
from operator import xor
from typing import Any, Final

from xxhash import xxh3_64_intdigest

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.index_options import MUTABLE, NOT_PORTABLE
from psdb_base.memory_budget import MemoryBudget
from psdb_store.indexes.collations import compile_collation
from psdb_store.indexes.index import IdIndex, Index
from psdb_store.indexes.kinds import make_index
from psdb_store.pages.tables import PagedRecords, TreeIds
from psdb_store.records.catalog_history import CatalogHistory
from psdb_store.records.collection import Collection
from psdb_store.records.record import DOCUMENT_CACHE
from psdb_store.records.sessions import SessionTable
from psdb_world.collector import release_later

ID_INDEX_SPEC: Final[Document] = {"v": 2, "key": {"_id": 1}, "name": "_id_"}


class Catalog:
    """All collections, by name and by UUID.

    Attributes:
        by_name: Collections by database name, then by collection name.
        by_uuid: Collections by the 16 bytes of their UUID.
        emptied: The databases that have lost their last collection, and are not dropped yet. As on
            MongoDB, a restart forgets them.
        discarded: The paths of dropped collections' files, which the next checkpoint removes.
        resized: The namespaces that have changed since `Totals.refresh`.
        index_digest: A hash of all secondary indexes, with which members compare theirs.
        history: The collections that namespaces used to refer to.
        on_search_change: Called with a collection that has search indexes when their definitions
            change or it is dropped.
        on_index_discarded: Called with the arguments of `discard_index`.
    """

    def __init__(self, sessions: SessionTable, history: CatalogHistory) -> None:
        self._sessions = sessions
        self.by_name: dict[str, dict[str, Collection]] = {}
        self.by_uuid: dict[bytes, Collection] = {}
        self.emptied: set[str] = set()
        self.discarded: list[str] = []
        self.budget: MemoryBudget | None = None
        self.resized: dict[str, None] = {}
        self.index_digest = 0
        self._index_digests: dict[Collection, int] = {}
        self.history = history
        self.on_search_change: Callable[[Collection], None] = lambda _: None
        self.on_index_discarded: Callable[[Collection, Index, MongoError], None] = lambda *_: None

    def all(self) -> list[Collection]:
        """Return all persistent collections and views."""
        return [c for of_db in self.by_name.values() for c in of_db.values() if not c.virtual]

    def add(self, c: Collection) -> None:
        c.budget, c.resized = self.budget, self.resized
        c.note_resized()
        self.by_name.setdefault(c.db, {})[c.name] = c
        self.by_uuid[bytes(c.uuid)] = c
        self._update_digest(c)

    def _update_digest(self, c: Collection) -> None:
        self.index_digest ^= self._index_digests.pop(c, 0)
        if self.by_uuid.get(bytes(c.uuid)) is c and (hashes := index_hashes(c)):
            self._index_digests[c] = reduce(xor, hashes.values())
            self.index_digest ^= self._index_digests[c]

    def _remove(self, c: Collection) -> None:
        c.note_resized()
        of_db = self.by_name[c.db]
        del of_db[c.name]
        if not of_db:
            del self.by_name[c.db]
            self.emptied.add(c.db)
        del self.by_uuid[bytes(c.uuid)]
        self._update_digest(c)
        self.history.name_removed(c)

    def discard_index(self, c: Collection, index: Index, error: MongoError) -> None:
        """Drop an index that cannot hold a document, which a primary without it has accepted."""
        _detach_index(c, index.name)
        c.note_resized()
        self._update_digest(c)
        self.on_index_discarded(c, index, error)

    # -- applying --------------------------------------------------------------------------------

    def apply(self, ns: str, uuid: bytes, change: Document, wall_ms: int, at: int = 0) -> None:
        """Apply one catalog change. A new index is left empty.

        Args:
            ns, uuid, change: The effect's `ns`, `ui` and `o` fields.
            wall_ms: The entry's wall time.
            at: The commit timestamp, if the change is part of a transaction.
        """
        verb = next(iter(change))
        is_new_index = self.adds_index(uuid, change)
        _APPLY[verb](self, ns, uuid, change, wall_ms)
        c = self.by_uuid.get(bytes(change.get("uuid", uuid)))
        if c is None or change.get("search"):
            return
        c.note_resized()
        self._update_digest(c)
        c.changed_at = at or self.history.now
        if verb in ("create", "renameCollection"):
            c.named_at = c.changed_at
        elif is_new_index:
            c.indexed_at[change["spec"]["name"]] = c.changed_at

    def adds_index(self, uuid: bytes, change: Document) -> bool:
        """Return whether applying a change would attach an empty index."""
        if "spec" not in change or "dropIndexes" in change:
            return False
        c, spec = self.by_uuid.get(uuid), change["spec"]
        index = None if c is None else c.indexes.get(spec["name"])
        return index is None or _content_key(index.spec) != _content_key(spec)

    def _create(self, ns: str, uuid: bytes, change: Document, wall_ms: int) -> None:
        db, _, name = ns.partition(".")
        c = make_collection(db, name, uuid, change["options"])
        if "idIndex" in change:
            attach_index(c, make_index(c, change["idIndex"], wall_ms))
        self.add(c)

    def _drop(self, _ns: str, uuid: bytes, _change: Document, _wall_ms: int) -> None:
        c = self.by_uuid[uuid]
        self._remove(c)
        c.dropped = True
        c.dirty.clear()
        self.history.dropped(c)
        if c.search_indexes is not None:
            self.on_search_change(c)
        loaded = c.records.loaded if type(c.records) is PagedRecords else c.records
        release_later(DOCUMENT_CACHE.forget(loaded))
        if c.data is not None:
            c.data.cached_file.drop()
            self.discarded.append(c.data.path)

    def _rename(self, _ns: str, uuid: bytes, change: Document, _wall_ms: int) -> None:
        c = self.by_uuid[uuid]
        self._remove(c)
        db, _, name = change["to"].partition(".")
        c.rename(db, name, bytes(change.get("uuid", uuid)))
        self.add(c)

    def _modify(self, ns: str, uuid: bytes, change: Document, wall_ms: int) -> None:
        c = self.by_uuid[uuid]
        if "index" in change:
            self._set_index(ns, uuid, change, wall_ms)
        else:
            c.set_options(change["options"])
            if c.search_indexes is not None:
                self.on_search_change(c)

    def _set_index(self, _ns: str, uuid: bytes, change: Document, wall_ms: int) -> None:
        c, spec = self.by_uuid[uuid], change["spec"]
        if self.adds_index(uuid, change):
            index = make_index(c, spec, wall_ms)
            if index.kind == "text":  # `$text` names no index, so a member cannot keep a second one
                for name in [name for name, one in c.indexes.items() if one.kind == "text"]:
                    _detach_index(c, name)
            attach_index(c, index)
        else:
            c.indexes[spec["name"]].update_spec(spec)

    def _drop_index(self, _ns: str, uuid: bytes, change: Document, _wall_ms: int) -> None:
        _detach_index(self.by_uuid[uuid], change["index"])

    def _forget_sessions(self, _ns: str, _uuid: bytes, change: Document, _wall_ms: int) -> None:
        for lsid in change["forgetSessions"]:
            self._sessions.put(SessionId.read(lsid), None)

    def _membership(self, _ns: str, _uuid: bytes, _change: Document, _wall_ms: int) -> None:
        """Do nothing: a configuration takes effect as soon as it is in the log."""

    def _drop_database(self, ns: str, _uuid: bytes, _change: Document, _wall_ms: int) -> None:
        """Forget the database, whose collections have all been dropped."""
        self.emptied.discard(ns.partition(".")[0])


_Apply = Callable[[Catalog, str, bytes, Document, int], None]

_APPLY: Final[dict[str, _Apply]] = {
    "collMod": Catalog._modify,  # noqa: SLF001
    "create": Catalog._create,  # noqa: SLF001
    "createIndexes": Catalog._set_index,  # noqa: SLF001
    "drop": Catalog._drop,  # noqa: SLF001
    "dropDatabase": Catalog._drop_database,  # noqa: SLF001
    "dropIndexes": Catalog._drop_index,  # noqa: SLF001
    "forgetSessions": Catalog._forget_sessions,  # noqa: SLF001
    "membership": Catalog._membership,  # noqa: SLF001
    "renameCollection": Catalog._rename,  # noqa: SLF001
}


def make_collection(db: str, name: str, uuid: bytes, options: Document) -> Collection:
    """Create an empty collection with no indexes."""
    return Collection(db, name, uuid, options, compile_collation(options.get("collation")))


def attach_index(c: Collection, index: Index) -> None:
    """Add a ready index to a collection."""
    c.indexes[index.name] = index
    if isinstance(index, IdIndex):
        c.id_index = index
        if type(c.ids) is TreeIds:
            index.share_tree(c.ids, c.ids.tree)
    c.index_list_changed()


def _detach_index(c: Collection, name: str) -> None:
    c.indexes.pop(name, None)
    c.indexed_at.pop(name, None)
    c.index_list_changed()


def _spec_key(spec: Document, ignored: tuple[str, ...]) -> bytes:
    return order.key({name: spec[name] for name in sorted(spec) if name not in ignored})


def _content_key(spec: Document) -> bytes:
    """Return a comparison key of the options that determine an index's entries."""
    return _spec_key(spec, ("unique", *MUTABLE, *NOT_PORTABLE))


def index_hashes(c: Collection) -> dict[str, int]:
    """Return a hash of each secondary index's specification, by name."""
    return {
        name: xxh3_64_intdigest(bytes(c.uuid) + _spec_key(index.spec, NOT_PORTABLE))
        for name, index in c.indexes.items()
        if name != "_id_"
    }


def collection_fields(c: Collection, fragment: Callable[[Document], Any]) -> dict[str, Any]:
    """Return a collection's manifest entry, without its files."""
    return {
        "ns": c.ns,
        "uuid": c.uuid.hex(),
        "options": fragment(c.stored_options),
        "indexes": [fragment(index.spec) for index in c.indexes.values()],
        "nextRid": c.next_rid,
        "count": c.count,
        "dataSize": c.data_size_bytes,
    }
