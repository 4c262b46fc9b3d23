"""Progress of a server's startup and shutdown, whose duration grows with its data.

While the server works, it logs a line every second. A program that waits for the server watches its
log, and counts its time limit from the last such line.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from psdb.terminal.progress import CLEAR_LINE, is_terminal

if TYPE_CHECKING:
    from psdb_world.log import Logger

LINE_ID: Final = 7100013
INTERVAL_SECONDS: Final = 1.0
_MARK: Final = b'"id":%d' % LINE_ID
_BUSY_SHARE: Final = 0.02
"""The share of a core above which a process is working. An idle server uses a tenth of this."""
_NOTICE_SECONDS: Final = 5.0


@contextmanager
def reporting(
    log: Logger, phase: str, disk_jobs: Callable[[], int], *, to_terminal: bool = False
) -> Iterator[None]:
    """Log that the server is still in a phase, as long as it uses the CPU or the disk.

    A thread does that, because parts of a startup do not return to the event loop.

    Args:
        phase: "starting" or "stopping".
        disk_jobs: Returns a count that grows with the disk operations.
        to_terminal: Also report on stderr, if that is a terminal.
    """
    done, notices = threading.Event(), _Notices(phase)

    def report() -> None:
        cpu_seconds, jobs = time.process_time(), disk_jobs()
        while not done.wait(INTERVAL_SECONDS):
            used = time.process_time() - cpu_seconds
            if used > _BUSY_SHARE * INTERVAL_SECONDS or disk_jobs() != jobs:
                log.info(LINE_ID, f"The server is still {phase}", seconds=notices.seconds)
                if to_terminal and is_terminal():
                    notices.show("the server")
            cpu_seconds, jobs = time.process_time(), disk_jobs()

    thread = threading.Thread(target=report, name="activity", daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


class _Notices:
    """Occasional lines on stderr for a person who is waiting."""

    def __init__(self, phase: str) -> None:
        self._phase = phase
        self._started = self._shown = time.monotonic()

    @property
    def seconds(self) -> int:
        return round(time.monotonic() - self._started)

    def show(self, subject: str) -> None:
        if sys.stderr is not None and time.monotonic() - self._shown >= _NOTICE_SECONDS:
            self._shown = time.monotonic()
            line = f"psdb: {subject} is still {self._phase} ({self.seconds} s)\n"
            with suppress(OSError, ValueError):  # stderr is closed
                sys.stderr.write(CLEAR_LINE * is_terminal() + line)


class Patience:
    """A time limit that starts again whenever a server's log reports progress.

    Args:
        logs: The servers' log files, which need not exist yet.
        phase: "starting" or "stopping", to report the progress on stderr; "" for silence.
    """

    def __init__(self, logs: Iterable[Path], seconds: float, phase: str = "") -> None:
        self._offsets = {log: _size(log) for log in logs}
        self._seconds = seconds
        self._notices = _Notices(phase) if phase else None
        self._deadline = time.monotonic() + seconds

    def renew(self) -> None:
        self._deadline = time.monotonic() + self._seconds

    def has_run_out(self) -> bool:
        """Read the new lines of the logs, and return whether the time limit has passed."""
        for log in self._offsets:
            if self._has_progress(log):
                self.renew()
                if self._notices is not None:
                    self._notices.show(log.stem)
        return time.monotonic() > self._deadline

    def _has_progress(self, log: Path) -> bool:
        size, offset = _size(log), self._offsets[log]
        if size == offset:
            return False
        self._offsets[log] = size
        with suppress(OSError), log.open("rb") as file:
            file.seek(offset if offset < size else 0)  # a shorter log is a new one
            return _MARK in file.read()
        return False


def _size(log: Path) -> int:
    try:
        return log.stat().st_size
    except OSError:
        return 0
