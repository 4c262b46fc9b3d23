"""Replacing the files of a data directory with a salvaged state, in one atomic step.

The new files are first written below `repair.tmp`, which servers ignore. The old ones are all kept.
The result is a standalone with a new member id: a replica set admits no member that has other data,
so it cannot spread its losses.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from psdb_base.encoding.bson_codec import decode
from psdb_base.encoding.extjson import document_line
from psdb_store.files import data_file, relocation
from psdb_store.files import manifest as manifests
from psdb_store.files.damage import KEPT
from psdb_store.files.directory_names import directory_name
from psdb_store.files.durable import write_file
from psdb_store.files.inventory import JOURNAL, all_paths, data_paths, file_number
from psdb_store.log import hard_state
from psdb_store.log.lines import line_hash
from psdb_store.log.segments import FORMAT, Position, first_segment, header_line
from psdb_store.records.catalog import collection_fields
from psdb_store.records.collection import Collection
from psdb_store.repair.salvage import Salvage
from psdb_store.repair.scratch import ScratchRecords
from psdb_world.hybrid_clock import int_to_timestamp
from psdb_world.ports import Disk, World

_STAGING: Final = "repair.tmp"


def rebuild(world: World, salvage: Salvage) -> str:
    """Replace a locked directory's files, and return the path under which they are kept."""
    disk, dbpath = world.disk, salvage.dbpath
    staging = f"{dbpath}/{_STAGING}"
    for path in all_paths(disk, staging):  # those of an interrupted repair
        disk.remove(f"{staging}/{path}")
    replaced = all_paths(disk, dbpath)
    remaining = set(data_paths(disk, dbpath)).difference(replaced)  # these keep their numbers
    first = max(map(file_number, remaining), default=0) + 1
    rows = [
        _write_collection(disk, staging, number, c, salvage.records[bytes(c.uuid)])
        for number, c in enumerate(salvage.catalog.all(), first)
    ]
    member = {"id": world.random.uuid().hex(), "term": salvage.term, "vote": None}
    # No other log passes through this position, so no journal can be replayed onto it by mistake.
    position = Position(salvage.index + 1, salvage.term, line_hash(world.random.uuid()))
    time = int_to_timestamp(salvage.at)
    line = manifests.manifest_line(
        position, time, first + len(rows), rows, [], None, [], FORMAT, []
    )
    segment = first_segment(position, world.clock.now_ms(), FORMAT)
    write_file(disk, f"{staging}/{manifests.NAME}", [line])
    write_file(disk, f"{staging}/{hard_state.NAME}", [hard_state.member_line(member)])
    write_file(disk, f"{staging}/{JOURNAL}/{segment.name}", [header_line(segment)])
    kept = relocation.unused_directory(disk, dbpath, KEPT)
    relocation.move_files(
        disk,
        dbpath,
        [(path, f"{kept}/{path}") for path in replaced],
        [(f"{_STAGING}/{path}", path) for path in all_paths(disk, staging)],
    )
    return f"{dbpath}/{kept}"


def _write_collection(
    disk: Disk, staging: str, number: int, c: Collection, records: ScratchRecords
) -> dict[str, Any]:
    """Write a collection's data file, and return its manifest entry."""
    files, data_size, size, digest = [], 0, 0, data_file.new_digest()

    def blocks() -> Iterator[bytes]:
        nonlocal data_size, size
        block = bytearray(data_file.header_line(c.ns, bytes(c.uuid)))
        for count, (rid, raw) in enumerate(records.items(), 1):
            data_size += len(raw)
            block += data_file.record_line(rid, document_line(raw, decode(raw)))
            if len(block) >= data_file.BLOCK_BYTES or count == len(records):
                digest.update(block)
                size += len(block)
                yield bytes(block)
                block.clear()

    if records:
        path = f"data/{directory_name(c.db)}/{directory_name(c.name)}/{number:08d}.jsonl"
        write_file(disk, f"{staging}/{path}", blocks())
        sizes = {"bytes": size, "lines": len(records), "garbage": 0}
        files.append({"path": path, **sizes, "digest": digest.hexdigest()})
    return collection_fields(c, manifests.document_fragment) | {
        "nextRid": max(c.next_rid, records.last_rid + 1),
        "count": len(records),
        "dataSize": data_size,
        "files": files,
    }
