"""The session file, `sessions/<number>.jsonl`: checkpointed retryable-write records.

- the header, first: `{"c":…,"psdb":"sessions","format":1}`;
- a session: `{"c":…,"lsid":"<hex>","txnNumber":…,"lastUse":…,"statements":[[first,last,result]]}`;
  a later line for the same session replaces it;
- a deletion: `{"c":…,"gone":"<hex>"}`.

A checkpoint appends the sessions that changed, or writes a new file if this one is mostly garbage.
As with data files, the manifest stores the valid length and anything beyond it is truncated.

The records of long lines are evicted, and refer to their line instead. A new file takes over those
of all current records. The old file is removed only when that checkpoint has committed, after which
no rollback can restore an earlier record.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from io import BytesIO
from typing import TYPE_CHECKING, Any, Final

import orjson
from msgspec import Struct

from psdb_base.errors import MongoError
from psdb_base.identifiers.session_id import SessionId
from psdb_base.limits import YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.scheduling.pausing import uninterrupted, yield_point
from psdb_store.errors import StorageDamagedError, unreadable
from psdb_store.files.compaction import is_due
from psdb_store.files.data_file import FORMAT, DataFile, blocks, check_exists, check_header
from psdb_store.files.file_writer import FileSpace, FileWriter, file_fields
from psdb_store.files.free_space import has_room
from psdb_store.files.line_reader import LineReader, entries_of
from psdb_store.files.loading import open_data_file
from psdb_store.log.lines import seal
from psdb_store.records.record_cache import RecordCache
from psdb_store.records.sessions import Run, SessionRecord, SessionTable, read_runs, runs_json

if TYPE_CHECKING:
    from psdb_store.options import StoreOptions
    from psdb_world.ports import Disk

DIRECTORY: Final = "sessions"


class _Reader:
    """Reads lines back from one session file, synchronously, as the record cache does."""

    def __init__(self, disk: Disk, record_cache: RecordCache, data: DataFile) -> None:
        self._disk, self._damage = disk, record_cache.damage
        self._path = record_cache.full_path(data.path)
        self._lines = LineReader()
        self._latest: tuple[int, list[Run]] = 0, []

    def line(self, entry: int) -> bytes:
        try:
            check_exists(self._disk, self._path)
            with closing(self._disk.open(self._path)) as file:
                return self._lines.read(file, self._path, [entry], 0)[0]
        except OSError as error:
            raise unreadable(self._path, error) from error
        except StorageDamagedError as error:
            self._damage.report(self._path, error)
            raise

    def runs(self, entry: int) -> list[Run]:
        """The latest line stays parsed, because a router may split a retry into many commands."""
        if self._latest[0] != entry:
            statements = orjson.loads(self.line(entry))["statements"]
            self._latest = entry, uninterrupted(lambda: read_runs(statements))
        return self._latest[1]


class _SavedLine(Struct, gc=False):
    """The `SavedResults` of a record. `entry` is that of `line_reader`."""

    reader: _Reader
    entry: int

    def line(self) -> bytes:
        return self.reader.line(self.entry)

    def runs(self) -> list[Run]:
        return self.reader.runs(self.entry)


class SessionFile:
    """Writes the session file during checkpoints.

    Args:
        data: The file listed in the manifest, if any.
        lengths: The length of each session's last line in it.
        reader: The reader of that file.
    """

    def __init__(
        self,
        data: DataFile | None = None,
        lengths: dict[SessionId, int] | None = None,
        reader: _Reader | None = None,
    ) -> None:
        self._data, self._lengths, self._reader = data, lengths or {}, reader
        self._live_bytes = sum(self._lengths.values())

    @property
    def fields(self) -> list[dict[str, Any]]:
        """The value of the manifest's `sessions` field."""
        return [] if self._data is None else [file_fields(self._data)]

    async def save(
        self,
        space: FileSpace,
        options: StoreOptions,
        changed: list[SessionId],
        records: dict[SessionId, SessionRecord],
        next_file_number: Callable[[], int],
    ) -> str | None:
        """Make the changed sessions durable; return the old path if the file was replaced.

        Args:
            changed: The sessions that changed since the last checkpoint.
            records: All session records as of this checkpoint.
            next_file_number: Allocates the number of a new file.
        """
        if not changed:
            return None
        old, lines = self._data, dict[SessionId, bytes]()
        size = 0 if old is None else old.size
        for lsid in changed:
            line = _line(lsid, record := records.get(lsid))
            if record is None or record.saved is None:  # else a failed checkpoint has evicted it
                lines[lsid] = line
            size += len(line)
            self._live_bytes -= self._lengths.pop(lsid, 0)
            if record is not None:
                self._lengths[lsid] = len(line)
                self._live_bytes += len(line)
            await yield_point(1 + len(line) * YIELD_DOCUMENTS // YIELD_BYTES)
        if (
            old is not None
            and is_due(size - self._live_bytes, size, options.compact_garbage_bytes)
            and has_room(space.disk, space.dbpath, self._live_bytes)
        ):
            with suppress(MongoError):  # an unreadable line postpones this until its session ends
                writer = FileWriter(space, None, DIRECTORY, next_file_number)
                await self._write(space, options, writer, records, lines)
                return old.path
        rows = records if old is None else {lsid: records.get(lsid) for lsid in changed}
        writer = FileWriter(space, old, DIRECTORY, next_file_number)
        await self._write(space, options, writer, rows, lines)
        return None

    async def _write(
        self,
        space: FileSpace,
        options: StoreOptions,
        writer: FileWriter,
        records: Mapping[SessionId, SessionRecord | None],
        lines: dict[SessionId, bytes],
    ) -> None:
        """Write records, some of which are encoded in `lines`, and evict the large ones."""
        large: list[tuple[SessionRecord, int]] = []
        try:
            if writer.is_new:
                await writer.add(seal(b'"psdb":"sessions","format":%d}' % FORMAT), 0)
            else:
                await writer.begin()
            for lsid, record in records.items():
                line = lines.get(lsid) or _line(lsid, record)
                if record is not None and len(line) > options.session_bytes:
                    large.append((record, entries_of([line], writer.position)[0]))
                await writer.add(line, 1)
                await yield_point(1)
            await writer.finish()
        except OSError, MongoError:
            await writer.abandon()
            raise
        if writer.is_new or self._reader is None:
            self._reader = _Reader(space.disk, space.record_cache, writer.data)
        if writer.is_new and self._data is not None:
            self._data.cached_file.drop()
        self._data = writer.data
        self._data.garbage_bytes = self._data.size - self._live_bytes
        for record, entry in large:
            record.evict(_SavedLine(self._reader, entry))
            await yield_point(1)


async def load_sessions(
    disk: Disk,
    record_cache: RecordCache,
    entry: dict[str, Any],
    options: StoreOptions,
    table: SessionTable,
) -> SessionFile:
    """Load the session file into `table`. Raises StorageDamagedError if it is corrupt."""
    data = await open_data_file(disk, record_cache, entry, options)
    path = record_cache.full_path(data.path)
    records: dict[SessionId, SessionRecord] = {}
    lengths: dict[SessionId, int] = {}
    reader, offset = _Reader(disk, record_cache, data), 0
    async for block in blocks(disk, path, data.size, options.block_bytes):
        if not offset:
            header, _, block = block.partition(b"\n")
            check_header(path, header, "sessions")
            offset = len(header) + 1
        for line in BytesIO(block):
            row = orjson.loads(line)
            if "gone" in row:
                records.pop(SessionId.from_json(row["gone"]), None)
            else:
                lsid = SessionId.from_json(row["lsid"])
                lengths[lsid] = len(line)
                if len(line) > options.session_bytes:
                    records[lsid] = _evicted(row, _SavedLine(reader, entries_of([line], offset)[0]))
                else:
                    records[lsid] = session_record(row)
            offset += len(line)
        await yield_point()
    table.load(records)
    return SessionFile(data, {lsid: lengths[lsid] for lsid in records}, reader)


def _evicted(row: dict[str, Any], saved: _SavedLine) -> SessionRecord:
    """Like `session_record` followed by an eviction, without converting the results to BSON."""
    ids = [(first, last, b"") for first, last, _ in row["statements"]]
    record = SessionRecord(row["txnNumber"], ids, row["lastUse"])
    record.evict(saved)
    return record


def session_record(row: dict[str, Any]) -> SessionRecord:
    """Convert a parsed line to a session record."""
    return SessionRecord(row["txnNumber"], read_runs(row["statements"]), row["lastUse"])


def _line(lsid: SessionId, record: SessionRecord | None) -> bytes:
    if record is None:
        return seal(b'"gone":%b}' % lsid.json_bytes())
    if record.saved is not None:
        return record.saved.line()
    return seal(
        b'"lsid":%b,"txnNumber":%d,"lastUse":%d,"statements":%b}'
        % (lsid.json_bytes(), record.txn_number, record.last_use, runs_json(record.runs))
    )
