"""Turns a path or a stream into a seekable file, which is decompressed, and read as text."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import re
import tempfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path, PurePath
from typing import IO, Any, BinaryIO, Final, NamedTuple, TextIO

import bson

from psdb.transfer.errors import TransferError, excerpt
from psdb_base import libraries
from psdb_base.limits import DOCUMENT_INTERNAL_BYTES_MAX
from psdb_base.text_files import encoding_label

_WINDOW_BYTES_MAX: Final = 2**31
"""That of `zstd --long=31`."""
_SKIPPABLE_FRAMES: Final = tuple(bytes([0x50 + n]) + b"\x2a\x4d\x18" for n in range(16))
"""`pzstd` begins with one."""


class _ZstandardReader(io.BufferedIOBase):
    """The library's own reader takes a truncated file for a complete one."""

    def __init__(self, file: BinaryIO) -> None:
        self._decompressor = libraries.zstandard.ZstdDecompressor(max_window_size=_WINDOW_BYTES_MAX)
        self._file, self._frame = file, self._decompressor.decompressobj()

    def read(self, _size: int | None = -1) -> bytes:
        # 1 KiB expands to at most 32 MiB.
        while data := self._frame.unused_data or self._file.read(1024):
            if self._frame.eof:
                self._frame = self._decompressor.decompressobj()
            try:
                if chunk := self._frame.decompress(data):
                    return chunk
            except libraries.zstandard.ZstdError as error:
                if "too much memory" in str(error):
                    raise TransferError(
                        "the Zstandard data needs a window of more than 2 GiB; decompress it first"
                    ) from error
                raise OSError(str(error)) from error
        if not self._frame.eof:
            raise EOFError("it ends too early")
        return b""


ZIP_SIGNATURE: Final = b"PK\x03\x04"
ARCHIVE_ERRORS: Final = (EOFError, RuntimeError, lzma.LZMAError, zipfile.BadZipFile, zlib.error)
"""Raised for damaged data. `zipfile` raises RuntimeError for encryption and unknown methods."""

TEXT_FORMATS: Final = {
    ".csv": "csv",
    ".json": "json",
    ".jsonl": "json",
    ".ndjson": "json",
    ".tab": "tsv",
    ".tsv": "tsv",
}

_CHUNK_BYTES: Final = 256 * 1024
_COMPRESSIONS: Final[dict[str, tuple[bytes | tuple[bytes, ...], Callable[[BinaryIO], Any]]]] = {
    "gzip": (b"\x1f\x8b", gzip.open),
    "bzip2": (b"BZh", bz2.open),
    "xz": (b"\xfd7zXZ\0", lzma.open),
    "Zstandard": ((b"\x28\xb5\x2f\xfd", *_SKIPPABLE_FRAMES), _ZstandardReader),
}
_COMPRESSION_SUFFIXES: Final = (".bz2", ".gz", ".xz", ".zip", ".zst")
_WORKBOOK_MEMBERS: Final = frozenset({"[Content_Types].xml", "mimetype"})
_UNSUPPORTED: Final = {b"%PDF-": "a PDF document", b"SQLite format 3\0": "an SQLite database"}
_DUMP_ARCHIVE: Final = b"\x6d\xe2\x99\x81"


class Source(NamedTuple):
    """An input. `suffix` is its lowercase extension, without that of the compression."""

    file: BinaryIO
    suffix: str
    compression: str | None


def open_source(
    stack: ExitStack, source: BinaryIO | Path, name: str, size_limit: int | None
) -> Source:
    """Open an input; `stack` closes the files opened here, but not a stream that was passed in."""
    name = source.name if isinstance(source, Path) else name
    file = stack.enter_context(source.open("rb")) if isinstance(source, Path) else source
    if not (isinstance(source, Path) and source.is_file()):
        file = _spool(stack, file, size_limit)
    compression = None
    try:
        for kind, (signature, decompress) in _COMPRESSIONS.items():
            if compression is None and first_bytes(file).startswith(signature):
                compression = kind
                file = _spool(stack, stack.enter_context(decompress(file)), size_limit)
        if first_bytes(file).startswith(ZIP_SIGNATURE):
            archive = stack.enter_context(zipfile.ZipFile(file))
            if _WORKBOOK_MEMBERS.isdisjoint(archive.namelist()):
                name, compression = _only_member(archive), "zip"
                file = _spool(stack, stack.enter_context(archive.open(name)), size_limit)
    except (OSError, *ARCHIVE_ERRORS) as error:
        if isinstance(error, OSError) and error.errno is not None:
            raise  # a system error, such as a full disk; decompressors set no errno
        raise TransferError(
            f"the {compression or 'zip'} data cannot be read ({error}); get a complete, "
            "unencrypted copy of the file"
        ) from error
    for signature, description in _UNSUPPORTED.items():
        if first_bytes(file).startswith(signature):
            raise TransferError(f"the input is {description}; convert it to JSON or CSV")
    if _is_dump(file):
        raise TransferError("the input is BSON, as mongodump writes it; load it with mongorestore")
    return Source(file, uncompressed_name(name.lower()).suffix, compression)


def _is_dump(file: BinaryIO) -> bool:
    """Return whether a file is an archive of mongodump, or begins with a BSON document."""
    start = first_bytes(file, 4)
    size = int.from_bytes(start, "little")
    is_plausible = 0 < size <= DOCUMENT_INTERNAL_BYTES_MAX
    return start == _DUMP_ARCHIVE or (is_plausible and bson.is_valid(first_bytes(file, size)))


def uncompressed_name(name: str) -> PurePath:
    """Return the name of a file without the extension of its compression."""
    path = PurePath(name)
    return PurePath(path.stem) if path.suffix.lower() in _COMPRESSION_SUFFIXES else path


def collection_name(file_name: str) -> str | None:
    """Return the collection that a file stands for, unless a further dot leaves it in doubt."""
    name, *extensions = uncompressed_name(file_name).name.split(".")
    is_clear = len(extensions) < 2 and all(text[:1].isalpha() for text in extensions)
    return name if is_clear else None


def first_bytes(file: BinaryIO, count: int = 16) -> bytes:
    """Return the start of a file and rewind it."""
    file.seek(0)
    start = file.read(count)
    file.seek(0)
    return start


@contextmanager
def read_text(file: BinaryIO, encoding: str, newline: str | None = "") -> Iterator[TextIO]:
    """Read a file as text from its start, and leave it open. Invalid bytes raise TransferError."""
    file.seek(0)
    text = io.TextIOWrapper(file, "utf-8-sig" if encoding == "utf-8" else encoding, newline=newline)
    try:
        yield text
    except UnicodeError as error:
        remedy = "check that it is complete, or give its encoding with --encoding"
        if isinstance(error, UnicodeDecodeError) and encoding.startswith("utf-8"):
            before = error.object[max(0, error.start - 15) : error.start].rpartition(b"\n")[2]
            after = error.object[error.start : error.start + 15].splitlines()[0]
            context = excerpt((before + after).decode("cp1252", "replace"))
            remedy = f"give its encoding, for example --encoding cp1252 if {context} looks right"
        cause = f"the input is not valid {encoding_label(encoding)} text"
        raise TransferError(f"{cause}; {remedy}") from error
    finally:
        with suppress(ValueError):  # an abandoned generator may outlive the file
            text.detach()


def _spool(stack: ExitStack, stream: IO[bytes], size_limit: int | None) -> BinaryIO:
    copy = stack.enter_context(tempfile.TemporaryFile())  # noqa: SIM115 -- the stack closes it
    while chunk := stream.read(_CHUNK_BYTES):
        copy.write(chunk)
        if size_limit is not None and copy.tell() > size_limit:
            raise TransferError(f"the input is larger than {size_limit:,} bytes; split the file")
    return copy


def _only_member(archive: zipfile.ZipFile) -> str:
    names = [name for name in archive.namelist() if not re.search("/$|^__MACOSX/", name)]
    if len(names) != 1:
        raise TransferError(
            f"the zip archive holds {len(names)} files; extract it and import one file at a time"
        )
    return names[0]
