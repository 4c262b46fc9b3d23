"""Configuration of the whole test suite: test selection, Hypothesis, and the shared server."""

from __future__ import annotations

import gc
import os
import random
import sys
from collections.abc import Generator, Iterator
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from psdb_store.columns import gathering
from support import selection
from support.budget import Budget
from support.reports import FewerReports
from support.scratch import MemoryScratch
from support.server_bugs import LOGS
from support.servers import Server
from support.slices import WHOLE, examples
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


def pytest_addoption(parser: pytest.Parser, pluginmanager: pytest.PytestPluginManager) -> None:
    pluginmanager.register(selection)
    parser.addoption("--directory-times", action="store_true", help="print the time per directory")


def pytest_configure(config: pytest.Config) -> None:
    if not WHOLE and MemoryScratch.is_available():
        config.pluginmanager.register(MemoryScratch())
    if sys.platform == "linux":
        config.pluginmanager.import_plugin("support.network_changes")
    if is_worker(config):
        config.pluginmanager.register(FewerReports())
    else:
        config.pluginmanager.register(Summary(show_times=config.option.directory_times))
    if config.option.short:
        config.pluginmanager.register(Budget())


@pytest.hookimpl(tryfirst=True)  # before pytest-random-order shuffles the result
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    selected = selection.select(config, items)
    kept = set(selected)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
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
