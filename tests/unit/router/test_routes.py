"""The router's retry on stale routing."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from psdb_base.errors import Code, MongoError
from psdb_router.catalog.routing_table import RoutingTable
from psdb_router.catalog.stale_retry import ATTEMPTS_MAX, retry_on_stale
from psdb_server.peers.shards import StandaloneServer


def stale(ns: str = "db.c") -> MongoError:
    return MongoError(Code.STALE_CONFIG, "stale", extra={"ns": ns})


class Work:
    """Raises the given errors one after another, then succeeds."""

    def __init__(self, *errors: MongoError) -> None:
        self.errors = list(errors)
        self.runs = 0

    async def __call__(self) -> int:
        self.runs += 1
        if self.errors:
            raise self.errors.pop(0)
        return self.runs


def table() -> RoutingTable:
    routing: Any = RoutingTable(SimpleNamespace(channel=StandaloneServer()), None, None, None)  # type: ignore[arg-type]
    routing._known = {"db.c": "old", "db.d": "known"}
    return routing  # type: ignore[no-any-return]


def test_stale_work_is_retried_after_invalidation() -> None:
    routing = table()
    assert asyncio.run(retry_on_stale(routing, "db.c", Work(stale(), stale()))) == 3
    assert list(routing._known) == ["db.d"]


def test_other_errors_are_raised_at_once() -> None:
    work = Work(MongoError(Code.BAD_VALUE, "bad"), stale())
    with pytest.raises(MongoError, match="bad"):
        asyncio.run(retry_on_stale(table(), "db.c", work))
    assert work.runs == 1


@pytest.mark.long
def test_routing_that_stays_stale_raises_the_last_error() -> None:
    work = Work(*(stale() for _ in range(2 * ATTEMPTS_MAX)))
    with pytest.raises(MongoError, match="stale"):
        asyncio.run(retry_on_stale(table(), "db.c", work))
    assert work.runs == ATTEMPTS_MAX
