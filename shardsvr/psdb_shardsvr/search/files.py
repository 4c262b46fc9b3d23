"""The derived files of one search index.

An index has a directory under `derived/search/`, with a file for each segment and a manifest. The
manifest names the segments with their checksums and live documents. A segment's file is removed
only once the manifest no longer names it, so a crash leaves an older but complete state.

The files need not be current, because a segment records the hash of what it has indexed of each
document. The manifest's `digest` only proves that the comparison of those hashes can be skipped.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec import Struct, msgpack
from xxhash import xxh3_128_hexdigest

from psdb_base.errors import Code
from psdb_base.scheduling.pausing import pausable
from psdb_base.version import PSDB_VERSION
from psdb_query.search.model import UnreadableIndexError
from psdb_query.search.segments import encoding
from psdb_query.search.segments.segment import Segment, SegmentView
from psdb_shardsvr.search.pages import SearchCache
from psdb_store.files import derived
from psdb_store.files.derived import DerivedFile, DerivedFileError
from psdb_world.ports import Disk

_MANIFEST: Final = "manifest"


class _Manifest(Struct, frozen=True):
    """The header of the manifest. Each of its pages is the mask of one segment's live documents.

    Attributes:
        digest: That of the collection's data file, if the segments hold exactly its documents.
        segments: The number and the checksum of each segment's file.
    """

    digest: str | None
    segments: list[tuple[int, int]]


class _SegmentFile:
    """The source of a stored segment's pages."""

    def __init__(
        self,
        number: int,
        file: DerivedFile,
        cache: SearchCache,
        on_damage: Callable[[DerivedFileError], None],
    ) -> None:
        self.number = number
        self.file = file
        self._cache = cache
        self._id = cache.new_file()
        self._on_damage = on_damage
        self._is_retired = False

    def page(self, number: int) -> bytes:
        page = self._cache.get((self._id, number))
        if page is None:
            try:
                page = self.file.page(number)
            except DerivedFileError as error:
                self._on_damage(error)
                message = f"The search index is being rebuilt, because it cannot be read: {error}"
                raise UnreadableIndexError(Code.UNKNOWN_ERROR, message) from error
            self.offer(number, page)
        return page

    def offer(self, number: int, page: bytes) -> None:
        if not self._is_retired:
            self._cache.offer((self._id, number), page)

    def retire(self) -> None:
        """Leave the cache. Searches in progress may still read the file."""
        self._is_retired = True
        for number in range(self.file.page_count):
            self._cache.discard((self._id, number))


def _paged_bytes(segment: Segment) -> int:
    return segment.size_bytes - segment.unpaged_bytes


class IndexFiles:
    """Writes and reads the segments of one index, one call at a time. `account` precedes a write.

    Args:
        version: Identifies the analyzers; see `Definition.version`.
        on_damage: Called when a page cannot be read.

    Attributes:
        exist: Whether the directory may exist.
    """

    def __init__(
        self,
        disk: Disk,
        directory: str,
        version: str,
        cache: SearchCache,
        on_damage: Callable[[DerivedFileError], None],
    ) -> None:
        self._disk = disk
        self._directory = directory
        # The name of the directory stands for the collection and the definition.
        owner = directory.rpartition("/")[2]
        versions = f"{PSDB_VERSION} {encoding.FORMAT} {sys.byteorder} {version}"
        self._identity = f"search {owner} {xxh3_128_hexdigest(versions.encode())}"
        self._cache = cache
        self._on_damage = on_damage
        self._stored: dict[Segment, _SegmentFile] = {}
        self._last_number = self._charged_bytes = 0
        self.exist = False

    async def _run[T](self, work: Callable[[], T]) -> T:
        return await self._disk.submit(derived.THREAD, work)

    def _path(self, name: int | str) -> str:
        return f"{self._directory}/{name}"

    def _register(self, number: int, file: DerivedFile) -> _SegmentFile:
        self._last_number = max(self._last_number, number)
        return _SegmentFile(number, file, self._cache, self._on_damage)

    @pausable
    async def load(self) -> tuple[list[SegmentView], str | None]:
        """Return the segments and the digest of the manifest, if there is one. No page is read.

        Raises DerivedFileError.
        """
        self.exist = self._disk.exists(self._directory)
        if not self.exist or not self._disk.exists(self._path(_MANIFEST)):
            return [], None
        digest, found = await self._run(self._read_manifest)
        views = []
        for number, file, live in found:
            source = self._register(number, file)
            segment = encoding.decode_segment(file.header, source.page)
            self._stored[segment] = source
            views.append(encoding.decode_live(segment, live))
        return views, digest

    def _read_manifest(self) -> tuple[str | None, list[tuple[int, DerivedFile, bytes]]]:
        open_file = partial(derived.open_derived, self._disk, identity=self._identity)
        file = open_file(self._path(_MANIFEST))
        manifest = msgpack.decode(file.header, type=_Manifest)
        return manifest.digest, [
            (number, open_file(self._path(number), checksum=checksum), file.page(at))
            for at, (number, checksum) in enumerate(manifest.segments)
        ]

    def unstored_bytes(self, views: list[SegmentView]) -> int:
        """Return the memory that writing all segments would release."""
        return sum(_paged_bytes(view.segment) for view in views if view.segment not in self._stored)

    def account(self, views: list[SegmentView]) -> None:
        """Charge the cache for what the index has to keep in memory, and release other segments."""
        size = self.unstored_bytes(views) + sum(
            len(view.live()) + view.segment.unpaged_bytes for view in views
        )
        self._cache.charge(size - self._charged_bytes)
        self._charged_bytes = size
        current = {view.segment for view in views}
        for segment in [segment for segment in self._stored if segment not in current]:
            source = self._stored.pop(segment)
            source.retire()
            source.file.hold_open()

    def close(self) -> None:
        """Release all memory. Searches in progress may still read the files."""
        self._cache.charge(-self._charged_bytes)
        self._charged_bytes = 0
        while self._stored:
            self._stored.popitem()[1].retire()

    async def spill(self, views: list[SegmentView], size_min: int) -> None:
        """Write the segments of at least a given size, and page them out. Raises OSError."""
        for view in views:
            if view.segment.size_bytes >= size_min:
                await self._store(view.segment)

    @pausable
    async def _store(self, segment: Segment) -> _SegmentFile:
        if segment in self._stored:
            return self._stored[segment]
        encoded = encoding.EncodedSegment(segment)
        number = self._last_number = self._last_number + 1
        file = await self._write(number, encoded.header, encoded.pages)
        source = self._stored[segment] = self._register(number, file)
        encoded.page_out(source.page)
        self._charged_bytes -= _paged_bytes(segment)
        self._cache.charge(-_paged_bytes(segment))
        for at, page in enumerate(encoded.pages):
            source.offer(at, page)
        return source

    async def _write(self, name: int | str, header: bytes, pages: list[bytes]) -> DerivedFile:
        self.exist = True
        path = self._path(name)
        return await self._run(
            partial(derived.write_derived, self._disk, path, self._identity, header, pages)
        )

    async def save(self, views: list[SegmentView], digest: str | None) -> None:
        """Write all segments and the manifest, and remove the other files. Raises OSError."""
        sources = [await self._store(view.segment) for view in views]
        manifest = _Manifest(digest, [(one.number, one.file.checksum) for one in sources])
        masks = [encoding.encode_live(view) for view in views]
        await self._write(_MANIFEST, msgpack.encode(manifest), masks)
        names = {_MANIFEST, *(str(one.number) for one in sources)}
        await self._run(partial(derived.retain_derived, self._disk, self._directory, names))
