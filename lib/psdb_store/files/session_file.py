"""The session file, `sessions/<number>.jsonl`: checkpointed retryable-write records.

- the header, first: `{"c":…,"psdb":"sessions","format":1}`;
- a session: `{"c":…,"lsid":"<hex>","txnNumber":…,"lastUse":…,"statements":[[first,last,result]]}`;
  a later line for the same session replaces it;
- a deletion: `{"c":…,"gone":"<hex>"}`.

A checkpoint appends the sessions that changed, or writes a new file if this one is mostly garbage.
As with data files, the manifest stores the valid length and anything beyond it is truncated.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import yield_point
from psdb_store.files.compaction import is_due
from psdb_store.files.data_file import FORMAT, DataFile, blocks, check_header, parse_block
from psdb_store.files.file_writer import FileSpace, FileWriter, file_fields
from psdb_store.files.free_space import has_room
from psdb_store.files.loading import open_data_file
from psdb_store.log.lines import seal
from psdb_store.records.record_cache import RecordCache
from psdb_store.records.sessions import SessionRecord, SessionTable, read_runs, runs_json

if TYPE_CHECKING:
    from psdb_store.options import StoreOptions
    from psdb_world.ports import Disk

DIRECTORY: Final = "sessions"


class SessionFile:
    """Writes the session file during checkpoints.

    Args:
        data: The file listed in the manifest, if any.
        lengths: The length of each session's last line in it.
    """

    def __init__(
        self, data: DataFile | None = None, lengths: dict[SessionId, int] | None = None
    ) -> None:
        self._data, self._lengths = data, lengths or {}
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
        old, lines = self._data, {}
        for lsid in changed:
            lines[lsid] = _line(lsid, records.get(lsid))
            self._live_bytes -= self._lengths.pop(lsid, 0)
            if lsid in records:
                self._lengths[lsid] = len(lines[lsid])
                self._live_bytes += len(lines[lsid])
            await yield_point(1)
        size = 0 if old is None else old.size + sum(map(len, lines.values()))
        rewrite = old is None or (
            is_due(size - self._live_bytes, size, options.compact_garbage_bytes)
            and has_room(space.disk, space.dbpath, self._live_bytes)
        )
        writer = FileWriter(space, None if rewrite else old, DIRECTORY, next_file_number)
        try:
            if rewrite:
                await writer.add(seal(b'"psdb":"sessions","format":%d}' % FORMAT), 0)
            else:
                await writer.begin()
            for lsid in records if rewrite else changed:
                await writer.add(lines.get(lsid) or _line(lsid, records[lsid]), 1)
                await yield_point(1)
            await writer.finish()
        except OSError:
            await writer.abandon()
            raise
        self._data = writer.data
        self._data.garbage_bytes = self._data.size - self._live_bytes
        return old.path if old is not None and rewrite else None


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
    header_read = False
    async for block in blocks(disk, path, data.size, options.block_bytes):
        if not header_read:
            header_read = True
            header, _, block = block.partition(b"\n")
            check_header(path, header, "sessions")
        if block:
            _load_block(records, lengths, block)
        await yield_point()
    table.load(records)
    return SessionFile(data, {lsid: lengths[lsid] for lsid in records})


def _load_block(
    records: dict[SessionId, SessionRecord], lengths: dict[SessionId, int], block: bytes
) -> None:
    for row, line in zip(parse_block(block), block.split(b"\n"), strict=False):
        gone = row.get("gone")
        if gone is not None:
            records.pop(SessionId.from_json(gone), None)
        else:
            lsid = SessionId.from_json(row["lsid"])
            records[lsid], lengths[lsid] = session_record(row), len(line) + 1


def session_record(row: dict[str, Any]) -> SessionRecord:
    """Convert a parsed line to a session record."""
    return SessionRecord(row["txnNumber"], read_runs(row["statements"]), row["lastUse"])


def _line(lsid: SessionId, record: SessionRecord | None) -> bytes:
    if record is None:
        return seal(b'"gone":%b}' % lsid.json_bytes())
    return seal(
        b'"lsid":%b,"txnNumber":%d,"lastUse":%d,"statements":%b}'
        % (lsid.json_bytes(), record.txn_number, record.last_use, runs_json(record.runs))
    )
