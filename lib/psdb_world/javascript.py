"""A pool of worker processes that run user-supplied JavaScript.

A script that loops forever, exhausts memory or crashes the engine takes down only its worker, which
the server can also kill at any time. Workers start on first use and are reused. Each has one thread
in the server that blocks on it.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Awaitable, Callable
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from psdb_base import optional
from psdb_world.installation import worker_program
from psdb_world.platforms import system
from psdb_world.ports import ScriptSlot
from psdb_world.worker import Worker

SLOTS_MAX: Final = 8
"""The number of operations that can run scripts concurrently. Others wait."""
_PROGRAM: Final = str(Path(__file__).parent / "script_worker")
START_SECONDS: Final = 10.0
REPLY_BYTES_MAX: Final = 64 * 1024 * 1024


class ScriptError(OSError):
    """The worker process exited or was killed."""


class Slot:
    """A thread and its worker process, which starts on the first call."""

    def __init__(self, number: int) -> None:
        self._worker = Worker(f"script-{number}")
        self._process: subprocess.Popen[bytes] | None = None
        self._heap_bytes = 0

    def submit[T](self, work: Callable[[], T]) -> Awaitable[T]:
        return self._worker.submit(work)

    def call(self, session: int, text: str, timeout_seconds: float, heap_bytes: int) -> str:
        """Call the worker process and block for its reply; see `ports.ScriptSlot`."""
        process = self._process
        if process is None or process.poll() is not None or heap_bytes != self._heap_bytes:
            self.kill()
            with worker_program(_PROGRAM) as program:
                process = self._start(program, heap_bytes)
        assert process.stdin is not None
        assert process.stdout is not None
        data = text.encode("utf-8", "surrogatepass")
        head = len(data).to_bytes(4, "little") + session.to_bytes(8, "little")
        try:
            process.stdin.write(head + data)
            process.stdin.flush()
            if not system.is_pipe_readable(process.stdout.fileno(), timeout_seconds):
                self.kill()
                raise TimeoutError
            size = int.from_bytes(self._read(process, 4), "little")
            if size > REPLY_BYTES_MAX:
                self.kill()
                raise ScriptError("the script's result is too large")
            return self._read(process, size).decode("utf-8", "surrogatepass")
        except BrokenPipeError, ValueError:
            with suppress(OSError):  # the finalizer would flush the request again, and log that
                process.stdin.close()
            raise ScriptError("the script's process has ended") from None

    def kill(self) -> None:
        """Kill the worker process. May be called from any thread."""
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.wait()

    def stop(self, timeout_seconds: float) -> None:
        """Stop the process and the thread."""
        self.kill()
        self._worker.stop(timeout_seconds)

    def _start(self, program: str, heap_bytes: int) -> subprocess.Popen[bytes]:
        if notice := optional.absence("quickjs"):
            raise ScriptError(notice)
        # The worker is isolated from the environment, so it cannot find QuickJS in PYTHONPATH.
        engine = find_spec("quickjs")
        packages = Path(engine.origin).parents[1].absolute() if engine and engine.origin else ""
        self._process = process = subprocess.Popen(  # noqa: S603 -- our own program
            [sys.executable, "-I", program, str(heap_bytes), packages],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd="/",
            env=system.minimal_environment(),
            **system.DETACHED,
        )
        system.bind_to_this_process(process.pid)
        self._heap_bytes = heap_bytes
        assert process.stdout is not None
        assert process.stderr is not None
        with process.stderr as errors:
            is_readable = system.is_pipe_readable(process.stdout.fileno(), START_SECONDS)
            if is_readable and process.stdout.read(1) == b"+":
                return process
            self.kill()
            reason = errors.read().decode(errors="replace").strip().rpartition("\n")[2]
        raise ScriptError(f"the script's process did not start: {reason or 'no reply'}")

    @staticmethod
    def _read(process: subprocess.Popen[bytes], size: int) -> bytes:
        assert process.stdout is not None
        data = process.stdout.read(size)
        if len(data) < size:
            raise ScriptError("the script's process has ended")
        return data


class RealScripts:
    """The pool of script slots; implements `ports.ScriptHost`."""

    def __init__(self, slots: int = SLOTS_MAX) -> None:
        self._all: list[Slot] = []
        self._idle: list[Slot] = []
        self._waiting: list[asyncio.Future[None]] = []
        self._slots = slots
        self._sessions = 0

    def session(self) -> int:
        """Allocate a unique script session id."""
        self._sessions += 1
        return self._sessions

    async def acquire(self) -> ScriptSlot:
        """Acquire a slot, waiting in arrival order if all are busy."""
        while not self._idle:
            if len(self._all) < self._slots:
                return self._new_slot()
            waiter = asyncio.get_running_loop().create_future()
            self._waiting.append(waiter)
            try:
                await waiter
            except asyncio.CancelledError:
                if waiter in self._waiting:
                    self._waiting.remove(waiter)
                else:
                    self._wake()
                raise
        return self._idle.pop()

    def _new_slot(self) -> Slot:
        self._all.append(Slot(len(self._all)))
        return self._all[-1]

    def release(self, slot: ScriptSlot) -> None:
        assert isinstance(slot, Slot)
        self._idle.append(slot)
        self._wake()

    def here(self) -> ScriptSlot | None:
        """Return an idle slot for a call on the event loop thread; None if all are busy."""
        if not self._idle and len(self._all) < self._slots:
            self._idle.append(self._new_slot())
        return self._idle[-1] if self._idle else None

    def close(self, timeout_seconds: float = 1.0) -> None:
        """Stop all processes and threads."""
        for slot in self._all:
            slot.stop(timeout_seconds)
        self._all.clear()
        self._idle.clear()

    def _wake(self) -> None:
        while self._waiting and self._idle:
            waiter = self._waiting.pop(0)
            if not waiter.done():
                waiter.set_result(None)
                return
