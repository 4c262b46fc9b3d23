"""The terminal progress bar shown while servers load their data at startup."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import orjson

from psdb.launch import activity
from psdb.terminal.progress import REDRAW_SECONDS, Progress, is_terminal

_LOADING: Final = 7100006
"""The id of the log message that reports loading progress."""
_TAIL_BYTES: Final = 4096


def of_this_process() -> Callable[[int, int], None] | None:
    """Return the storage engine's progress callback, or None if stderr is not a terminal."""
    return Progress("psdb", 0, "documents").update if is_terminal() else None


async def of_children(logs: list[Path]) -> None:
    """Show the combined progress of child processes, read from their logs, until canceled."""
    if not is_terminal():
        return
    counts: dict[Path, tuple[int, int]] = {}
    with Progress("psdb", 0, "documents") as bar:
        while True:
            await asyncio.sleep(REDRAW_SECONDS)
            for log in logs:
                _, total = counts.get(log, (0, 0))
                counts[log] = _loading(log) or (total, total)
            bar.update(*map(sum, zip(*counts.values(), strict=True)))


def _loading(log: Path) -> tuple[int, int] | None:
    """Return the loaded and total document counts if the log's last line reports them."""
    with suppress(OSError, LookupError, TypeError, ValueError), log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - _TAIL_BYTES))
        lines = map(orjson.loads, reversed(file.read().splitlines()))
        line: Any = next((line for line in lines if line["id"] != activity.LINE_ID), {"id": 0})
        if line["id"] == _LOADING:
            return line["attr"]["documents"], line["attr"]["of"]
    return None
