"""The session file, `sessions/<number>.jsonl`: checkpointed retryable-write records.

- the header, first: `{"c":…,"psdb":"sessions","format":1}`;
- a session: `{"c":…,"lsid":"<hex>","txnNumber":…,"lastUse":…,"statements":[[first,last,result]]}`;
  a later line for the same session replaces it;
- a deletion: `{"c":…,"gone":"<hex>"}`.

A checkpoint appends the sessions that changed, or writes a new file if most lines are superseded.
As with data files, the manifest stores the valid length and anything beyond it is truncated.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from psdb_base.identifiers.session_id import SessionId
from psdb_base.scheduling.pausing import yield_point
from psdb_store.files.data_file import FORMAT, DataFile, blocks, check_header, parse_block
from psdb_store.files.file_writer import FileSpace, FileWriter, file_fields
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
    """

    def __init__(self, data: DataFile | None = None) -> None:
        self._data = data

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
        old = self._data
        rewrite = old is None or _is_garbage(old, len(changed), len(records), options)
        writer = FileWriter(space, None if rewrite else old, DIRECTORY, next_file_number)
        if rewrite:
            changed = list(records)
            await writer.add(seal(b'"psdb":"sessions","format":%d}' % FORMAT), 0)
        for lsid in changed:
            await writer.add(_line(lsid, records.get(lsid)), 1)
            await yield_point(1)
        await writer.finish()
        self._data = writer.data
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
    header_read = False
    async for block in blocks(disk, path, data.size, options.block_bytes):
        if not header_read:
            header_read = True
            header, _, block = block.partition(b"\n")
            check_header(path, header, "sessions")
        if block:
            _load_block(records, block)
        await yield_point()
    table.load(records)
    return SessionFile(data)


def _load_block(records: dict[SessionId, SessionRecord], block: bytes) -> None:
    for row in parse_block(block):
        gone = row.get("gone")
        if gone is not None:
            records.pop(SessionId.from_json(gone), None)
        else:
            records[SessionId.from_json(row["lsid"])] = session_record(row)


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


def _is_garbage(data: DataFile, appended: int, live: int, options: StoreOptions) -> bool:
    """Estimate from the average line size whether the file would be mostly garbage."""
    garbage = data.size * (1 - live / (data.lines + appended))
    return garbage >= options.compact_garbage_bytes and garbage * 2 >= data.size
