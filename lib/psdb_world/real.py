"""The real world: system clock, sockets, files, threads and log, behind the ports of `world`.

Files are made with mode 0600 and folders with 0700. Each named disk thread runs its work in
the order of submission and reports to the event loop in as few wake-ups as can be.
"""

# The ports name files by strings, and this module owns the calls of `os`:
# ruff: noqa: PTH100, PTH102, PTH105, PTH106, PTH108, PTH112, PTH120, PTH208
from __future__ import annotations

import asyncio
import errno
import os
import secrets
import socket
import sys
import time
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final, TypeVar

from psdb_world import keepalive
from psdb_world.descriptors import Reserve
from psdb_world.liveness import RealLiveness
from psdb_world.log import Logger
from psdb_world.log_writer import RealLog
from psdb_world.ports import Disk, DiskFile, Listener, Network, Random, ScriptHost, World
from psdb_world.worker import QUICK_RUN, Worker

if TYPE_CHECKING:
    from psdb_world.heaps import Glibc
    from psdb_world.tls import Tls

__all__ = ["RealClock", "RealDisk", "RealLog", "RealNetwork", "real_world"]

T = TypeVar("T")

FILE_MODE: Final = 0o600
FOLDER_MODE: Final = 0o700
LISTEN_BACKLOG: Final = 1024
FILES: Final = Reserve()
"""The process's descriptors for files."""
_OPEN_FLAGS: Final = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC | os.O_NOFOLLOW
_BLANKS: Final = b" " * 4096
"""Written a page at a time: of more Linux makes large folios, which take longer to sync."""


class RealClock:
    """The system's clocks."""

    def now_ms(self) -> int:
        """Wall time in milliseconds since 1970."""
        return time.time_ns() // 1_000_000

    monotonic = staticmethod(time.monotonic)
    """Seconds that never go backwards; every command asks for them several times."""


def _sync_full(descriptor: int) -> None:
    """Make a file or folder durable; on macOS only F_FULLFSYNC empties the drive's cache.

    File systems that are not Apple's may not know it; their `fsync` is all there is.
    """
    import fcntl

    try:
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # type: ignore[attr-defined,unused-ignore]
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP, errno.ENOTTY):
            raise
        os.fsync(descriptor)


_sync_data: Final[Callable[[int], None]] = (
    _sync_full if sys.platform == "darwin" else getattr(os, "fdatasync", os.fsync)
)
_sync_names: Final[Callable[[int], None]] = _sync_full if sys.platform == "darwin" else os.fsync


class RealFile:
    """An open file that is written at its end only. After a failed sync it takes no more."""

    __slots__ = ("_descriptor", "_failed", "path")

    def __init__(self, path: str) -> None:
        self.path = path
        self._failed = False
        self._descriptor = FILES.open(path, _OPEN_FLAGS, FILE_MODE)

    def _refusal(self) -> OSError:
        return OSError(f"{self.path}: an earlier sync failed; what was written may be lost")

    def write(self, data: bytes) -> None:
        """Append all of `data`."""
        if self._failed:
            raise self._refusal()
        written = os.write(self._descriptor, data)
        if written < len(data):
            rest = memoryview(data)[written:]
            while rest:
                rest = rest[os.write(self._descriptor, rest) :]

    def pad(self, size_bytes: int) -> None:
        """Put blanks behind the last write; the next ones go on where that has ended."""
        import fcntl

        flags = fcntl.fcntl(self._descriptor, fcntl.F_GETFL)
        if flags & os.O_APPEND:
            os.lseek(self._descriptor, 0, os.SEEK_END)
            fcntl.fcntl(self._descriptor, fcntl.F_SETFL, flags & ~os.O_APPEND)
        at = self.size()
        try:
            while at < size_bytes:
                at += os.pwrite(self._descriptor, _BLANKS[: size_bytes - at], at)
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG):
                raise

    def fdatasync(self) -> None:
        """Make what was written durable."""
        if self._failed:
            raise self._refusal()
        try:
            _sync_data(self._descriptor)
        except OSError:
            self._failed = True
            raise

    def truncate(self, size_bytes: int) -> None:
        """Cut the file to this size."""
        if self._failed:
            raise self._refusal()
        os.ftruncate(self._descriptor, size_bytes)
        os.lseek(self._descriptor, size_bytes, os.SEEK_SET)

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        """Read at most `size_bytes` from `offset`; less only at the file's end."""
        pieces: list[bytes] = []
        while size_bytes and (data := os.pread(self._descriptor, size_bytes, offset)):
            pieces.append(data)
            offset += len(data)
            size_bytes -= len(data)
        return b"".join(pieces)

    def size(self) -> int:
        """Size in bytes."""
        return os.fstat(self._descriptor).st_size

    def close(self) -> None:
        """Close without syncing."""
        if self._descriptor >= 0:
            FILES.close(self._descriptor)
            self._descriptor = -1


class UnsyncedFile(RealFile):
    """A file whose bytes are left to the system: a power cut may take the last ones."""

    __slots__ = ()

    def fdatasync(self) -> None:
        """Promise nothing."""


class RealDisk:
    """The file system.

    Args:
        durable: Whether what is synced is on the disk; otherwise nothing waits for that.

    """

    def __init__(self, *, durable: bool = True) -> None:
        self.durable = durable
        self._quick_run = QUICK_RUN if durable else 1
        self._workers: dict[str, Worker] = {}

    def open(self, path: str) -> DiskFile:
        """Open for reading and appending; symbolic links are refused."""
        return RealFile(path) if self.durable else UnsyncedFile(path)

    def open_nameless(self) -> DiskFile:
        """Open a temporary file and take its name away."""
        folder = os.environ.get("TMPDIR") or "/tmp"  # noqa: S108 -- nobody can guess the name
        path = f"{folder}/psdb-{os.getpid()}-{secrets.token_hex(16)}"
        file = RealFile(path)
        os.unlink(path)
        return file

    def read(self, path: str) -> bytes:
        """Whole content; FileNotFoundError when there is none."""
        descriptor = FILES.open(path, os.O_RDONLY | os.O_CLOEXEC)
        try:
            with open(descriptor, "rb", closefd=False) as file:
                return file.read()
        finally:
            FILES.close(descriptor)

    def exists(self, path: str) -> bool:
        """Tell whether a file or folder has this name."""
        return os.path.lexists(path)

    def list(self, path: str) -> list[str]:
        """Names in a folder, sorted; empty when there is no such folder, or when it is a file."""
        try:
            return sorted(os.listdir(path))
        except (FileNotFoundError, NotADirectoryError):
            return []

    def make_dirs(self, path: str) -> None:
        """Create the folder and its parents, mode 0700 each; those that exist keep theirs."""
        missing: list[str] = []
        current = os.path.abspath(path)
        while not os.path.isdir(current):
            missing.append(current)
            current = os.path.dirname(current)
        for folder in reversed(missing):
            try:
                os.mkdir(folder, FOLDER_MODE)
            except FileExistsError:
                if not os.path.isdir(folder):
                    raise

    def remove(self, path: str) -> None:
        """Remove a file."""
        os.unlink(path)

    def remove_dir(self, path: str) -> None:
        """Remove an empty folder."""
        os.rmdir(path)

    def rename(self, source: str, target: str) -> None:
        """Replace `target` by `source` atomically."""
        os.replace(source, target)

    def fsync_dir(self, path: str) -> None:
        """Make the names in a folder durable."""
        if not self.durable:
            return
        descriptor = FILES.open(path, os.O_RDONLY | getattr(os, "O_DIRECTORY", 0))
        try:
            _sync_names(descriptor)
        finally:
            FILES.close(descriptor)

    def refresh(self, path: str) -> None:
        """Sync a file and drop its pages, which is a hint that Linux follows for clean ones."""
        if not self.durable:
            return
        descriptor = FILES.open(path, _OPEN_FLAGS, FILE_MODE)
        try:
            _sync_data(descriptor)
            if hasattr(os, "posix_fadvise"):
                os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        finally:
            FILES.close(descriptor)

    def space(self, path: str) -> tuple[int, int]:
        """Ask the file system for bytes used and bytes in all."""
        found = os.statvfs(path)
        total = found.f_blocks * found.f_frsize
        return total - found.f_bfree * found.f_frsize, total

    def lock(self, path: str) -> Callable[[], None]:
        """Take the lock file, which then holds our process id; BlockingIOError if it is taken."""
        import fcntl

        descriptor = os.open(path, _OPEN_FLAGS, FILE_MODE)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            os.ftruncate(descriptor, 0)
            os.write(descriptor, b"%d\n" % os.getpid())
        except BaseException:
            os.close(descriptor)
            raise
        held = [descriptor]

        def release() -> None:
            if held:
                os.ftruncate(held[0], 0)
                os.close(held.pop())

        return release

    def submit(self, thread: str, work: Callable[[], T]) -> Awaitable[T]:
        """Run `work` on the named thread, in the order of submission."""
        worker = self._workers.get(thread)
        if worker is None:
            worker = self._workers[thread] = Worker(f"disk-{thread}")
        return worker.submit(work)

    def is_quick(self, thread: str) -> bool:
        """Tell whether a thread is idle and its last pieces of work took under a millisecond."""
        worker = self._workers.get(thread)
        return (
            worker is not None
            and not worker.unfinished
            and worker.quick_run >= self._quick_run
            and FILES.is_whole  # else it may have to wait for a descriptor
        )

    def here(self, thread: str, work: Callable[[], T]) -> T:
        """Run a thread's work on the caller's thread."""
        worker, begin = self._workers[thread], time.monotonic()
        assert not worker.unfinished, "work would overtake what is queued"
        result = work()
        worker.took(time.monotonic() - begin)
        return result

    def append_here(self, thread: str, file: DiskFile, data: bytes) -> bool:
        """Write and sync on the caller's thread if the named one is quick."""
        worker = self._workers.get(thread)
        if worker is None or worker.unfinished or worker.quick_run < self._quick_run:
            return False
        begin = time.monotonic()
        file.write(data)
        file.fdatasync()
        worker.took(time.monotonic() - begin)
        return True

    def close(self, timeout_seconds: float = 5.0) -> None:
        """Let each thread finish its work and end; one that hangs is left behind."""
        for worker in self._workers.values():
            worker.stop(timeout_seconds)
        self._workers.clear()


class RealListener:
    """A listening socket."""

    def __init__(self, server: asyncio.AbstractServer, port: int) -> None:
        self._server = server
        self._port = port

    @property
    def port(self) -> int:
        """The port that was bound."""
        return self._port

    def close(self) -> None:
        """Accept no more connections."""
        self._server.close()


async def _listening(host: str, port: int, *, shared: bool) -> list[socket.socket]:
    """Return sockets that listen at all addresses of a name."""
    found = await asyncio.get_running_loop().getaddrinfo(
        host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    sockets = []
    for family, _kind, _protocol, _name, address in found:
        one = socket.create_server(
            address[:2], family=family, backlog=LISTEN_BACKLOG, reuse_port=shared
        )
        one.setblocking(False)
        keepalive.watch_clients(one)
        sockets.append(one)
    return sockets


class RealNetwork:
    """TCP, encrypted where the server has certificates.

    Asyncio's and uvloop's transports set TCP_NODELAY themselves.
    """

    def __init__(self, tls: Tls | None = None, log: Logger | None = None) -> None:
        self._tls = tls
        self._log = log

    async def listen(
        self, host: str, port: int, factory: Callable[[], asyncio.Protocol], *, shared: bool = False
    ) -> Listener:
        """Accept connections at one address (`0.0.0.0` and `::` for all of a family).

        The name "localhost" means 127.0.0.1, so that port 0 gives one port.
        """
        loop = asyncio.get_running_loop()
        host = "127.0.0.1" if host == "localhost" else host
        if self._tls is not None:
            from psdb_world.tls_listener import TlsListener

            assert self._log is not None
            sockets = await _listening(host, port, shared=shared)
            return TlsListener(sockets, self._tls, factory, self._log)
        server = await loop.create_server(
            factory, host, port, backlog=LISTEN_BACKLOG, reuse_address=True, reuse_port=shared
        )
        for one in server.sockets:
            keepalive.watch_clients(one)
        return RealListener(server, server.sockets[0].getsockname()[1])

    async def connect(
        self,
        host: str,
        port: int,
        factory: Callable[[], asyncio.Protocol],
        *,
        silent_seconds: float = keepalive.SILENT_SECONDS_MAX,
    ) -> asyncio.Protocol:
        """Open a connection; OSError on failure."""
        loop = asyncio.get_running_loop()
        context = None if self._tls is None else self._tls.outgoing
        transport, protocol = await loop.create_connection(
            factory, host, port, ssl=context, server_hostname=None if context is None else host
        )
        keepalive.watch_server(transport.get_extra_info("socket"), silent_seconds)
        return protocol


class RealMemory:
    """The heaps of glibc; a thread of their own looks after them when it is first asked to."""

    def __init__(self) -> None:
        self._worker: Worker | None = None
        self._heaps: Glibc | None = None

    def give_back(self) -> Awaitable[int]:
        """Give memory that was freed back to the system, if it is much; return the bytes."""
        if self._worker is None:
            self._worker = Worker("memory")
        return self._worker.submit(self._give_back)

    def _give_back(self) -> int:
        if self._heaps is None:
            from psdb_world.heaps import Glibc

            self._heaps = Glibc()
        return self._heaps.give_back()


def _has_glibc() -> bool:
    """Tell whether `psdb_world.heaps` works here."""
    try:
        return bool(os.confstr("CS_GNU_LIBC_VERSION")) and os.access("/proc/self/statm", os.R_OK)
    except (ValueError, OSError):
        return False


def real_world(
    seed: int | None = None,
    log: Logger | None = None,
    *,
    durable: bool = True,
    tls: Tls | None = None,
) -> World:
    """Return a world of real things; `seed` makes generated ids repeat, for tests only.

    Without a log, lines are kept in memory. `durable` is as for `RealDisk`.
    """
    clock = RealClock()
    disk: Disk = RealDisk(durable=durable)
    log = log or RealLog(clock).logger
    network: Network = RealNetwork(tls, log.bind(component="NETWORK"))
    return World(
        clock,
        Random(seed, clock),
        disk,
        network,
        log,
        _Scripts(),
        RealLiveness(tls),
        RealMemory() if _has_glibc() else None,
        secrets.token_bytes,
        tls=tls,
    )


class _Scripts:
    """Makes the host of scripts when it is first asked for one."""

    def __init__(self) -> None:
        self._host: ScriptHost | None = None

    def __call__(self) -> ScriptHost:
        if self._host is None:
            from psdb_world.javascript import RealScripts

            self._host = RealScripts()
        return self._host
