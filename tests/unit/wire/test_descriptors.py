"""The reserve of file descriptors that keeps files openable when sockets exhaust the limit."""

from __future__ import annotations

import importlib.machinery
import os
import resource
import sys
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from psdb_world.files.descriptors import (
    SPARE_DESCRIPTORS,
    Reserve,
    client_limit,
    reserve_for_imports,
    server_limit,
)


@pytest.fixture
def none_left() -> Iterator[Reserve]:
    """A reserve of two, in a process that has no other descriptor left."""
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        reserve = Reserve(2)
        reserve.fill()
        # The limit is above all open descriptors, so a closed one can be reopened.
        highest = max(filter(os.path.exists, range(4096)))
        resource.setrlimit(resource.RLIMIT_NOFILE, (highest + 50, limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        with suppress(OSError):
            while True:
                stack.callback(os.close, os.dup(0))
        yield reserve


def test_files_open_when_sockets_exhaust_the_limit(none_left: Reserve) -> None:
    first = none_left.open("/dev/null", os.O_RDONLY)
    second = none_left.open("/dev/null", os.O_RDONLY)
    assert not none_left.is_full
    with pytest.raises(OSError, match="Too many open files"):  # the loop's thread never waits
        none_left.open("/dev/null", os.O_RDONLY)
    none_left.close(first)
    none_left.close(second)
    assert none_left.is_full


def test_modules_are_imported_when_sockets_exhaust_the_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    (tmp_path / "imported_late.py").write_text("ANSWER = 42")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "meta_path", [importlib.machinery.PathFinder])
    reserve = request.getfixturevalue("none_left")
    with pytest.raises(OSError, match="Too many open files"):
        importlib.import_module("imported_late")
    reserve_for_imports(reserve)
    assert importlib.import_module("imported_late").ANSWER == 42


def test_other_errors_are_raised() -> None:
    with pytest.raises(FileNotFoundError):
        Reserve(0).open("/no/such/file", os.O_RDONLY)


@pytest.mark.parametrize(
    ("limit", "wanted", "clients"), [(256, 65536, 204), (1024, 100, 100), (10**9, 10**6, 65536)]
)
def test_clients_get_most_of_the_limit(limit: int, wanted: int, clients: int) -> None:
    assert client_limit(limit, wanted) == clients


@pytest.mark.parametrize("limit", [256, 1024, 4096, 1_048_576])
def test_clients_servers_and_files_fit_into_the_limit(limit: int) -> None:
    assert 16 <= server_limit(limit) <= 65_536
    assert client_limit(limit) + server_limit(limit) + SPARE_DESCRIPTORS <= limit
