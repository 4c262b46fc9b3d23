"""A pytest plugin that divides the suite into the tests of `make test` and the slices of CI.

A test is short unless it is marked `long` or needs something from outside the repository. Every
other test belongs to exactly one slice. Without an option, pytest runs them all.
"""

from __future__ import annotations

import re
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

SLICES = 18
_MODULE_MARKS = re.compile(r"^pytestmark = (?:\[[^\]]*|.*)", re.MULTILINE)
_NOT_SHORT = frozenset({"external", "long"})


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("psdb-suite", "PSDB's own test suite")
    group.addoption("--short", action="store_true", help="omit the long and external tests")
    group.addoption(
        "--slice",
        type=int,
        choices=range(1, SLICES + 1),
        metavar="N",
        help=f"run only slice N of the long and external tests, from 1 to {SLICES}",
    )


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import a file whose tests are all omitted. Every worker would pay for that."""
    if config.option.short and collection_path.match("test_*.py"):
        marks = "".join(_MODULE_MARKS.findall(collection_path.read_text(encoding="utf-8")))
        return not _NOT_SHORT.isdisjoint(re.findall(r"mark\.(\w+)", marks)) or None
    return None


def select(config: pytest.Config, items: Sequence[pytest.Item]) -> list[pytest.Item]:
    """Return the tests that the options select. `items` must be in the order of collection."""
    _mark_sweeps(items)
    if config.option.short:
        return [item for item in items if _is_short(item)]
    if config.option.slice:
        dealt = _deal([item for item in items if not _is_short(item)])
        return [item for number, item in dealt if number == config.option.slice]
    return list(items)


def _mark_sweeps(items: Sequence[pytest.Item]) -> None:
    """Mark the cases of each `sweep` as long, except its sample."""
    seen: Counter[str] = Counter()
    for item in items:
        if sweep := item.get_closest_marker("sweep"):
            test = item.nodeid.partition("[")[0]
            if sweep.args:
                is_sampled = item.callspec.id in sweep.args
            else:
                is_sampled = seen[test] % sweep.kwargs.get("step", len(items)) == 0
            if not is_sampled:
                item.add_marker("long")
            seen[test] += 1


def _is_short(item: pytest.Item) -> bool:
    marks = (mark.name for mark in item.iter_markers())
    return _NOT_SHORT.isdisjoint(marks) and "browser" not in getattr(item, "fixturenames", ())


def _deal(items: Sequence[pytest.Item]) -> Iterator[tuple[int, pytest.Item]]:
    """Give the tests of each file to the slices in turn.

    Neighbors in a file cost about the same, so this balances the slices without a record of
    durations. Each file starts at its own slice, which makes it independent of the other files.
    """
    seen: Counter[str] = Counter()
    for item in items:
        file = item.nodeid.partition("::")[0]
        yield (zlib.crc32(file.encode()) + seen[file]) % SLICES + 1, item
        seen[file] += 1
