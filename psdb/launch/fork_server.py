"""The fork server: a process that imports the server code once and forks each server from it.

Starting eleven interpreters that each import everything takes seconds and hundreds of megabytes. A
fork takes milliseconds and shares the loaded code. The fork server is created before any event
loop, has one thread, and only forks and reaps children. The modules of a role are imported when the
first server of that role starts.

The protocol is JSON lines on a socket pair. A request is `{name, arguments, log}`, and the events
are `{name, pid}` (started) and `{name, code}` (exited). The fork server exits when the socket
closes. Each server's stdin is a pipe whose other end the supervisor holds, so servers stop when the
supervisor dies. Test servers are killed instead and their directory is removed, because no other
process is left to clean up.

macOS aborts a forked process that uses system frameworks (as name resolution does) before it calls
exec. On macOS each child therefore executes a new interpreter.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import json
import os
import selectors
import shutil
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any, Final, NoReturn, Protocol

from psdb.launch.imports import importing_server
from psdb.launch.options.server_options import parser_of
from psdb.terminal.passwords import without_passwords
from psdb_base import libraries, optional
from psdb_world import collector

type Main = Callable[[list[str]], int]
"""An entry point that takes arguments and returns an exit code."""

EXECS = sys.platform == "darwin"
"""Whether each child executes a new interpreter after the fork."""
_LINE_BYTES: Final = 65536
_MODULES: Final = {
    "configsvr": ("psdb_configsvr.commands.table", "psdb_configsvr.server"),
    "router": ("psdb_router.commands.table", "psdb_server.peers.replica_set"),
    "shardsvr": (
        "psdb_shardsvr.commands.table",
        "psdb_shardsvr.fast_path.commands",
        "psdb_shardsvr.member",
        "psdb_shardsvr.replication.service",
    ),
}


def execute(command: Sequence[str]) -> NoReturn:
    """Replace this process with a new interpreter that runs a module with its arguments."""
    os.execv(sys.executable, [sys.executable, "-P", "-m", *command])  # noqa: S606


def release_streams(*descriptors: int) -> None:
    """Redirect standard streams to the null device."""
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in descriptors:
        os.dup2(null, descriptor)
    os.close(null)


class Child:
    """A server process started by the fork server."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.returncode: int | None = None
        self._ended = asyncio.Event()

    async def wait(self) -> int:
        """Wait for the process to exit. Return its exit code, or the negated signal number."""
        await self._ended.wait()
        assert self.returncode is not None
        return self.returncode

    def kill(self) -> None:
        self._send(signal.SIGKILL)

    def terminate(self) -> None:
        """Request a clean shutdown."""
        self._send(signal.SIGTERM)

    def rotate_log(self) -> None:
        self._send(signal.SIGUSR1)

    def pause(self) -> None:
        self._send(signal.SIGSTOP)

    def resume(self) -> None:
        self._send(signal.SIGCONT)

    def _send(self, number: signal.Signals) -> None:
        if self.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def ended(self, code: int) -> None:
        """Record the exit code and wake the waiters."""
        self.returncode = code
        self._ended.set()


class Launcher(Protocol):
    """Starts server processes. `ForkServer` documents the methods."""

    async def connect(self) -> None: ...
    async def listen(self) -> None: ...
    async def spawn(self, name: str, arguments: list[str], log: Path, /) -> Child: ...
    def close(self) -> None: ...


class ForkServer:
    """The supervisor's handle of the fork server. Create it before starting an event loop.

    Args:
        roles: The server roles whose modules are imported immediately.
        main: The entry point of each server.
        scratch: A temporary directory. If given, the fork server kills all servers and removes the
            directory when it exits.
        detached: Whether to release the standard streams, on which a caller of `--fork` waits.
    """

    def __init__(
        self, roles: list[str], main: Main, scratch: Path | None = None, *, detached: bool = False
    ) -> None:
        self._sock, inner = socket.socketpair()
        lifeline, self._lifeline = os.pipe()
        self.pid = os.fork()
        if not self.pid:
            self._sock.close()
            os.close(self._lifeline)
            if detached:
                release_streams(0, 1, 2)
            ForkLoop(inner, lifeline, main, scratch).run(roles)
        inner.close()
        os.close(lifeline)
        self._children: dict[str, Child] = {}
        self._starting: dict[str, asyncio.Future[Child]] = {}
        self._reader: asyncio.StreamReader
        self._writer: asyncio.StreamWriter

    async def connect(self) -> None:
        """Attach the socket to the running event loop. Must be called first."""
        self._reader, self._writer = await asyncio.open_connection(sock=self._sock)

    async def listen(self) -> None:
        """Process start and exit events until the fork server exits."""
        while line := await self._reader.readline():
            event: dict[str, Any] = json.loads(line)
            name = event["name"]
            if "pid" in event:
                self._children[name] = child = Child(event["pid"])
                self._starting.pop(name).set_result(child)
            else:
                self._children.pop(name).ended(event["code"])

    async def spawn(self, name: str, arguments: list[str], log: Path) -> Child:
        """Start `psdb` with the given arguments, appending its stderr to `log`."""
        started: asyncio.Future[Child] = asyncio.get_running_loop().create_future()
        self._starting[name] = started
        request = {"name": name, "arguments": arguments, "log": str(log)}
        self._writer.write(json.dumps(request).encode() + b"\n")
        return await started

    def close(self) -> None:
        """Stop the fork server."""
        self._writer.close()

    def discard(self) -> None:
        """End a fork server that has not been connected."""
        os.kill(self.pid, signal.SIGKILL)
        os.waitpid(self.pid, 0)
        self._sock.close()
        os.close(self._lifeline)


class ForkLoop:
    """The main loop of the fork server process."""

    def __init__(
        self, sock: socket.socket, lifeline: int, main: Main, scratch: Path | None
    ) -> None:
        self._sock = sock
        self._scratch = scratch
        self._main = main
        self._lifeline = lifeline
        self._names: dict[int, str] = {}
        self._wake, self._woken = os.pipe()
        os.set_blocking(self._woken, False)

    def run(self, roles: list[str]) -> NoReturn:
        """Serve requests until the supervisor closes the socket."""
        os.setsid()  # Ctrl-C must reach only the supervisor
        # A server inherits the disposition of SIGUSR1, until it has a log to rotate.
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGUSR1):
            signal.signal(number, signal.SIG_IGN)
        _preload(roles)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._woken)
        selector = selectors.DefaultSelector()
        selector.register(self._sock, selectors.EVENT_READ)
        selector.register(self._wake, selectors.EVENT_READ)
        rest = b""
        while True:
            for key, _ in selector.select():
                if key.fileobj is self._sock:
                    data = self._sock.recv(_LINE_BYTES)
                    if not data:
                        self._exit_server()
                    *lines, rest = (rest + data).split(b"\n")
                    for line in lines:
                        self._fork(json.loads(line))
                else:
                    os.read(self._wake, _LINE_BYTES)
                    self._reap()

    def _exit_server(self) -> NoReturn:
        """Exit, after killing the servers of a test run and removing their data."""
        if self._scratch is not None:
            for pid in self._names:
                os.kill(pid, signal.SIGKILL)
            for pid in self._names:
                os.waitpid(pid, 0)
            shutil.rmtree(self._scratch, ignore_errors=True)
        os._exit(0)

    def _send_event(self, event: dict[str, Any]) -> None:
        with contextlib.suppress(OSError):
            self._sock.sendall(json.dumps(event).encode() + b"\n")

    def _reap(self) -> None:
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if not pid:
                return
            code = os.waitstatus_to_exitcode(status)
            self._send_event({"name": self._names.pop(pid), "code": code})

    def _fork(self, request: dict[str, Any]) -> None:
        _preload(request["arguments"][:1])
        pid = os.fork()
        if pid:
            self._names[pid] = request["name"]
            self._send_event({"name": request["name"], "pid": pid})
            return
        code = 1
        try:
            self.set_up_child(request)
            if EXECS:
                execute(["psdb", *request["arguments"]])
            code = self._main(request["arguments"])
        except SystemExit as stop:
            code = stop.code if isinstance(stop.code, int) else 1
        except BaseException:  # noqa: BLE001 -- a child must not return to the main loop
            traceback.print_exc()
        finally:
            with contextlib.suppress(OSError, ValueError):
                sys.stderr.flush()
            os._exit(code)

    def set_up_child(self, request: dict[str, Any]) -> None:
        """Give a new child its own session, signal handlers, standard streams and title."""
        os.setsid()
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGCHLD, signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_DFL)
        self._sock.close()
        os.close(self._wake)
        os.close(self._woken)
        os.dup2(self._lifeline, 0)
        os.close(self._lifeline)
        release_streams(1)
        log = os.open(request["log"], os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        os.dup2(log, 2)
        os.close(log)
        if EXECS or optional.absence("setproctitle"):
            return
        libraries.setproctitle.setproctitle(
            " ".join(["psdb", *without_passwords(request["arguments"])])
        )


def _preload(roles: list[str]) -> None:
    """Import the modules of these roles and exclude them from garbage collection."""
    if EXECS:
        return
    wanted = [
        "psdb.launch.options.config_file",
        "psdb.launch.options.parsing",
        "psdb.launch.serve",
        "setproctitle",
        "uvloop",
    ]
    for role in roles:
        wanted += _MODULES.get(role, ())
    if all(name in sys.modules for name in wanted):
        return
    with importing_server(keeps_code=True):
        for name in wanted:
            with contextlib.suppress(ImportError):  # reported where the module is used
                _load_commands(importlib.import_module(name))
    for role in _MODULES:
        parser_of(role)
    collector.gc_freeze()


def _load_commands(module: ModuleType) -> None:
    """Load a module's command tables completely, so that all servers share the commands' code."""
    from psdb_server.dispatch.command_table import CommandTable

    for value in vars(module).values():
        if isinstance(value, CommandTable):
            value.load()
