"""A/B benchmark of two checkouts, with confidence intervals.

    git worktree add --detach /tmp/old COMMIT && make -C /tmp/old install
    make bench AGAINST=/tmp/old

Both servers run at the same time and are measured in alternating rounds, so machine noise affects
them equally. Each round yields two means: the client's latency, and the server's CPU time, which is
much less sensitive to other load. Where possible, the client is pinned to its own core.

A ratio is the new median over the old median. Its 99% confidence interval comes from a paired
bootstrap, so five operations raise a false alarm in at most one run in twenty. An interval that
contains 1 shows no difference; narrow it with more `--rounds` or a quieter machine. Two processes
running the same code can differ slightly, so repeat a run before trusting one or two percent.
"""

from __future__ import annotations

import argparse
import os
import random
import statistics
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT / "tests"))

from sides import Side, cpu_seconds, timed  # noqa: E402

from support.servers import Server  # noqa: E402

OPERATIONS = {"ping": 200, "find_one": 200, "insert_one": 100, "update_one": 100, "insert_many": 2}
"""Calls per round."""
ROUNDS = 60
DRAWS = 4000
LEVEL = 0.99
SEED = 1


class Ratio(NamedTuple):
    """The ratio new/old and its confidence interval."""

    value: float
    low: float
    high: float

    @property
    def verdict(self) -> str:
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
        old_times, new_times = zip(*drawn, strict=True)
        return statistics.median(new_times) / statistics.median(old_times)

    drawn = sorted(ratio(rng.choices(pairs, k=len(pairs))) for _ in range(DRAWS))
    outside = int(DRAWS * (1 - LEVEL) / 2)
    return Ratio(ratio(pairs), drawn[outside], drawn[-1 - outside])


@contextmanager
def separate_cores() -> Iterator[Callable[[], None]]:
    """Pin new servers to one core, and yield a function that pins the client to another."""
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
    """The per-round measurements of one server, by operation."""

    def __init__(self, server: Server) -> None:
        assert server.process is not None
        self._pid = server.process.pid
        self._side = Side(server.port)
        self._side.fill()
        self.latency: dict[str, list[float]] = {name: [] for name in OPERATIONS}
        self.cpu: dict[str, list[float]] = {name: [] for name in OPERATIONS}

    def round(self, name: str, count: int) -> None:
        """Measure one more round of an operation."""
        before = cpu_seconds(self._pid)
        self.latency[name].append(timed(getattr(self._side, name), count))
        self.cpu[name].append((cpu_seconds(self._pid) - before) / count * 1e6)

    def discard_warmup(self) -> None:
        """Discard the warm-up rounds."""
        for figures in (self.latency, self.cpu):
            for rounds in figures.values():
                rounds.clear()


def measure(old: Measured, new: Measured, rounds: int) -> None:
    """Measure both servers, swapping their order in each round."""
    for number in range(-2, rounds):
        if number == 0:
            old.discard_warmup()
            new.discard_warmup()
        for name, count in OPERATIONS.items():
            for side in (old, new) if number % 2 else (new, old):
                side.round(name, count)


def compare(old_tree: Path, new_tree: Path, rounds: int = ROUNDS) -> dict[str, dict[str, Ratio]]:
    """Measure two checkouts, then print and return the ratios by operation."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=new_tree)))
        move_client = stack.enter_context(separate_cores())
        servers = [
            stack.enter_context(Server.up(directory / name, tree=tree))
            for name, tree in (("old", old_tree), ("new", new_tree))
        ]
        move_client()
        old, new = (Measured(server) for server in servers)
        measure(old, new, rounds)
    found: dict[str, dict[str, Ratio]] = {}
    print(f"{'':12} {'old µs':>9} {'new µs':>9}  new/old of {rounds} rounds, {LEVEL:.0%} interval")
    for name in OPERATIONS:
        found[name] = {}
        for metric in ("latency", "cpu"):
            old_times, new_times = (getattr(side, metric)[name] for side in (old, new))
            if not all(old_times + new_times):
                continue
            ratio = found[name][metric] = ratio_of(old_times, new_times)
            label = name if metric == "latency" else "  server CPU"
            middle = f"{statistics.median(old_times):9.1f} {statistics.median(new_times):9.1f}"
            print(f"{label:12} {middle}  {ratio}")
    return found


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("checkout", type=Path, help="another checkout, with its own .venv")
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    options = parser.parse_args()
    compare(options.checkout.resolve(), ROOT, options.rounds)


if __name__ == "__main__":
    main()
