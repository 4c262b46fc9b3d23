"""The bar that a person sees while servers read a large folder."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import orjson

from psdb.cli.progress import DRAWN_SECONDS, Progress

_LOADING: Final = 7100006
"""The id of the log's line that says how far a start is."""
_TAIL_BYTES: Final = 4096


def _is_watched() -> bool:
    return sys.stderr is not None and sys.stderr.isatty()


def of_this_process() -> Callable[[int, int], None] | None:
    """Return what a store tells how far it is; None where nobody looks on."""
    return Progress("psdb", 0, "documents").reach_of if _is_watched() else None


async def of_children(logs: list[Path]) -> None:
    """Show how far other processes are, by their logs, until this is cancelled."""
    if not _is_watched():
        return
    known: dict[Path, tuple[int, int]] = {}
    with Progress("psdb", 0, "documents") as bar:
        while True:
            await asyncio.sleep(DRAWN_SECONDS)
            for log in logs:
                _, total = known.get(log, (0, 0))
                known[log] = _loading(log) or (total, total)
            bar.reach_of(*map(sum, zip(*known.values(), strict=True)))


def _loading(log: Path) -> tuple[int, int] | None:
    """Return how far a server is, if that is the last thing that it has said."""
    with suppress(OSError, LookupError, TypeError, ValueError), log.open("rb") as file:
        file.seek(max(0, log.stat().st_size - _TAIL_BYTES))
        line = orjson.loads(file.read().splitlines()[-1])
        if line["id"] == _LOADING:
            return line["attr"]["documents"], line["attr"]["of"]
    return None
