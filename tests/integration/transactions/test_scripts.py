"""Runs the transaction interleavings of `scripts` on a member and through a router."""

from __future__ import annotations

import uuid
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest
from bson.binary import Binary
from bson.int64 import Int64

from integration.transactions.scripts import SCRIPTS, Command, Step
from support.servers import RawClient

TRANSIENT = {24, 112, 246, 251}


class Party:
    """One client; a session's commands are parts of its latest transaction."""

    def __init__(self, port: int, db: str) -> None:
        self.port = port
        self.client = RawClient(("127.0.0.1", port))
        self.db = db
        self.lsid = {"id": Binary(uuid.uuid4().bytes, 4)}
        self.number = 0
        self.starts = False

    def run(self, what: Command | str) -> dict[str, Any]:
        """Run a command, adding `startTransaction` to the first one of a transaction."""
        if what == "start":
            self.number += 1
            self.starts = True
            return {}
        command, db = {f"{what}Transaction": 1}, "admin"
        if type(what) is dict:
            command, db = what, self.db
        if self.number:
            command = {
                **command,
                "lsid": self.lsid,
                "txnNumber": Int64(self.number),
                "autocommit": False,
            }
        if self.starts:
            command["startTransaction"], self.starts = True, False
        return self.client.command({**command, "$db": db})


def fits(reply: dict[str, Any], expected: Any) -> bool:
    """Return whether a reply matches a step's expectation."""
    if type(expected) is int:
        errors = [reply, *reply.get("writeErrors", ())]
        return any(error.get("code") == expected for error in errors)
    if type(expected) is list:
        return bool(reply["ok"]) and reply["cursor"]["firstBatch"] == expected
    return not reply.get("writeErrors") and expected.items() <= reply.items()


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize("name", SCRIPTS)
def test_script(name: str, port: int) -> None:
    db = f"txn_{list(SCRIPTS).index(name)}"
    parties = {who: Party(port, db) for who in ("a", "b", "plain")}
    plain = parties["plain"]
    plain.run({"dropDatabase": 1})
    plain.run({"insert": "c", "documents": [{"_id": 1, "x": 1}, {"_id": 2, "x": 2}]})
    plain.run(
        {
            "createIndexes": "c",
            "indexes": [{"key": {"u": 1}, "name": "u_1", "unique": True, "sparse": True}],
        }
    )
    with ThreadPoolExecutor() as pool:
        waiting: list[Future[dict[str, Any]]] = []
        for step in SCRIPTS[name]:
            take(step, parties, pool, waiting)
    for party in parties.values():
        party.client.close()


def take(
    step: Step,
    parties: dict[str, Party],
    pool: ThreadPoolExecutor,
    waiting: list[Future[dict[str, Any]]],
) -> None:
    """Take one step and check its answer."""
    who, what = step[0], step[1]
    if who.endswith("&"):
        waiting.append(pool.submit(parties[who[:-1]].run, what))
        if next(iter(what)) in ("createIndexes", "drop"):
            until_others_are_held_off(parties[who[:-1]])
        else:
            until_it_waits(parties["b"])
        assert not waiting[0].done(), waiting[0].result()
        return
    reply = waiting.pop().result() if who.endswith("!") else parties[who].run(what)
    if what == "start":
        return
    assert fits(reply, step[-1]), (step, reply)
    if "code" in reply and who != "plain" and reply["code"] != 50:
        labels = reply.get("errorLabels", [])
        assert (reply["code"] in TRANSIENT) == ("TransientTransactionError" in labels), reply


def until_it_waits(other: Party) -> None:
    """Wait until some command reports that it is waiting for a lock."""
    for _ in range(500):
        reply = other.client.command({"currentOp": 1, "waitingForLock": True, "$db": "admin"})
        if reply["inprog"]:
            return
    raise AssertionError("nothing waits")


def until_others_are_held_off(waiting: Party) -> None:
    """Wait until a pending catalog change blocks new transactions on its collection."""
    other = Party(waiting.port, waiting.db)
    for _ in range(500):
        other.run("start")
        if other.run({"find": "c"}).get("code") == 24:
            other.client.close()
            return
        other.run("abort")
    raise AssertionError("nobody waits for the transactions")
