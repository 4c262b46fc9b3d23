"""Roots: the files that list the pages of a collection as of a checkpoint.

A root is named after the part of the manifest that its pages were derived from: the collection's
UUID, options and indexes, and the digest of its data file. A root therefore cannot be out of date,
whatever happens to the manifest. Its identity adds the version of the code that makes index keys.
"""

from __future__ import annotations

import posixpath
import re
from array import array
from collections.abc import Iterable
from contextlib import closing
from hashlib import blake2b
from itertools import chain, count, filterfalse
from typing import Any, Final

import orjson
from msgspec import DecodeError, Struct, msgpack
from xxhash import xxh3_64_intdigest

from psdb_store.files import derived
from psdb_store.files.derived import DerivedFileError
from psdb_store.indexes.index import Multikey
from psdb_store.pages.page_files import LOCATION, PageFile, PageFiles
from psdb_store.pages.store import Page
from psdb_store.pages.tree import Outline
from psdb_store.records.zone_map import ZoneMap
from psdb_world.ports import Disk

DIRECTORY: Final = f"{derived.DIRECTORY}/collections"
_PAGE_FILE: Final = re.compile(r"[0-9a-f]+-[0-9]+\.pages")
_TAIL_BYTES: Final = 4096


class Root(Struct):
    """The pages of a collection at one moment.

    Attributes:
        trees: That of the `_id` keys, and then those of the secondary indexes in catalog order.
        multikey: For each secondary index.
        directory: The pages of the record directory, by number.
        tail: The `tail_checksum` of the data file.
        zone_map: That of a time series.
    """

    trees: list[Outline]
    multikey: list[Multikey]
    directory: dict[int, Page]
    tail: int = 0
    zone_map: ZoneMap | None = None

    @property
    def pages(self) -> list[Page]:
        return [*chain.from_iterable(tree.pages for tree in self.trees), *self.directory.values()]


class _StoredTree(Struct, array_like=True):
    fences: list[bytes]
    counts: bytes
    size_bytes: int
    pending: list[bytes]
    locations: bytes


class _StoredRoot(Struct, array_like=True):
    file: str
    size: int
    tail: int
    trees: list[_StoredTree]
    multikey: list[Multikey]
    numbers: list[int]
    locations: bytes
    zone_map: ZoneMap | None = None


def root_name(row: dict[str, Any]) -> str:
    """Return the file name of the root for a collection's entry in the manifest."""
    described = [row["uuid"], row["options"], row["indexes"], row["files"][0]["digest"]]
    # Parsing first gives the same text for an entry that was read and for one that is written.
    text = orjson.dumps(orjson.loads(orjson.dumps(described)))
    return f"{blake2b(text, digest_size=16).hexdigest()}.root"


def has_root(disk: Disk, dbpath: str, row: dict[str, Any]) -> bool:
    return bool(row["files"]) and disk.exists(f"{dbpath}/{DIRECTORY}/{root_name(row)}")


def tail_checksum(disk: Disk, path: str, size: int) -> int:
    """Return a checksum of the last valid bytes of a data file, to detect another file."""
    with closing(disk.open(path)) as file:
        return xxh3_64_intdigest(file.read_at(max(0, size - _TAIL_BYTES), min(size, _TAIL_BYTES)))


def new_page_file(disk: Disk, files: PageFiles, dbpath: str, uuid: bytes) -> PageFile:
    """Create a file for a collection's pages. Raises OSError."""
    directory, prefix = f"{dbpath}/{DIRECTORY}", f"{uuid.hex()}-"
    disk.make_dirs(directory)
    names = [name.removeprefix(prefix) for name in disk.list(directory) if name.startswith(prefix)]
    numbers = [int(text) for name in names if (text := name.partition(".")[0]).isdecimal()]
    # Pages may still refer to a file that the user has deleted.
    paths = (f"{directory}/{prefix}{n}.pages" for n in count(max(numbers, default=0) + 1))
    return files.open(next(filterfalse(files.paths_in_use.__contains__, paths)))


def _locations(pages: Iterable[Page]) -> bytes:
    return b"".join([page.location for page in pages])


def _pages(file: PageFile, locations: bytes) -> list[Page]:
    size = LOCATION.size
    return [Page(file, locations[at : at + size]) for at in range(0, len(locations), size)]


def encode_root(root: Root, file: PageFile) -> bytes:
    """Return the content of a root. All its pages must be in `file`."""
    trees = [
        _StoredTree(t.fences, t.counts.tobytes(), t.size_bytes, t.pending, _locations(t.pages))
        for t in root.trees
    ]
    name, numbers = posixpath.basename(file.path), list(root.directory)
    locations = _locations(root.directory.values())
    return msgpack.encode(
        _StoredRoot(
            name, file.size, root.tail, trees, root.multikey, numbers, locations, root.zone_map
        )
    )


def write_root(disk: Disk, name: str, identity: str, content: bytes, pages_path: str) -> None:
    """Store a root beside its pages. Raises OSError.

    The flushes are not needed for correctness. They spare a rebuild after a power failure.
    """
    directory = posixpath.dirname(pages_path)
    derived.write_derived(disk, f"{directory}/{name}", identity, b"", [content])
    for path in (pages_path, f"{directory}/{name}"):
        with closing(disk.open(path)) as file:
            file.fdatasync()
    disk.fsync_dir(directory)


def _stored(disk: Disk, path: str, identity: str | None = None) -> _StoredRoot:
    try:
        return msgpack.decode(derived.open_derived(disk, path, identity).page(0), type=_StoredRoot)
    except DecodeError as error:
        raise DerivedFileError(path, str(error)) from error


def page_file_of(disk: Disk, path: str) -> tuple[str, int]:
    """Return the name and the length of a root's file of pages. Raises DerivedFileError."""
    root = _stored(disk, path)
    return posixpath.basename(root.file), root.size


def verify_pages(disk: Disk, path: str, pages_path: str) -> str:
    """Read all pages of a root from a file, and return the name that the file must have.

    Raises DerivedFileError or OSError.
    """
    root = _stored(disk, path)
    if not _PAGE_FILE.fullmatch(root.file):
        raise DerivedFileError(path, "the name of its pages is invalid")
    with closing(PageFile(derived.open_existing(disk, pages_path), pages_path)) as file:
        for locations in (root.locations, *(tree.locations for tree in root.trees)):
            for page in _pages(file, locations):
                page.read()
    return root.file


def read_root(
    disk: Disk, files: PageFiles, dbpath: str, name: str, identity: str | None
) -> tuple[Root, PageFile]:
    """Return a stored root and the open file of its pages. Raises DerivedFileError."""
    path = f"{dbpath}/{DIRECTORY}/{name}"
    try:
        root = _stored(disk, path, identity)
        path = f"{dbpath}/{DIRECTORY}/{posixpath.basename(root.file)}"
        if not disk.exists(path) or (file := files.open(path)).size < root.size:
            raise DerivedFileError(path, "the file is missing or incomplete")
    except OSError as error:
        raise DerivedFileError(path, str(error)) from error
    trees = [
        Outline(t.fences, array("I", t.counts), t.size_bytes, t.pending, _pages(file, t.locations))
        for t in root.trees
    ]
    directory = dict(zip(root.numbers, _pages(file, root.locations), strict=True))
    return Root(trees, root.multikey, directory, root.tail, root.zone_map), file
