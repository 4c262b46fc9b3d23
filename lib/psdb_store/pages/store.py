"""Pages, and the cache of those that are in memory.

A page is never overwritten. A change makes a new, dirty page, which is appended to the file when a
checkpoint saves it or the cache evicts it. The pages that a root lists (see `roots`) therefore stay
valid whatever happens later. A page's checksum is kept with the reference to it, so a stale page is
detected like a damaged one.

Pages are derived data. If the file cannot be written, they stay in memory.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from copy import copy
from typing import Any, Final
from weakref import WeakSet

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_store.files.derived import DerivedFileError
from psdb_store.pages.page_files import LOCATION, PageFile

_GARBAGE_BYTES_MIN: Final = 16 * 1024 * 1024


class Page(Struct, eq=False, gc=False):
    """A unit of caching. Its content has a `tobytes` method, and can be copied.

    Attributes:
        file: The file that has the page; None while it is dirty, or if it is lost.
        content: The unpacked page, or None if it is only on disk.
        charge: The memory of `content`.
        epoch: For a dirty page, the store's epoch when it was created.
        applied: How much of its tree's pending changes `content` includes; see `PagedTree`.
    """

    file: PageFile | None = None
    location: bytes = b""
    content: Any = None
    charge: int = 0
    epoch: int = 0
    applied: int = 0

    @property
    def size(self) -> int:
        """The bytes on disk, or an estimate for a dirty page."""
        return LOCATION.unpack(self.location)[1] if self.location else self.charge

    def read(self) -> bytes:
        """Return the stored bytes. Raises DerivedFileError."""
        if self.file is None:
            raise DerivedFileError("", "the page is lost")
        return self.file.read(self.location)

    @property
    def is_damaged(self) -> bool:
        if self.file is not None:
            try:
                self.read()
            except DerivedFileError:
                return True
        return False


class PageCache:
    """The pages of an engine that are in memory, least recently used first.

    Args:
        on_growth: Called when the pages take more memory, so that others can give some up.
    """

    def __init__(self, bytes_max: int, on_growth: Callable[[], None] = lambda: None) -> None:
        self.bytes_max = bytes_max
        self.size_bytes = self.reserved_bytes = self.reads = 0
        self.resident: OrderedDict[Page, PageStore] = OrderedDict()
        self._on_growth = on_growth

    def reserve(self, size_bytes: int) -> None:
        """Keep records out of the memory that pages may need later.

        Pages cannot reuse the memory of evicted records, which Python's allocator keeps for small
        objects. Without the reservation, the process would grow by the size of the pages.
        """
        self.reserved_bytes = size_bytes

    @property
    def used_bytes(self) -> int:
        return max(self.size_bytes, min(self.reserved_bytes, self.bytes_max))

    def resize(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._evict()

    def admit(self, page: Page, store: PageStore) -> None:
        """Account for a page whose content was just set. Other pages may be evicted."""
        self.size_bytes += page.charge
        self.resident[page] = store
        self.resident.move_to_end(page)
        self._evict()
        self._on_growth()

    def _evict(self) -> None:
        """Evict pages beyond the limit, except for the latest, which its caller is using."""
        resident = self.resident
        while len(resident) > 1 and self.size_bytes > self.bytes_max:
            oldest, owner = next(iter(resident.items()))
            if oldest.file is None and not owner.write(oldest):
                latest = next(reversed(resident))  # the next attempt tries another page
                resident.move_to_end(oldest)
                resident.move_to_end(latest)
                return
            del resident[oldest]
            self.size_bytes -= oldest.charge
            oldest.content, oldest.charge = None, 0

    def release(self, page: Page) -> None:
        """Stop accounting for a page. Its content is dropped if the file has it."""
        if self.resident.pop(page, None) is not None:
            self.size_bytes -= page.charge
        if page.file is not None:
            page.content = None


class PageStore:
    """The pages of one collection.

    Args:
        new_file: Creates a file for them. Raises OSError.
        has_room: Returns whether the disk can spare a number of bytes.

    Attributes:
        file: The file that pages are appended to; None until one is needed, and after a failure.
        files: That one, and the earlier ones to which a page still refers.
        epoch: Increases with each snapshot. A dirty page of an earlier epoch is copied on write.
    """

    def __init__(
        self,
        cache: PageCache,
        new_file: Callable[[], PageFile],
        file: PageFile | None = None,
        has_room: Callable[[int], bool] = lambda _: True,
    ) -> None:
        self.has_room = has_room
        self._cache = cache
        self._touch = cache.resident.move_to_end
        self._new_file = new_file
        self.file = file
        self.files = WeakSet(() if file is None else [file])
        self.epoch = 0
        self._has_failed = self.is_closed = False

    def new_page(self, content: Any, charge: int) -> Page:
        self._check_open()
        page = Page(content=content, charge=charge, epoch=self.epoch)
        self._cache.admit(page, self)
        return page

    def content(self, page: Page, unpack: Callable[[bytes], tuple[Any, int]]) -> Any:
        """Return a page's content for reading. Raises DerivedFileError.

        `unpack` returns the content and its charge.
        """
        content = page.content
        if content is not None and not self.is_closed:
            self._touch(page)
            return content
        self._check_open()
        try:
            content, page.charge = unpack(page.read())
        except DerivedFileError:
            if page.file is self.file:
                self.file = None  # it may have been truncated, so that offsets would be wrong
            raise
        page.content, page.applied = content, 0
        self._cache.reads += 1
        self._cache.admit(page, self)
        return content

    def _check_open(self) -> None:
        if self.is_closed:
            raise MongoError(Code.QUERY_PLAN_KILLED, "collection dropped while it was read")

    def writable(self, page: Page) -> Page:
        """Return the page to change in place of one whose content is in memory."""
        content = page.content
        if page.file is not None:
            self._cache.release(page)
        elif page.epoch == self.epoch:
            return page
        else:  # a snapshot has yet to save it
            content = copy(content)
        return self.new_page(content, page.charge)

    def recharge(self, page: Page, charge: int) -> None:
        """Account for a change of a page's content."""
        self._cache.size_bytes += charge - page.charge
        page.charge = charge

    def discard(self, page: Page) -> None:
        """Release the memory of a page that is no longer used."""
        self._cache.release(page)

    def spill(self, data: bytes) -> Callable[[], bytes]:
        """Move bytes to the file if it has room, and return a function that reads them."""
        page = Page()
        return page.read if self._append(page, data) else lambda: data

    def write(self, page: Page) -> bool:
        """Make sure that the current file has a page, if possible. Raises DerivedFileError."""
        if page.file is not None and page.file is self.file:
            return True
        if self._has_failed or self.is_closed:
            return False
        return self._append(page, page.content.tobytes() if page.file is None else page.read())

    def _append(self, page: Page, data: bytes) -> bool:
        if self._has_failed or self.is_closed:
            return False
        try:
            if not self.has_room(len(data)):
                self._has_failed = True
                return False
            file = self.file = self.file or self._new_file()
            self.files.add(file)
            page.location = file.append(data)
        except OSError:
            self.file, self._has_failed = None, True  # until the next snapshot
            return False
        page.file = file
        return True

    def begin_snapshot(self, live_bytes: int) -> None:
        """Keep the current pages as they are. Start a new file if this one is mostly garbage."""
        self.epoch += 1
        self._has_failed = False
        if self.file is not None and self.file.size > max(2 * live_bytes, _GARBAGE_BYTES_MIN):
            self.file = None if self.has_room(live_bytes) else self.file

    def release_other_files(self) -> None:
        """Drop the cached pages of earlier files. Unused ones would keep those files in use."""
        for page, owner in list(self._cache.resident.items()):
            if owner is self and page.file is not None and page.file is not self.file:
                self._cache.release(page)

    def close(self) -> None:
        """Release the memory and the file. Further reads raise QueryPlanKilled (175)."""
        self.is_closed = True
        for page in [page for page, owner in self._cache.resident.items() if owner is self]:
            self._cache.release(page)
            page.content = None
        for file in self.files:
            file.close()
