"""The functions of `posix.py` on Windows."""

from __future__ import annotations

import asyncio
import ctypes
import errno
import functools
import mmap
import os
import select
import signal
import socket
import stat
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from ctypes.wintypes import DWORD
from typing import Any, Final

assert sys.platform == "win32"

import msvcrt  # noqa: E402 -- the assertion makes type checkers on other platforms skip the rest

from psdb_base import libraries  # noqa: E402
from psdb_world.platforms import loopback  # noqa: E402
from psdb_world.platforms import win32_api as api  # noqa: E402

# Flags of `open_file` that the C runtime does not define, in bits that it does not use.
NO_FOLLOW: Final = 1 << 28
_DIRECTORY: Final = 1 << 29
DIRECTORY_FLAGS: Final = os.O_RDWR | _DIRECTORY
PADS: Final = False

_OWNER_ONLY: Final = api.security_attributes("D:P(A;;FA;;;SY)(A;;FA;;;BA)(A;;FA;;;OW)")
"""Access for the system, administrators and the owner, as `os.mkdir` grants for mode 0700."""
_LOCK_OFFSET: Final = 2**62
"""Locks are mandatory, so the locked byte lies far beyond the contents, which stay readable."""
_REPLACE_SECONDS_MAX: Final = 5.0
_POLL_SECONDS_MAX: Final = 0.05
_TRANSFER_BYTES_MAX: Final = 2**30
_HANDLES_MAX: Final = 2**20
"""Sockets are not C runtime descriptors, so only the far higher limit on handles applies."""

# -- files -----------------------------------------------------------------------------------------


def open_file(path: str, flags: int, mode: int = 0o777) -> int:
    """Open a file with FILE_SHARE_DELETE, which `os.open` omits."""
    access = {os.O_RDONLY: api.GENERIC_READ, os.O_WRONLY: api.GENERIC_WRITE}.get(
        flags & (os.O_WRONLY | os.O_RDWR), api.GENERIC_READ | api.GENERIC_WRITE
    )
    attributes = (api.FILE_FLAG_OPEN_REPARSE_POINT if flags & NO_FOLLOW else 0) | (
        api.FILE_FLAG_BACKUP_SEMANTICS if flags & _DIRECTORY else 0
    )
    security = None if mode & 0o077 else ctypes.byref(_OWNER_ONLY)
    try:
        handle = api.CreateFileW(
            _long_path(path), access, api.FILE_SHARE_ALL, security, _creation(flags), attributes, 0
        )
    except OSError as error:
        error.filename = path
        raise
    descriptor = msvcrt.open_osfhandle(handle, flags & os.O_APPEND | os.O_NOINHERIT)
    if flags & NO_FOLLOW and _is_link(descriptor):
        os.close(descriptor)
        raise OSError(errno.ELOOP, "the file is a symbolic link", path)
    return descriptor


def _creation(flags: int) -> int:
    if not flags & os.O_CREAT:
        return api.OPEN_EXISTING
    if flags & os.O_EXCL:
        return api.CREATE_NEW
    return api.CREATE_ALWAYS if flags & os.O_TRUNC else api.OPEN_ALWAYS


def _is_link(descriptor: int) -> bool:
    return bool(os.fstat(descriptor).st_file_attributes & stat.FILE_ATTRIBUTE_REPARSE_POINT)


def _long_path(path: str) -> str:
    """Return the form of a path that is not limited to 260 characters."""
    path = os.path.abspath(path)  # noqa: PTH100 -- paths are strings here
    if path.startswith(("\\\\?\\", "\\\\.\\")):
        return path
    return "\\\\?\\UNC" + path[1:] if path.startswith("\\\\") else "\\\\?\\" + path


def append(descriptor: int, data: bytes | memoryview) -> int:
    """Append in one call. `os.write` seeks first, and a concurrent read could move the position."""
    return write_at(descriptor, data, api.END_OF_FILE)


def write_at(descriptor: int, data: bytes | memoryview, offset: int) -> int:
    data, written = bytes(data[:_TRANSFER_BYTES_MAX]), DWORD()
    position = api.Overlapped(offset=offset)
    api.WriteFile(msvcrt.get_osfhandle(descriptor), data, len(data), written, position)
    return written.value


def read_at(descriptor: int, size_bytes: int, offset: int) -> bytes:
    buffer, count = ctypes.create_string_buffer(min(size_bytes, _TRANSFER_BYTES_MAX)), DWORD()
    position = api.Overlapped(offset=offset)
    try:
        api.ReadFile(msvcrt.get_osfhandle(descriptor), buffer, len(buffer), count, position)
    except OSError as error:
        if error.winerror != api.ERROR_HANDLE_EOF:
            raise
    return ctypes.string_at(buffer, count.value)


def replace(source: str | os.PathLike[str], target: str | os.PathLike[str]) -> None:
    """Rename with write-through. Retries while a reader, such as a virus scanner, has the file."""
    paths = _long_path(os.fspath(source)), _long_path(os.fspath(target))
    deadline = time.monotonic() + _REPLACE_SECONDS_MAX
    while True:
        try:
            api.MoveFileExW(*paths, api.MOVEFILE_REPLACE_EXISTING | api.MOVEFILE_WRITE_THROUGH)
        except OSError as error:
            in_use = error.winerror in (api.ERROR_ACCESS_DENIED, api.ERROR_SHARING_VIOLATION)
            if not in_use or time.monotonic() > deadline:
                error.filename = target
                raise
            time.sleep(_POLL_SECONDS_MAX)
        else:
            return


sync_data = os.fsync


def skip_drive_flushes() -> None:
    """Do nothing: only macOS has two kinds of sync."""


def sync_directory(descriptor: int) -> None:
    try:
        api.FlushFileBuffers(msvcrt.get_osfhandle(descriptor))
    except OSError as error:
        if error.winerror not in (api.ERROR_INVALID_FUNCTION, api.ERROR_NOT_SUPPORTED):
            raise  # network file systems cannot flush a directory, but any other failure counts


def lock_file(descriptor: int, *, shared: bool = False) -> None:
    flags = api.LOCKFILE_FAIL_IMMEDIATELY | (0 if shared else api.LOCKFILE_EXCLUSIVE_LOCK)
    position = api.Overlapped(offset=_LOCK_OFFSET)
    try:
        api.LockFileEx(msvcrt.get_osfhandle(descriptor), flags, 0, 1, 0, position)
    except OSError as error:
        if error.winerror == api.ERROR_LOCK_VIOLATION:
            raise BlockingIOError(errno.EAGAIN, "another process holds the lock") from None
        raise


def unlock_file(descriptor: int) -> None:
    api.UnlockFileEx(msvcrt.get_osfhandle(descriptor), 0, 1, 0, api.Overlapped(offset=_LOCK_OFFSET))


def has_open_permissions(_path: str) -> bool:
    """Return False: Windows has no modes, and MongoDB does not check its access lists either."""
    return False


temporary_directory = tempfile.gettempdir


def open_file_limit() -> int:
    return _HANDLES_MAX


def raise_open_file_limit() -> None:
    """Do nothing: the limit is fixed."""


# -- sockets and pipes -----------------------------------------------------------------------------


def readable_sockets(descriptors: list[int], timeout_seconds: float) -> set[int]:
    if not descriptors:  # `select` rejects empty lists
        time.sleep(timeout_seconds)
        return set()
    return set(select.select(descriptors, [], [], timeout_seconds)[0])


def is_pipe_readable(descriptor: int, timeout_seconds: float) -> bool:
    """Poll with growing pauses, because an anonymous pipe cannot be waited for with a timeout."""
    handle, available, start = msvcrt.get_osfhandle(descriptor), DWORD(), time.monotonic()
    while True:
        try:
            api.PeekNamedPipe(handle, None, 0, None, available, None)
        except BrokenPipeError:
            return True
        waited = time.monotonic() - start
        if available.value or waited >= timeout_seconds:
            return bool(available.value)
        time.sleep(min(waited / 8, _POLL_SECONDS_MAX))


async def wait_for_data(sock: socket.socket) -> None:
    """Receive zero bytes, which completes when data has arrived."""
    await asyncio.get_running_loop().sock_recv(sock, 0)


listen_privately = loopback.listen
connect_privately = loopback.connect


# -- signals and processes -------------------------------------------------------------------------


DETACHED: Final[dict[str, Any]] = {
    "creationflags": subprocess.CREATE_NO_WINDOW | subprocess.CREATE_NEW_PROCESS_GROUP
}


def on_stop_signal(callback: Callable[[], None]) -> None:
    """Handle Ctrl-C and Ctrl-Break."""
    loop = asyncio.get_running_loop()
    for number in (signal.SIGINT, signal.SIGBREAK, signal.SIGTERM):
        signal.signal(number, lambda *_: loop.is_closed() or loop.call_soon_threadsafe(callback))


def is_in_foreground() -> bool:
    """A console has no job control, so each of its processes may read it."""
    return os.isatty(0)


def ignore_interrupts() -> None:
    signal.signal(signal.SIGINT, lambda *_: None)


def on_rotate_signal(callback: Callable[[], None]) -> None:
    """Do nothing: there is no such signal. The `logRotate` command works."""


def bind_to_this_process(pid: int) -> None:
    """Add the child to a job that the system kills when this process ends."""
    process = api.OpenProcess(api.PROCESS_SET_QUOTA | api.PROCESS_TERMINATE, False, pid)
    try:
        api.AssignProcessToJobObject(_job(), process)
    finally:
        api.CloseHandle(process)


@functools.cache
def _job() -> int:
    job: int = api.CreateJobObjectW(None, None)
    limits = api.JobLimits(flags=api.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE)
    api.SetInformationJobObject(
        job, api.JOB_OBJECT_EXTENDED_LIMIT_INFORMATION, ctypes.byref(limits), ctypes.sizeof(limits)
    )
    return job


def minimal_environment() -> dict[str, str]:
    return {name: os.environ[name] for name in ("PATH", "SYSTEMROOT") if name in os.environ}


# -- resource usage --------------------------------------------------------------------------------


def page_bytes() -> int:
    return mmap.PAGESIZE


def physical_memory_bytes() -> int:
    return int(libraries.psutil.virtual_memory().total)


def process_memory_bytes() -> tuple[int, int]:
    memory = libraries.psutil.Process().memory_info()
    return memory.rss, memory.vms


def resource_usage() -> dict[str, int]:
    times, memory = os.times(), libraries.psutil.Process().memory_info()
    return {
        "user_time_us": int(times.user * 1_000_000),
        "system_time_us": int(times.system * 1_000_000),
        "maximum_resident_set_kb": memory.peak_wset // 1024,
        "page_faults": memory.num_page_faults,
    }
