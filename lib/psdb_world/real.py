"""The real implementations of `psdb_world.ports`: system clock, files, sockets and threads.

Files are created with mode 0600 and directories with 0700. Each named disk thread runs its work in
submission order, and batches the wakeups of the event loop.

A directory can be removed or replaced while a server uses it. An open file then outlives its name,
and a path leads into the other directory. A sync therefore fails if its file has lost its name, and
an operation on a path fails if a lock file above that path has.
"""

# The ports take paths as strings, and this module is the one that calls `os` directly:
# ruff: noqa: PTH100, PTH102, PTH106, PTH108, PTH112, PTH120
from __future__ import annotations

import asyncio
import errno
import os
import secrets
import shutil
import socket
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from psdb_world.files import ownership
from psdb_world.files.descriptors import Reserve
from psdb_world.files.file_lock import FileIdentity, lock_file
from psdb_world.heaps import Glibc
from psdb_world.javascript import RealScripts
from psdb_world.log import Logger
from psdb_world.logs.log_writer import RealLog
from psdb_world.network import keepalive
from psdb_world.network.happy_eyeballs import connect_to_any
from psdb_world.network.resolver import Resolver
from psdb_world.network.tls_listener import TlsListener
from psdb_world.platforms import system
from psdb_world.ports import Disk, DiskFile, Listener, Network, Random, ScriptHost, SyncError, World
from psdb_world.supervision.liveness import RealLiveness
from psdb_world.worker import FAST_STREAK_MIN, Worker, note_progress

if TYPE_CHECKING:
    from psdb_world.network.tls import Tls

__all__ = ["RealClock", "RealDisk", "RealLog", "RealNetwork", "real_world"]


FILE_MODE: Final = 0o600
DIRECTORY_MODE: Final = 0o700
LISTEN_BACKLOG: Final = 1024
FILES: Final = Reserve()
"""The process's reserve of file descriptors."""
_OPEN_FLAGS: Final = os.O_RDWR | os.O_CREAT | system.NO_FOLLOW
_PADDING: Final = b" " * 4096
"""Padding is written one page at a time: larger writes create large folios, which sync slower."""


class RealClock:
    """The system's clocks."""

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    monotonic = staticmethod(time.monotonic)
    """Bound directly to `time.monotonic`, because every command calls it several times."""


class RealFile:
    """An open, append-only file. After a failed sync it rejects all writes.

    Every write states its offset. O_APPEND would not do: the journal overwrites its padding, and
    FUSE file systems ignore a later change of that flag.
    """

    __slots__ = ("_descriptor", "_end", "_failed", "_identity", "path")

    def __init__(self, path: str, flags: int = _OPEN_FLAGS) -> None:
        self.path = path
        self._failed = False
        self._descriptor = FILES.open(path, flags, FILE_MODE)
        self._identity = FileIdentity(path, self._descriptor)
        self._end = self.size()
        if flags & os.O_CREAT:
            ownership.hand_over(path)

    def _sync_failure(self) -> OSError:
        return SyncError(f"{self.path}: an earlier sync failed; what was written may be lost")

    def write(self, data: bytes) -> None:
        if self._failed:
            raise self._sync_failure()
        written = system.write_at(self._descriptor, data, self._end)
        while written < len(data):
            rest = memoryview(data)[written:]
            written += system.write_at(self._descriptor, rest, self._end + written)
        self._end += written

    def pad(self, size_bytes: int) -> None:
        """Append spaces without moving the write position, so later writes overwrite them."""
        at = self.size()
        try:
            while system.PADS and at < size_bytes:
                at += system.write_at(self._descriptor, _PADDING[: size_bytes - at], at)
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG):
                raise

    def fdatasync(self) -> None:
        if self._failed:
            raise self._sync_failure()
        try:
            system.sync_data(self._descriptor)
            self._identity.check()
        except OSError as error:
            self._failed = True
            raise SyncError.of(error, self.path) from error
        note_progress()

    def truncate(self, size_bytes: int) -> None:
        if self._failed:
            raise self._sync_failure()
        os.ftruncate(self._descriptor, size_bytes)
        self._end = size_bytes

    def read_at(self, offset: int, size_bytes: int) -> bytes:
        """Read `size_bytes` from `offset`, or fewer at the end of the file."""
        pieces: list[bytes] = []
        while size_bytes and (data := system.read_at(self._descriptor, size_bytes, offset)):
            pieces.append(data)
            offset += len(data)
            size_bytes -= len(data)
        return b"".join(pieces)

    def size(self) -> int:
        return os.fstat(self._descriptor).st_size

    def close(self) -> None:
        if self._descriptor >= 0:
            FILES.close(self._descriptor)
            self._descriptor = -1


class UnsyncedFile(RealFile):
    """A file that is never synced, so a power failure may lose its latest writes."""

    __slots__ = ()

    def fdatasync(self) -> None:
        self._identity.check()


class SharedFile(RealFile):
    """A report to which several processes append lines. No data is stored this way."""

    __slots__ = ()

    def __init__(self, path: str) -> None:
        super().__init__(path, _OPEN_FLAGS | os.O_APPEND)

    def write(self, data: bytes) -> None:
        while data:
            data = data[system.append(self._descriptor, data) :]


class RealDisk:
    """The real file system.

    Args:
        durable: Whether to perform syncs. If false, they do nothing.

    Attributes:
        submitted: The number of jobs given to `submit`. It stops growing while the disk hangs.
    """

    is_read_only = False

    def __init__(self, *, durable: bool = True) -> None:
        self.durable = durable
        self._fast_streak_min = FAST_STREAK_MIN if durable else 1
        self._workers: dict[str, Worker] = {}
        self._locks: dict[str, FileIdentity] = {}  # by the path prefix of their directory
        self.submitted = 0

    def _check_locks(self, path: str) -> None:
        """Raise OSError if `path` is below a locked directory that has been replaced."""
        for prefix, identity in tuple(self._locks.items()):
            if path.startswith(prefix):
                identity.check()

    def open(self, path: str) -> DiskFile:
        """Open a file for reading and appending. Symbolic links are rejected."""
        self._check_locks(path)
        return RealFile(path) if self.durable else UnsyncedFile(path)

    def open_temporary(self) -> DiskFile:
        """Create a temporary file and unlink it."""
        path = f"{system.temporary_directory()}/psdb-{os.getpid()}-{secrets.token_hex(16)}"
        file = RealFile(path)
        os.unlink(path)
        return file

    def temporary_space(self) -> int:
        directory = system.temporary_directory()
        FILES.fill()  # the spare descriptors are for the files that a server cannot do without
        if not (FILES.is_full and os.access(directory, os.W_OK | os.X_OK)):
            return 0
        used, total = self.space(directory)
        return total - used

    def read(self, path: str) -> bytes:
        self._check_locks(path)
        descriptor = FILES.open(path, os.O_RDONLY)
        try:
            with open(descriptor, "rb", closefd=False) as file:
                return file.read()
        finally:
            FILES.close(descriptor)

    def exists(self, path: str) -> bool:
        return os.path.lexists(path)

    def is_link(self, path: str) -> bool:
        return os.path.islink(path)  # noqa: PTH114 -- the port uses strings

    def modified(self, path: str) -> int:
        try:
            return os.lstat(path).st_mtime_ns
        except OSError:
            return 0

    def list(self, path: str) -> list[str]:
        try:
            return sorted(FILES.list_directory(path))
        except FileNotFoundError, NotADirectoryError:
            return []

    def make_dirs(self, path: str) -> None:
        """Create a directory and its parents with mode 0700. Existing ones keep their mode."""
        self._check_locks(path)
        missing: list[str] = []
        current = os.path.abspath(path)
        while not os.path.isdir(current):
            missing.append(current)
            current = os.path.dirname(current)
        for directory in reversed(missing):
            try:
                os.mkdir(directory, DIRECTORY_MODE)
                ownership.hand_over(directory)
            except FileExistsError:
                if not os.path.isdir(directory):
                    raise

    def remove(self, path: str) -> None:
        self._check_locks(path)
        os.unlink(path)

    def remove_dir(self, path: str) -> None:
        self._check_locks(path)
        os.rmdir(path)

    def rename(self, source: str, target: str) -> None:
        self._check_locks(target)
        system.replace(source, target)

    def fsync_dir(self, path: str) -> None:
        if not self.durable:
            return
        descriptor = FILES.open(path, system.DIRECTORY_FLAGS)
        try:
            system.sync_directory(descriptor)
            note_progress()
        except OSError as error:
            raise SyncError.of(error, path) from error
        finally:
            FILES.close(descriptor)

    def refresh(self, path: str) -> None:
        if not self.durable:
            return
        descriptor = FILES.open(path, _OPEN_FLAGS, FILE_MODE)
        try:
            system.sync_data(descriptor)
        finally:
            FILES.close(descriptor)
        self.evict(path)

    def evict(self, path: str) -> None:
        if hasattr(os, "posix_fadvise"):
            with suppress(FileNotFoundError):
                descriptor = FILES.open(path, os.O_RDONLY)
                try:
                    os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
                finally:
                    FILES.close(descriptor)

    def space(self, path: str) -> tuple[int, int]:
        usage = shutil.disk_usage(path)
        return usage.total - usage.free, usage.total  # reserved blocks count as used

    def lock(self, path: str) -> Callable[[], None]:
        self._check_locks(path)
        prefix = f"{os.path.dirname(path)}/"
        lock = self._locks[prefix] = lock_file(path)

        def release() -> None:
            # A lock that was lost keeps guarding its path: the directory there is another's.
            if self._locks.get(prefix) is lock and lock.is_current:
                del self._locks[prefix]
                lock()

        return release

    def submit[T](self, thread: str, work: Callable[[], T]) -> Awaitable[T]:
        worker = self._workers.get(thread)
        if worker is None:
            worker = self._workers[thread] = Worker(f"disk-{thread}")
        self.submitted += 1
        return worker.submit(work)

    def syncs(self, thread: str) -> int:
        return self._workers[thread].steps if thread in self._workers else 0

    def is_fast(self, thread: str) -> bool:
        """Return whether a thread is idle and its recent operations took under a millisecond."""
        worker = self._workers.get(thread)
        return (
            worker is not None
            and not worker.unfinished
            and worker.fast_streak >= self._fast_streak_min
            and FILES.is_full  # otherwise the work might block waiting for a descriptor
        )

    def run_inline[T](self, thread: str, work: Callable[[], T]) -> T | asyncio.Future[T]:
        worker, begin = self._workers[thread], time.monotonic()
        assert not worker.unfinished, "inline work would overtake queued work"
        if self.durable:  # any sync may be the first to stall
            return worker.submit_and_wait(work)
        result = work()
        worker.record_duration(time.monotonic() - begin)
        return result

    def close(self, timeout_seconds: float = 5.0) -> None:
        """Stop the disk threads after their queued work. A hung thread is abandoned."""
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
        return self._port

    def close(self) -> None:
        self._server.close()


async def _listening(host: str, port: int, *, shared: bool) -> list[socket.socket]:
    """Return listening sockets for all addresses that a host name resolves to."""
    found = await asyncio.get_running_loop().getaddrinfo(
        host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )
    sockets = []
    for family, _kind, _protocol, _name, address in found:
        sock = socket.create_server(
            address[:2], family=family, backlog=LISTEN_BACKLOG, reuse_port=shared
        )
        sock.setblocking(False)
        keepalive.configure_listener(sock)
        sockets.append(sock)
    return sockets


class RealNetwork:
    """TCP, with TLS if the server has certificates.

    The transports of asyncio and uvloop set TCP_NODELAY themselves.
    """

    def __init__(self, tls: Tls | None = None, log: Logger | None = None) -> None:
        self._tls = tls
        self._log = log
        self.resolver = Resolver()

    async def listen(
        self, host: str, port: int, factory: Callable[[], asyncio.Protocol], *, shared: bool = False
    ) -> Listener:
        """Accept connections on one address (`0.0.0.0` or `::` for all of a family).

        "localhost" is treated as 127.0.0.1, so that port 0 yields a single port.
        """
        loop = asyncio.get_running_loop()
        host = "127.0.0.1" if host == "localhost" else host
        if self._tls is not None:
            assert self._log is not None
            sockets = await _listening(host, port, shared=shared)
            return TlsListener(sockets, self._tls, factory, self._log)
        server = await loop.create_server(
            factory, host, port, backlog=LISTEN_BACKLOG, reuse_port=shared
        )
        for sock in server.sockets:
            keepalive.configure_listener(sock)
        return RealListener(server, server.sockets[0].getsockname()[1])

    async def connect(
        self,
        host: str,
        port: int,
        factory: Callable[[], asyncio.Protocol],
        *,
        silent_seconds: float = keepalive.SILENT_SECONDS_MAX,
    ) -> asyncio.Protocol:
        loop = asyncio.get_running_loop()
        context = None if self._tls is None else self._tls.outgoing
        name = None if context is None else host

        async def connect(
            address: str, make: Callable[[], asyncio.Protocol] = asyncio.Protocol
        ) -> asyncio.Transport:
            opening = loop.create_connection(make, address, port, ssl=context, server_hostname=name)
            return (await opening)[0]

        addresses, protocol = await self.resolver.resolve(host), factory()
        if len(addresses) == 1:
            transport = await connect(addresses[0], lambda: protocol)
        else:
            address, transport = await connect_to_any(addresses, connect)
            self.resolver.rank(host, address, first=True)
            transport.set_protocol(protocol)
            protocol.connection_made(transport)
        keepalive.configure_outgoing(transport.get_extra_info("socket"), silent_seconds)
        return protocol


class RealMemory:
    """Trims the glibc heaps on a dedicated thread, which starts on first use."""

    def __init__(self) -> None:
        self._worker: Worker | None = None
        self._heaps: Glibc | None = None

    def trim(self) -> Awaitable[int]:
        if self._worker is None:
            self._worker = Worker("memory")
        return self._worker.submit(self._trim)

    def _trim(self) -> int:
        if self._heaps is None:
            self._heaps = Glibc()
        return self._heaps.trim()


def has_glibc() -> bool:
    """Return whether `psdb_world.heaps` works on this platform."""
    try:
        return bool(os.confstr("CS_GNU_LIBC_VERSION")) and os.access("/proc/self/statm", os.R_OK)
    except AttributeError, ValueError, OSError:
        return False


def real_world(
    seed: int | None = None,
    log: Logger | None = None,
    *,
    durable: bool = True,
    tls: Tls | None = None,
) -> World:
    """Return a `World` backed by the operating system.

    `seed` makes generated ids reproducible and is for tests only. Without `log`, lines are kept in
    memory. `durable` is passed to `RealDisk`.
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
        RealLiveness(tls, network.resolver),
        RealMemory() if has_glibc() else None,
        secrets.token_bytes,
        tls=tls,
    )


class _Scripts:
    """Creates the JavaScript host on first use."""

    def __init__(self) -> None:
        self._host: ScriptHost | None = None

    def __call__(self) -> ScriptHost:
        if self._host is None:
            self._host = RealScripts()
        return self._host
