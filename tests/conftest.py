"""Configuration of the whole test suite: test selection, Hypothesis, and the shared server."""

from __future__ import annotations

import gc
import os
import random
import re
import sys
from collections import defaultdict
from collections.abc import Generator, Iterator
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import HealthCheck, is_hypothesis_test, settings
from hypothesis.internal.conjecture import providers

from psdb_store.columns import gathering
from support.budget import TEST_TOTAL_SECONDS_MAX, Budget
from support.reports import FewerReports
from support.scratch import MemoryScratch
from support.server_bugs import LOGS
from support.servers import Server
from support.slices import WHOLE, examples, is_in_slice
from support.summary import Summary

# Timing checks are off because they measure the machine's load, not the code. Examples are the
# same in every run, so that a new failure points to the change; `make soak` draws fresh ones.
settings.register_profile(
    "psdb",
    parent=settings(),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    max_examples=examples(100),
    derandomize="PSDB_RANDOM" not in os.environ,
)
settings.load_profile("psdb")
if settings().derandomize:
    # Hypothesis also draws from the constants in all imported modules, which makes the examples
    # depend on the tests that ran earlier. No setting disables this.
    mock.patch.object(providers, "_get_local_constants", providers.Constants).start()

GROUP_ORDER = ("sim", "unit/query", "unit/aggregation", "e2e", "integration", "unit")
"""The largest groups without servers run first, because shared servers use CPU time until the end.

Short files run last: a long one would keep its worker busy after the others finish.
"""

WHOLE_TABLE_CASES_MAX = 30
TABLE_STRIDE = 5
"""`make test` runs every fifth case of a larger table."""

_MODULE_MARKS = re.compile(r"^pytestmark = (?:\[[^\]]*|.*)", re.MULTILINE)


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("psdb-suite", "PSDB's own test suite")
    group.addoption(
        "--quick",
        action="store_true",
        help="omit slow and Hypothesis tests, and report overruns of the CPU budget",
    )
    group.addoption(
        "--short",
        action="store_true",
        help="omit workloads and external tests, and report overruns of the CPU budget",
    )
    group.addoption(
        "--long-slice",
        type=int,
        metavar="SEED",
        help="run only the workloads, and the slice of the tests marked long that SEED selects",
    )
    group.addoption(
        "--external",
        choices=("only", "omit"),
        help="select or omit the browser tests and those marked external",
    )
    group.addoption("--directory-times", action="store_true", help="print the time per directory")


def pytest_configure(config: pytest.Config) -> None:
    if not WHOLE and MemoryScratch.is_available():
        config.pluginmanager.register(MemoryScratch())
    if sys.platform == "linux":
        config.pluginmanager.import_plugin("support.network_changes")
    if is_worker(config):
        config.pluginmanager.register(FewerReports())
    else:
        config.pluginmanager.register(Summary(show_times=config.option.directory_times))
    if config.option.quick:
        config.pluginmanager.register(Budget())
    elif config.option.short:
        config.option.external = "omit"
        config.pluginmanager.register(Budget(TEST_TOTAL_SECONDS_MAX, "long", 5.0))


def omitted_marks(config: pytest.Config) -> set[str]:
    if config.option.quick:
        return {"external", "long"}
    return {"external", "long"} if config.option.short else set()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import a file whose tests are all omitted. Every worker would pay for that."""
    if (omitted := omitted_marks(config)) and collection_path.match("test_*.py"):
        marks = "".join(_MODULE_MARKS.findall(collection_path.read_text(encoding="utf-8")))
        return not omitted.isdisjoint(re.findall(r"mark\.(\w+)", marks)) or None
    return None


def mark_sweeps(items: list[pytest.Item]) -> None:
    """Mark the cases of each `sweep` as workloads, except the named ones or else the first."""
    seen = set()
    for item in items:
        if sweep := item.get_closest_marker("sweep"):
            test = item.nodeid.partition("[")[0]
            if item.callspec.id not in sweep.args if sweep.args else test in seen:
                item.add_marker("long")
            seen.add(test)


def mark_large_tables(items: list[pytest.Item]) -> None:
    """Mark the cases of each large table as workloads, except an evenly spaced sample."""
    tables = defaultdict(list)
    for item in items:
        if not (item.get_closest_marker("long") or item.get_closest_marker("long")):
            tables[item.nodeid.partition("[")[0]].append(item)
    for cases in tables.values():
        for number, item in enumerate(cases if len(cases) > WHOLE_TABLE_CASES_MAX else ()):
            if number % TABLE_STRIDE:
                item.add_marker("long")


def is_selected(item: pytest.Item) -> bool:
    options = item.config.option
    is_long = item.get_closest_marker("long") is not None
    uses_browser = "browser" in getattr(item, "fixturenames", ())
    is_external = uses_browser or item.get_closest_marker("external") is not None
    if options.long_slice is not None:
        if is_long:
            return is_in_slice(item.nodeid, options.long_slice)
        return item.get_closest_marker("long") is not None and not is_external
    if options.external == ("omit" if is_external else "only"):
        return False
    if not omitted_marks(item.config).isdisjoint(mark.name for mark in item.iter_markers()):
        return False
    if options.quick and is_hypothesis_test(item.obj):
        return False
    return WHOLE or not is_long


@pytest.hookimpl(tryfirst=True)  # before pytest-random-order shuffles the result
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    mark_sweeps(items)
    if not config.option.quick:  # it has time for the whole tables of the unit tests
        mark_large_tables(items)
    selected: list[pytest.Item] = []
    deselected: list[pytest.Item] = []
    for item in items:
        (selected if is_selected(item) else deselected).append(item)
    config.hook.pytest_deselected(items=deselected)
    if is_worker(config):  # undo the shuffle: all workers must arrive at the same order
        selected.sort(key=lambda item: item.nodeid.partition("::")[0].split("/"))
    items[:] = sorted(selected, key=group_rank)


def group_rank(item: pytest.Item) -> int:
    path = item.nodeid.removeprefix("tests/")
    return next((rank for rank, group in enumerate(GROUP_ORDER) if path.startswith(group)), 0)


def is_worker(config: pytest.Config) -> bool:
    return hasattr(config, "workerinput")


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Make each worker import the test files in another order.

    In a fresh checkout they then share the bytecode cache. In the same order, every worker would
    compile every file at the same moment.
    """
    report = yield
    if isinstance(collector, pytest.Directory) and is_worker(collector.config):
        random.Random(collector.config.workerinput["workerid"]).shuffle(report.result)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Collect with the garbage collector off, then freeze the collected objects.

    Several hundred thousand objects live until the end of the run. Scanning them repeatedly would
    take a third of the collection time.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(50_000)  # simulations allocate heavily; this saves a sixth of their time
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, object, object]:
    """Fail a test during which a server logged an internal error, even if its assertions passed."""
    result = yield
    bugs = LOGS.bugs()
    if bugs and item.get_closest_marker("shows_bugs") is None:
        pytest.fail("a server logged an internal error:\n" + "\n".join(bugs), pytrace=False)
    return result


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """The default cluster (`psdb up`), shared by all tests of a worker."""
    with Server.up(tmp_path_factory.mktemp("psdb")) as running:
        yield running


@pytest.fixture
def fresh_server(tmp_path: Path) -> Iterator[Server]:
    """A default cluster that is private to the test."""
    with Server.up(tmp_path / "data") as running:
        yield running


@pytest.fixture(scope="module", autouse=True)
def _release_gathered_columns() -> None:
    """Those of an abandoned simulation count toward every engine's memory until it is collected."""
    for gathered in list(gathering._RANGES):
        gathered.release()
