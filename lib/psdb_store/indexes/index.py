"""The index classes: an ordered set of (key, record id) entries, with range scans.

An entry is the key bytes followed by the record id as eight big-endian bytes. Keys are prefix-free,
so entries sort by key and then by record id, and the leading components of a compound key form a
prefix that can be used as a scan bound.
"""

from __future__ import annotations

import asyncio
import struct
import sys
from array import array
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice, pairwise
from operator import itemgetter
from typing import Any, ClassVar, Final

from bson.datetime_ms import DatetimeMS
from msgspec import Struct

from psdb_base.documents import order, paths
from psdb_base.documents.repeated_names import collapsed, has_repeated_names, repeated_name
from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.scheduling.pausing import in_background, paced, pausable
from psdb_query.bounds.ranges import PREFIX_END, is_point
from psdb_query.describe import text_of
from psdb_store.indexes.batch_keys import batch_entries
from psdb_store.indexes.btree import ENTRY_OVERHEAD_BYTES, BTree
from psdb_store.indexes.keys import KeyMaker, MultikeyPaths, WildcardPaths, is_descending
from psdb_store.indexes.merging_tree import MERGE_ENTRIES, MergingTree, Tree
from psdb_store.pages.tree import PagedTree

_RID_BYTES: Final = 8
_pack_rid: Final = struct.Struct(">Q").pack
_rid_bytes: Final = itemgetter(slice(-_RID_BYTES, None))
_key_bytes: Final = itemgetter(slice(-_RID_BYTES))
_ID_BYTES: Final = 100
_DATE_LOW: Final = order.bracket(order.RANK_DATE)[0]


_RECENT_ENTRIES_MAX: Final = 16_384


def _pairs(entries: Iterable[bytes]) -> list[tuple[bytes, int]]:
    """Split entries into their keys and record ids."""
    found = list(entries)
    return list(zip(map(_key_bytes, found), rids_of(found), strict=True))


def rids_of(entries: list[bytes]) -> list[int]:
    """Return the record ids of encoded entries."""
    rids = array("Q", b"".join(map(_rid_bytes, entries)))
    if sys.byteorder == "little":
        rids.byteswap()
    return rids.tolist()


def _key_fields(spec: Document, kind: str, partial: Any) -> tuple[str, ...] | None:
    """Return the top-level fields that an index's keys depend on; None means any field."""
    names = [*spec["key"], *(partial.paths if partial is not None else ())]
    if kind == "text":
        names += [*spec["weights"], spec["language_override"]]
    if "$**" in names or "" in names:
        return None
    return tuple(sorted({name.partition(".")[0] for name in names}))


class Multikey(Struct, array_like=True):
    """The paths at which the documents of an index have had arrays; see `Index.note_paths`."""

    is_multikey: bool
    masks: list[int]
    array_paths: list[str]


class Index:
    """An index of a collection.

    Attributes:
        spec: The specification as `listIndexes` shows it.
        key_pattern: Maps field names to 1, -1, "hashed", …, in order.
        kind: The index type, a key of `kinds.KINDS`: "btree", "hashed", "wildcard", …
        is_ordinary: Whether it has only ascending, descending and hashed fields, and `key_fields`.
        partial: The compiled filter of a partial index, otherwise None.
        collation: The compiled collation; None means binary comparison.
        expire_after_seconds: The lifetime for a TTL index, otherwise None.
        multikey: Whether any document has had an array on an indexed path.
        array_paths: For a wildcard index, the paths at which any document has had an array.
        measurements: For a time series, the indexed paths outside the metadata.
        accesses: Number of plans that used the index, maintained by the planner.
        since_ms: Wall time at which `accesses` started counting.
        ready: False while the index is being built.
        conflicts: During a build, the keys that may violate uniqueness.
        skipped: During a build, the ids of the records that could not be indexed.
        removed: During a build, the entries removed by writes, which the builder must not insert.
        key_fields: The top-level fields that the keys depend on; None means any field.
        finished: Opens when the build ends, successfully or not.
        stopped: The error that aborts the build, if any.
        ref_count: Number of commands that created the index or found that it already exists.
        recent: The entries added since a large write set this list. It is reset to None when it
            would grow too long.
        removals: A count that grows whenever it may have lost entries.
        revision: Shared by all indexes: it grows whenever a `spec` or an `array_state` changes.
    """

    revision: ClassVar[int] = 0

    def __init__(
        self,
        spec: Document,
        kind: str,
        make_keys: KeyMaker,
        *,
        partial: Any = None,
        collation: order.Collation | None = None,
        since_ms: int = 0,
    ) -> None:
        self.kind = kind
        self.partial = partial
        self.collation = collation
        self.since_ms = since_ms
        self.accesses = 0
        self.multikey = False
        self.array_paths: set[str] = set()
        self.measurements: tuple[str, ...] = ()
        self.ready = True
        self.finished = asyncio.Event()
        self.stopped: MongoError | None = None
        self.ref_count = 1
        self.removals = 0
        self.recent: list[bytes] | None = None
        self.conflicts: dict[bytes, None] | None = None
        self.skipped: dict[int, None] | None = None
        self.removed: set[bytes] | None = None
        self._masks: list[int] = [0] * len(spec["key"])
        self._make_keys = make_keys
        self.key_fields = _key_fields(spec, kind, partial)
        self.is_ordinary = kind in ("btree", "hashed") and self.key_fields is not None
        self._tree: Tree | None = None
        self.update_spec(spec)

    def update_spec(self, spec: Document) -> None:
        """Adopt a specification that differs from the current one only in mutable options."""
        Index.revision += 1
        self.spec = spec
        self.name: str = spec["name"]
        self.key_pattern: dict[str, Any] = spec["key"]
        self.unique = bool(spec.get("unique", False))
        self.sparse = bool(spec.get("sparse", False))
        self.hidden = bool(spec.get("hidden", False))
        self.prepare_unique = bool(spec.get("prepareUnique", False))
        expiry = spec.get("expireAfterSeconds", None)
        self.expire_after_seconds: float | None = None if expiry is None else float(str(expiry))

    @property
    def rejects_duplicates(self) -> bool:
        """Whether a write may not add a key that another record has."""
        return self.unique or self.prepare_unique

    # -- planner interface -----------------------------------------------------------------------

    @property
    def entry_count(self) -> int:
        """Number of entries. A multikey or sparse index does not have one per document."""
        return 0 if self._tree is None else self._tree.count

    @property
    def size_bytes(self) -> int:
        """Estimated size of all entries, in memory or on disk."""
        tree = self._tree
        return 0 if tree is None else tree.size_bytes + tree.count * ENTRY_OVERHEAD_BYTES

    @property
    def multikey_paths(self) -> dict[str, list[str]]:
        """For each indexed field, the path prefixes that are arrays in some document."""
        paths: dict[str, list[str]] = {}
        for name, mask in zip(self.key_pattern, self._masks, strict=True):
            parts = name.split(".")
            paths[name] = [".".join(parts[: at + 1]) for at in range(len(parts)) if mask >> at & 1]
        return paths

    @property
    def array_state(self) -> tuple[int, ...]:
        """A value that changes whenever a document has an array on a new indexed path."""
        return (*self._masks, len(self.array_paths))

    @property
    def multikey_state(self) -> Multikey:
        return Multikey(self.multikey, self._masks[:], sorted(self.array_paths))

    @multikey_state.setter
    def multikey_state(self, state: Multikey) -> None:
        Index.revision += 1
        self.multikey, self._masks = state.is_multikey, state.masks
        self.array_paths = set(state.array_paths)

    @pausable
    def keys_of(self, doc: Document) -> list[bytes]:
        """Return a document's distinct keys.

        Raises CannotIndexParallelArrays (171), or Location16766 for an array in a hashed field.
        """
        return self.keys_and_paths(doc)[0]

    @pausable
    def keys_and_paths(
        self, doc: Document, *, is_new: bool = False
    ) -> tuple[list[bytes], MultikeyPaths | None]:
        """Return a document's keys, and its multikey paths if it has any.

        Releases up to 0.6.0 indexed the last value of a repeated name. A stored document whose
        first values cannot be indexed keeps those keys, so that its collection still opens.
        """
        if self.partial is not None and not self.partial.matches(doc, {}):
            return [], None
        try:
            return self._make_keys(doc)
        except MongoError as error:
            if is_new or is_interruption(error) or not has_repeated_names(doc):
                raise
        return self.keys_and_paths(collapsed(doc))

    def entries_of(
        self, docs: list[Document], rids: list[int]
    ) -> tuple[list[bytes], list[MultikeyPaths]]:
        """Return the entries and multikey paths of a batch. Raises like `keys_of`."""
        found = self.batch_entries(docs, rids)
        if found is not None:
            return found
        generated = list(map(self.keys_and_paths, docs))
        return [
            key + _pack_rid(rid)
            for rid, (keys, _) in zip(rids, generated, strict=True)
            for key in keys
        ], [arrays for _, arrays in generated if arrays is not None]

    def batch_entries(
        self, docs: list[Document], rids: list[int]
    ) -> tuple[list[bytes], list[MultikeyPaths]] | None:
        """Return the result of `entries_of`, or None if keys must be generated per document."""
        if not self.is_ordinary or self.partial is not None or self.sparse or self.measurements:
            return None
        found = batch_entries(self.key_pattern, self.collation, docs, list(map(_pack_rid, rids)))
        if found and found[1] is not None and self.kind == "hashed":
            return None  # `restriction_error` must see the arrays
        return found and (found[0], [] if found[1] is None else [found[1]])

    @pausable
    def has_same_keys(self, old: Document, new: Document) -> bool:
        """Return True if two versions of a document are certain to have the same keys.

        Most updates leave most indexed fields unchanged, so this usually avoids key generation.
        """
        if self.key_fields is None:
            return False
        for name in self.key_fields:
            if not order.identical(old.get(name, MISSING), new.get(name, MISSING)):
                return False
        # A text index has the words of every occurrence of a name.
        return self.kind != "text" or repeated_name([*old, *new]) is None

    def depends_on(self, names: frozenset[str] | None) -> bool:
        """Return whether a change to these top-level fields may change keys. None means all."""
        return names is None or self.key_fields is None or not names.isdisjoint(self.key_fields)

    def scan(
        self,
        low: bytes,
        high: bytes,
        *,
        after: tuple[bytes, int] | None = None,
        reverse: bool = False,
        limit: int,
        tree: Any = None,
    ) -> list[tuple[bytes, int]]:
        """Return up to `limit` (key, record id) pairs in the range [low, high), in index order.

        Args:
            low: A key or a prefix of one; b"" is unbounded.
            high: The same. With `PREFIX_END` appended, it includes the keys that start with it.
            after: The last pair of the previous batch; the scan resumes after it.
            reverse: Scan from high to low.
            tree: A set of entries to scan instead of the index's own.
        """
        if after is not None:
            last = after[0] + _pack_rid(after[1])
            if reverse:
                high = min(high or last, last)
            else:
                low = max(low, last + b"\0")
        entries = (self._ordered() if tree is None else tree).irange(
            low, high or None, (True, False), reverse
        )
        return _pairs(islice(entries, limit))

    def rids(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[int]:
        """Iterate over the record ids in the range [low, high), while the index is unchanged."""
        entries = self._ordered().irange(low, high, (True, False), reverse)
        return map(int.from_bytes, map(_rid_bytes, entries))

    def rids_between(self, low: bytes, high: bytes, limit: int) -> tuple[list[int], bytes]:
        """Return up to `limit` record ids in the range [low, high), and the next call's `low`."""
        found = list(islice(self._ordered().irange(low, high, (True, False)), limit))
        return rids_of(found), found[-1] + b"\0" if found else high

    def entries_after(self, last: bytes, limit: int) -> list[bytes]:
        """Return up to `limit` encoded entries that are greater than `last`."""
        return list(islice(self._ordered().irange(last + b"\0", None), limit))

    def count(self, low: bytes, high: bytes) -> int:
        """Count the entries in the range [low, high). Both bounds are key prefixes."""
        return self._ordered().between(low, high)

    def exact_count(self, low: bytes, high: bytes) -> int:
        """Like `count`, which the `_id` index estimates until it has built its tree."""
        return self._ordered().between(low, high)

    def expired(
        self,
        now_ms: int,
        limit: int,
        seconds: float | None = None,
        after: tuple[bytes, int] | None = None,
    ) -> list[tuple[bytes, int]]:
        """Return up to `limit` entries that have expired under a TTL index, like `scan`.

        Args:
            seconds: The lifetime, if it is set on the collection rather than on the index.
        """
        seconds = self.expire_after_seconds if seconds is None else seconds
        direction = next(iter(self.key_pattern.values()))
        if seconds is None or type(direction) is str:
            return []
        horizon = now_ms - int(seconds * 1000)
        low, high = _DATE_LOW, order.key(DatetimeMS(max(horizon, -(1 << 63))))
        if is_descending(direction):
            low, high = order.descending(high), order.descending(low)
        return self.scan(low, high + PREFIX_END, after=after, limit=limit)

    # -- write interface -------------------------------------------------------------------------

    def conflict(self, keys: list[bytes], rid: int) -> bytes | None:
        """Return the lowest of `keys` that belongs to a record other than `rid`, if any."""
        tree = self._ordered()
        suffix = rid.to_bytes(_RID_BYTES, "big")
        for key in keys if len(keys) == 1 else sorted(keys):
            for entry in tree.irange(key, key + b"\xff"):
                if entry[-8:] != suffix:
                    return key
        return None

    def conflicts_of(self, entries: Iterable[bytes]) -> list[bytes]:
        """Return those keys of some entries that also belong to another record."""
        return [key for key, rid in _pairs(entries) if self.conflict([key], rid) is not None]

    def duplicate_keys(self, first: bytes, last: bytes) -> list[bytes]:
        """Return the duplicate keys from the key of entry `first` to that of entry `last`."""
        keys = [entry[:-8] for entry in self._ordered().irange(first[:-8], last[:-8] + b"\xff")]
        return [key for key, following in pairwise(keys) if key == following]

    def note_paths(self, paths: MultikeyPaths | None) -> None:
        """Merge a document's multikey paths into the index's."""
        if paths is not None:
            is_new, self.multikey = not self.multikey, True
            for at, mask in enumerate(paths):
                if mask & ~self._masks[at]:
                    is_new, self._masks[at] = True, self._masks[at] | mask
            if type(paths) is WildcardPaths and not self.array_paths >= paths.arrays:
                is_new = True
                self.array_paths |= paths.arrays
            if is_new:
                Index.revision += 1

    def add(self, keys: Iterable[bytes], rid: int) -> None:
        """Add a record's distinct entries. Only an index being built may have them already."""
        suffix = rid.to_bytes(_RID_BYTES, "big")
        self.add_all([key + suffix for key in keys])

    def add_all(self, entries: list[bytes]) -> None:
        """Add encoded entries like `add`, given in any order."""
        if self.recent is not None:
            self._note_recent(entries)
        tree = self._ordered()
        if type(tree) is PagedTree and self.ready:
            tree.add_new(entries)
        elif len(entries) == 1:
            tree.update(entries)
        else:
            tree.merge(sorted(entries))

    def _note_recent(self, entries: list[bytes]) -> None:
        assert self.recent is not None
        if len(self.recent) + len(entries) > _RECENT_ENTRIES_MAX:
            self.recent = None
        else:
            self.recent += entries

    def change(self, removed: BTree, added: BTree) -> None:
        """Remove and add entries at once. Many are merged later, in slices; see `MergingTree`."""
        if removed.count + added.count <= MERGE_ENTRIES:
            self.discard_all(list(removed))
            self.add_all(list(added))
            return
        if self.removed is not None:
            self.removed.update(removed)
        if not self.is_merging:
            in_background(self.merge_slice)
        self.recent, self.removals = None, self.removals + 1
        self._tree = MergingTree(self._ordered(), removed, added)

    @property
    def is_merging(self) -> bool:
        """Whether a large change is still being merged."""
        return isinstance(self._tree, MergingTree)

    def merge_slice(self) -> bool:
        """Merge a part of a large change, and return whether more remains."""
        if isinstance(self._tree, MergingTree):
            self._tree = self._tree.merge_slice()
        return self.is_merging

    def merged_entries(self, visible: Iterable[list[bytes]]) -> Iterable[list[bytes]]:
        """Return what its pages hold, given its entries: that excludes a change being merged."""
        return self._tree.base_entries(visible) if isinstance(self._tree, MergingTree) else visible

    def discard(self, keys: Iterable[bytes], rid: int) -> None:
        """Remove a record's distinct entries. Only an index being built may lack them."""
        suffix = rid.to_bytes(_RID_BYTES, "big")
        self.discard_all([key + suffix for key in keys])

    def discard_all(self, entries: list[bytes]) -> None:
        """Remove encoded entries like `discard`."""
        self.removals += 1
        tree = self._ordered()
        if type(tree) is PagedTree and self.ready:
            tree.remove_present(entries)
        else:
            tree.difference_update(entries)
        if self.removed is not None:
            self.removed.update(entries)

    def fill(self, entries: list[bytes]) -> None:
        """Replace the contents with encoded entries, given in any order."""
        entries.sort()
        self.replace(BTree(entries))

    def replace(self, tree: BTree | PagedTree) -> None:
        """Replace the contents with those of a tree."""
        self.recent, self.removals = None, self.removals + 1
        self._tree = tree if tree.count or type(tree) is PagedTree else None

    def page_out(self, paged: Callable[[Index, BTree], PagedTree]) -> None:
        """Move the entries into pages, unless they are there already."""
        while self.merge_slice():
            pass
        if type(tree := self._ordered()) is BTree:
            self._tree = paged(self, tree)

    def paged_tree(self) -> PagedTree:
        """Return the tree of a paged index, after finishing the merge of a large change."""
        while self.merge_slice():
            pass
        assert type(self._tree) is PagedTree
        return self._tree

    def entries(self) -> Iterator[bytes]:
        """Yield all entries in order, for validation."""
        yield from self._ordered()

    def holds(self, key: bytes, rid: int) -> bool:
        """Return whether the index has an entry for this key and record."""
        return key + rid.to_bytes(_RID_BYTES, "big") in self._ordered()

    def _ordered(self) -> Tree:
        if self._tree is None:
            self._tree = BTree([])
        return self._tree


class IdIndex(Index):
    """The `_id_` index. Lookups use the collection's `_id` table.

    If that is a hash table, the tree is built on demand. Any other table is itself the tree.
    """

    def __init__(
        self,
        spec: Document,
        make_keys: KeyMaker,
        ids: Mapping[bytes, int],
        *,
        collation: order.Collation | None = None,
        since_ms: int = 0,
    ) -> None:
        super().__init__(spec, "btree", make_keys, collation=collation, since_ms=since_ms)
        self.unique = True
        self._ids = ids

    @property
    def is_built(self) -> bool:
        return self._tree is not None

    @property
    def needs_updates(self) -> bool:
        """Whether it has a tree beside the `_id` table, which writes must maintain."""
        return self._tree is not None and type(self._ids) is dict

    def share_tree(self, ids: Mapping[bytes, int], tree: BTree | PagedTree) -> None:
        self._ids, self._tree = ids, tree

    @property
    def entry_count(self) -> int:
        return len(self._ids)

    @property
    def size_bytes(self) -> int:
        return super().size_bytes + (len(self._ids) * _ID_BYTES if type(self._ids) is dict else 0)

    def conflict(self, keys: list[bytes], rid: int) -> bytes | None:
        holder = self._ids.get(keys[0])
        return None if holder is None or holder == rid else keys[0]

    def holds(self, key: bytes, rid: int) -> bool:
        return self._ids.get(key) == rid

    def count(self, low: bytes, high: bytes) -> int:
        """Return an upper bound on the entries in a range, without building the tree."""
        if self._tree is None:
            return int(low in self._ids) if is_point(low, high) else len(self._ids)
        return super().count(low, high)

    def _ordered(self) -> Tree:
        if self._tree is None:
            self.fill([key + rid.to_bytes(_RID_BYTES, "big") for key, rid in self._ids.items()])
        return super()._ordered()


def key_fields_of(indexes: Sequence[Index | None]) -> list[str] | None:
    """Return the top-level fields that keys depend on, or None for all. None is the `_id` table."""
    known = [("_id",) if index is None else index.key_fields for index in indexes]
    return None if None in known else [name for names in known for name in names or ()]


def indexed_fields(indexes: Sequence[Index]) -> list[str] | None:
    """Return the fields that a write needs. The errors of special indexes quote the document."""
    return key_fields_of(indexes) if all(index.is_ordinary for index in indexes) else None


@pausable
def duplicate_key_error(
    ns: str, index: Index, doc: Document, key: bytes | None = None
) -> MongoError:
    """Return MongoDB's DuplicateKey (11000) error.

    Args:
        index: The unique index that was violated.
        doc: The rejected document.
        key: The duplicate key; may be None if the document has only one.
    """
    value = _key_value(index, doc, key)
    extra: dict[str, Any] = {"keyPattern": dict(index.key_pattern), "keyValue": value}
    collated = ""
    if index.collation is not None:
        extra["collation"] = index.spec.get("collation")
        collated = f" collation: {text_of(index.spec.get('collation', {}))}"
    return MongoError(
        Code.DUPLICATE_KEY,
        f"E11000 duplicate key error collection: {ns} index: {index.name}{collated} "
        f"dup key: {text_of(value)}",
        extra=extra,
    )


@pausable
def _key_value(index: Index, doc: Document, key: bytes | None) -> Document:
    """Return the field values that produced a key, picking the matching element of an array."""
    value: Document = {}
    at = 0
    for name, direction in index.key_pattern.items():
        found = _first_value(doc, name)
        if key is not None and direction in (1, -1):
            elements = paths.values_along(doc, paths.split(name))
            if [] in elements:  # an empty array is indexed as undefined
                elements.append(UNDEFINED)
            for element in paced(elements, 2):
                part = order.key(None if element is MISSING else element, index.collation)
                part = order.descending(part) if direction == -1 else part
                if key.startswith(part, at):
                    found, at = element, at + len(part)
                    break
        value[name] = None if found is MISSING else found
    return value


def _first_value(doc: Any, path: str) -> Any:
    """Return the value at a path, descending into the first matching element of each array."""
    value = doc
    for part in path.split("."):
        if type(value) is list:
            value = next(
                (element for element in value if type(element) is dict and part in element), MISSING
            )
        value = value.get(part, MISSING) if type(value) is dict else MISSING
    return value
