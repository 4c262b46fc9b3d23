"""A client that knows what it has written, and notes where the cluster contradicts it."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from itertools import count

from psdb_base.errors import Code, MongoError
from sim.explorer.cases import CURRENT, STALE
from sim.explorer.dataset import HIGH, LOW, MAIN, OTHER, document, insert
from sim.explorer.driver import LAST_EVENT, Failed
from sim.explorer.steps import Failure, Step, Transaction

CHECK_SECONDS_MAX = 90


class Application:
    """Writes to `MAIN` and `OTHER`, and watches `MAIN`.

    Attributes:
        expected: The documents of each collection, by `_id`.
        findings: A description for each check that has failed.
    """

    def __init__(self, site):
        self.driver = site.driver("client", CURRENT)
        self.driver.follow(site.operator)
        self.expected, self.findings = {}, {}
        self._watcher = site.driver("watcher", STALE)
        self._events = []
        self._keys, self._values = count(33), count(2)

    @asynccontextmanager
    async def checking(self, name, *permitted_codes):
        """Record the failure of a block, so that one fault does not hide the next."""
        try:
            async with asyncio.timeout(CHECK_SECONDS_MAX):
                yield
        except Failed as error:
            if error.failure.code not in permitted_codes:
                self.findings.setdefault(name, repr(error.failure))
        except (AssertionError, MongoError, TimeoutError) as error:
            self.findings.setdefault(name, repr(error))

    async def start(self):
        for name in (MAIN, OTHER):
            rows = (await self.driver.call(Step({"find": name})))["rows"]
            self.expected[name] = {row["_id"]: row for row in rows}
        await self.watch()

    async def watch(self):
        self._events, pipeline = [], [{"$changeStream": {}}]
        await self._watcher.watch(Step({"aggregate": MAIN, "pipeline": pipeline, "cursor": {}}))

    async def write(self):
        """Insert and delete in each collection. Return the times of the first and last write."""
        key, replies = next(self._keys), []
        for name, documents in self.expected.items():
            replies.append(await self.driver.call(insert(name, [key])))
            documents[key] = document(key)
            del documents[old := min(documents)]
            replies.append(await self.driver.call(_delete(name, old)))
            if name == MAIN:
                self._events += [(key, "insert", 1), (old, "delete", None)]
        return replies[0]["operationTime"], replies[-1]["operationTime"]

    async def transact(self, meanwhile):
        """Replace two documents repeatedly in a slow transaction, with a call before its end."""

        async def run(driver, step):
            await (meanwhile() if step is steps[-1] else asyncio.sleep(0.2))
            return await driver.call(step)

        versions = [document(key, v=next(self._values)) for key in (LOW, HIGH) * 6]
        updates = [{"q": {"k": each["k"]}, "u": each} for each in versions]
        steps = tuple(Step({"update": MAIN, "updates": [each]}, run=run) for each in updates)
        if isinstance(result := await self.driver.result_of(Transaction(steps)), Failure):
            raise Failed(result)
        self.expected[MAIN] |= {each["_id"]: each for each in versions}
        self._events += [(each["_id"], "replace", each["v"]) for each in versions]

    async def check_data(self, driver=None, expected=None, **options):
        for name, documents in (expected or self.expected).items():
            reply = await (driver or self.driver).call(Step({"find": name, **options}))
            check_rows(name, reply["rows"], documents)

    async def check_stream(self, *, may_lose_history=False):
        """Check that the stream has each event once, in the order of each document's writes."""
        permitted = [Code.CHANGE_STREAM_HISTORY_LOST] * may_lose_history
        async with self.checking("the change stream", *permitted):
            await self.driver.call(insert(MAIN, [LAST_EVENT]))
            await self.driver.call(_delete(MAIN, LAST_EVENT))
            found = [
                (
                    event.get("documentKey", {}).get("_id", -1),
                    event["operationType"],
                    event.get("fullDocument", {}).get("v"),
                )
                for event in (await self._watcher.read_events(None))["rows"]
            ]
            found = [event for event in found if event[0] != LAST_EVENT]
            assert _by_document(found) == _by_document(self._events), found


def _delete(name, key):
    return Step({"delete": name, "deletes": [{"q": {"_id": key}, "limit": 1}]})


def check_rows(name, rows, documents):
    rows = sorted(rows, key=lambda row: row["_id"])
    keys = [row["_id"] for row in rows]
    assert rows == [documents[key] for key in sorted(documents)], f"{name} has {keys}"


def _by_document(events):
    return sorted(events, key=lambda event: event[0])
