"""A client session that retries exactly what the drivers' specifications retry."""

from __future__ import annotations

import asyncio
import contextlib

from bson import Int64

from psdb_base.encoding.bson_codec import decode
from psdb_base.errors import Code
from sim.client import ConnectionLost
from sim.explorer.steps import Failure, Step, Transaction

NETWORK_ERROR = -1
RETRYABLE_CODES = frozenset(
    {NETWORK_ERROR, 6, 7, 89, 91, 134, 189, 262, 9001, 10107, 11600, 11602, 13435, 13436}
)
"""The list of the Retryable Reads specification."""
TRANSIENT = "TransientTransactionError"
LAST_EVENT = 99
"""The `_id` whose event ends the reading of a change stream."""
BATCH_SIZE = 6


class Failed(Exception):
    def __init__(self, failure):
        self.failure = failure

    def has(self, label):
        """Return whether the error has a label. Drivers label network errors themselves."""
        return label in self.failure.labels or self.failure.code == NETWORK_ERROR


class Driver:
    """One session.

    Args:
        client: The connection to its router.
        other_client: The connection for the steps that go `elsewhere`.
    """

    def __init__(self, client, context, other_client=None):
        self._client, self._other_client = client, other_client or client
        self._context = context
        self._number = 0
        self._transaction, self._start, self._recovery = {}, {}, {}
        self._gossip = {}
        self._operation_time = None
        self._stream = self._stream_step = self._copy = self._copied_at = None

    def follow(self, other):
        """Make this session causally later than another."""
        self._advance({**other._gossip, "operationTime": other._operation_time})

    async def result_of(self, step):
        """Run a step or a transaction, and return its result or its `Failure`."""
        try:
            if isinstance(step, Transaction):
                return await self._with_transaction(step)
            return await self._run(step)
        except Failed as error:
            return error.failure

    async def call(self, step):
        """Return the reply to a command, with all `rows` of its cursor."""
        reply = await self._first_reply(step)
        if cursor := reply.get("cursor"):
            reply["rows"] = cursor["firstBatch"]
            while cursor["id"]:
                cursor = await self._get_more(step, cursor)
                reply["rows"] += cursor["nextBatch"]
        return reply

    async def abandon(self, step):
        """Open a cursor, and close it after the first batch."""
        cursor = (await self._first_reply(step))["cursor"]
        if cursor["id"]:
            kill = {"killCursors": cursor["ns"].partition(".")[2], "cursors": [Int64(cursor["id"])]}
            with contextlib.suppress(Failed):
                await self._send(step.db, kill)
        return {"rows": cursor["firstBatch"]}

    async def watch(self, step):
        self._stream, self._stream_step = (await self._first_reply(step))["cursor"], step
        return {}

    async def copy(self, step):
        """Note the cluster time and read a collection, as a connector does before it watches."""
        self._copied_at = (await self.call(Step({"ping": 1}, "admin")))["operationTime"]
        self._copy = (await self.call(step))["rows"]
        return {}

    async def watch_since_copy(self, step):
        stage = {"$changeStream": {"startAtOperationTime": self._copied_at}}
        self._stream = (await self._first_reply(step, pipeline=[stage]))["cursor"]
        self._stream_step = step
        return {}

    async def follow_copy(self, step):
        """Return the `copy`, the events up to `LAST_EVENT`, and the collection at that event.

        The result is empty if the collection has been replaced, or that snapshot is gone.
        """
        events = (await self.read_events(step))["rows"]
        events = events[: next((n for n, each in enumerate(events, 1) if _is_last(each)), 0)]
        if not events:
            return {}
        concern = {"level": "snapshot", "atClusterTime": events[-1]["clusterTime"]}
        find = {"find": step.command["collection"], "batchSize": 1000, "readConcern": concern}
        try:
            original = (await self.call(Step(find, step.db)))["rows"]
        except Failed as error:
            if error.failure.code not in (Code.SNAPSHOT_TOO_OLD, Code.SNAPSHOT_UNAVAILABLE):
                raise
            return {}
        return {"copy": self._copy, "events": events, "original": original}

    async def read_events(self, _step):
        """Read the stream of `watch` to `LAST_EVENT`, or until it is invalidated."""
        step, cursor = self._stream_step, self._stream
        events = list(cursor["firstBatch"])
        while cursor["id"] and not any(map(_is_last, events)):
            try:
                cursor = await self._get_more(step, cursor)
                events += cursor["nextBatch"]
            except Failed as error:
                is_lost = error.failure.code == Code.CURSOR_NOT_FOUND
                if not (is_lost or error.has("ResumableChangeStreamError")):
                    raise
                first, *rest = step.command["pipeline"]
                options = {**first["$changeStream"], "resumeAfter": cursor["postBatchResumeToken"]}
                reply = await self._first_reply(step, pipeline=[{"$changeStream": options}, *rest])
                cursor = reply["cursor"]
                events += cursor["firstBatch"]
        return {"rows": events}

    async def _run(self, step):
        return step.result(await (step.run or Driver.call)(self, step))

    async def _first_reply(self, step, **fields):
        body = step.command | fields
        if self._transaction:
            start, self._start = self._start, {}
            return await self._send(step.db, body | start)
        if self._context.retries and step.is_retryable_write:
            self._number += 1
            body["txnNumber"] = Int64(self._number)
        elif not step.writes:
            body |= self._read_options(step)
        try:
            return await self._send(step.db, body, step.elsewhere)
        except Failed as error:
            if "txnNumber" in body:
                is_retryable = error.has("RetryableWriteError")
            else:
                is_retryable = not step.writes and error.failure.code in RETRYABLE_CODES
            if not (is_retryable and self._context.retries):
                raise
        return await self._send(step.db, body, step.elsewhere)

    def _read_options(self, step):
        context = self._context
        if not context.level or not step.declaration.read_concern or "readConcern" in step.command:
            return {}
        concern = {"level": context.level}
        if context.on_secondary:
            concern["afterClusterTime"] = self._operation_time
            return {"readConcern": concern, "$readPreference": {"mode": "secondaryPreferred"}}
        if context.level == "snapshot":
            concern["afterClusterTime"] = self._operation_time
        return {"readConcern": concern}

    async def _get_more(self, step, cursor):
        more = {"getMore": Int64(cursor["id"]), "collection": cursor["ns"].partition(".")[2]}
        reply = await self._send(step.db, more | {"batchSize": BATCH_SIZE}, step.elsewhere)
        return reply["cursor"]

    async def _with_transaction(self, transaction):
        pause = 0.02
        while True:
            self._number += 1
            self._transaction = {"txnNumber": Int64(self._number), "autocommit": False}
            concern = {"level": transaction.level, "afterClusterTime": self._operation_time}
            self._start, self._recovery = {"startTransaction": True, "readConcern": concern}, {}
            try:
                return await self._attempt(transaction)
            except Failed as error:
                if not error.has(TRANSIENT):
                    raise
            finally:
                self._transaction = {}
            await asyncio.sleep(pause)
            pause = min(3 * pause, 5)

    async def _attempt(self, transaction):
        results, errors = {}, []
        for number, step in enumerate(transaction.steps):
            try:
                result = await self._run(step)
                results |= {f"{number}: {name}": value for name, value in result.items()}
            except Failed as error:
                # A network error leaves the outcome unknown, so the client must abort.
                if not transaction.ignores_errors or error.failure.code == NETWORK_ERROR:
                    with contextlib.suppress(Failed):
                        await self._end("abortTransaction")
                    raise
                errors.append(error)
        try:
            await self._end("commitTransaction")
        except Failed as error:
            raise (errors[0] if errors else error) from None
        return {"committed after": errors[0].failure} if errors else results

    async def _end(self, name):
        body = {name: 1, **self._recovery}
        while True:
            try:
                return await self._send("admin", body)
            except Failed as error:
                if not error.has("RetryableWriteError"):
                    raise
            body["writeConcern"] = {"w": "majority", "wtimeout": 10_000}
            await asyncio.sleep(0.1)

    async def _send(self, db, body, elsewhere=False):
        client, name = self._other_client if elsewhere else self._client, next(iter(body))
        body = {**body, "lsid": self._client.lsid, **self._transaction, **self._gossip}
        try:
            reply = decode(await client.reply_to(db, body))
        except ConnectionLost as error:
            raise Failed(Failure(NETWORK_ERROR, name, str(error))) from None
        self._advance(reply)
        if "recoveryToken" in reply:
            self._recovery = {"recoveryToken": reply["recoveryToken"]}
        if error := _error_of(reply):
            labels = tuple(reply.get("errorLabels", ()))
            raise Failed(Failure(error.get("code", 0), name, error.get("errmsg"), labels))
        return reply

    def _advance(self, reply):
        if time := reply.get("operationTime"):
            self._operation_time = max(time, self._operation_time or time)
        if gossip := reply.get("$clusterTime"):
            known = self._gossip.get("$clusterTime", gossip)
            self._gossip = {"$clusterTime": max(gossip, known, key=lambda row: row["clusterTime"])}


def _is_last(event):
    return event.get("documentKey", {}).get("_id") == LAST_EVENT


def _error_of(reply):
    if not reply["ok"]:
        return reply
    if reply.get("nErrors"):
        return next(row for row in reply["cursor"]["firstBatch"] if not row["ok"])
    return reply["writeErrors"][0] if reply.get("writeErrors") else reply.get("writeConcernError")
