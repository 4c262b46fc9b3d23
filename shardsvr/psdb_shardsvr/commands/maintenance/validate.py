"""`validate`, which checks a collection's records against its indexes and its validator.

Checksums find the records whose keys may differ from their index entries, and only those are
compared exactly. Writes are not blocked. A mismatch is reported only if its record is still the
latest version, so concurrent changes cause no false errors.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any, Final

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_DOCUMENTS
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import (
    BYTES_PER_STEP,
    LONG_SCAN_BYTES,
    pace,
    paced,
    pausable,
    raise_if_interrupted,
)
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_shardsvr.commands.diagnostics.stats import as_number
from psdb_shardsvr.commands.maintenance.key_checksums import KeyChecksums
from psdb_shardsvr.commands.maintenance.rebuild import rebuild_indexes
from psdb_shardsvr.commands.targets import existing_collection
from psdb_shardsvr.member import Member
from psdb_shardsvr.writes.validation import complies
from psdb_store.errors import StorageDamagedError
from psdb_store.indexes.index import key_fields_of, rids_of
from psdb_store.maintenance import verify_files, verify_lines
from psdb_store.records.collection import Collection, Index
from psdb_store.records.field_reader import excerpts_of
from psdb_store.records.record import Record

_ERRORS_MAX: Final = 20
"""The maximum number of errors of one kind that are reported individually."""
_CACHED_KEYS_MIN: Final = 32
_BATCH_BYTES: Final = 256 * 1024
_ENTRIES_PER_DOCUMENT: Final = 4
"""This many index entries cost no more to check than one document."""
type _Entries = list[bytes]

_INCOMPATIBLE: Final = (
    ("background", "full"),
    ("background", "enforceFastCount"),
    ("background", "repair"),
    ("checkBSONConformance", "repair"),
)
"""Pairs of mutually exclusive options."""


def _check_options(request: Request[Member]) -> None:
    args = request.args
    if args.get("metadata") and any(
        args.get(option.name) for option in request.command.fields if option.name != "metadata"
    ):
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Running the validate command with { metadata: true } is not supported with any "
            "other options",
        )
    for option, other in _INCOMPATIBLE:
        if args.get(option) and args.get(other):
            raise MongoError(
                Code.INVALID_OPTIONS,
                f"Running the validate command with both {{ {option}: true }} and "
                f"{{ {other}: true }} is not supported.",
            )


@pausable
def conforms(raw: bytes) -> bool:
    """Return whether a document has unique field names and array keys numbered from 0."""
    pending = [(raw, False)]
    while pending:
        document, is_array = pending.pop()
        pace(4)
        seen: dict[str, None] = {}
        for at, (name, kind, start, end) in enumerate(paced(bson_codec.iterate(document))):
            if name in seen or (is_array and name != str(at)):
                return False
            seen[name] = None
            if kind in (_OBJECT, _ARRAY):
                pending.append((document[start:end], kind == _ARRAY))
    return True


_OBJECT: Final = 0x03
_ARRAY: Final = 0x04


@pausable
def _decoded(record: Record) -> Document | None:
    """Decode a record's BSON, or return None if it is invalid."""
    raw = record.raw
    pace(len(raw) // BYTES_PER_STEP)
    try:
        return bson_codec.decode(raw)
    except MongoError:
        raise_if_interrupted()
        return None


@pausable
def _decoded_together(raws: list[bytes], fields: list[str] | None) -> list[Document] | None:
    """Decode plain records, or return None if there are none, or one is long or invalid."""
    if not raws or max(map(len, raws)) >= LONG_SCAN_BYTES:
        return None
    raws = excerpts_of(raws, fields, is_plain=True)
    try:
        documents = bson_codec.decode_all_plain(raws)
    except MongoError:
        raise_if_interrupted()
        return None
    return documents if len(documents) == len(raws) else None


def _is_duplicate(index: Index, key: bytes, record: Record) -> bool:
    return index.unique and index.conflict([key], record.rid) is not None


class Validation:
    """One validation of a collection."""

    def __init__(self, request: Request[Member], collection: Collection) -> None:
        self._op = request.op
        self._member = request.node
        self._env = self._member.contexts.env_without_client()
        self.collection = collection
        self.indexes = dict(collection.indexes)
        self.problems: dict[str, list[str]] = {name: [] for name in self.indexes}
        self.duplicates = dict.fromkeys(self.indexes, 0)
        self._checksums = KeyChecksums(vectorizes=self._member.optimizations.vectorizes)
        # An `_id` index in memory is a hash table, which a scan would have to sort.
        self._hashed = collection.id_index if collection.pages is None else None
        self._many_keys: dict[tuple[Index, Record], set[bytes]] = {}
        self.extra: list[Document] = []
        self.missing: list[Document] = []
        self.records = self.unreadable = self.noncompliant = self.nonconformant = 0
        self.damage: list[str] = []
        self.scanned = self.repaired = False
        self._conformance = bool(request.args.get("checkBSONConformance"))
        self._is_full = bool(request.args.get("full"))
        self._validator = self._member.validators.filter_of(collection)
        # The write of a plain record has decoded it, and checksums protect its stored copies.
        reads_all = self._is_full or self._validator is not None
        self._fields = None if reads_all else key_fields_of(list(self.indexes.values()))

    @pausable
    async def run(self) -> None:
        """Check every record, and compare the keys of the records with the indexes."""
        self.scanned = True
        collection, by_id = self.collection, self.indexes.get("_id_")
        ordered = [index for index in self.indexes.values() if index is not self._hashed]
        size = _BATCH_BYTES * collection.count // max(collection.data_size_bytes, 1)
        for rids in collection.rid_slices(None, max(1, min(size, YIELD_DOCUMENTS))):
            self._check_records(rids)
            await self._checkpoint(len(rids))
        if by_id is not None and by_id.entry_count != collection.count:
            message = f"{by_id.entry_count} keys for {collection.count} documents"
            self.problems[by_id.name].append(message)
        for index in ordered:
            await self._each_batch_of_entries(index, self._add_entries)
        if self._checksums.has_suspects:
            await self._each_record(self._find_keys)
            for index in ordered:
                await self._each_batch_of_entries(index, self._find_records)

    @pausable
    async def _each_record(self, check: Callable[[Record], None]) -> None:
        after: int | None = None
        while batch := self.collection.scan(after, YIELD_DOCUMENTS):
            after = batch[-1].rid
            for record in batch:
                check(record)
            await self._checkpoint(len(batch))

    @pausable
    async def _each_batch_of_entries(
        self, index: Index, check: Callable[[Index, _Entries], None]
    ) -> None:
        last, limit = b"", _ENTRIES_PER_DOCUMENT * YIELD_DOCUMENTS
        while self._live(index.name) and (entries := index.entries_after(last, limit)):
            if index.unique:
                self._suspect_duplicates([last, *entries] if last else entries)
            last = entries[-1]
            check(index, entries)
            await self._checkpoint(len(entries))

    def _suspect_duplicates(self, entries: _Entries) -> None:
        if len({entry[:-8] for entry in entries}) == len(entries):
            return
        for pair in pairwise(entries):
            if pair[0][:-8] == pair[1][:-8]:
                for rid in rids_of(list(pair)):
                    self._checksums.suspect(rid)

    @pausable
    def _add_entries(self, index: Index, entries: _Entries) -> None:
        self._checksums.add_entries(index.name, entries)

    async def check_files(self) -> None:
        """Verify the data file, which reads from blocks do not. See also `verify_files`."""
        engine, collection = self._member.engine, self.collection
        try:
            if self._is_full:
                await verify_files(engine, collection)
            else:
                await verify_lines(engine, collection)
        except MongoError as error:
            self.damage.append(error.message)

    async def repair(self) -> None:
        """Rebuild the indexes if any of them has an error."""
        if any(self.problems.values()):
            await rebuild_indexes(self.collection)
            self.repaired = True

    async def _checkpoint(self, count: int) -> None:
        await self._op.yield_point(count)
        if self.collection.dropped:
            raise MongoError(
                Code.NAMESPACE_NOT_FOUND, f"Collection {self.collection.ns} was dropped"
            )

    def _live(self, name: str) -> bool:
        return self.collection.indexes.get(name) is self.indexes[name]

    @pausable
    def _check_records(self, rids: Sequence[int]) -> None:
        """Check records together, unless one of them is unusual, invalid or needs pause points."""
        found, raws = self.collection.peek_plain(rids) or ([], [])
        if (documents := _decoded_together(raws, self._fields)) is None:
            self.collection.warm(records := self.collection.get_all(rids))
            for record in records:
                self._check_record(record)
            return
        self.records += len(found)
        for name, index in self.indexes.items():
            entries = index.entries_of(documents, found)[0]
            if index is not self._hashed:
                self._checksums.add_entries(name, entries)
            else:
                for entry, rid in zip(entries, rids_of(entries), strict=True):
                    if not index.holds(entry[:-8], rid):
                        self._checksums.suspect(rid)
            pace(len(entries))
        self._check_contents(raws, documents)

    @pausable
    def _check_contents(self, raws: list[bytes], documents: list[Document]) -> None:
        for raw in raws if self._conformance else ():
            self.nonconformant += not conforms(raw)
        if self._validator is not None:
            for document in documents:
                self.noncompliant += not complies(self._validator, document, self._env)

    @pausable
    def _check_record(self, record: Record) -> None:
        """Check a record's BSON and schema, and add its keys to the checksums."""
        self.records += 1
        if (document := _decoded(record)) is None:
            self.unreadable += 1
            return
        self._check_contents([record.raw], [document])
        for name, index in self.indexes.items():
            keys = index.keys_of(document)
            if index is not self._hashed:
                self._checksums.add_keys(name, keys, record.rid)
            elif not all(index.holds(key, record.rid) for key in keys):
                self._checksums.suspect(record.rid)

    @pausable
    def _find_keys(self, record: Record) -> None:
        """Look up the keys of a record that is suspect."""
        if not self._checksums.is_suspect(record.rid) or (document := _decoded(record)) is None:
            return
        for name, index in self.indexes.items():
            # In key order, consecutive lookups read the same leaf.
            for key in paced(paced_sorted(index.keys_of(document)), 2):
                if not self._is_current(index, record):
                    break
                if not index.holds(key, record.rid):
                    self.problems[name].append("a document's key is missing")
                    self.missing.append({"indexName": name, "recordId": Int64(record.rid)})
                elif _is_duplicate(index, key, record):
                    self.duplicates[name] += 1

    @pausable
    def _find_records(self, index: Index, entries: _Entries) -> None:
        """Look up the records of the entries that are suspect."""
        for entry, rid in zip(paced(entries, 8), rids_of(entries), strict=True):
            if self._checksums.is_suspect(rid):
                self._entry(index, entry[:-8], rid)

    def _is_current(self, index: Index, record: Record) -> bool:
        return self._live(index.name) and self.collection.get(record.rid) is record

    @pausable
    def _keys_of(self, index: Index, record: Record) -> set[bytes]:
        """Return a record's keys. Many are cached, because each of their entries needs them."""
        keys = self._many_keys.get((index, record))
        if keys is None:
            keys = set(paced(index.keys_of(record.document())))
            if len(keys) >= _CACHED_KEYS_MIN:
                self._many_keys[index, record] = keys
        return keys

    @pausable
    def _entry(self, index: Index, key: bytes, rid: int) -> None:
        if not self._live(index.name) or not index.holds(key, rid):
            return
        record = self.collection.get(rid)
        if record is None or (
            key not in self._keys_of(index, record) and self._is_current(index, record)
        ):
            self.problems[index.name].append("a key belongs to no document")
            self.extra.append({"indexName": index.name, "recordId": Int64(rid)})

    def _counts(self) -> Document:
        """Return the reply's counts and per-index details."""
        return {
            "nInvalidDocuments": as_number(self.unreadable),
            "nNonCompliantDocuments": as_number(self.noncompliant + self.nonconformant),
            "nrecords": as_number(self.records),
            "nIndexes": len(self.indexes),
            "keysPerIndex": {
                name: as_number(index.entry_count) for name, index in self.indexes.items()
            },
            "indexDetails": {
                name: {
                    "valid": not (problems or self.duplicates[name]),
                    "spec": self.indexes[name].spec,
                }
                for name, problems in self.problems.items()
            },
        }

    def reply(self) -> Document:
        collection = self.collection
        errors = [
            f"index {name}: {problem}"
            for name, problems in self.problems.items()
            for problem in problems[:_ERRORS_MAX]
        ]
        # Rebuilding an index repairs none of the following.
        lasting = self.damage + [
            f"Unique index '{name}' has {count} entries with duplicate keys"
            for name, count in self.duplicates.items()
            if count
        ]
        if self.unreadable:
            lasting.append(f"{self.unreadable} documents are not valid BSON")
        warnings = []
        if self.noncompliant:
            warnings.append(
                "Detected one or more documents not compliant with the collection's schema. "
                "Check logs for log id 5363500."
            )
        if self.nonconformant:
            warnings.append(
                "Detected one or more documents in this collection not conformant to BSON "
                "specifications. For more info, see logs with log id 6825900"
            )
        if self.repaired:
            warnings.append("The indexes were rebuilt.")
        return {
            "ns": collection.ns,
            "uuid": collection.uuid,
            **(self._counts() if self.scanned else {"nIndexes": len(collection.indexes)}),
            "valid": not lasting and (not errors or self.repaired),
            "repaired": self.repaired,
            "warnings": warnings,
            "errors": errors + lasting,
            "extraIndexEntries": self.extra[:_ERRORS_MAX],
            "missingIndexEntries": self.missing[:_ERRORS_MAX],
            "corruptRecords": [],
        }


async def validate(request: Request[Member]) -> Reply:
    """Check that a collection's records, indexes and validator agree."""
    args: dict[str, Any] = request.args
    _check_options(request)
    validation = Validation(request, collection := existing_collection(request))
    if not args.get("metadata"):
        try:
            await validation.run()
        except StorageDamagedError as error:
            validation.damage.append(error.message)
        else:
            await validation.check_files()
    if args.get("repair") and not collection.virtual:
        await validation.repair()
    mode = "AdjustMultikey" if args.get("fixMultikey") else "None"
    return validation.reply() | {"repairMode": "FixErrors" if args.get("repair") else mode}


COMMANDS = (bind("validate", validate),)
