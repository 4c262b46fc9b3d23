"""A large request's objects are freed in slices, and a long library call runs on a thread."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Callable
from functools import wraps
from itertools import pairwise
from typing import Any

import pytest

from psdb_base.documents.diff import diff
from psdb_base.errors import MongoError
from psdb_base.scheduling import pausing
from psdb_base.scheduling.large_requests import as_large_request, retain
from psdb_base.scheduling.pausing import CHECK, Pause, hosted, pausable
from psdb_query.context import CompileContext
from psdb_query.expressions.core import compile_expression
from psdb_query.regex import engine
from psdb_query.regex.engine import compile_regex
from psdb_world import collector


def on_loop(test: Callable[..., Any]) -> Callable[..., None]:
    return wraps(test)(lambda **arguments: asyncio.run(test(**arguments)))


class Leaf:
    pass


def closure_over(value: object) -> Callable[[], object]:
    return lambda: value


@on_loop
async def test_retained_objects_are_freed_in_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collector, "RELEASE_OBJECTS", 100)
    leaves: weakref.WeakSet[Leaf] = weakref.WeakSet()
    in_use = [Leaf()]

    async def request() -> None:
        made = [Leaf() for _ in range(1000)]
        leaves.update(made)
        conditions = [{"test": closure_over(leaf), "shared": in_use} for leaf in made]
        retain((closure_over(conditions), closure_over(conditions)))

    await as_large_request(request(), collector.release_later)
    counts = [len(leaves)]
    while counts[-1] and len(counts) < 1000:
        await asyncio.sleep(0)
        counts.append(len(leaves))
    assert (counts[0], counts[-1]) == (1000, 0)
    assert max(before - after for before, after in pairwise(counts)) <= 100
    assert len(in_use) == 1


def test_huge_containers_are_dismantled_one_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collector, "_HUGE_BYTES", 500)
    objects: list[Any] = [[Leaf() for _ in range(100)] for _ in range(3)]
    collector._release_slice(objects)
    assert list(map(type, objects)) == [list] * 2 + [Leaf] * 100
    monkeypatch.setattr(collector, "RELEASE_OBJECTS", 10)
    objects = [dict.fromkeys(range(1000))]
    collector._release_slice(objects)
    assert list(map(len, objects)) == [990] + [2] * 10


def test_a_small_request_retains_nothing() -> None:
    leaf = weakref.ref(retain(Leaf()))
    assert leaf() is None


@pytest.mark.parametrize("is_killed", [False, True])
@on_loop
async def test_a_long_string_is_searched_on_a_thread(
    is_killed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    submitted: list[tuple[Callable[[], Any], asyncio.Future[Any]]] = []

    def submit(_thread: str, work: Callable[[], Any]) -> asyncio.Future[Any]:
        submitted.append((work, asyncio.get_running_loop().create_future()))
        return submitted[-1][1]

    def check(steps: int) -> None:
        if is_killed and not steps:
            raise MongoError(11601, "killed")

    @pausable
    async def search() -> Any:
        CHECK.set(check)
        return compile_regex(r"\w+\d+x").search("ab " * 100 + "c1x")

    monkeypatch.setattr(engine, "LONG_TEXT", 100)
    monkeypatch.setattr(Pause, "submit", submit)
    searching = asyncio.create_task(hosted(search()))
    await asyncio.sleep(0)
    ((work, result),) = submitted
    assert not searching.done()
    if is_killed:
        with pytest.raises(MongoError, match="killed"):
            await searching
    else:
        result.set_result(work())
        assert (await searching).start() == 300


@on_loop
async def test_the_operands_of_a_folded_array_are_retained() -> None:
    async def request() -> None:
        assert compile_expression(list(range(2000)), CompileContext()).is_constant

    kept: list[Any] = []
    await as_large_request(request(), kept.extend)
    assert list(map(len, kept)) == [2000]


@on_loop
async def test_a_backtracking_search_fails_on_the_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    submitted: list[Callable[[], Any]] = []

    def submit(_thread: str, work: Callable[[], Any]) -> asyncio.Future[Any]:
        submitted.append(work)
        return asyncio.get_running_loop().run_in_executor(None, work)

    @pausable
    async def search() -> Any:
        return compile_regex(r"^(a|aa)+\1$").search("a" * 100 + "b")

    monkeypatch.setattr(Pause, "submit", submit)
    with pytest.raises(MongoError, match="match limit exceeded"):
        await hosted(search())
    assert len(submitted) == 1


@on_loop
async def test_a_search_on_the_thread_outlasts_the_limit_of_the_loop(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The time of other requests counts against a search on the thread."""

    def submit(_thread: str, work: Callable[[], Any]) -> asyncio.Future[Any]:
        return asyncio.get_running_loop().run_in_executor(None, work)

    @pausable
    async def search() -> Any:
        return compile_regex(r"(\w+\s?){1,3}.*\d.*!$").search("ab cd " * 50 + "!")

    for name in ("_QUICK_SECONDS", "TIME_LIMIT_SECONDS", "TIME_LIMIT_MORE_SECONDS"):
        monkeypatch.setattr(engine, name, 1e-9)
    monkeypatch.setattr(Pause, "submit", submit)
    assert await hosted(search()) is None


@on_loop
async def test_the_diff_of_many_new_fields_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 1000)
    new = {f"f{number}": 1 for number in range(9000)}

    @pausable
    async def request() -> Any:
        return diff({}, new)

    before = Pause.count
    assert await hosted(request()) == {"i": new}
    assert Pause.count - before >= 8
