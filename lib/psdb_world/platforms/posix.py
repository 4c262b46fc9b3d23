"""The system calls of Linux and macOS: files, locks, signals and resource usage."""

from __future__ import annotations

import errno
import fcntl
import os
import resource
import select
import signal
import sys
from collections.abc import Awaitable, Callable
from socket import AF_UNIX, socket  # bound now, before a user's test replaces it
from typing import TYPE_CHECKING, Any, Final

from psdb_base.limits import CONNECTIONS_MAX

if TYPE_CHECKING:
    import asyncio

NO_FOLLOW: Final = os.O_NOFOLLOW
"""The flag of `open_file` that rejects a symbolic link."""
PADS: Final = True
"""Whether a sync is faster if the file was extended beforehand."""
_FALLBACK_LIMITS: Final = (1_048_576, 65_536, 24_576, 10_240)
"""Limits to try if the hard limit is infinite. macOS then rejects values above a kernel limit."""

# -- files -----------------------------------------------------------------------------------------

open_file = os.open
"""Open a file in binary mode. It can be renamed or removed while it is open."""
append = os.write
"""Write to a file that was opened with O_APPEND, and return the number of bytes written."""
read_at = os.pread
write_at = os.pwrite
replace = os.replace
"""Rename a file atomically. The new name is durable after `sync_directory`."""


_flushes_drive = True


def skip_drive_flushes() -> None:
    """Make this process, whose data is disposable, use a plain `fsync` on macOS.

    A flush of the drive takes several milliseconds there, and only matters after a power cut.
    """
    global _flushes_drive  # noqa: PLW0603
    _flushes_drive = False


def _sync_full(descriptor: int) -> None:
    """Sync a file or directory on macOS, where only F_FULLFSYNC flushes the drive's cache.

    Falls back to `fsync` on file systems that do not support it.
    """
    if not _flushes_drive:
        os.fsync(descriptor)
        return
    try:
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)  # type: ignore[attr-defined,unused-ignore]
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP, errno.ENOTTY):
            raise
        os.fsync(descriptor)


sync_data: Final[Callable[[int], None]] = (
    _sync_full if sys.platform == "darwin" else getattr(os, "fdatasync", os.fsync)
)
DIRECTORY_FLAGS: Final = os.O_RDONLY | os.O_DIRECTORY
"""The flags with which `open_file` opens a directory for `sync_directory`."""


def sync_directory(descriptor: int) -> None:
    """Sync a directory, unless its file system has no such operation, as some SMB mounts do not."""
    try:
        (_sync_full if sys.platform == "darwin" else os.fsync)(descriptor)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):
            raise


def lock_file(descriptor: int, *, shared: bool = False) -> None:
    """Lock a file until it is closed. Raises BlockingIOError if a conflicting lock is held."""
    fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)


def unlock_file(descriptor: int) -> None:
    fcntl.flock(descriptor, fcntl.LOCK_UN)


def has_open_permissions(path: str) -> bool:
    """Return whether the mode of a file gives access to users other than its owner."""
    return bool(os.stat(path).st_mode & 0o077)  # noqa: PTH116 -- paths are strings here


def temporary_directory() -> str:
    return os.environ.get("TMPDIR") or "/tmp"  # noqa: S108 -- callers use random names


def open_file_limit() -> int:
    """Return the number of files and sockets that this process may have open."""
    soft, _hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    return CONNECTIONS_MAX * 2 if soft == resource.RLIM_INFINITY else soft


def raise_open_file_limit() -> None:
    """Raise `open_file_limit` as far as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in _FALLBACK_LIMITS if hard == resource.RLIM_INFINITY else (hard,):
        if soft != resource.RLIM_INFINITY and limit > soft:
            try:
                resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            except ValueError, OSError:
                continue
            return


# -- sockets and pipes -----------------------------------------------------------------------------


def readable_sockets(descriptors: list[int], timeout_seconds: float) -> set[int]:
    """Wait up to the timeout, and return the descriptors that are readable or closed."""
    poll = select.poll()  # `select.select` rejects descriptors of 1024 and above
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    return {number for number, _ in poll.poll(timeout_seconds * 1000)}


def is_pipe_readable(descriptor: int, timeout_seconds: float) -> bool:
    """Wait up to the timeout, and return whether a pipe is readable or closed."""
    return bool(readable_sockets([descriptor], timeout_seconds))


def _running_loop() -> asyncio.AbstractEventLoop:
    import asyncio  # not at the top, because `psdb.open` starts its server before any slow import

    return asyncio.get_running_loop()


async def wait_for_data(sock: socket) -> None:
    """Wait until a socket is readable or closed, without consuming its data."""
    loop = _running_loop()
    ready: asyncio.Future[None] = loop.create_future()
    loop.add_reader(sock, lambda: None if ready.done() else ready.set_result(None))
    try:
        await ready
    finally:
        loop.remove_reader(sock)


_SOCKET_PATH_BYTES_MAX: Final = 103
"""The limit of macOS. That of Linux is 107."""


async def listen_privately(
    handler: Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]], path: str
) -> tuple[asyncio.Server, str]:
    """Accept connections from this user only.

    Args:
        path: An unused name in a private directory.

    Returns:
        The server, which uvloop closes once it is collected, and its `connect_privately` address.
    """
    import asyncio

    if len(os.fsencode(path)) > _SOCKET_PATH_BYTES_MAX:
        from psdb_world.platforms import loopback

        return await loopback.listen(handler, path)
    return await asyncio.start_unix_server(handler, path), path


def connect_privately(address: str) -> socket:
    if not address.startswith("/"):
        from psdb_world.platforms import loopback

        return loopback.connect(address)
    connection = socket(AF_UNIX)
    try:
        connection.connect(address)
    except OSError:
        connection.close()
        raise
    return connection


# -- signals and processes -------------------------------------------------------------------------


DETACHED: Final[dict[str, Any]] = {"start_new_session": True}
"""The arguments of `subprocess.Popen` that shield a child from Ctrl-C and the terminal's end."""


def on_stop_signal(callback: Callable[[], None]) -> None:
    """Run a callback on the running loop for each signal that requests a clean shutdown.

    An ignored SIGHUP, as under `nohup`, stays ignored. The others are handled even if they are
    ignored, because shells start background jobs that way.
    """
    numbers = [signal.SIGTERM, signal.SIGINT, signal.SIGQUIT]
    if signal.getsignal(signal.SIGHUP) is not signal.SIG_IGN:
        numbers.append(signal.SIGHUP)
    for number in numbers:
        _running_loop().add_signal_handler(number, callback)


def is_in_foreground() -> bool:
    """Return whether standard input is a terminal that this process may read."""
    try:
        return os.tcgetpgrp(0) == os.getpgrp()
    except OSError:
        return False


def ignore_interrupts() -> None:
    """Stop reacting to Ctrl-C. Unlike SIG_IGN, this is not inherited by child processes."""
    _running_loop().add_signal_handler(signal.SIGINT, lambda: None)


def on_rotate_signal(callback: Callable[[], None]) -> None:
    """Run a callback on the running loop for each request to rotate the log (SIGUSR1)."""
    _running_loop().add_signal_handler(signal.SIGUSR1, callback)


def bind_to_this_process(pid: int) -> None:
    """Make a child process end with this one. POSIX children watch their parent themselves."""


def minimal_environment() -> dict[str, str]:
    """Return the environment variables without which an interpreter cannot start."""
    names = ("DYLD_FALLBACK_LIBRARY_PATH", "DYLD_LIBRARY_PATH", "LD_LIBRARY_PATH")
    return {name: os.environ[name] for name in names if name in os.environ}


# -- resource usage --------------------------------------------------------------------------------


def page_bytes() -> int:
    return os.sysconf("SC_PAGE_SIZE")


def physical_memory_bytes() -> int:
    return os.sysconf("SC_PHYS_PAGES") * page_bytes()


def process_memory_bytes() -> tuple[int, int]:
    """Return the resident and virtual size, or the peak size and 0 if `/proc` cannot be read."""
    try:
        with open("/proc/self/statm", encoding="ascii") as file:  # noqa: PTH123
            virtual, resident = file.read().split()[:2]
    except OSError:
        return _peak_kb(resource.getrusage(resource.RUSAGE_SELF)) * 1024, 0
    return int(resident) * page_bytes(), int(virtual) * page_bytes()


def resource_usage() -> dict[str, int]:
    """Return this process's counters under their names in `serverStatus().extra_info`."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return {
        "user_time_us": int(usage.ru_utime * 1_000_000),
        "system_time_us": int(usage.ru_stime * 1_000_000),
        "maximum_resident_set_kb": _peak_kb(usage),
        "input_blocks": usage.ru_inblock,
        "output_blocks": usage.ru_oublock,
        "page_reclaims": usage.ru_minflt,
        "page_faults": usage.ru_majflt,
        "voluntary_context_switches": usage.ru_nvcsw,
        "involuntary_context_switches": usage.ru_nivcsw,
    }


def _peak_kb(usage: resource.struct_rusage) -> int:
    return usage.ru_maxrss // 1024 if sys.platform == "darwin" else usage.ru_maxrss
