"""The destination of an export: its format, its compression, and its atomic replacement."""

from __future__ import annotations

import bz2
import gzip
import lzma
import shutil
import stat
import sys
import tempfile
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from pathlib import Path
from typing import Any, BinaryIO, Final

from psdb.transfer.errors import UsageError
from psdb.transfer.sources import TEXT_FORMATS, uncompressed_name
from psdb_base import libraries

_BINARY_FORMATS: Final = {
    ".parq": "parquet",
    ".parquet": "parquet",
    ".pq": "parquet",
    ".xlsx": "xlsx",
}
_FOREIGN: Final = """
    .7z .accdb .arrow .avro .br .bson .bzip2 .cbor .db .dbf .doc .docx .dta .duckdb .feather .gzip
    .h5 .hdf5 .htm .html .ipc .lz .lz4 .lzma .mdb .msgpack .npy .npz .numbers .ods .orc .pdf .pickle
    .pkl .rar .rds .sas7bdat .sav .snappy .sql .sqlite .sqlite3 .tar .tgz .toml .xls .xlsb .xlsm
    .xml .yaml .yml .z .zstd"""


def output_format(name: str, given: str | None) -> Any:
    """Return the format that `--type` or the extension names. They must agree."""
    suffix = uncompressed_name(name.lower()).suffix
    if suffix in _FOREIGN.split():
        raise UsageError(
            f"cannot write {suffix} files; use the extension .json, .csv, .tsv, .xlsx or .parquet, "
            f"and optionally one of {', '.join(_COMPRESSORS)}"
        )
    named = (TEXT_FORMATS | _BINARY_FORMATS).get(suffix)
    if given and named and given != named:
        raise UsageError(f"--type {given} contradicts the extension {suffix}; change one of them")
    return given or named or "json"


@contextmanager
def open_output(name: str | None, *, is_binary: bool) -> Iterator[BinaryIO]:
    """Open stdout if there is no name. The last extension selects the compression."""
    if not name:
        yield sys.stdout.buffer
        sys.stdout.buffer.flush()
        return
    path = Path(name)
    with _replace_on_success(path) as file:
        compressor = _COMPRESSORS.get(path.suffix.lower())
        with compressor(file, path.stem) if compressor else nullcontext(file) as out:
            if compressor and is_binary:  # its writer seeks, which a compressed stream cannot
                with tempfile.TemporaryFile() as plain:
                    yield plain
                    plain.seek(0)
                    shutil.copyfileobj(plain, out)
            else:
                yield out


@contextmanager
def _zip_member(file: BinaryIO, name: str) -> Iterator[Any]:
    with (
        zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive,
        archive.open(name, "w", force_zip64=True) as member,
    ):
        yield member


_COMPRESSORS: Final[dict[str, Callable[[BinaryIO, str], Any]]] = {
    ".bz2": lambda file, _: bz2.open(file, "wb"),  # noqa: SIM115 -- the caller closes it
    ".gz": lambda file, _: gzip.GzipFile("", "wb", 6, file),
    ".xz": lambda file, _: lzma.open(file, "wb"),  # noqa: SIM115
    ".zip": _zip_member,
    ".zst": lambda file, _: libraries.zstandard.open(file, "wb", closefd=False),
}


@contextmanager
def _replace_on_success(path: Path) -> Iterator[BinaryIO]:
    """Write to a temporary file and rename it, so that a failure leaves an existing file intact."""
    # /dev/stdout may resolve to a regular file, which the shell holds open.
    is_descriptor = str(path).startswith(("/dev/std", "/dev/fd/", "/proc/"))
    if is_descriptor or (path.exists() and not path.is_file()):
        with path.open("ab") as out:
            yield out
        return
    target = path.resolve()
    target.parent.mkdir(parents=True, exist_ok=True)
    if target.exists():
        target.open("ab").close()  # a rename would bypass the file's write protection
    with tempfile.TemporaryDirectory(dir=target.parent, prefix=".psdb-export-") as directory:
        temporary = Path(directory, target.name)
        with temporary.open("wb") as out:
            yield out
        if target.exists():
            temporary.chmod(stat.S_IMODE(target.stat().st_mode))
        temporary.replace(target)
