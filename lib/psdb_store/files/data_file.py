"""The format of data files, `data/<db>/<collection>/<number>.jsonl`.

A data file is append-only and has three kinds of lines:

- the header, first: `{"c":…,"psdb":"data","format":1,"ns":…,"uuid":…}`;
- a record: `{"c":…,"rid":7,"o":{document}}`; a later line with the same record id replaces it;
- a deletion: `{"c":…,"gone":7}`.

The manifest stores the file's valid length and digest. Bytes beyond that length are not data,
and `leftovers` describes their removal. The digest is one BLAKE2b hash of the whole file, which
each checkpoint extends. Startup does not read the file of a paged collection, so the first
checkpoint that appends to it computes the hash state.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing
from functools import partial
from hashlib import blake2b
from io import BytesIO
from itertools import accumulate, islice, repeat
from typing import TYPE_CHECKING, Any, Final
from zlib import crc32

import msgspec
import orjson
from msgspec import Struct, field

from psdb_base.encoding.extjson import EXACT_PREFIX
from psdb_store.errors import StorageDamagedError, newer_format
from psdb_store.files.line_reader import entries_from, entries_of
from psdb_store.log.lines import has_valid_checksum, prefixes, seal
from psdb_world.ports import Disk, DiskFile

if TYPE_CHECKING:
    from psdb_store.records.record_cache import CachedFile

FORMAT: Final = 1
NAME: Final = re.compile(r"\d{8}\.jsonl")
THREAD: Final = "checkpoint"
BLOCK_BYTES: Final = 1024 * 1024

_HEAD: Final = b'"rid":%d,"o":'
_RECORD: Final = _HEAD + b"%b}"


def new_digest() -> blake2b:
    return blake2b(digest_size=16)


class DataFile(Struct):
    """The file that holds a collection's records as of the last checkpoint.

    Attributes:
        path: Relative to the dbpath.
        cached_file: Tracks which of the file's records are in memory.
        size: The valid length in bytes.
        lines: Number of record and deletion lines within that length.
        digest: The BLAKE2b state of those bytes; None until they have been read.
        listed_digest: The digest in the manifest that was loaded.
        garbage_bytes: The length of the deletions and superseded lines.
        unwritten: The record ids and directory entries of the lines that are being appended.
        is_appending: Bytes beyond the valid length may come from an unfinished append.
        loading_error: The damage that kept startup from reading any of the records.
    """

    path: str
    cached_file: CachedFile
    size: int = 0
    lines: int = 0
    digest: Any = field(default_factory=new_digest)
    listed_digest: str = ""
    garbage_bytes: int = 0
    unwritten: list[tuple[list[int], list[int]]] = []
    is_appending: bool = False
    loading_error: StorageDamagedError | None = None

    @property
    def is_damaged(self) -> bool:
        """Whether the file is known to differ from what was saved."""
        return self.cached_file.is_damaged

    @property
    def hexdigest(self) -> str:
        return self.listed_digest if self.digest is None else self.digest.hexdigest()

    def extend(self, data: bytes, lines: int) -> None:
        """Account for appended bytes."""
        self.digest.update(data)
        self.size += len(data)
        self.lines += lines
        self.unwritten.clear()


def header_line(ns: str, uuid: bytes) -> bytes:
    fields = {"psdb": "data", "format": FORMAT, "ns": ns, "uuid": uuid.hex()}
    return seal(orjson.dumps(fields)[1:])


def record_line(rid: int, json: bytes) -> bytes:
    return seal(_RECORD % (rid, json))


def record_lines(rids: list[int], texts: list[bytes], offset: int) -> tuple[bytes, list[int]]:
    """Return the joined results of `record_line`, and their entries if they begin at `offset`.

    The documents are copied only once.
    """
    heads = ((_HEAD + b" ") * len(rids) % tuple(rids)).split()
    checksums = list(map(crc32, repeat(b"}"), map(crc32, texts, map(crc32, heads))))
    parts = [b"}\n"] * (4 * len(rids))
    parts[0::4], parts[1::4], parts[2::4] = prefixes(checksums, b" ").split(), heads, texts
    offsets = islice(accumulate(map(len, parts), initial=offset), 0, None, 4)
    are_exact = map(bytes.startswith, texts, repeat(EXACT_PREFIX))
    return b"".join(parts), entries_from(offsets, are_exact, checksums)


def deletion_line(rid: int) -> bytes:
    return seal(b'"gone":%d}' % rid)


def line_entries(block: bytes, offset: int) -> tuple[list[int], list[int]]:
    """Return the record ids and the directory entries of a block of intact lines.

    The header, at offset 0, is skipped.
    """
    if not offset:
        offset = block.index(b"\n") + 1
        block = block[offset:]
    return line_rids(block), entries_of(BytesIO(block).readlines(), offset)


def line_rids(text: bytes) -> list[int]:
    """Return the record ids of intact lines."""
    return [line.rid or line.gone for line in _parse_ids(text)]


def verified_blocks(disk: Disk, path: str, data: DataFile) -> Iterator[tuple[int, bytes]]:
    """Yield a file's blocks of whole lines with their offsets, without yielding to the event loop.

    Raises StorageDamagedError, at the latest after the last block, if the file is damaged.
    """
    digest, offset, number, size = new_digest(), 0, 1, BLOCK_BYTES
    check_exists(disk, path)
    with closing(disk.open(path)) as file:
        while offset < data.size:
            read = file.read_at(offset, min(size, data.size - offset))
            block = read[: read.rfind(b"\n") + 1]
            if not block and len(read) < size:
                raise StorageDamagedError(path, number, "the line is incomplete")
            if not block:
                size *= 2
                continue
            number = _check_lines(path, block, number)
            digest.update(block)
            yield offset, block
            offset += len(block)
    if digest.hexdigest() != data.hexdigest:
        raise StorageDamagedError(path, 0, "the file does not have the digest in the manifest")


def _check_lines(path: str, block: bytes, first: int) -> int:
    """Verify the whole lines of a block, and return the number of the following line."""
    lines = block.split(b"\n")[:-1]
    for number, line in enumerate(lines, first):
        if not has_valid_checksum(line):
            raise StorageDamagedError(path, number, "the line is damaged (checksum)")
    return first + len(lines)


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
            file.fdatasync()  # the excess must not reappear after its claim has ended
    finally:
        file.close()


def check_exists(disk: Disk, path: str) -> None:
    """Raise StorageDamagedError if a file listed in the manifest is missing."""
    if not disk.exists(path):
        raise StorageDamagedError(path, 0, "the file is missing but the manifest lists it")


def has_length(disk: Disk, path: str, size: int) -> bool:
    """Return whether a file has at least its valid length. Raises like `check_exists`."""
    check_exists(disk, path)
    with closing(disk.open(path)) as file:
        return file.size() >= size


async def verify(disk: Disk, path: str, entry: dict[str, Any], block_bytes: int) -> blake2b:
    """Verify a file's valid bytes against its manifest entry and return the digest state.

    Raises StorageDamagedError, with a line number if a single line is corrupt.
    """
    check_exists(disk, path)
    digest = new_digest()
    size = 0
    async for block in blocks(disk, path, entry["bytes"], block_bytes):
        await disk.submit(THREAD, partial(digest.update, block))
        size += len(block)
    if size == entry["bytes"] and digest.hexdigest() == entry["digest"]:
        return digest
    number = 0
    async for block in blocks(disk, path, entry["bytes"], block_bytes):
        number = _check_lines(path, block, number + 1) - 1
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


class Line(msgspec.Struct, gc=False):
    """A parsed record or deletion line."""

    rid: int = 0
    o: Any = None
    gone: int = 0


class _IdsOnly(msgspec.Struct, gc=False):
    rid: int = 0
    gone: int = 0


parse_lines: Final = msgspec.json.Decoder(Line).decode_lines
_parse_ids: Final = msgspec.json.Decoder(_IdsOnly).decode_lines
