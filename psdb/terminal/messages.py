"""Status and error lines for the terminal."""

from __future__ import annotations

import re
import sys
from typing import Final

_DRIVER_DETAILS: Final = re.compile(r", Timeout:| \(configured|, full error:")


def print_line(text: str) -> None:
    """Write a line to stdout immediately, even if stdout is a pipe."""
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def print_error(text: str, program: str = "psdb") -> None:
    """Write an error or a warning to stderr, prefixed with the program's name."""
    sys.stderr.write(f"{program}: {text}\n")
    sys.stderr.flush()


def error_summary(error: BaseException) -> str:
    """Return a PyMongo error message without the appended topology, timeouts and raw reply."""
    return _DRIVER_DETAILS.split(str(error), maxsplit=1)[0]


def format_duration(seconds: float) -> str:
    """Format a duration in whole seconds, minutes or hours."""
    if seconds < 120:
        return f"{int(seconds)} s"
    if seconds < 7200:
        return f"{int(seconds // 60)} min"
    return f"{int(seconds // 3600)} h"
