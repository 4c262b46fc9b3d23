"""Compare two work trees in turns: is one slower than the other, and how sure is that.

Both servers run at the same time and are measured in alternating rounds, so that a noisy machine
is noisy for both. A round's figure is the mean of its calls. There are two: the time that the
client waits, and the processor time that the server takes for it, which other programs on the
machine disturb much less.

Each ratio is new/old of the medians over all rounds. Its interval comes from a bootstrap: the
rounds are drawn again and again, with repetitions, always both sides of a round together. It holds
with 99 %, so that five operations give a false alarm in one of twenty runs at most. An interval
that has 1 in it shows no difference; one that is too wide to tell needs more `--rounds`, or a
machine with less to do. It speaks of the two processes that were measured. Others of the same code
may differ by a little, so repeat a run before you believe in one or two per cent.

Where the system lets processes be pinned, the client has a core of its own.
"""

from __future__ import annotations

import os
import random
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from sides import Side, timed

from support.servers import Server

OPERATIONS = {"ping": 200, "find_one": 200, "insert_one": 100, "update_one": 100, "insert_many": 2}
"""Calls in a round."""
ROUNDS = 60
DRAWS = 4000
LEVEL = 0.99
SEED = 1


class Ratio(NamedTuple):
    """New/old, and the interval in which it lies."""

    value: float
    low: float
    high: float

    @property
    def verdict(self) -> str:
        """What the interval says."""
        if self.low > 1:
            return "slower"
        return "faster" if self.high < 1 else "no difference shown"

    def __str__(self) -> str:
        return f"{self.value:.3f} ({self.low:.3f} to {self.high:.3f}) {self.verdict}"


def ratio_of(old: list[float], new: list[float]) -> Ratio:
    """Compare the medians of rounds that were measured in pairs."""
    rng = random.Random(SEED)
    pairs = list(zip(old, new, strict=True))

    def ratio(drawn: list[tuple[float, float]]) -> float:
        ours, theirs = zip(*drawn, strict=True)
        return statistics.median(theirs) / statistics.median(ours)

    drawn = sorted(ratio(rng.choices(pairs, k=len(pairs))) for _ in range(DRAWS))
    outside = int(DRAWS * (1 - LEVEL) / 2)
    return Ratio(ratio(pairs), drawn[outside], drawn[-1 - outside])


def processor_seconds(pid: int) -> float:
    """Return the processor time that a process has taken; 0 where the system does not tell."""
    try:  # Linux: the id of another process's clock, as clock_getcpuclockid makes it
        return time.clock_gettime(~pid << 3 | 2)
    except (AttributeError, OSError, OverflowError):
        return 0.0


@contextmanager
def apart() -> Iterator[Callable[[], None]]:
    """Give the servers that are started one core; what is yielded moves the client to another."""
    cores = sorted(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else []
    if len(cores) < 2:
        yield lambda: None
        return
    os.sched_setaffinity(0, {cores[-1]})
    try:
        yield lambda: os.sched_setaffinity(0, {cores[0]})
    finally:
        os.sched_setaffinity(0, cores)


class Measured:
    """One side's figures, by operation, a round each."""

    def __init__(self, server: Server) -> None:
        assert server.process is not None
        self._pid = server.process.pid
        self._side = Side(server.port)
        self._side.fill()
        self.waited: dict[str, list[float]] = {name: [] for name in OPERATIONS}
        self.worked: dict[str, list[float]] = {name: [] for name in OPERATIONS}

    def round(self, name: str, count: int) -> None:
        """Measure an operation once more."""
        before = processor_seconds(self._pid)
        self.waited[name].append(timed(getattr(self._side, name), count))
        self.worked[name].append((processor_seconds(self._pid) - before) / count * 1e6)

    def forget(self) -> None:
        """Drop what was measured while caches were cold."""
        for figures in (self.waited, self.worked):
            for rounds in figures.values():
                rounds.clear()


def measure(old: Measured, new: Measured, rounds: int) -> None:
    """Measure both sides in turns; who comes first changes with each round."""
    for number in range(-2, rounds):
        if number == 0:
            old.forget()
            new.forget()
        for name, count in OPERATIONS.items():
            for side in (old, new) if number % 2 else (new, old):
                side.round(name, count)


def compare(old_tree: Path, new_tree: Path, rounds: int = ROUNDS) -> dict[str, dict[str, Ratio]]:
    """Measure two work trees; return the ratios by operation and print them."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=new_tree)))
        move_client = stack.enter_context(apart())
        servers = [
            stack.enter_context(Server.up(folder / name, tree=tree))
            for name, tree in (("old", old_tree), ("new", new_tree))
        ]
        move_client()
        old, new = (Measured(server) for server in servers)
        measure(old, new, rounds)
    found: dict[str, dict[str, Ratio]] = {}
    print(f"{'':12} {'old µs':>9} {'new µs':>9}  new/old of {rounds} rounds, with {LEVEL:.0%}")
    for name in OPERATIONS:
        found[name] = {}
        for what in ("waited", "worked"):
            ours, theirs = (getattr(side, what)[name] for side in (old, new))
            if not all(ours + theirs):
                continue
            ratio = found[name][what] = ratio_of(ours, theirs)
            label = name if what == "waited" else "  processor"
            middle = f"{statistics.median(ours):9.1f} {statistics.median(theirs):9.1f}"
            print(f"{label:12} {middle}  {ratio}")
    return found
