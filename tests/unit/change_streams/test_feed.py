"""Timing edge cases of a change stream that waits for new log entries."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from psdb_shardsvr.change_streams.feed import Feed


def test_an_event_at_the_deadline_is_delivered(monkeypatch: pytest.MonkeyPatch) -> None:
    """A caller that is notified of a timeout would resume after the event and miss it."""
    monkeypatch.setattr(Feed, "_follow", lambda _: None)

    async def run() -> bool:
        feed, op = Feed(SimpleNamespace()), SimpleNamespace()  # type: ignore[arg-type]
        waiting: Any = asyncio.create_task(
            feed.wait(op, "db.things", 0, 0)  # type: ignore[arg-type]
        )
        await asyncio.sleep(0)
        (wake,) = feed._waiting["db.things"].values()
        # after the timer, in the same loop iteration
        asyncio.get_running_loop().call_later(0, wake)
        return bool(await waiting)

    assert asyncio.run(run())
