"""The state that the intact lines of a damaged data directory describe. Nothing here writes.

The data files are read first, and the journal is applied on top:

- A file that has the manifest's digest is taken as it is, and gets only the later entries.
- A damaged file is first completed from its blocks; see `derived_copies`.
- Any other file also gets the retained entries that it should contain already, which restore the
  documents of its damaged lines. `diff.reapply` makes that safe for its intact documents, provided
  that no entry is missing afterward, so the entries before a gap are skipped for them.

A document that may differ from its last version is reported by its `_id` (see `doubts`), or else
by the damaged line.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, Final

import msgspec

from psdb_base.documents import diff
from psdb_base.documents.repeated_names import collapsed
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
from psdb_store.repair.conflicts import remove_conflicts
from psdb_store.repair.derived_copies import DerivedCopy
from psdb_store.repair.doubts import Doubts
from psdb_store.repair.intact_lines import has_digest, intact_lines, legible_rows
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
        self._world, self._random = world, world.random
        self.is_edited = self.has_losses = False
        self._sources: dict[str, bytes] = {}  # the collection of each file that was read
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
        self._doubts = defaultdict[bytes, Doubts](Doubts)
        self._damaged: set[bytes] = set()  # the collections whose file is not the manifest's
        self._unexplained: dict[bytes, str] = {}  # those with lost lines of unknown records
        self._first_lost = math.inf  # the first missing entry after the checkpoint
        self._gap = self._last_gap()
        # Whether the entries after the checkpoint are certain to be complete.
        self._has_whole_log = bool(self._saved) and not self.findings
        self._read_files(manifest)
        for uuid, row in self._hints.items():  # views and empty collections have no file
            self._ensure(row["ns"], uuid)
        self._replay(manifest)
        for c in self.catalog.all():
            if bytes(c.uuid) in self._guessed:
                self._lose(f"{c.ns}: {self._guessed[bytes(c.uuid)]}")
            self._report_doubts(c)

    @classmethod
    def of_lost_member(cls, world: World, dbpath: str) -> Salvage:
        """Return an empty state for a directory whose files, if any, are another member's."""
        salvage = cls(world, f"{dbpath}/{manifests.NAME}.absent")
        salvage.dbpath = dbpath
        salvage._lose(f"{dbpath}: no member of this replica set has its files; it starts empty")
        return salvage

    def has_used(self, path: str) -> bool:
        """Return whether a data file was read into a collection that the state still has."""
        return self._sources.get(path) in self.catalog.by_uuid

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
        listed = {file["path"]: file for file in manifests.files_of(manifest)}
        for path in owners.keys() - paths:
            self._damaged.add(owners[path])
            self._unexplained[owners[path]] = path
        for path in sorted(paths, key=file_number):
            if path in owners:
                self._read_listed(path, owners[path], listed[path])
            # An unlisted file with a number that the manifest has allocated is obsolete. A later
            # one is from an interrupted checkpoint, and has nothing that a whole log lacks.
            elif file_number(path) >= manifest["nextFile"] and not self._has_whole_log:
                self._read_file(path, None)
        for uuid in sorted(self._damaged):
            self._read_derived(uuid)

    def _read_derived(self, uuid: bytes) -> None:
        row = self._expected[uuid]
        copy = DerivedCopy(self._world, self.dbpath, row, self.records[uuid], self._doubts[uuid])
        if copy.restore(may_rewind=self._has_whole_log):
            self._damaged.remove(uuid)
            self._unexplained.pop(uuid, None)
        if copy.restored:
            self._highest[uuid] = max(self._highest[uuid], self.records[uuid].last_rid)
            self.findings.append(
                f"{row['ns']}: {copy.restored} documents are restored from the derived blocks"
            )

    def _read_listed(self, path: str, uuid: bytes, entry: dict[str, Any]) -> None:
        if has_digest(self._disk, f"{self.dbpath}/{path}", entry):
            self._read_file(path, uuid, entry["bytes"] if self._has_whole_log else math.inf)
            return
        self._damaged.add(uuid)
        known = len(self.findings)
        lines = self._read_file(path, uuid)
        if lines <= entry["lines"] or len(self.findings) == known:
            counts = f"{lines} of its {entry['lines'] + 1} lines are left"
            self.findings.append(f"{self.dbpath}/{path}: the file has been changed; {counts}")
            self._unexplained[uuid] = path

    def _read_file(self, path: str, uuid: bytes | None, size: float = math.inf) -> int:
        """Read the records of a file, and return the number of its lines, damaged or not."""
        count = 0

        def report(number: int, line: bytes) -> None:
            nonlocal count
            count += 1
            self.findings.append(f"{self.dbpath}/{path}:{number}: the line is damaged")
            if uuid is not None and not self._doubts[uuid].add_line(f"{path}:{number}", line):
                if number > 1:
                    self._unexplained[uuid] = path

        for line in intact_lines(self._disk, f"{self.dbpath}/{path}", report, size):
            row, count = _parse(line), count + 1
            if row.get("psdb") == "data":
                named = bytes.fromhex(row["uuid"])
                uuid = named if uuid is None or named in self._expected else uuid
                self._ensure(row["ns"], uuid)
            elif uuid is not None and ("rid" in row or "gone" in row):
                rid = row.get("rid") or row["gone"]
                self._highest[uuid] = max(self._highest[uuid], rid)
                self._store(uuid, rid, read_document(row["o"])[0] if "rid" in row else None)
        if uuid is None:
            self._lose(f"{self.dbpath}/{path}:1: without a header, it has no collection")
        else:
            self._sources[path] = uuid
        return count

    def _store(self, uuid: bytes, rid: int, raw: bytes | None) -> None:
        """Store a whole version of a record, or with None its deletion."""
        self._doubts[uuid].settle(rid)
        if raw is None:
            self.records[uuid].pop(rid, None)
        else:
            self.records[uuid][rid] = raw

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
        def report(number: int, _line: bytes) -> None:
            findings.append(f"{path}:{number}: the line is damaged")

        last = 0
        for name in history.segment_names(self._disk, self.dbpath):
            path = f"{self.dbpath}/journal/{name}"
            for line in intact_lines(self._disk, path, report):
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
                self._first_lost = min(self._first_lost, first if self._saved else math.inf)
            last = max(last, index)
        return gap

    def _replay(self, manifest: dict[str, Any]) -> None:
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
                self._apply(effect, index)
        self._finish_checkpoint(decided)

    def _finish_checkpoint(self, decided: list[Any]) -> None:
        """Compare with the manifest's counts, and apply its committed transactions, once."""
        for uuid, row in self._expected.items():
            self._doubts[uuid].settle_by_checksum(self.records[uuid])
            if (missing := row["count"] - len(self.records[uuid])) > 0:
                self._lose(f"{row['ns']}: {missing} of {row['count']} documents are lost")
        self._expected = {}
        while decided:
            for effect in decided.pop(0):
                self._apply(effect, max(self._saved, self._gap) + 1)

    def _apply(self, effect: dict[str, Any], index: int) -> None:
        uuid, is_saved = bytes.fromhex(effect["ui"]), index <= self._saved
        try:
            if effect["op"] == "c":
                if "create" in effect["o"] and index > self._gap:
                    self._unexplained.pop(uuid, None)  # the journal has its whole history
                if not is_saved:
                    self._change_catalog(effect["ns"], uuid, from_json(effect["o"]))
            elif index < self._gap and effect["rid"] <= self._highest[uuid]:
                return  # the file may have a change that the log lacks
            elif not is_saved or uuid in self._damaged:
                self._ensure(effect["ns"], uuid)
                self._change_record(uuid, effect, index)
        except _INAPPLICABLE as error:
            lost = f"a change of {effect['ns']} in entry {index} cannot be applied ({error!r})"
            self._lose(f"{self.dbpath}/journal: {lost}")

    def _change_record(self, uuid: bytes, effect: dict[str, Any], index: int) -> None:
        rid, records = effect["rid"], self.records[uuid]
        if "diff" not in effect:
            self._store(uuid, rid, None if effect["op"] == "d" else read_document(effect["o"])[0])
        elif (raw := records.get(rid)) is None:
            self._doubts[uuid].add_change(effect, index)
        else:
            old, delta = collapsed(decode(raw)), from_json(effect["diff"])
            records[rid] = encode(diff.reapply(old, delta))
            if index > self._first_lost and not _fits(old, delta):
                self._doubts[uuid].add_change(effect, index)

    def _change_catalog(self, ns: str, uuid: bytes, change: Any) -> None:
        new = bytes(change.get("uuid", uuid))
        if ("create" in change or new != uuid) and new in self.catalog.by_uuid:
            self._guessed.pop(new, None)  # a data file has introduced it ahead of the journal
            self.catalog.apply(ns, new, {"drop": ""}, 0)
        if "create" in change or "to" in change:
            self._vacate(change.get("to", ns))
        try:
            self.catalog.apply(ns, uuid, change, 0)
        except KeyError:
            if "drop" not in change and "dropIndexes" not in change:  # else it is gone already
                raise
        if new != uuid:
            self._sources |= {path: new for path, old in self._sources.items() if old == uuid}
            self.records[new].update(self.records.pop(uuid, {}))
            self._doubts[new] = self._doubts.pop(uuid, Doubts())
            self._damaged.update([new] if uuid in self._damaged else ())
            if uuid in self._unexplained:
                self._unexplained[new] = self._unexplained.pop(uuid)

    def _report_doubts(self, c: Collection) -> None:
        uuid = bytes(c.uuid)
        records, doubts = self.records[uuid], self._doubts[uuid]
        if uuid in self._damaged or not self._has_whole_log:
            for finding in remove_conflicts(c, records, doubts, self._scratch):
                self._lose(f"{c.ns}: {finding}")
        for finding in doubts.findings(records):
            self._lose(f"{c.ns}: {finding}")
        if (path := self._unexplained.get(uuid)) and records:
            self._lose(f"{c.ns}: the documents of the lost lines of {path} may be outdated")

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


def _fits(old: Document, delta: Document) -> bool:
    """Return whether a document has the fields for which a diff was made."""
    try:
        return encode(diff.apply(old, delta)) == encode(diff.reapply(old, delta))
    except _INAPPLICABLE:
        return False
