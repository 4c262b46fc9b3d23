"""`--syslog`: the server's log is a pipe, from which a thread passes each line to syslog."""

from __future__ import annotations

import json
import os
import syslog
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final

_PRIORITIES: Final = {
    "F": syslog.LOG_CRIT,
    "E": syslog.LOG_ERR,
    "W": syslog.LOG_WARNING,
    "I": syslog.LOG_INFO,
}
_FLUSH_SECONDS: Final = 1.0


@contextmanager
def forwarding(program: str, facility: str) -> Iterator[str]:
    """Yield a path that serves as the log file."""
    syslog.openlog(program, syslog.LOG_PID, getattr(syslog, f"LOG_{facility.upper()}"))
    reader, writer = os.pipe()
    thread = threading.Thread(target=_forward, args=(os.fdopen(reader, "rb"),), daemon=True)
    thread.start()
    try:
        yield f"/dev/fd/{writer}"
    finally:
        os.write(writer, b"\n")  # the server has its own descriptor, so the pipe does not end
        thread.join(_FLUSH_SECONDS)
        os.close(writer)


def _forward(lines: Iterable[bytes]) -> None:
    for line in lines:
        if not (text := line.decode().strip()):
            return
        syslog.syslog(_PRIORITIES.get(json.loads(text)["s"], syslog.LOG_DEBUG), text)
