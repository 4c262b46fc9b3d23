"""The format of data files, `data/<db>/<collection>/<number>.jsonl`.

A data file is append-only and has three kinds of lines:

- the header, first: `{"c":…,"psdb":"data","format":1,"ns":…,"uuid":…}`;
- a record: `{"c":…,"rid":7,"o":{document}}`; a later line with the same record id replaces it;
- a deletion: `{"c":…,"gone":7}`.

The manifest stores the file's valid length and digest. Bytes beyond that length come from an
interrupted checkpoint and are truncated. The digest is one BLAKE2b hash of the whole file, which
each checkpoint extends; loading reads every byte, so the hash state is always available.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final, TypedDict

import msgspec
import orjson
from msgspec import Struct, field

from psdb_base.documents.values import MISSING
from psdb_base.encoding.extjson import EXACT
from psdb_store.errors import StorageDamagedError, newer_format
from psdb_store.log.lines import PREFIX_BYTES, has_valid_checksum, seal, seal_all
from psdb_world.ports import Disk, DiskFile

if TYPE_CHECKING:
    from psdb_store.records.record_cache import CachedFile

FORMAT: Final = 1
NAME: Final = re.compile(r"\d{8}\.jsonl")
THREAD: Final = "checkpoint"
BLOCK_BYTES: Final = 1024 * 1024

_RECORD: Final = b'"rid":%d,"o":%b}'
_RID_AT: Final = PREFIX_BYTES + len('"rid":')
_GONE_AT: Final = PREFIX_BYTES + len('"gone":')


def new_digest() -> blake2b:
    return blake2b(digest_size=16)


class DataFile(Struct):
    """The file that holds a collection's records as of the last checkpoint.

    Attributes:
        path: Relative to the dbpath.
        cached_file: Tracks which of the file's records are in memory.
        size: The valid length in bytes.
        lines: Number of record and deletion lines within that length.
        digest: The BLAKE2b state of those bytes.
    """

    path: str
    cached_file: CachedFile
    size: int = 0
    lines: int = 0
    digest: Any = field(default_factory=new_digest)

    def extend(self, data: bytes, lines: int) -> None:
        """Account for appended bytes."""
        self.digest.update(data)
        self.size += len(data)
        self.lines += lines


def header_line(ns: str, uuid: bytes) -> bytes:
    fields = {"psdb": "data", "format": FORMAT, "ns": ns, "uuid": uuid.hex()}
    return seal(orjson.dumps(fields)[1:])


def record_line(rid: int, json: bytes) -> bytes:
    return seal(_RECORD % (rid, json))


def record_lines(rids: list[int], texts: list[bytes]) -> list[bytes]:
    return seal_all(list(map(_RECORD.__mod__, zip(rids, texts, strict=True))))


def deletion_line(rid: int) -> bytes:
    return seal(b'"gone":%d}' % rid)


def line_rid(line: bytes) -> tuple[int, bool]:
    """Return a valid line's record id and whether it is a deletion; (0, False) for a header."""
    if line.startswith(b'"rid":', PREFIX_BYTES):
        return int(line[_RID_AT : line.index(b",", _RID_AT)]), False
    if line.startswith(b'"gone":', PREFIX_BYTES):
        return int(line[_GONE_AT:-1]), True
    return 0, False


async def blocks(disk: Disk, path: str, size: int, block_bytes: int) -> AsyncIterator[bytes]:
    """Yield the first `size` bytes of a file in blocks of whole lines."""
    file = await disk.submit(THREAD, lambda: disk.open(path))
    try:
        offset, rest = 0, b""
        while offset < size:
            want = min(max(block_bytes, len(rest)), size - offset)
            piece = await disk.submit(THREAD, _reader(file, offset, want))
            if not piece:
                break
            offset += len(piece)
            end = piece.rfind(b"\n") + 1
            if end:
                yield b"".join((rest, memoryview(piece)[:end]))
                rest = b""
            rest += piece[end:]
        if rest:
            yield rest
    finally:
        file.close()


def _reader(file: DiskFile, offset: int, size: int) -> Callable[[], bytes]:
    def work() -> bytes:
        return file.read_at(offset, size)

    return work


def truncate_excess(disk: Disk, path: str, size: int) -> None:
    """Truncate the bytes that an interrupted checkpoint left beyond the valid length."""
    file = disk.open(path)
    try:
        if file.size() > size:
            file.truncate(size)
    finally:
        file.close()


def check_exists(disk: Disk, path: str) -> None:
    """Raise StorageDamagedError if a file listed in the manifest is missing."""
    if not disk.exists(path):
        raise StorageDamagedError(path, 0, "the file is missing but the manifest lists it")


async def verify(disk: Disk, path: str, entry: dict[str, Any], block_bytes: int) -> blake2b:
    """Verify a file's valid bytes against its manifest entry and return the digest state.

    Raises StorageDamagedError, with a line number if a single line is corrupt.
    """
    check_exists(disk, path)
    digest = new_digest()
    size = 0
    async for block in blocks(disk, path, entry["bytes"], block_bytes):
        digest.update(block)
        size += len(block)
    if size == entry["bytes"] and digest.hexdigest() == entry["digest"]:
        return digest
    number = 0
    async for block in blocks(disk, path, entry["bytes"], block_bytes):
        for line in block.split(b"\n")[: block.count(b"\n")]:
            number += 1
            if not has_valid_checksum(line):
                raise StorageDamagedError(path, number, "the line is damaged (checksum)")
        if not block.endswith(b"\n"):
            raise StorageDamagedError(path, number + 1, "the line is incomplete")
    reason = "is shorter than" if size < entry["bytes"] else "does not have the digest in"
    raise StorageDamagedError(path, number, f"the file {reason} the manifest")


def check_header(path: str, line: bytes, kind: str = "data") -> None:
    """Raise if the header shows a different kind of file or a newer format."""
    header: dict[str, Any] = orjson.loads(line)
    if header.get("psdb") != kind:
        raise StorageDamagedError(path, 1, f"this is not a {kind} file")
    if header["format"] != FORMAT:
        raise newer_format(path, header["format"], FORMAT)


def parse_block(block: bytes) -> list[dict[str, Any]]:
    """Parse a block of whole lines in one call."""
    parsed: list[dict[str, Any]] = orjson.loads(b"[%b]" % block[:-1].replace(b"\n", b","))
    return parsed


class Line(msgspec.Struct, gc=False):
    """A parsed record or deletion line."""

    rid: int = 0
    o: Any = None
    gone: int = 0


class _IdOnly(msgspec.Struct, frozen=True, gc=False):
    id: Any = msgspec.field(name="_id", default=MISSING)


class IdLine(msgspec.Struct, gc=False):
    """A line parsed only for its record id and `_id`. A deletion has neither."""

    rid: int = 0
    o: _IdOnly = _IdOnly()


parse_lines: Final = msgspec.json.Decoder(Line).decode_lines
parse_ids: Final = msgspec.json.Decoder(IdLine).decode_lines


def line_parser(names: list[str] | None) -> Callable[[bytes], list[Line]]:
    """Return a block parser that may skip document fields other than `_id` and `names`."""
    # msgspec rejects names that need escaping and skips fields with non-ASCII names.
    if names is None or not all(name.isascii() and name.isidentifier() for name in names):
        return parse_lines
    fields = dict.fromkeys(["_id", EXACT, *names], Any)
    excerpt: Any = TypedDict("excerpt", fields, total=False)  # type: ignore[misc]
    line: Any = msgspec.defstruct("Line", [("o", excerpt, {})], bases=(Line,))
    return msgspec.json.Decoder(line).decode_lines
