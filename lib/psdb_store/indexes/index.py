"""An index: ordered entries of key bytes and record number.

An entry is the key's bytes followed by the record number in eight bytes, big-endian. Keys are
prefix-free, so entries sort by key and then by record number, and a compound key's leading
components are a prefix that bounds can name.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from itertools import islice, pairwise
from operator import add
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb_base import order, paths
from psdb_base.errors import Code, MongoError
from psdb_base.values import MISSING, Document
from psdb_query.describe import text_of
from psdb_store.indexes.entries import Entries
from psdb_store.indexes.keys import KeyMaker, MultikeyPaths, is_descending
from psdb_store.latch import Latch

_RID_BYTES: Final = 8
_ENTRY_OVERHEAD_BYTES: Final = 6
"""What the tree takes beside an entry's bytes: its length, and a share of its leaf."""
_pack_rid: Final = struct.Struct(">Q").pack
_ID_BYTES: Final = 100
_DATE_LOW: Final = order.bracket(order.RANK_DATE)[0]


def after_prefix(prefix: bytes) -> bytes | None:
    """Return the least bytes above all that begin with `prefix`; None when there are none."""
    stripped = prefix.rstrip(b"\xff")
    if not stripped:
        return None
    return stripped[:-1] + bytes((stripped[-1] + 1,))


def _rests_on(spec: Document, kind: str, partial: Any) -> tuple[str, ...] | None:
    """Return the top-level fields that an index's keys depend on, None where on any."""
    names = [*spec["key"], *(partial.paths if partial is not None else ())]
    if kind == "text":
        names += [*spec["weights"], spec["language_override"]]
    if kind == "wildcard" or "$**" in names or "" in names:
        return None
    return tuple(sorted({name.partition(".")[0] for name in names}))


class Index:
    """One index of one collection.

    Attributes:
        name: Its name.
        spec: The specification as `listIndexes` shows it.
        key_pattern: Field names to 1, -1, "hashed", …, in order.
        kind: Row of the kind table: "btree", "hashed", "wildcard", …
        unique, sparse, hidden: Options.
        partial: Compiled filter of a partial index, None for a whole one.
        collation: String order, None for the binary one.
        expire_after_seconds: Of a TTL index, else None.
        multikey: Some document had an array on a path.
        accesses: How often a plan used it (the planner counts).
        since_ms: Wall time at which `accesses` began to count.
        ready: False while it is being built.
        removed: Entries that writes have taken out while its builder holds some back.
        rests_on: The top-level fields that its keys depend on, None where on any.
        finished: Opens when its build has ended, well or not.
        stopped: Why its build has to end, None when it may go on.
        claims: How many commands were told that it is there, who made it or keeps it among them.

    """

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
        self.ready = True
        self.finished = Latch()
        self.stopped: MongoError | None = None
        self.claims = 1
        self.conflicts: dict[bytes, None] | None = None
        self.skipped: dict[int, None] | None = None
        self.removed: set[bytes] | None = None
        self._masks: list[int] = [0] * len(spec["key"])
        self._make_keys = make_keys
        self.rests_on = _rests_on(spec, kind, partial)
        self._tree: Entries | None = None
        self.describe(spec)

    def describe(self, spec: Document) -> None:
        """Take over a specification that differs in changeable options only."""
        self.spec = spec
        self.name: str = spec["name"]
        self.key_pattern: dict[str, Any] = spec["key"]
        self.unique = bool(spec.get("unique", False))
        self.sparse = bool(spec.get("sparse", False))
        self.hidden = bool(spec.get("hidden", False))
        self.prepare_unique = bool(spec.get("prepareUnique", False))
        expiry = spec.get("expireAfterSeconds", None)
        self.expire_after_seconds: float | None = None if expiry is None else float(str(expiry))

    # -- what the planner asks -----------------------------------------------------------------

    @property
    def entry_count(self) -> int:
        """Number of entries; more than documents for a multikey index, fewer for a sparse one."""
        return 0 if self._tree is None else self._tree.count

    @property
    def size_bytes(self) -> int:
        """Estimate of the memory it takes."""
        tree = self._tree
        return 0 if tree is None else tree.size_bytes + tree.count * _ENTRY_OVERHEAD_BYTES

    @property
    def multikey_paths(self) -> dict[str, list[str]]:
        """Per field of the pattern the path prefixes that are arrays in some document."""
        paths: dict[str, list[str]] = {}
        for name, mask in zip(self.key_pattern, self._masks, strict=True):
            parts = name.split(".")
            paths[name] = [".".join(parts[: at + 1]) for at in range(len(parts)) if mask >> at & 1]
        return paths

    @property
    def key_maker(self) -> KeyMaker:
        """The function behind `keys_and_paths`, for passes over everything."""
        return self._make_keys if self.partial is None else self.keys_and_paths

    def keys_of(self, doc: Document) -> list[bytes]:
        """Return the keys a document has, each once.

        Raises MongoError 171 for parallel arrays, 16766 for an array in a hashed index.
        """
        return self.keys_and_paths(doc)[0]

    def keys_and_paths(self, doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
        """Return the keys and, when an array was met, the multikey paths."""
        if self.partial is not None and not self.partial.matches(doc, {}):
            return [], None
        return self._make_keys(doc)

    def entries_of(
        self, docs: list[Document], rids: list[int]
    ) -> tuple[list[bytes], list[MultikeyPaths]]:
        """Compute the entries of documents, and where they have arrays; raises as `keys_of`."""
        entries = self.simple_entries(docs, rids)
        if entries is not None:
            return entries, []
        made = list(map(self.key_maker, docs))
        return [
            key + _pack_rid(rid) for rid, (keys, _) in zip(rids, made, strict=True) for key in keys
        ], [arrays for _, arrays in made if arrays is not None]

    def simple_entries(self, docs: list[Document], rids: list[int]) -> list[bytes] | None:
        """Return one entry a document, by batch; None unless each key is one field's value."""
        (name, direction), *others = self.key_pattern.items()
        if others or self.kind != "btree" or self.partial is not None or self.sparse or "." in name:
            return None
        values = [doc.get(name) for doc in docs]
        if list in set(map(type, values)):
            return None
        keys: Iterable[bytes] = order.keys(values, self.collation)
        if is_descending(direction):
            keys = map(order.descending, keys)
        return list(map(add, keys, map(_pack_rid, rids)))

    def is_untouched(self, old: Document, new: Document) -> bool:
        """Tell whether two versions of a document surely have the same keys.

        What a change leaves alone need not be computed, which most updates do to most indexes.
        """
        return self.rests_on is not None and all(
            order.identical(old.get(name, MISSING), new.get(name, MISSING))
            for name in self.rests_on
        )

    def scan(
        self,
        low: bytes,
        high: bytes,
        *,
        low_inclusive: bool = True,
        high_inclusive: bool = True,
        after: tuple[bytes, int] | None = None,
        reverse: bool = False,
        limit: int,
        tree: Any = None,
    ) -> list[tuple[bytes, int]]:
        """Return at most `limit` (key, rid) between two bounds, in index order.

        Args:
            low: Lower bound, a key or a prefix of keys (whole components); b"" is no bound.
            high: Upper bound likewise; b"" is no bound.
            low_inclusive: Whether keys that begin with `low` are within.
            high_inclusive: Whether keys that begin with `high` are within.
            after: The last (key, rid) of the batch before, to go on behind it.
            reverse: From high to low.
            limit: Size of the batch.
            tree: Other entries of the same form to look at, instead of the index's own.

        """
        start = low if low_inclusive or not low else after_prefix(low)
        end = None
        if high:
            end = after_prefix(high) if high_inclusive else high
        if start is None:
            return []
        if tree is None:
            tree = self._ordered()
        if reverse:
            return self._scan_back(tree, start, end, after, limit)
        if after is not None:
            start = max(start, after[0] + after[1].to_bytes(_RID_BYTES, "big") + b"\0")
        # Entries end in eight bytes below 80…, so `end` itself, a bare prefix, is never an entry.
        found = islice(tree.irange(start, end), limit)
        return [(entry[:-8], int.from_bytes(entry[-8:], "big")) for entry in found]

    def rids_between(self, low: bytes, high: bytes, limit: int) -> tuple[list[int], bytes]:
        """Return the numbers in the first entries of those that `count` counts, and what follows.

        That is the `low` of the next call.
        """
        found = list(islice(self._ordered().irange(low, high, (True, False)), limit))
        rids = [int.from_bytes(entry[-_RID_BYTES:], "big") for entry in found]
        return rids, found[-1] + b"\0" if found else high

    def count(self, low: bytes, high: bytes) -> int:
        """Count the entries at or above `low` and below `high`, both prefixes of keys."""
        return self._ordered().between(low, high)

    def _scan_back(
        self,
        tree: Any,
        start: bytes,
        end: bytes | None,
        after: tuple[bytes, int] | None,
        limit: int,
    ) -> list[tuple[bytes, int]]:
        if after is not None:
            resumed = after[0] + after[1].to_bytes(_RID_BYTES, "big")
            end = resumed if end is None else min(end, resumed)
        found = islice(tree.irange(start, end, (True, False), reverse=True), limit)
        return [(entry[:-8], int.from_bytes(entry[-8:], "big")) for entry in found]

    def expired(self, now_ms: int, limit: int, seconds: float | None = None) -> list[int]:
        """Return records whose date is older than a TTL index lets them grow, oldest first.

        Args:
            now_ms: Wall time.
            limit: Records at most.
            seconds: How old they may grow, where that is the collection's and not the index's.

        """
        seconds = self.expire_after_seconds if seconds is None else seconds
        direction = next(iter(self.key_pattern.values()))
        if seconds is None or type(direction) is str:
            return []
        horizon = now_ms - int(seconds * 1000)
        low, high = _DATE_LOW, order.key(DatetimeMS(max(horizon, -(1 << 63))))
        if is_descending(direction):
            low, high = order.descending(high), order.descending(low)
        found = self.scan(low, high, limit=limit)
        return list(dict.fromkeys(rid for _, rid in found))

    # -- what writes do ------------------------------------------------------------------------

    def conflict(self, keys: list[bytes], rid: int) -> bytes | None:
        """Return a key of `keys` that another record holds, None when there is none."""
        tree = self._ordered()
        own = rid.to_bytes(_RID_BYTES, "big")
        for key in keys:
            for entry in tree.irange(key, key + b"\xff"):
                if entry[-8:] != own:
                    return key
        return None

    def repeated(self, first: bytes, last: bytes) -> list[bytes]:
        """Return the keys that several records hold, from one entry's key to another's."""
        keys = [one[:-8] for one in self._ordered().irange(first[:-8], last[:-8] + b"\xff")]
        return [key for key, following in pairwise(keys) if key == following]

    def note_paths(self, paths: MultikeyPaths | None) -> None:
        """Remember that arrays were met."""
        if paths is not None:
            self.multikey = True
            for at, mask in enumerate(paths):
                self._masks[at] |= mask

    def add(self, keys: Iterable[bytes], rid: int) -> None:
        """Enter a record under keys; what is there already stays."""
        tail = rid.to_bytes(_RID_BYTES, "big")
        self._ordered().update([key + tail for key in keys])

    def add_all(self, entries: list[bytes]) -> None:
        """Add entries (key and rid joined, in any order)."""
        self._ordered().merge(sorted(entries))

    def discard(self, keys: Iterable[bytes], rid: int) -> None:
        """Take a record out from under keys; what is not there is no error."""
        tail = rid.to_bytes(_RID_BYTES, "big")
        for key in keys:
            self._ordered().discard(key + tail)
            if self.removed is not None:
                self.removed.add(key + tail)

    def fill(self, entries: list[bytes]) -> None:
        """Replace all entries at once (key and rid joined, in any order)."""
        entries.sort()
        self._tree = Entries(entries) if entries else None

    def entries(self) -> Iterator[bytes]:
        """Yield all entries in order, for validation."""
        yield from self._ordered()

    def holds(self, key: bytes, rid: int) -> bool:
        """Tell whether a record is entered under a key."""
        return key + rid.to_bytes(_RID_BYTES, "big") in self._ordered()

    def _ordered(self) -> Entries:
        if self._tree is None:
            self._tree = Entries([])
        return self._tree


class IdIndex(Index):
    """The `_id_` index: equality is the collection's dictionary; the tree is made when needed."""

    def __init__(
        self,
        spec: Document,
        make_keys: KeyMaker,
        ids: dict[bytes, int],
        *,
        collation: order.Collation | None = None,
        since_ms: int = 0,
    ) -> None:
        super().__init__(spec, "btree", make_keys, collation=collation, since_ms=since_ms)
        self.unique = True
        self._ids = ids

    @property
    def is_built(self) -> bool:
        """Whether the ordered tree exists and has to be kept up."""
        return self._tree is not None

    @property
    def entry_count(self) -> int:
        """Number of entries."""
        return len(self._ids)

    @property
    def size_bytes(self) -> int:
        """Estimate of the memory it takes, the dictionary included."""
        return len(self._ids) * _ID_BYTES + super().size_bytes

    def conflict(self, keys: list[bytes], rid: int) -> bytes | None:
        """Return the key when another record holds it."""
        held = self._ids.get(keys[0])
        return None if held is None or held == rid else keys[0]

    def holds(self, key: bytes, rid: int) -> bool:
        """Tell whether a record is entered under a key."""
        return self._ids.get(key) == rid

    def count(self, low: bytes, high: bytes) -> int:
        """Return how many entries lie between two bounds, at most: no tree is made for this."""
        if self._tree is None:
            return int(low in self._ids) if high[:-1] == low else len(self._ids)
        return super().count(low, high)

    def _ordered(self) -> Entries:
        if self._tree is None:
            self.fill([key + rid.to_bytes(_RID_BYTES, "big") for key, rid in self._ids.items()])
        return super()._ordered()


def duplicate_key_error(
    ns: str, index: Index, doc: Document, key: bytes | None = None
) -> MongoError:
    """Make MongoDB's 11000 for a document that another one stands in the way of.

    Args:
        ns: Namespace of the collection.
        index: The unique index.
        doc: The document that was to be written.
        key: Which of its keys is taken; None when it has but one.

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


def _key_value(index: Index, doc: Document, key: bytes | None) -> Document:
    """Return the values that make a key: of an array the element that is in it."""
    value: Document = {}
    at = 0
    for name, direction in index.key_pattern.items():
        found = _first_value(doc, name)
        if key is not None and direction in (1, -1):
            for one in paths.values_along(doc, paths.split(name)):
                part = order.key(None if one is MISSING else one, index.collation)
                part = order.descending(part) if direction == -1 else part
                if key.startswith(part, at):
                    found, at = one, at + len(part)
                    break
        value[name] = None if found is MISSING else found
    return value


def _first_value(doc: Any, path: str) -> Any:
    """Return a value at a path, the first array element's where arrays are in the way."""
    value = doc
    for part in path.split("."):
        if type(value) is list:
            value = next((one for one in value if type(one) is dict and part in one), MISSING)
        value = value.get(part, MISSING) if type(value) is dict else MISSING
    return value
