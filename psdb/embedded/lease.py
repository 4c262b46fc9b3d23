"""The client's side of a lease: finding or starting the server of a directory, and releasing it."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from psdb.embedded import runtime_directory
from psdb.embedded.directory import (
    ALREADY_SERVED,
    EXISTING,
    HOST,
    LOCK,
    LOG,
    READ_ONLY,
    READY,
    REFUSED,
    RELEASE,
    RUNTIME,
    STOPPING,
    TEMPORARY,
    TOOL,
    Endpoint,
)
from psdb.launch.activity import INTERVAL_SECONDS, Patience
from psdb.launch.environment import server_environment
from psdb.paths import with_home_expanded
from psdb.terminal.errors import OpenError
from psdb.terminal.progress import is_terminal
from psdb_base import mongodb_versions
from psdb_world.files.file_lock import is_locked
from psdb_world.supervision.detached import start_detached

if TYPE_CHECKING:
    from _typeshed import StrPath

_WAIT_SECONDS: Final = 300.0
"""The time for which a server that is starting or stopping may make no progress."""
_HANDSHAKE_SECONDS: Final = 5.0
_POLL_SECONDS: Final = 0.01

_children: dict[int, subprocess.Popen[bytes]] = {}
"""The running servers that this process started, by process id."""
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_children.clear)


class Lease:
    """A connection that keeps a server running until it is released or this process ends."""

    def __init__(
        self, connection: socket.socket, endpoint: Endpoint, directory: Path, flags: list[str]
    ) -> None:
        self.uri = endpoint.reader_uri if READ_ONLY in flags else endpoint.uri
        self.endpoint = endpoint
        self.directory = directory
        self._connection = connection
        self._temporary = TEMPORARY in flags
        self._holder = os.getpid()

    def release(self) -> None:
        """Release the lease. If it is the last one, wait until the server has exited."""
        with self._connection as connection:
            if self._holder != os.getpid():
                return  # a forked process must not end the lease of its parent
            with suppress(OSError):  # the server has been killed
                patience = _patience(self.directory, "stopping")
                connection.settimeout(INTERVAL_SECONDS)
                connection.sendall(RELEASE)
                if _receive(connection, patience) != STOPPING:
                    return
                _receive(connection, patience)
            self._wait_for_exit()

    def _wait_for_exit(self) -> None:
        # At exit the reaper no longer runs, and may hold the lock that `wait` needs.
        if not sys.is_finalizing() and (child := _children.get(self.endpoint.pid)):
            with suppress(subprocess.TimeoutExpired):
                child.wait(_HANDSHAKE_SECONDS)
        if self._temporary:
            shutil.rmtree(self.directory, ignore_errors=True)


def _places(directory: Path) -> list[Path]:
    """Return the directories in which a server may have its lock, its endpoint and its log."""
    return [directory, *runtime_directory.find(directory)]


def _patience(directory: Path, phase: str) -> Patience:
    logs = [place / LOG for place in _places(directory)]
    return Patience(logs, _WAIT_SECONDS, phase if is_terminal() else "")


def _receive(connection: socket.socket, patience: Patience) -> bytes:
    """Receive one byte. Raises TimeoutError once the server has stopped making progress."""
    while True:
        try:
            return connection.recv(1)
        except TimeoutError:
            if patience.has_run_out():
                raise


def acquire(
    path: StrPath | None,
    meanwhile: Callable[[], object] = lambda: None,
    version: str | None = None,
    flags: Sequence[str] = (),
) -> Lease:
    """Return a lease on the server of a directory, starting the server if none is running.

    Args:
        path: The data directory, or None for a new temporary one.
        meanwhile: Work to do while a new server starts.
        version: The version of MongoDB that the server must behave as.
        flags: The kind of lease; see `psdb.embedded.directory`.
    """
    wanted = str(mongodb_versions.parse(mongodb_versions.LATEST if version is None else version))
    path = None if path is None else _meaning_of(os.fspath(path))
    if EXISTING in flags and not (path and Path(path).is_dir()):
        raise OpenError(f"{path or 'a temporary database'} is not a data directory")
    if not sys.executable or getattr(sys, "frozen", False):
        raise OpenError("the server needs a Python interpreter, and sys.executable is not one")
    try:
        directory = Path(tempfile.mkdtemp(prefix="psdb-") if path is None else path).absolute()
        directory.mkdir(0o700, parents=True, exist_ok=True)
        lease = _acquire(directory, meanwhile, [wanted, *([TEMPORARY] if path is None else flags)])
    except OSError as error:
        where = "a temporary database" if path is None else path
        raise OpenError(f"cannot open {where}: {error.strerror or error}") from error
    if version is not None and lease.endpoint.mongodb_version != wanted:
        lease.release()
        raise OpenError(
            f"cannot open {directory} as MongoDB {wanted}: "
            f"other clients are using it as MongoDB {lease.endpoint.mongodb_version}"
        )
    return lease


def for_client(
    path: StrPath | None,
    version: str | None,
    read_only: bool,
    meanwhile: Callable[[], object] = lambda: None,
) -> Lease:
    """Return the lease of a client of `psdb.open`."""
    lease = acquire(path, meanwhile, version, (TOOL, EXISTING, READ_ONLY) if read_only else ())
    for warning in lease.endpoint.warnings:
        warnings.warn(warning, stacklevel=3)
    return lease


def _meaning_of(path: str) -> str | None:
    """Expand `~`, and return None for SQLite's `:memory:`, unless a directory has that name."""
    if not path:
        raise OpenError("the path is empty; omit it to open a temporary database")
    if os.path.lexists(path):
        return path
    if path.startswith(("mongodb://", "mongodb+srv://")):
        raise OpenError("the path is a connection string; pass it to pymongo.MongoClient instead")
    return None if path == ":memory:" else with_home_expanded(path)


def _acquire(directory: Path, meanwhile: Callable[[], object], words: list[str]) -> Lease:
    patience = _patience(directory, "starting")
    while True:
        lease = None
        if (place := _locked_place(directory)) is not None:
            lease = _connect(directory, place, words)
        else:
            try:
                lease = _start(directory, meanwhile, words)
            except OpenError:
                if _locked_place(directory) is None:  # otherwise a server with the other lock won
                    raise
        if lease is not None:
            return lease
        if patience.has_run_out():
            raise OpenError(
                f"cannot open {directory}: its server does not respond; "
                f"{(place or directory) / LOCK} contains the process id"
            )
        time.sleep(_POLL_SECONDS)


def is_served(directory: Path) -> bool:
    """Return whether a server for leases is starting, running or stopping on a directory."""
    return _locked_place(directory.absolute()) is not None


def _locked_place(directory: Path) -> Path | None:
    """Return where a server that is starting, running or stopping has its lock, if there is one."""
    # The runtime directory is first, because a server that has one always has its endpoint there.
    return next((one for one in reversed(_places(directory)) if is_locked(str(one / LOCK))), None)


def _connect(directory: Path, place: Path, words: list[str]) -> Lease | None:
    """Request a lease. Returns None if the server is still starting or already stopping."""
    endpoint = Endpoint.read(place)
    if endpoint is None:
        return None
    request = endpoint.tool_request if TOOL in words else endpoint.lease_request
    connection, expected = socket.socket(), endpoint.lease_reply.encode()
    reply = b""
    with suppress(OSError):
        connection.settimeout(_HANDSHAKE_SECONDS)
        connection.connect((HOST, endpoint.lease_port))
        connection.sendall(request.encode())
        with connection.makefile("rb") as replies:
            if (reply := replies.read(len(expected))) == expected:
                return Lease(connection, endpoint, directory, words)
            reply += replies.read() if reply.startswith(REFUSED) else b""
    connection.close()
    if reply.startswith(REFUSED):
        raise OpenError(f"cannot open {directory}: {os.fsdecode(reply.removeprefix(REFUSED))}")
    return None


def _start(directory: Path, meanwhile: Callable[[], object], words: list[str]) -> Lease | None:
    """Start a server and request a lease. Returns None if another process was faster."""
    arguments = [sys.executable, "-P", "-m", "psdb.embedded", str(directory), *words]
    place = runtime_directory.prepare(directory) if TOOL in words else directory
    arguments += [RUNTIME, str(place)] if TOOL in words else []
    child = start_detached(arguments, server_environment())
    assert child.stdin is not None
    assert child.stdout is not None
    _children[child.pid] = child
    threading.Thread(target=_reap, args=(child,), name="psdb-reaper", daemon=True).start()
    # The server treats its stdin as a first lease, so it stops if this process fails here.
    with child.stdin, child.stdout, _showing_progress(directory):
        meanwhile()
        lines = []
        for line in child.stdout:
            if line.endswith(READY):
                lease = _connect(directory, place, words)
                with suppress(OSError):
                    child.stdin.write(RELEASE)  # a forked process may keep the pipe open
                return lease
            if line.endswith(ALREADY_SERVED):
                return None
            lines.append(line.decode(errors="replace").strip())
    child.wait()
    reason = "\n".join(lines).removeprefix("psdb: ").removeprefix("Error: ")
    raise OpenError(f"cannot open {directory}: {reason or f'exit code {child.returncode}'}")


@contextmanager
def _showing_progress(directory: Path) -> Iterator[None]:
    """Show the progress of a starting server on the terminal, if there is one."""
    done = threading.Event()

    def show() -> None:
        patience = _patience(directory, "starting")
        while not done.wait(INTERVAL_SECONDS):
            patience.has_run_out()

    if is_terminal():
        threading.Thread(target=show, name="psdb-progress", daemon=True).start()
    try:
        yield
    finally:
        done.set()


def _reap(child: subprocess.Popen[bytes]) -> None:
    """Collect a server's exit status, because a client in another process may be its last."""
    child.wait()
    _children.pop(child.pid, None)
