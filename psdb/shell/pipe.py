"""Input from a pipe or a redirected file.

A script must be checked whole, so that a syntax error does not leave it half done. A program that
waits for each answer, however, never closes its pipe. The shell therefore reads until the input
ends, or pauses after a complete statement and its newline, and takes all of that as one program.
A file never pauses.
"""

from __future__ import annotations

import os
import select
import sys
import time
from collections.abc import Callable, Iterator
from typing import Final

from psdb.shell.script import Decoder, Program, UnfinishedError, translate

if sys.platform == "win32":
    import _winapi

_NAME: Final = "stdin"
_PAUSE_SECONDS: Final = 0.05
_READ_BYTES: Final = 1024 * 1024


def read_programs(run_timers: Callable[[], float | None]) -> Iterator[Program]:
    """Yield the programs of the standard input. Raises ScriptError at the first invalid one."""
    decoder, text, line, is_open = Decoder(_NAME), "", 1, True
    while is_open:
        while (seconds := run_timers()) is not None and _pauses(min(seconds, _PAUSE_SECONDS)):
            pass
        data, is_open = _read_until_pause()
        text += decoder.decode(data, is_final=not is_open)
        if is_open and not text.rstrip(" \t").endswith("\n"):
            continue
        try:
            program = translate(_NAME, text, line, may_continue=is_open, is_part=is_open)
        except UnfinishedError:
            if is_open:
                continue
            raise
        yield program
        text, line = "", line + text.count("\n")


def _read_until_pause() -> tuple[bytes, bool]:
    """Wait for input, and return all that has arrived and whether more can follow."""
    chunks = []
    while chunk := os.read(sys.stdin.fileno(), _READ_BYTES):
        chunks.append(chunk)
        if _pauses(_PAUSE_SECONDS):
            break
    return b"".join(chunks), bool(chunk)


def has_input() -> bool:
    """Return whether text has arrived. It is consumed, because the script is then refused."""
    return not _pauses(0) and bool(os.read(sys.stdin.fileno(), 1))


def _pauses(seconds: float) -> bool:
    if sys.platform == "win32":  # `select` accepts only sockets there
        handle = _winapi.GetStdHandle(_winapi.STD_INPUT_HANDLE)
        try:
            time.sleep(0 if _winapi.PeekNamedPipe(handle)[0] else seconds)
            return not _winapi.PeekNamedPipe(handle)[0]
        except OSError:  # a file, or a closed pipe
            return False
    return not select.select([sys.stdin], [], [], seconds)[0]
