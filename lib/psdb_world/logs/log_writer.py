"""The log backend of a process: the structlog pipeline and a non-blocking writer thread.

A stalled reader or a hung disk never blocks the server. Lines are buffered up to a limit and then
dropped, and once the buffer has drained a warning reports how many were lost. `getLog` has the
latest lines regardless.
"""

from __future__ import annotations

import os
import select
import shutil
import stat
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from psdb_world.files import ownership
from psdb_world.log import Logger, make_logger
from psdb_world.logs.log_format import FieldBuilder, RecentLines, TextRenderer, as_json
from psdb_world.platforms import system
from psdb_world.ports import Clock

VERBOSITY_MAX: Final = 5
WAITING_BYTES_MAX: Final = 4 * 2**20
"""The buffer limit. Once it is exceeded, lines are dropped until the buffer is empty."""
_FLUSH_SECONDS: Final = 1.0
_PAUSE_SECONDS: Final = 0.005
"""Lines are batched over this interval: waking the thread costs the loop more than formatting."""
_STREAMS: Final = {"/dev/stdout": 1, "/dev/stderr": 2, "/proc/self/fd/1": 1, "/proc/self/fd/2": 2}
_FILE_MODE: Final = 0o600


class Output:
    """Writes lines to a file descriptor from a dedicated thread.

    Args:
        descriptor: Open for writing.
        path: The file's path, for `rotate`; "" if the output is not a file.

    Attributes:
        on_lost: Called with the number of dropped lines once writing works again.
    """

    renames = True
    """Whether `rotate` renames the file. With `--logRotate reopen`, another program does."""

    def __init__(self, descriptor: int, path: str = "") -> None:
        self.on_lost: Callable[[int], None] = _ignore
        self._descriptor = descriptor
        self._path = path
        self._lock = threading.Lock()
        self._changed = threading.Condition(self._lock)
        self._thread: threading.Thread | None = None
        self._is_idle = True
        self._lines: list[bytes] = []
        self._waiting_bytes = 0
        self._is_full = False
        self._lost = 0
        self._is_torn = False

    @classmethod
    def to_file(cls, path: str) -> Output:
        """Open a file for appending, creating it with mode 0600. Raises OSError on failure."""
        if path in _STREAMS:  # opening it again fails for a socket, or for another user's pipe
            return cls(os.dup(_STREAMS[path]))
        descriptor = _open(path)
        # A rotation must not rename a device, such as /dev/null.
        return cls(descriptor, path if stat.S_ISREG(os.fstat(descriptor).st_mode) else "")

    def write(self, line: str) -> None:
        """Queue a line, or drop it if the buffer is full."""
        data = f"{line}\n".encode()
        with self._lock:
            if self._is_full or self._waiting_bytes + len(data) > WAITING_BYTES_MAX:
                self._is_full = True
                self._lost += 1
                return
            self._lines.append(data)
            self._waiting_bytes += len(data)
            if self._is_idle:
                self._is_idle = False
                if self._thread is None:
                    self._thread = threading.Thread(target=self._run, name="log", daemon=True)
                    self._thread.start()
                else:
                    self._changed.notify_all()

    def flush(self) -> None:
        """Wait briefly for the queued lines to be written, before the process exits."""
        with self._lock:
            self._changed.wait_for(lambda: self._is_idle, _FLUSH_SECONDS)

    def rotate(self, when: str) -> None:
        """Rename the file with a timestamp suffix and start a new one. Does nothing for a pipe."""
        if not self._path:
            return
        if self.renames:
            with suppress(FileNotFoundError):  # another program has moved it
                self._rename(f"{self._path}.{when}")
        self._reopen()

    def move(self, path: str) -> None:
        """Continue in another file, which first receives the lines so far. Raises OSError."""
        self.flush()
        shutil.copyfile(self._path, path)
        self._path = path
        self._reopen()

    def _reopen(self) -> None:
        descriptor = _open(self._path)
        os.dup2(descriptor, self._descriptor, inheritable=False)
        os.close(descriptor)

    def _rename(self, target: str) -> None:
        number = 1
        while os.path.exists(target if number == 1 else f"{target}-{number}"):  # noqa: PTH110
            number += 1  # it was already rotated within this second
        os.replace(self._path, target if number == 1 else f"{target}-{number}")  # noqa: PTH105

    # -- writer thread ------------------------------------------------------------------------

    def _run(self) -> None:
        while True:
            with self._lock:
                while not self._lines:
                    self._is_idle = True
                    self._changed.notify_all()
                    self._changed.wait()
                lines, self._lines = self._lines, []
            data = b"".join(lines)
            failed = self._put(data)
            lost = 0
            with self._lock:
                self._waiting_bytes -= len(data)
                self._lost += failed
                if not self._lines:
                    self._is_full = False
                    if not failed:
                        lost, self._lost = self._lost, 0
            if lost:
                self.on_lost(lost)
            time.sleep(_PAUSE_SECONDS)

    def _put(self, data: bytes) -> int:
        """Write lines; return how many were lost to an error such as a full disk or closed pipe."""
        rest = b"\n" + data if self._is_torn else data
        while rest:
            try:
                written = os.write(self._descriptor, rest)
            except BlockingIOError:  # another process made the shared pipe non-blocking
                poller = select.poll()
                poller.register(self._descriptor, select.POLLOUT)
                poller.poll()
            except OSError:
                return min(rest.count(b"\n"), data.count(b"\n"))
            else:
                self._is_torn = not rest.endswith(b"\n", 0, written)
                rest = rest[written:]
        return 0


def _open(path: str) -> int:
    descriptor = system.open_file(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, _FILE_MODE)
    ownership.hand_over(os.path.abspath(path))  # noqa: PTH100
    return descriptor


def _ignore(_lines: int) -> None:
    return None


class RealLog:
    """The backend of a process's loggers; implements `psdb_world.log.Log`.

    Args:
        clock: The source of timestamps.
        output: The destination. With None, lines are only kept in memory.
        service: The `svc` field: `S` for a shard, `R` for a router, otherwise `-`.
        readable: Write human-readable text instead of JSON.
        colors: Use terminal colors in that text.

    Attributes:
        logger: The root logger of the process.
    """

    def __init__(
        self,
        clock: Clock,
        output: Output | None = None,
        *,
        service: str = "-",
        readable: bool = False,
        colors: bool = False,
    ) -> None:
        self._output = output
        self._verbosity: dict[str, int] = {}
        self._fields = FieldBuilder(clock)
        self._recent = RecentLines()
        renderer = TextRenderer(colors=colors) if readable else as_json
        self.logger: Logger = make_logger(
            self, (self._fields, self._recent, renderer), service=service
        )
        if output is not None:
            output.on_lost = self._report_lost

    def msg(self, line: str) -> None:
        if self._output is not None:
            self._output.write(line)

    def _report_lost(self, lines: int) -> None:
        self.logger.bind(component="CONTROL").warning(
            7100009, "Log lines were dropped because they could not be written", lines=lines
        )

    # -- verbosity ----------------------------------------------------------------------------

    def is_enabled(self, component: str, level: int) -> bool:
        """Return whether a component logs debug lines of this level."""
        verbosity = self._verbosity.get(component)
        if verbosity is None:
            verbosity = self._verbosity.get("", 0)
        return level <= verbosity

    def set_verbosity(self, component: str, level: int) -> None:
        """Set a component's debug level (0 to 5). Component "" sets the default.

        Level -1 makes a component use the default again.
        """
        if level < 0:
            self._verbosity.pop(component, None)
        else:
            self._verbosity[component] = min(level, VERBOSITY_MAX)

    # -- getLog and files ---------------------------------------------------------------------

    def recent(self) -> list[str]:
        """Return the last lines as JSON, oldest first."""
        return list(self._recent.recent)

    def warnings(self) -> list[str]:
        """Return the last warnings as JSON, oldest first."""
        return list(self._recent.warnings)

    def rotate(self) -> None:
        """Start a new log file (SIGUSR1, `logRotate`). Does nothing if the log is not a file."""
        if self._output is not None:
            self._output.rotate(self._fields.now()[:19].replace(":", "-"))

    def flush(self) -> None:
        """Wait briefly for the queued lines to be written, before the process exits."""
        if self._output is not None:
            self._output.flush()
