"""Fixtures shared by the tests: real servers as processes."""

from __future__ import annotations

import gc
import os
from collections.abc import Generator, Iterator
from pathlib import Path
from unittest import mock

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

from support.server_bugs import LOGS
from support.servers import Server
from support.slices import WHOLE, examples

# A busy machine makes an example slow, and drawing one; neither says anything of the code. The same
# examples each time: what `make test` says of a change is about the change. The soak draws others.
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
    # Hypothesis also draws from the constants of our modules, those that its process has imported
    # so far: that depends on the tests that ran before. No setting turns this off.
    mock.patch.object(providers, "_get_local_constants", providers.Constants).start()


LONG_FOLDERS = (
    "compat",
    "sim",
    "cluster",
    "replication",
    "faults",
    "clients",
    "testing",
    "formats",
    "spec",
    "docs",
)
"""Where files take long; most of them wait for other processes more than they work."""


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out what is no part of a slice, and put long files first.

    One that begins last keeps its worker busy when all others are done.
    """
    if not WHOLE:
        left_out = [item for item in items if item.get_closest_marker("long")]
        config.hook.pytest_deselected(items=left_out)
        items[:] = [item for item in items if not item.get_closest_marker("long")]
    ranks = {name: rank for rank, name in enumerate(LONG_FOLDERS)}
    items.sort(key=lambda item: ranks.get(item.path.parent.name, len(ranks)))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Collect the tests without the garbage collector, and keep them out of its sight later.

    Some hundred thousand objects stay until the end: looking through them again and again takes a
    third of the collection's time.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, object, object]:
    """Fail a test during which a server has shown a bug, whatever the test has made of it."""
    result = yield
    bugs = LOGS.bugs()
    if bugs and item.get_closest_marker("shows_bugs") is None:
        pytest.fail("a server has shown a bug:\n" + "\n".join(bugs), pytrace=False)
    return result


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Give the default cluster (`psdb up`), started once for all tests of a run."""
    with Server.up(tmp_path_factory.mktemp("psdb")) as running:
        yield running


@pytest.fixture
def fresh_server(tmp_path: Path) -> Iterator[Server]:
    """Give a default cluster of the test's own."""
    with Server.up(tmp_path / "data") as running:
        yield running
