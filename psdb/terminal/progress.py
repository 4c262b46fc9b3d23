"""Progress reporting: a tqdm bar on a terminal, otherwise a periodic log line."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Iterator
from typing import Final, Self, TextIO

from psdb_base import libraries

REDRAW_SECONDS: Final = 0.2
_LOG_SECONDS: Final = 10.0
_DELAY_SECONDS: Final = 0.5
"""Work that finishes within this time shows no bar."""
CLEAR_LINE: Final = "\r\x1b[K"


def is_terminal() -> bool:
    return sys.stderr is not None and sys.stderr.isatty()


class Progress:
    """Reports progress to `out`, by default stderr. A `total` of 0 means that it is unknown.

    Only tqdm's formatting is used. Its bar objects start a thread and create a process-wide lock,
    which a server that is recovering its data should not keep for the rest of its life.
    """

    def __init__(
        self,
        label: str,
        total: int,
        unit: str = "bytes",
        *,
        quiet: bool = False,
        out: TextIO | None = None,
    ) -> None:
        self._label, self._total, self._unit = label, total, unit
        self._out = sys.stderr if out is None else out
        self._done = 0
        self._is_terminal = self._out.isatty()
        self._interval = REDRAW_SECONDS if self._is_terminal else _LOG_SECONDS
        self._started = time.monotonic()
        delay = _DELAY_SECONDS if self._is_terminal else _LOG_SECONDS
        self._next_report = float("inf") if quiet else self._started + delay
        self._drawn = False

    def add(self, count: int) -> None:
        self.reach(self._done + count)

    def reach(self, done: int) -> None:
        """Set the amount completed so far."""
        self._done = done
        now = time.monotonic()
        if now >= self._next_report:
            self._next_report = now + self._interval
            self._report(now - self._started)

    def update(self, done: int, total: int) -> None:
        """Set both amounts, for work whose total changes. The bar is erased on completion."""
        self._total = total
        if done < total:
            self.reach(done)
        else:
            self._clear()

    def over[T](self, rows: Iterable[T]) -> Iterator[T]:
        """Yield the rows, counting each."""
        for row in rows:
            yield row
            self.add(1)

    def _report(self, seconds: float) -> None:
        layout = "{n_fmt}{unit}"
        if self._done <= self._total != 0:
            bar = "|{bar:30}| " if self._is_terminal else ""
            layout = bar + "{percentage:.0f}%  {n_fmt}{unit} of {total_fmt}{unit}, {remaining} left"
        in_bytes = self._unit == "bytes"
        text = libraries.tqdm.tqdm.format_meter(
            self._done,
            self._total,
            seconds,
            unit="B" if in_bytes else f" {self._unit}",
            unit_scale=in_bytes,
            bar_format=layout,
        )
        self._out.write(f"{CLEAR_LINE}{text}" if self._is_terminal else f"{self._label}: {text}\n")
        self._out.flush()
        self._drawn = self._is_terminal

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self._clear()

    def _clear(self) -> None:
        if self._drawn:
            self._drawn = False
            self._out.write(CLEAR_LINE)
            self._out.flush()
