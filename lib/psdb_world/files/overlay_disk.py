"""A copy-on-write view of the real file system, on which a server runs without changing a file.

Even a server that only answers reads has to write when it starts: recovery truncates a torn
journal, begins a term, and rebuilds missing derived files. On this disk:

1. Real files are opened for reading only. All files are append-only, so a changed one consists of
   a prefix of the real file and of a tail in memory or temporary space. Locks are shared: they keep
   writers out, and admit other readers. A lock file may be missing, so a `ReadSet` records what the
   server has found.
2. Each change is also added to a redo log, which is discarded with the process.
3. `commit` takes the locks exclusively, validates the read set, and replays the redo log in order,
   with its syncs. A crash in this step therefore leaves a state that an ordinary startup could have
   left. From then on the disk is the real one.
"""

from __future__ import annotations

import errno
import os
import threading
import weakref
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial, wraps
from pathlib import Path
from typing import Any, Final, Literal, cast

from psdb_world.files.file_lock import share_lock
from psdb_world.files.read_set import ReadSet
from psdb_world.platforms import system
from psdb_world.ports import Disk, DiskFile
from psdb_world.real import RealDisk

_MEMORY_BYTES: Final = 256 * 1024
"""A tail up to this size needs no temporary file, whose disk may be the one that is full."""


class _Tail:
    """Appended bytes. They never change, because the redo log refers to them."""

    def __init__(self, disk: Disk) -> None:
        self._disk, self._head, self.size = disk, bytearray(), 0
        self._rest: DiskFile | None = None

    def append(self, data: bytes) -> None:
        if self.size + len(data) <= _MEMORY_BYTES:
            self._head += data
        else:
            if self._rest is None:
                self._rest = self._disk.open_temporary()
                weakref.finalize(self, self._rest.close)
            self._rest.write(data)
        self.size += len(data)

    def read(self, start: int, end: int) -> bytes:
        data = bytes(self._head[start:end])
        start, end = start + len(data), min(end, self.size)
        if self._rest is None or start >= end:
            return data
        return data + self._rest.read_at(start - len(self._head), end - start)


class _Inode:
    """The content of a file.

    Attributes:
        path: Its current name, or None if it has none.
        source: The real file with its first `prefix_bytes`, or None if the file is new.
        is_transient: Its removal leaves no trace, so the redo log can forget it.
    """

    def __init__(self, path: str, disk: Disk, real: os.stat_result | None) -> None:
        self.path: str | None = path
        self.source = path if real else None
        self.prefix_bytes = real.st_size if real else 0
        self.tail = _Tail(disk)
        self.is_transient = real is None


type _Entry = _Inode | Literal["directory"] | None


class _File:
    """An open file. After the commit, it passes all calls to the `real` one."""

    def __init__(self, disk: OverlayDisk, inode: _Inode) -> None:
        self._disk, self.inode = disk, inode
        self._source = None if inode.source is None else disk.read_set.open(inode.source)
        self.real: DiskFile | None = None

    def write(self, data: bytes) -> None:
        with self._disk.mutex:
            if self.real is None:
                tail = self.inode.tail
                tail.append(data)
                start, end = tail.size - len(data), tail.size
                self._disk.redo_on(self.inode, lambda file: file.write(tail.read(start, end)))
                return
        self.real.write(data)

    def pad(self, size_bytes: int) -> None:
        if self.real is not None:
            self.real.pad(size_bytes)

    def fdatasync(self) -> None:
        with self._disk.mutex:
            if self.real is None:
                self._disk.redo_on(self.inode, lambda file: file.fdatasync())
                return
        self.real.fdatasync()

    def truncate(self, size_bytes: int) -> None:
        with self._disk.mutex:
            if self.real is not None:
                self.real.truncate(size_bytes)
            elif size_bytes < self.size():
                inode, tail = self.inode, _Tail(self._disk)
                tail.append(inode.tail.read(0, max(0, size_bytes - inode.prefix_bytes)))
                inode.prefix_bytes, inode.tail = size_bytes - tail.size, tail
                self._disk.redo_on(inode, lambda file: file.truncate(size_bytes))

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        if self.real is not None:
            return self.real.read_at(offset, size_bytes)
        prefix, end, data = self.inode.prefix_bytes, offset + size_bytes, b""
        if self._source is not None and offset < prefix:
            data = self._source.read_at(offset, min(end, prefix) - offset)
        return data + self.inode.tail.read(max(0, offset - prefix), max(0, end - prefix))

    def size(self) -> int:
        if self.real is not None:
            return self.real.size()
        return self.inode.prefix_bytes + self.inode.tail.size

    def close(self) -> None:
        # No mutex: a finalizer may call this on a thread for which the commit is waiting.
        self._disk.files.discard(self)
        for file in filter(None, (self._source, self.real)):
            file.close()


def _until_commit[F: Callable[..., Any]](method: F) -> F:
    """Use a method only while the disk is read-only, and the inherited one afterward."""

    @wraps(method)
    def call(disk: OverlayDisk, *arguments: str) -> Any:
        with disk.mutex:
            if disk.is_read_only:
                return method(disk, *arguments)
        return getattr(RealDisk, method.__name__)(disk, *arguments)

    return cast("F", call)


class OverlayDisk(RealDisk):
    """A disk that keeps its changes from the real files until `commit`.

    Attributes:
        mutex: Keeps the disk threads from each other, and from the commit.
        files: The open files.
        read_set: The state of the real files on which the changes are based.
    """

    def __init__(self) -> None:
        super().__init__()
        self.is_read_only = True
        self.mutex = threading.RLock()
        self.files: set[_File] = set()
        self._entries: dict[object, dict[str, _Entry]] = {}
        self.read_set = ReadSet()
        self._redo: list[tuple[_Inode | None, Callable[[], None]]] = []
        self._unlock: dict[str, Callable[[], None]] = {}
        self._failure: OSError | None = None

    # -- names -------------------------------------------------------------------------------------

    def _directory(self, path: str) -> dict[str, _Entry]:
        """Return the entries that hide those of a real directory, which may have several names."""
        if path not in self._entries:
            identity: object = Path(path)
            with suppress(FileNotFoundError, NotADirectoryError):
                if (status := Path(path).stat()).st_ino:
                    identity = status.st_dev, status.st_ino
            self._entries[path] = self._entries.setdefault(identity, {})
        return self._entries[path]

    def _get(self, path: str) -> _Entry:
        parent, name = os.path.split(path)
        entries = self._directory(parent)
        if name not in entries:
            self.read_set.add(path)
            if not super().exists(path):
                return None
            if Path(path).is_dir() and not Path(path).is_symlink():
                return "directory"
            entries[name] = _Inode(path, self, os.lstat(path))
        return entries[name]

    def _set(self, path: str, entry: _Entry) -> None:
        parent, name = os.path.split(path)
        if self._get(parent) is None:
            raise _error(errno.ENOENT, path)
        if isinstance(replaced := self._get(path), _Inode):
            replaced.path = None
        self._directory(parent)[name] = entry

    def _inode(self, path: str) -> _Inode:
        if not isinstance(entry := self._get(path), _Inode):
            raise _error(errno.ENOENT if entry is None else errno.EISDIR, path)
        return entry

    # -- the port ----------------------------------------------------------------------------------

    @_until_commit
    def open(self, path: str) -> DiskFile:
        if self._get(path) is None:
            self._set(path, _Inode(path, self, None))
            self.redo_on(self._inode(path), lambda _file: None)
        file = _File(self, self._inode(path))
        self.files.add(file)
        return file

    @_until_commit
    def read(self, path: str) -> bytes:
        self._inode(path)  # `open` would create it
        with closing(self.open(path)) as file:
            return file.read_at(0, file.size())

    @_until_commit
    def exists(self, path: str) -> bool:
        return self._get(path) is not None

    @_until_commit
    def list(self, path: str) -> list[str]:
        entries, real = self._directory(path), super().list(path)
        self.read_set.add_listing(path, real)
        return sorted(name for name in {*real, *entries} if entries.get(name, True))

    @_until_commit
    def make_dirs(self, path: str) -> None:
        if self._get(path) is None:
            self.make_dirs(os.path.split(path)[0])
            self._set(path, "directory")
            self._redo.append((None, partial(super().make_dirs, path)))

    @_until_commit
    def remove(self, path: str) -> None:
        inode = self._inode(path)
        self._set(path, None)
        if inode.is_transient:  # such as the file of a sort, whose space is now freed
            self._redo = [step for step in self._redo if step[0] is not inode]
        else:
            self._redo.append((inode, partial(super().remove, path)))

    @_until_commit
    def remove_dir(self, path: str) -> None:
        if (entry := self._get(path)) != "directory":
            raise _error(errno.ENOENT if entry is None else errno.ENOTDIR, path)
        if self.list(path):
            raise _error(errno.ENOTEMPTY, path)
        self._set(path, None)
        self._redo.append((None, partial(super().remove_dir, path)))

    @_until_commit
    def rename(self, source: str, target: str) -> None:
        inode = self._inode(source)
        self._set(target, inode)
        self._set(source, None)
        inode.path, inode.is_transient = target, False
        self._redo.append((inode, partial(super().rename, source, target)))

    @_until_commit
    def fsync_dir(self, path: str) -> None:
        if self._get(path) is None:
            raise _error(errno.ENOENT, path)
        self._redo.append((None, partial(super().fsync_dir, path)))

    @_until_commit
    def refresh(self, path: str) -> None:
        self.evict(path)
        self._redo.append((None, partial(super().refresh, path)))

    @_until_commit
    def space(self, path: str) -> tuple[int, int]:  # noqa: ARG002
        """Return the space of the file system that receives the changes."""
        try:
            return super().space(system.temporary_directory())
        except OSError:
            return 0, 0

    @_until_commit
    def lock(self, path: str) -> Callable[[], None]:
        self._unlock[path] = share_lock(path)

        def release() -> None:
            if unlock := self._unlock.pop(path, None):  # the commit replaces it
                unlock()

        return release

    # -- the redo log ------------------------------------------------------------------------------

    def redo_on(self, inode: _Inode, change: Callable[[DiskFile], None]) -> None:
        """Record the change of a file, unless it is no longer in any directory."""

        def redo(path: str) -> None:
            with closing(RealDisk.open(self, path)) as file:
                change(file)

        if inode.path is not None:
            self._redo.append((inode, partial(redo, inode.path)))

    def validate(self, is_dispensable: Callable[[str], bool]) -> None:
        """Raise OSError unless this disk still shows the real files, apart from its own changes."""
        with self.mutex:
            if self._failure is not None:
                raise self._failure
            for lock in tuple(self._locks.values()):
                lock.check()
            # The directory of a lock also holds unrelated files, such as logs.
            locked = {*self._unlock, *map(os.path.dirname, self._unlock)}
            self.read_set.validate(lambda path: path in locked or is_dispensable(path))

    def commit(self, is_dispensable: Callable[[str], bool]) -> None:
        """Apply the changes to the real files. A dispensable file that does not fit is omitted.

        Raises BlockingIOError while another process reads the directory. After any OSError, the
        disk stays read-only and its locks are shared.
        """
        with self.mutex, ExitStack() as undo:
            self.validate(is_dispensable)  # a refusal must not even create a lock file
            self._lock_exclusively(undo)
            self.validate(is_dispensable)  # only now can no server intervene
            self.read_set.clear()
            try:
                self._replay(is_dispensable)
                paths = {file: file.inode.path for file in self.files.copy() if file.inode.path}
                opened = {file: RealDisk.open(self, path) for file, path in paths.items()}
            except OSError as error:
                self._failure = error
                raise
            for file, real in opened.items():
                file.real = real
            self.is_read_only, self._entries, self._redo = False, {}, []
            undo.pop_all()

    def _lock_exclusively(self, undo: ExitStack) -> None:
        def share(path: str) -> None:
            self._unlock[path] = lambda: None  # a server may have taken the lock meanwhile
            self._unlock[path] = share_lock(path)

        for path, unlock in tuple(self._unlock.items()):
            unlock()
            undo.callback(share, path)
            super().make_dirs(os.path.split(path)[0])
            self._unlock[path] = undo.callback(super().lock(path))

    def _replay(self, is_dispensable: Callable[[str], bool]) -> None:
        omitted: set[_Inode] = set()
        for inode, redo in self._redo:
            try:
                if inode not in omitted:
                    redo()
            except OSError:
                if inode is None or inode.path is None or not is_dispensable(inode.path):
                    raise
                with suppress(OSError):
                    super().remove(inode.path)
                inode.path = None
                omitted.add(inode)


def _error(code: int, path: str) -> OSError:
    return OSError(code, os.strerror(code), path)
