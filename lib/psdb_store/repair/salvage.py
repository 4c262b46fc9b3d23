"""The state that the intact lines of a damaged data directory describe. Nothing here writes.

The data files are read first, and the whole retained journal is applied on top. Replaying entries
that a file already contains is harmless as long as no gap follows them, and it restores the
documents of damaged lines.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Final

import msgspec

from psdb_base.documents import diff
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.encoding.extjson import from_json
from psdb_base.errors import MongoError
from psdb_store.errors import StorageDamagedError
from psdb_store.files import manifest as manifests
from psdb_store.files.document_json import read_document
from psdb_store.files.inventory import data_paths, file_number
from psdb_store.indexes.kinds import make_index
from psdb_store.log import history
from psdb_store.log.entry import membership_in
from psdb_store.log.segments import entry_index
from psdb_store.options import StoreOptions
from psdb_store.records.catalog import ID_INDEX_SPEC, attach_index, make_collection
from psdb_store.records.collection import Collection
from psdb_store.repair.intact_lines import intact_lines, legible_rows
from psdb_store.repair.scratch import Scratch, ScratchRecords
from psdb_store.state_machine import StateMachine
from psdb_world.hybrid_clock import HybridClock, timestamp_to_int
from psdb_world.ports import World

_parse: Final = msgspec.json.Decoder(dict[str, Any]).decode
_INAPPLICABLE: Final = (LookupError, TypeError, ValueError, MongoError)
"""What a change raises if the state that it was made for has been lost."""


class Salvage:
    """Reads a data directory.

    Attributes:
        catalog: The collections, with their options and empty indexes.
        records: The BSON documents by collection UUID and record id.
        findings: The damage and the losses, each with its file and line if it has one.
        index, term, at: The highest log index, term and cluster time that were seen.
        membership: The latest replica set configuration, if the directory had one.
        has_losses: Whether documents, changes or definitions are known to be missing.
        is_edited: Whether the state was changed after it was read.
    """

    def __init__(self, world: World, dbpath: str) -> None:
        self._disk, self.dbpath = world.disk, dbpath
        self._random = world.random
        self.is_edited = self.has_losses = False
        self._hints: dict[bytes, dict[str, Any]] = {}
        self.findings: list[str] = []
        self._scratch = Scratch(world.disk)
        self.records = defaultdict[bytes, ScratchRecords](partial(ScratchRecords, self._scratch))
        self._highest: dict[bytes, int] = defaultdict(int)  # the last record id in the files
        try:
            manifest = manifests.read_manifest(self._disk, dbpath)
        except StorageDamagedError as error:
            self.findings.append(error.message)
            manifest = manifests.empty()
            self._hints = legible_rows(self._disk.read(f"{dbpath}/{manifests.NAME}"))
        base, time = manifests.position_of(manifest), manifests.time_of(manifest)
        self.catalog = StateMachine(HybridClock(world.clock), StoreOptions(), base, time).catalog
        self._saved = base.index
        self.index = history.recorded_end(self._disk, dbpath)
        self.term, self.at = base.term, timestamp_to_int(time)
        self.membership = (manifests.membership_of(manifest) or (0, None))[1]
        self._guessed: dict[bytes, str] = {}
        self._expected = {bytes.fromhex(row["uuid"]): row for row in manifest["collections"]}
        self._read_files(manifest)
        for uuid, row in self._hints.items():  # views and empty collections have no file
            self._ensure(row["ns"], uuid)
        self._replay(manifest)
        for c in self.catalog.all():
            if bytes(c.uuid) in self._guessed:
                self._lose(f"{c.ns}: {self._guessed[bytes(c.uuid)]}")
            self._remove_conflicts(c)

    @classmethod
    def of_lost_member(cls, world: World, dbpath: str) -> Salvage:
        """Return an empty state for a directory whose files, if any, are another member's."""
        salvage = cls(world, f"{dbpath}/{manifests.NAME}.absent")
        salvage.dbpath = dbpath
        salvage._lose(f"{dbpath}: no member of this replica set has its files; it starts empty")
        return salvage

    def _lose(self, finding: str) -> None:
        self.findings.append(finding)
        self.has_losses = True

    def _read_files(self, manifest: dict[str, Any]) -> None:
        owners: dict[str, bytes] = {}
        for uuid, row in self._expected.items():
            self._add_row(row["ns"], uuid, row).next_rid = row["nextRid"]
            owners |= {file["path"]: uuid for file in row["files"]}
        paths = [path for path in data_paths(self._disk, self.dbpath) if path.startswith("data/")]
        self.findings += [
            f"{self.dbpath}/{path}: the file is missing" for path in owners if path not in paths
        ]
        for path in sorted(paths, key=file_number):
            # An unlisted file with a number that the manifest has allocated is obsolete.
            if path in owners or file_number(path) >= manifest["nextFile"]:
                self._read_file(path, owners.get(path))

    def _read_file(self, path: str, uuid: bytes | None) -> None:
        for line in intact_lines(self._disk, f"{self.dbpath}/{path}", self.findings.append):
            row = _parse(line)
            if row.get("psdb") == "data":
                named = bytes.fromhex(row["uuid"])
                uuid = named if uuid is None or named in self._expected else uuid
                self._ensure(row["ns"], uuid)
            elif uuid is not None and ("rid" in row or "gone" in row):
                rid = row.get("rid") or row["gone"]
                self._highest[uuid] = max(self._highest[uuid], rid)
                if "rid" in row:
                    self.records[uuid][rid] = read_document(row["o"])[0]
                else:
                    self.records[uuid].pop(rid, None)
        if uuid is None:
            self.findings.append(f"{self.dbpath}/{path}:1: without a header, it has no collection")

    def _add_row(self, ns: str, uuid: bytes, row: dict[str, Any]) -> Collection:
        specs = [read_document(spec)[1] for spec in row["indexes"]]
        return self._add(ns, uuid, read_document(row["options"])[1], specs)

    def _add(self, ns: str, uuid: bytes, options: Any, specs: list[Any]) -> Collection:
        db, _, name = ns.partition(".")
        c = make_collection(db, name, uuid, options)
        for spec in specs:
            attach_index(c, make_index(c, spec, 0))
        self._vacate(ns)
        self.catalog.add(c)
        return c

    def _ensure(self, ns: str, uuid: bytes) -> None:
        if uuid in self.catalog.by_uuid:
            return
        try:
            self._add_row(ns, uuid, self._hints[uuid])
            self._guessed[uuid] = "check its options and indexes, from the damaged manifest"
        except _INAPPLICABLE:
            self._add(ns, uuid, {}, [dict(ID_INDEX_SPEC)])
            self._guessed[uuid] = "its options and older indexes are lost"

    def _vacate(self, ns: str) -> None:
        """Rename the collection that has a name, because its drop or rename may have been lost."""
        db, _, name = ns.partition(".")
        if (c := self.catalog.by_name.get(db, {}).get(name)) is not None:
            to = f"{ns}.recovered_{c.uuid.hex()[:8]}"
            self.catalog.apply(ns, bytes(c.uuid), {"renameCollection": ns, "to": to}, 0)

    def _entries(self, findings: list[str]) -> Iterator[bytes]:
        last = 0
        for name in history.segment_names(self._disk, self.dbpath):
            for line in intact_lines(self._disk, f"{self.dbpath}/journal/{name}", findings.append):
                if entry_index(line) > last:
                    last = entry_index(line)
                    yield line

    def _last_gap(self) -> int:
        """Report the missing entries; return the last one that the data files may contain."""
        last = gap = 0
        for index in [*map(entry_index, self._entries(self.findings)), self.index + 1]:
            if last + 1 < index and last < (self._saved or self.index):
                gap = min(index - 1, self._saved or self.index)
            if (first := max(last, self._saved) + 1) < index:
                lost = f"entries {first} to {index - 1} are missing"
                self._lose(f"{self.dbpath}/journal: {lost}")
            last = max(last, index)
        return gap

    def _replay(self, manifest: dict[str, Any]) -> None:
        gap = self._last_gap()
        decided = [row["effects"] for row in manifest["prepared"] if "commitTime" in row]
        for line in self._entries([]):
            entry = _parse(line)
            index = entry["index"]
            self.index, self.term = max(self.index, index), max(self.term, entry["term"])
            self.at = max(self.at, history.entry_times(line)[0])
            if entry["kind"] == "config":
                self.membership = membership_in(line)[1]
            if index > self._saved:
                self._finish_checkpoint(decided)
            for effect in entry["effects"] if entry["kind"] not in ("config", "prepare") else ():
                self._apply(effect, index, is_stale=index < gap)
        self._finish_checkpoint(decided)

    def _finish_checkpoint(self, decided: list[Any]) -> None:
        """Compare with the manifest's counts, and apply its committed transactions, once."""
        for uuid, row in self._expected.items():
            if (missing := row["count"] - len(self.records[uuid])) > 0:
                self._lose(f"{row['ns']}: {missing} of {row['count']} documents are lost")
        self._expected = {}
        while decided:
            for effect in decided.pop(0):
                self._apply(effect, self._saved + 1, is_stale=False)

    def _apply(self, effect: dict[str, Any], index: int, *, is_stale: bool) -> None:
        """Apply an effect. If `is_stale`, the data files may have changes that the log lacks."""
        uuid, is_saved = bytes.fromhex(effect["ui"]), index <= self._saved
        try:
            if effect["op"] == "c":
                if not is_saved:
                    self._change_catalog(effect["ns"], uuid, from_json(effect["o"]))
            elif is_stale and effect["rid"] <= self._highest[uuid]:
                return
            elif not is_saved or uuid in self.catalog.by_uuid:
                self._ensure(effect["ns"], uuid)
                self._change_record(self.records[uuid], effect)
        except _INAPPLICABLE:
            if not is_saved and self._saved:
                lost = f"a change of {effect['ns']} in entry {index} cannot be applied"
                self._lose(f"{self.dbpath}/journal: {lost}")

    def _change_record(self, records: ScratchRecords, effect: dict[str, Any]) -> None:
        rid = effect["rid"]
        if effect["op"] == "d":
            records.pop(rid, None)
        elif "diff" in effect:
            records[rid] = encode(diff.apply(decode(records[rid]), from_json(effect["diff"])))
        else:
            records[rid] = read_document(effect["o"])[0]

    def _change_catalog(self, ns: str, uuid: bytes, change: Any) -> None:
        new = bytes(change.get("uuid", uuid))
        if ("create" in change or new != uuid) and new in self.catalog.by_uuid:
            self._guessed.pop(new, None)  # a data file has introduced it ahead of the journal
            self.catalog.apply(ns, new, {"drop": ""}, 0)
        if "create" in change or "to" in change:
            self._vacate(change.get("to", ns))
        with suppress(KeyError):  # the collection or index has been lost already
            self.catalog.apply(ns, uuid, change, 0)
        if new != uuid:
            self.records[new].update(self.records.pop(uuid, {}))

    def _remove_conflicts(self, c: Collection) -> None:
        """Remove outdated versions, whose update or deletion was lost, that violate an index."""
        records = self.records[bytes(c.uuid)]
        seen = self._scratch.new_set()
        for rid in records.rids(reverse=True):
            doc = decode(records[rid])
            with suppress(MongoError):
                keys = [bytes(1) + c.key_of(doc, rid)]
                for number, index in enumerate(c.secondary, 1):
                    own = index.keys_of(doc)
                    keys += [bytes([number]) + key for key in own if index.unique]
                if not any(key in seen for key in keys):
                    seen.add_new(keys)
                    continue
            del records[rid]
            self.findings.append(f"{c.ns}: record {rid} violates an index and is left out")

    # -- editing -----------------------------------------------------------------------------------

    def documents(self, ns: str) -> list[Document]:
        return [decode(raw) for raw in self._records_of(ns).values()]

    def find(self, ns: str, id_: Any) -> Document | None:
        return next((row for row in self.documents(ns) if row["_id"] == id_), None)

    def put(self, ns: str, document: Document, indexes: Iterable[Document] = ()) -> None:
        """Insert or replace a document. A missing collection is created with `indexes`."""
        db, _, name = ns.partition(".")
        if name not in self.catalog.by_name.get(db, {}):
            self._add(ns, self._random.uuid(), {}, [dict(ID_INDEX_SPEC), *indexes])
        self.remove(ns, document["_id"])
        records = self._records_of(ns)
        records[records.last_rid + 1] = encode(document)
        self.is_edited = True

    def remove(self, ns: str, id_: Any) -> None:
        self.remove_where(ns, lambda document: document["_id"] == id_)

    def remove_where(self, ns: str, matches: Callable[[Document], bool]) -> int:
        """Remove the matching documents, and return their number."""
        records = self._records_of(ns)
        before = len(records)
        for rid, raw in records.items():
            if matches(decode(raw)):
                del records[rid]
        self.is_edited |= len(records) < before
        return before - len(records)

    def add_like(self, model: Collection, ns: str) -> None:
        """Add an empty collection with the UUID, options and indexes of another member's."""
        specs = [index.spec for index in model.indexes.values()]
        self._add(ns, bytes(model.uuid), model.stored_options, specs)
        self.is_edited = True

    def rename(self, c: Collection, ns: str) -> None:
        self._change_catalog(c.ns, bytes(c.uuid), {"renameCollection": c.ns, "to": ns})
        self.is_edited = True

    def _records_of(self, ns: str) -> ScratchRecords:
        db, _, name = ns.partition(".")
        c = self.catalog.by_name.get(db, {}).get(name)
        return ScratchRecords(self._scratch) if c is None else self.records[bytes(c.uuid)]
