"""A simulated in-memory disk with fault injection: lost writes, I/O errors, ENOSPC and hangs.

It models what a real disk may do in a power failure:

- Bytes written without `fdatasync` may be lost, torn at any byte, or partly zero, because pages
  reach the disk in any order. Padding that they overwrote may reappear.
- An unsynced truncation may be undone.
- Directory changes (create, rename, remove) without `fsync_dir` are kept or lost independently of
  each other. A rename is atomic.
- After a failed `fdatasync`, the unsynced bytes are never written, even if a later sync succeeds.

`crash(rng)` returns one possible state and leaves the disk unchanged, so one run can be tested at
many crash points. No threads are used: `submit` runs its work from an event loop timer.
"""

from __future__ import annotations

import asyncio
import errno
import posixpath
import random
from bisect import bisect_right
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any

from psdb_world.ports import SyncError

Fault = Callable[[str, str], None]
"""A hook called with (operation, path) before each operation. It raises OSError to fail it."""

_SECTOR_BYTES = 64
"""The unit of write reordering. It is smaller than a real sector, so small files tear too."""


class _Inode:
    """A file's current bytes, and the bytes that survive a power failure."""

    __slots__ = ("data", "durable", "low")

    def __init__(self, data: bytes = b"") -> None:
        self.data = bytearray(data)
        self.durable = bytearray(data)
        self.low: int | None = None  # the first offset that may differ from `durable`

    def touch(self, offset: int) -> None:
        self.low = offset if self.low is None else min(self.low, offset)

    def sync(self) -> None:
        if self.low is not None:
            del self.durable[self.low :]
            if len(self.durable) < self.low:  # an earlier sync failed: its bytes are lost
                self.durable += bytes(self.low - len(self.durable))
            self.durable += self.data[self.low :]
            self.low = None

    def after_crash(self, rng: random.Random) -> _Inode:
        if self.low is None or rng.random() < 0.25:
            return _Inode(bytes(self.durable))
        if rng.random() < 0.25:
            return _Inode(bytes(self.data))
        if len(self.data) <= self.low:  # only a truncation is pending
            return _Inode(bytes(rng.choice((self.data, self.durable))))
        size = rng.randint(self.low, len(self.data))
        image = bytearray(self.data[:size])
        if rng.random() < 0.5:
            for start in range(self.low, size, _SECTOR_BYTES):
                if rng.random() < 0.2:
                    end = min(start + _SECTOR_BYTES, size)
                    image[start:end] = bytes(end - start)
                    if self.durable[start:end] == b" " * (end - start):
                        image[start:end] = self.durable[start:end]
        if self.durable[size:].isspace():
            image += self.durable[size:]
        return _Inode(bytes(image))


class SimFile:
    """An open file of a `SimDisk`."""

    def __init__(self, disk: SimDisk, path: str, inode: _Inode) -> None:
        self._disk = disk
        self._path = path
        self._inode = inode
        self._closed = False
        self._padding = 0

    def write(self, data: bytes) -> None:
        self._check()
        self._disk.note("write", self._path, len(data))
        at, over = len(self._inode.data) - self._padding, min(self._padding, len(data))
        room = over + self._disk.take_room(len(data) - over)
        self._inode.touch(at)
        self._inode.data[at : at + over] = data[:room]
        self._padding -= over
        if room < len(data):
            raise OSError(errno.ENOSPC, "No space left on device", self._path)

    def pad(self, size_bytes: int) -> None:
        self._check()
        self._disk.note("pad", self._path, size_bytes)
        count = self._disk.take_room(max(0, size_bytes - len(self._inode.data)))
        self._inode.touch(len(self._inode.data))
        self._inode.data += b" " * count
        self._padding += count

    def fdatasync(self) -> None:
        self._check()
        try:
            self._disk.note("fdatasync", self._path)
        except OSError as error:
            if not self._disk.dead:
                self._inode.low = None  # the kernel forgets which pages were dirty
            raise SyncError.of(error, self._path) from error
        if not self._disk.lies("fdatasync", self._path):
            self._inode.sync()

    def truncate(self, size_bytes: int) -> None:
        self._check()
        self._disk.note("truncate", self._path, size_bytes)
        self._padding = 0
        if size_bytes < len(self._inode.data):
            self._inode.touch(size_bytes)
            del self._inode.data[size_bytes:]

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        self._check()
        if self._disk.on_read is not None:
            self._disk.on_read(self._path, size_bytes)
        return bytes(self._inode.data[offset : offset + size_bytes])

    def size(self) -> int:
        self._check()
        return len(self._inode.data)

    def close(self) -> None:
        self._closed = True

    def _check(self) -> None:
        if self._closed:
            raise ValueError("I/O operation on closed file")


class SimDisk:
    """An in-memory implementation of `psdb_world.ports.Disk`.

    Attributes:
        trace: Every operation that changed the disk, as (operation, path, size or None).
        before: Called with (operation, path) before each such operation. May raise OSError.
        on_read: Called with (path, size) before an open file is read. May raise OSError.
        lies: Returns whether a sync of this path reports success without doing anything.
        room_bytes: How much more can be written, or None for unlimited. `space` does not show it.
        capacity_bytes: The limit on the total size of the files, or None.
        delay_seconds: The maximum time that submitted work waits before it runs.
        sync_seconds: The time that each sync adds to submitted work.
        dead: Whether the process that uses this disk was killed.
    """

    def __init__(self, seed: int = 0) -> None:
        self.trace: list[tuple[str, str, int | None]] = []
        self.before: Fault | None = None
        self.on_read: Callable[[str, int], None] | None = None
        self.lies: Callable[[str, str], bool] = lambda operation, path: False
        self.room_bytes: int | None = None
        self.capacity_bytes: int | None = None
        self.delay_seconds = 0.0005
        self.sync_seconds = 0.0
        self._syncs = 0
        self._slow_syncs: dict[str, list[float]] = {}
        self.hung: dict[str, bool] = {}
        self._random = random.Random(seed)
        self._names: dict[str, _Inode | None] = {"/": None}  # None is a directory
        self._durable: dict[str, _Inode | None] = {"/": None}
        self._pending: list[tuple[str, str, str, _Inode | None]] = []
        self._locks: dict[str, bool] = {}
        self._jobs: dict[str, deque[Callable[[], Callable[[], None]]]] = {}
        self._syncing: dict[str, bool] = {}
        self.dead = False
        self._disarmed: list[Fault | None] = []

    # -- faults --------------------------------------------------------------------------------

    def note(self, operation: str, path: str, size: int | None = None) -> None:
        """Call the fault hook, then record the operation."""
        if self.before is not None:
            self.before(operation, path)
        self._syncs += operation in {"fdatasync", "fsync_dir"}
        self.trace.append((operation, path, size))

    def fail_at(self, nth: int, number: int = errno.EIO) -> None:
        """Make the nth operation from now (0 is the next) and all later ones fail."""
        left = nth

        def fault(operation: str, path: str) -> None:
            nonlocal left
            left -= 1
            if left < 0:
                raise OSError(number, "injected", path)

        self.before = fault

    def take_room(self, size: int) -> int:
        """Allocate up to `size` bytes and return how many fit."""
        if self.capacity_bytes is not None:
            size = max(0, min(size, self.capacity_bytes - self.used_bytes))
        if self.room_bytes is None:
            return size
        room = min(size, self.room_bytes)
        self.room_bytes -= room
        return room

    def crash(self, rng: random.Random) -> SimDisk:
        """Return a possible state of the disk after a power failure at this moment."""
        names = dict(self._durable)
        for operation, source, target, inode in self._pending:
            if rng.random() < 0.5:
                _apply(names, operation, source, target, inode)
        return self._image(names, lambda inode: inode.after_crash(rng))

    def kill(self) -> SimDisk:
        """Simulate a process kill, and return the disk as the next process sees it.

        Unsynced writes stay visible but not durable. This object stops running work.
        """
        successor = SimDisk(self._random.getrandbits(32))
        successor._names, successor._durable = self._names, self._durable
        successor._pending = self._pending
        successor.trace, successor.lies = self.trace, self.lies
        successor.before = self._disarmed[0] if self._disarmed else self.before
        self.dead = True
        self.hung = dict.fromkeys(self._jobs, True)
        return successor

    def kill_at(self, nth: int) -> list[SimDisk]:
        """Kill the process before the nth operation from now.

        That operation and all later ones fail. Returns a list to which the kill appends the
        successor disk.
        """
        successors: list[SimDisk] = []
        earlier = self.before
        self._disarmed = [earlier]

        def fault(operation: str, path: str) -> None:
            nonlocal nth
            nth -= 1
            if nth == 0:
                successors.append(self.kill())
            if nth <= 0:
                raise OSError(errno.EIO, "the process was killed", path)
            if earlier is not None:
                earlier(operation, path)

        self.before = fault
        return successors

    def copy(self) -> SimDisk:
        """Return a disk on which every write so far, synced or not, is durable."""
        return self._image(self._names, lambda inode: _Inode(bytes(inode.data)))

    def _image(self, names: dict[str, _Inode | None], make: Callable[[_Inode], _Inode]) -> SimDisk:
        image = SimDisk(self._random.getrandbits(32))
        for path in sorted(names):
            inode = names[path]
            if path == "/" or posixpath.dirname(path) in image._names:
                image._names[path] = None if inode is None else make(inode)
        image._durable = dict(image._names)
        return image

    # -- the Disk interface --------------------------------------------------------------------

    def open(self, path: str) -> SimFile:
        if path not in self._names:
            self._require_parent(path)
            self.note("create", path)
            self._change("create", path, path, _Inode())
        inode = self._names[path]
        if inode is None:
            raise IsADirectoryError(errno.EISDIR, "Is a directory", path)
        return SimFile(self, path, inode)

    def open_temporary(self) -> SimFile:
        return SimFile(self, "(nameless)", _Inode())

    def temporary_space(self) -> int:
        used, total = self.space("/")
        return max(0, total - used)

    def read(self, path: str) -> bytes:
        return bytes(self._inode(path).data)

    def exists(self, path: str) -> bool:
        return path in self._names

    def list(self, path: str) -> list[str]:
        start = path.rstrip("/") + "/"
        size = len(start)
        return sorted(
            name[size:]
            for name in self._names
            if name.startswith(start) and name != "/" and "/" not in name[size:]
        )

    def make_dirs(self, path: str) -> None:
        missing: list[str] = []
        while path not in self._names:
            missing.append(path)
            path = posixpath.dirname(path)
        for name in reversed(missing):
            self.note("mkdir", name)
            self._change("create", name, name, None)

    def remove(self, path: str) -> None:
        self._inode(path)
        self.note("remove", path)
        self._change("remove", path, path, None)

    def remove_dir(self, path: str) -> None:
        if self.list(path):
            raise OSError(errno.ENOTEMPTY, "Directory not empty", path)
        self.note("rmdir", path)
        self._change("remove", path, path, None)

    def rename(self, source: str, target: str) -> None:
        inode = self._inode(source)
        self.note("rename", f"{source} -> {target}")
        self._change("rename", source, target, inode)

    def fsync_dir(self, path: str) -> None:
        if path not in self._names:
            raise FileNotFoundError(errno.ENOENT, "No such directory", path)
        try:
            self.note("fsync_dir", path)
        except OSError as error:
            raise SyncError.of(error, path) from error
        if self.lies("fsync_dir", path):
            return
        kept: list[tuple[str, str, str, _Inode | None]] = []
        for change in self._pending:
            if posixpath.dirname(change[2]) == path:
                _apply(self._durable, *change)
            else:
                kept.append(change)
        self._pending = kept

    def space(self, path: str) -> tuple[int, int]:
        """Without a capacity, report an empty disk of one terabyte."""
        return (0, 2**40) if self.capacity_bytes is None else (self.used_bytes, self.capacity_bytes)

    @property
    def used_bytes(self) -> int:
        return sum(len(inode.data) for inode in self._names.values() if inode is not None)

    def refresh(self, path: str) -> None:
        self.open(path).fdatasync()
        inode = self._inode(path)
        if inode.low is None:  # dirty pages are not dropped
            inode.data = bytearray(inode.durable)

    def lock(self, path: str) -> Callable[[], None]:
        if self._locks.get(path):
            raise BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable", path)
        self.open(path)
        self._locks[path] = True

        def release() -> None:
            self._locks[path] = False

        return release

    def submit[T](self, thread: str, work: Callable[[], T]) -> Awaitable[T]:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[T] = loop.create_future()
        if self.dead:
            return future  # never completes, because the process was killed

        def run() -> Callable[[], None]:
            """Run the work and return a callback that delivers its result."""
            try:
                result = work()
            except BaseException as error:
                failure = error
                return lambda: None if future.done() else future.set_exception(failure)
            return lambda: None if future.done() else future.set_result(result)

        jobs = self._jobs.setdefault(thread, deque())
        jobs.append(run)
        if len(jobs) == 1:
            self._later(loop, thread)
        return future

    durable = True
    is_read_only = False

    def is_link(self, path):
        return False

    def modified(self, path):
        return 0

    def evict(self, path):
        """Do nothing: only `refresh` has to reveal what a failed sync has lost."""

    def syncs(self, thread: str) -> int:
        """Count only the syncs that take time. The others end together with their work."""
        return bisect_right(self._slow_syncs.get(thread, ()), asyncio.get_running_loop().time())

    def is_fast(self, thread: str) -> bool:
        """Return true half the time when idle, to exercise both inline and threaded writes."""
        busy = self.dead or self.hung.get(thread) or self._jobs.get(thread)
        idle = not busy and not self.sync_seconds
        return idle and self._random.random() < 0.5

    def run_inline[T](self, thread: str, work: Callable[[], T]) -> T:
        return work()

    def release(self, thread: str) -> None:
        """Resume a thread that was stalled with `hung[thread] = True`."""
        self.hung[thread] = False
        if self._jobs.get(thread):
            self._later(asyncio.get_running_loop(), thread)

    # -- internals -----------------------------------------------------------------------------

    def _later(self, loop: asyncio.AbstractEventLoop, thread: str) -> None:
        loop.call_later(self._random.random() * self.delay_seconds, self._next, loop, thread)

    def _next(self, loop: asyncio.AbstractEventLoop, thread: str) -> None:
        if self.dead or self.hung.get(thread):
            return
        jobs = self._jobs[thread]
        if not jobs:
            return  # released before the stall took effect, so another timer ran the work
        if thread in self._syncing:
            return
        before = self._syncs
        deliver = jobs[0]()
        seconds = (self._syncs - before) * self.sync_seconds
        if seconds:
            self._syncing[thread] = True
            ends = [loop.time() + (n + 1) * self.sync_seconds for n in range(self._syncs - before)]
            self._slow_syncs.setdefault(thread, []).extend(ends)
            loop.call_later(seconds, self._done, loop, thread, deliver)
        else:
            self._done(loop, thread, deliver)

    def _done(
        self, loop: asyncio.AbstractEventLoop, thread: str, deliver: Callable[[], None]
    ) -> None:
        if self._syncing.pop(thread, False) and self.dead:
            return
        deliver()
        jobs = self._jobs[thread]
        jobs.popleft()
        if jobs:
            self._later(loop, thread)

    def _inode(self, path: str) -> _Inode:
        inode = self._names.get(path)
        if inode is None:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)
        return inode

    def _require_parent(self, path: str) -> None:
        if self._names.get(posixpath.dirname(path), 0) is not None:
            raise FileNotFoundError(errno.ENOENT, "No such directory", path)

    def _change(self, operation: str, source: str, target: str, inode: _Inode | None) -> None:
        _apply(self._names, operation, source, target, inode)
        self._pending.append((operation, source, target, inode))

    def put(self, path: str, data: bytes) -> None:
        """Set a file's durable content directly, for tests that corrupt files."""
        self._names[path] = self._durable[path] = _Inode(data)

    def load(self, files: dict[str, bytes]) -> None:
        """Create durable files and their parent directories."""
        for path, data in files.items():
            directory = posixpath.dirname(path)
            while directory not in self._names:
                self._names[directory] = self._durable[directory] = None
                directory = posixpath.dirname(directory)
            self.put(path, data)

    def files(self) -> dict[str, bytes]:
        """Return every file's content by path, sorted."""
        return {
            path: bytes(inode.data)
            for path, inode in sorted(self._names.items(), key=lambda item: item[0])
            if inode is not None
        }


def _apply(
    names: dict[str, Any], operation: str, source: str, target: str, inode: _Inode | None
) -> None:
    if operation == "create":
        names[target] = inode
    elif operation == "remove":
        names.pop(target, None)
    else:
        names.pop(source, None)
        names[target] = inode
