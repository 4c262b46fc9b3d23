"""The errors that running operations get when a member steps down or shuts down."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import bson
import pytest
from bson.int64 import Int64

from support.interruption_kit import WAIT_SECONDS_MAX, Node, begin, hold_replication, until

LONG_MS = 60_000
PRODUCT: list[dict[str, Any]] = [
    *4 * [
        {"$lookup": {"from": "rows", "pipeline": [], "as": "a"}}, {"$unwind": "$a"},
        {"$project": {"_id": 1}},
    ],
    {"$count": "n"},
]  # fmt: skip
"""Processes 200^5 rows."""


class Running:
    """Long operations on a primary whose secondary accepts no more entries."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.tasks: dict[str, asyncio.Task[dict[str, Any]]] = {}

    async def begin(self) -> None:
        node = self.node
        known = (await node.done("admin", {"hello": 1}))["topologyVersion"]
        cursor = await node.done("t", {"find": "log", "tailable": True, "awaitData": True})
        for name, db, command in (
            ("hello", "admin",
             {"hello": 1, "topologyVersion": known, "maxAwaitTimeMS": LONG_MS}),
            ("getMore", "t",
             {"getMore": Int64(cursor["cursor"]["id"]), "collection": "log",
              "maxTimeMS": LONG_MS}),
            ("insert", "t",
             {"insert": "new", "documents": [{"_id": 1}],
              "lsid": {"id": bson.Binary(bytes(16), 4)}, "txnNumber": Int64(1)}),
            ("linearizable", "t",
             {"find": "rows", "readConcern": {"level": "linearizable"}}),
            ("aggregate", "t", {"aggregate": "rows", "pipeline": PRODUCT, "cursor": {}}),
        ):  # fmt: skip
            task = asyncio.get_running_loop().create_task(node.command(db, command))
            self.tasks[name] = task
            first = next(iter(command))
            await until(lambda first=first: first in self.names())  # type: ignore[misc]
            assert not task.done(), task.result()

    def names(self) -> list[str]:
        """Return the running operations."""
        return [op.name for op in self.node.member.operations.running.values()]

    async def failure(self, name: str) -> dict[str, Any]:
        """Return the error that an operation ended with."""
        async with asyncio.timeout(WAIT_SECONDS_MAX):
            reply = await self.tasks[name]
        assert reply["ok"] == 0, reply
        return reply

    @staticmethod
    def observed(details: dict[str, Any]) -> tuple[int, str, tuple[str, ...], bool]:
        """Return the code, name and labels, and whether the reply has a `topologyVersion`."""
        labels = tuple(details.get("errorLabels", ()))
        return details["code"], details["codeName"], labels, "topologyVersion" in details


STEPPED_DOWN = (11602, "InterruptedDueToReplStateChange")
STOPPED = (11600, "InterruptedAtShutdown")
STOPPING = (91, "ShutdownInProgress")
RETRY = ("RetryableWriteError",)


def test_step_down_interrupts_only_operations_awaiting_a_commit(tmp_path: Path) -> None:
    async def main() -> None:
        primary, other = await begin(tmp_path)
        await hold_replication(other)
        running = Running(primary)
        await running.begin()
        await primary.done("admin", {
            "replSetStepDown": 30, "secondaryCatchUpPeriodSecs": 0, "force": True,
        })  # fmt: skip
        hello = await running.tasks["hello"]
        assert hello["isWritablePrimary"] is False
        assert hello["secondary"] is True
        insert = running.observed(await running.failure("insert"))
        assert insert == (*STEPPED_DOWN, RETRY, True)
        read = running.observed(await running.failure("linearizable"))
        assert read == (*STEPPED_DOWN, (), True)
        for name in ("getMore", "aggregate"):
            assert not running.tasks[name].done(), "reads outlive the leadership"
            running.tasks[name].cancel()
        await asyncio.gather(*running.tasks.values(), return_exceptions=True)
        for node in (other, primary):
            await node.member.stop()

    asyncio.run(main())


@pytest.mark.long
def test_shutdown_interrupts_all_operations(tmp_path: Path) -> None:
    async def main() -> None:
        primary, other = await begin(tmp_path)
        await hold_replication(other)
        running = Running(primary)
        await running.begin()
        await primary.member.stop()
        hello = await running.failure("hello")
        assert running.observed(hello) == (*STOPPING, (), True)
        assert hello["remainingQuiesceTimeMillis"] == 0
        assert hello["errmsg"] == "The server is in quiesce mode and will shut down"
        # It steps down before it stops.
        assert running.observed(await running.failure("insert")) == (*STEPPED_DOWN, RETRY, True)
        assert running.observed(await running.failure("linearizable")) == (*STEPPED_DOWN, (), True)
        for name in ("getMore", "aggregate"):
            observed = await running.failure(name)
            assert running.observed(observed) == (*STOPPED, (), True)
            assert observed["errmsg"] == "interrupted at shutdown"
        await other.member.stop()

    asyncio.run(main())


@pytest.mark.long
def test_a_write_concern_wait_is_interrupted_too(tmp_path: Path) -> None:
    """The write is committed, but its write concern is not yet satisfied."""

    async def main() -> None:
        primary, other, third = await begin(tmp_path, 3)
        await other.done("admin", {"configureFailPoint": "rsSyncApplyStop", "mode": "alwaysOn"})
        writes = [
            asyncio.get_running_loop().create_task(primary.command("t", {
                "insert": "new", "documents": [{"_id": n}], "writeConcern": {"w": 3},
                "lsid": {"id": bson.Binary(bytes([n]) * 16, 4)}, "txnNumber": Int64(1),
            }))
            for n in range(2)
        ]  # fmt: skip
        engine = primary.member.engine
        await until(lambda: len(primary.member.operations.running) >= 2)
        await until(lambda: engine.commit_index == engine.log_end)
        for write in writes:
            assert not write.done()
        await primary.member.stop()
        for write in writes:
            reply = await write
            assert reply["code"] in (91, 11602), "it hands its leadership over before it stops"
            assert reply["errorLabels"] == ["RetryableWriteError"]
        for node in (other, third):
            await node.member.stop()

    asyncio.run(main())
