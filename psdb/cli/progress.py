"""How far long work is: a bar where a person looks on, a line now and then where none does."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable, Iterator
from types import TracebackType
from typing import Final, Self, TextIO, TypeVar

T = TypeVar("T")

DRAWN_SECONDS: Final = 0.2
SAID_SECONDS: Final = 10.0
_QUIET_SECONDS: Final = 0.5
"""Short work needs no bar."""
_WIDTH: Final = 30
_CLEAR_LINE: Final = "\r\x1b[K"
_UNITS: Final = ((10**9, "GB"), (10**6, "MB"), (10**3, "kB"), (1, "bytes"))


class Progress:
    """Tells on stderr how far work is.

    Args:
        what: What is done, for example `psdb import`.
        total: How much there is; 0 where nobody knows.
        unit: What is counted; bytes are shown as people read them.
        quiet: Say nothing.
        out: Where to write.

    """

    def __init__(
        self,
        what: str,
        total: int,
        unit: str = "bytes",
        *,
        quiet: bool = False,
        out: TextIO | None = None,
    ) -> None:
        self._what, self._total, self._unit = what, total, unit
        self._out = sys.stderr if out is None else out
        self._done = 0
        self._is_watched = self._out.isatty()
        self._every = DRAWN_SECONDS if self._is_watched else SAID_SECONDS
        self._began = time.monotonic()
        first = _QUIET_SECONDS if self._is_watched else SAID_SECONDS
        self._next = float("inf") if quiet else self._began + first
        self._drawn = False

    def add(self, count: int) -> None:
        """Count what was done meanwhile."""
        self.reach(self._done + count)

    def reach(self, done: int) -> None:
        """Say how much is done in all."""
        self._done = done
        now = time.monotonic()
        if now >= self._next:
            self._next = now + self._every
            self._tell(now - self._began)

    def reach_of(self, done: int, total: int) -> None:
        """Say how much is done of work whose size is learned on the way."""
        self._total = total
        if done < total:
            self.reach(done)
        else:
            self._clear()

    def over(self, rows: Iterable[T]) -> Iterator[T]:
        """Give rows on and count them."""
        for row in rows:
            yield row
            self.add(1)

    def _tell(self, seconds: float) -> None:
        text = self._amount(self._done)
        if self._total:
            part = min(1.0, self._done / self._total)
            text = f"{part:4.0%}  {text} of {self._amount(self._total)}"
            if part:
                text += f", {_duration(seconds / part - seconds)} left"
            if self._is_watched:
                full = round(part * _WIDTH)
                text = f"{'█' * full}{'░' * (_WIDTH - full)} {text}"
        if self._is_watched:
            self._out.write(f"{_CLEAR_LINE}{text}")
            self._drawn = True
        else:
            self._out.write(f"{self._what}: {text.strip()}\n")
        self._out.flush()

    def _amount(self, count: int) -> str:
        if self._unit != "bytes":
            return f"{count} {self._unit}"
        size, name = next(((size, name) for size, name in _UNITS if count >= size), _UNITS[-1])
        return f"{count / size:.1f} {name}" if size > 1 else f"{count} {name}"

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._clear()

    def _clear(self) -> None:
        if self._drawn:
            self._drawn = False
            self._out.write(_CLEAR_LINE)
            self._out.flush()


def _duration(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
