"""The applications of the operations scenario. They hold cursors, streams and transactions open."""

from __future__ import annotations

import asyncio

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.errors import MongoError
from sim.client import ConnectionLost
from sim.operations.commands import DB, document
from sim.workloads.replica_workload import Worker
from sim.workloads.sharded import UNKNOWN
from sim.workloads.transaction_workload import TRANSIENT
from sim.workloads.workload import expect

STREAM_ENDINGS = UNKNOWN | {280, 286}
"""A stream also ends if a shard that it needs is removed."""


class Application(Worker):
    """A client of one router. `seen` is the latest cluster time of its replies."""

    def __init__(self, trial, name):
        super().__init__(trial.books, name, trial.router_client())
        self.trial, self.data = trial, trial.data
        self.seen = Timestamp(0, 0)
        self.client.inner.gossips = True  # so that times also grow across a router's restart

    def acknowledged(self, reply, documents):
        self.data.apply(self.seen, reply, documents)
        self.seen = reply["operationTime"]

    async def insert(self, name, new):
        reply = await self.client.write(DB, {"insert": name, "documents": [new]})
        expect(reply["n"] == 1, f"{self.name}: {new} was not inserted: {reply}")
        self.acknowledged(reply, {(name, new["_id"]): new})


class Writer(Application):
    """Inserts, increments and deletes its own documents, with retryable writes."""

    async def step(self):
        name = self.rng.choice(self.trial.collections)
        own = [row for key, row in self.data.collections[name].items() if key.startswith(self.name)]
        roll = self.rng.random()
        if roll < 0.4 or not own:
            self.number += 1
            await self.insert(name, document(self.rng, f"{self.name}-{self.number}"))
            return
        old = self.rng.choice(own)
        query = {field: old[field] for field in self.rng.choice([["_id"], ["_id", "k", "j"]])}
        if roll < 0.8:
            command = {"update": name, "updates": [{"q": query, "u": {"$inc": {"n": 1}}}]}
            new = {**old, "n": old["n"] + 1}
        else:
            command, new = {"delete": name, "deletes": [{"q": query, "limit": 1}]}, None
            self.data.deletions_sent.add(old["_id"])
        reply = await self.client.write(DB, command)
        expect(reply["n"] == 1, f"{self.name}: {command} found nothing: {reply}")
        self.acknowledged(reply, {(name, old["_id"]): new})


class Transactor(Application):
    """Increments two of the initial documents in a transaction that stays open for a while."""

    async def step(self):
        self.number += 1
        self.token, changes = {}, {}
        try:
            for name in self.rng.choices(self.trial.collections, k=2):
                key = name, self.rng.choice(self.trial.initial)
                old = changes.get(key) or self.data.collections[name][key[1]]
                update = {"q": {"_id": key[1], "k": old["k"]}, "u": {"$inc": {"n": 1}}}
                start = {} if changes else {"startTransaction": True}
                reply = await self.send(DB, {"update": name, "updates": [update], **start})
                if "writeErrors" in reply:
                    raise MongoError(reply["writeErrors"][0]["code"], str(reply))
                expect(reply["n"] == 1, f"{self.name}: {update} found nothing: {reply}")
                changes[key] = {**old, "n": old["n"] + 1}
                await asyncio.sleep(self.rng.random() ** 2)
        except MongoError as error:
            if TRANSIENT not in error.labels and error.code not in UNKNOWN:
                raise
        else:
            await self.commit(changes)

    async def send(self, db, body):
        session = {"lsid": self.client.lsid, "txnNumber": Int64(self.number), "autocommit": False}
        reply = await self.client.inner.command(db, body | session)
        self.token = reply.get("recoveryToken", self.token)
        return reply

    async def commit(self, changes):
        while True:
            try:
                body = {"commitTransaction": 1, "recoveryToken": self.token}
                return self.acknowledged(await self.send("admin", body), changes)
            except ConnectionLost:
                pass
            except MongoError as error:
                if TRANSIENT in error.labels:
                    return None
                if error.code not in UNKNOWN:
                    raise
            await asyncio.sleep(0.2)


class SlowReader(Application):
    """Reads a collection with pauses. It must see each initial document exactly once."""

    scans = 0

    async def step(self):
        name = self.rng.choice(self.trial.collections)
        mode = self.rng.choice(["primary", "secondaryPreferred"])
        session = {"lsid": self.client.lsid}
        find = {"find": name, "batchSize": 30, "projection": {"_id": 1}, **self.trial.since_start}
        reply = await self.client.command(DB, find | session | {"$readPreference": {"mode": mode}})
        cursor, found = reply["cursor"], reply["cursor"]["firstBatch"]
        try:
            while cursor["id"]:
                await asyncio.sleep(self.rng.random())
                more = {"getMore": cursor["id"], "collection": name, "batchSize": 30, **session}
                cursor = (await self.client.command(DB, more))["cursor"]
                found += cursor["nextBatch"]
        except ConnectionLost:
            await self.client.command("admin", {"killSessions": [self.client.lsid]})
            raise
        seen = sorted(row["_id"] for row in found if row["_id"] in self.trial.initial)
        expect(seen == sorted(self.trial.initial), f"{self.name}: {find} on {mode} shows {seen}")
        self.scans += 1


class Watcher(Application):
    """Follows a collection until the very end, as a connector does. No event may be invented."""

    async def run(self):
        while not self.trial.is_over:
            try:
                await self.follow(self.trial.collections[0])
            except MongoError as error:
                is_resumable = "ResumableChangeStreamError" in error.labels
                expect(is_resumable or error.code in STREAM_ENDINGS, f"{self.name}: {error!r}")
            except ConnectionLost:
                pass
            await asyncio.sleep(0.5)

    async def follow(self, name):
        stage = {"$changeStream": {"fullDocument": "updateLookup"}}
        client, seen = self.client.inner, set()
        reply = await client.command(DB, {"aggregate": name, "pipeline": [stage], "cursor": {}})
        more = {"getMore": reply["cursor"]["id"], "collection": name, "maxTimeMS": 2000}
        while reply["cursor"]["id"] and not self.trial.is_over:
            reply = await client.command(DB, more)
            for event in reply["cursor"]["nextBatch"]:
                kind, key = event["operationType"], event["documentKey"]["_id"]
                expect(kind == "update" or (kind, key) not in seen, f"a second {event}")
                seen.add((kind, key))
                is_asked_for = kind != "delete" or key in self.data.deletions_sent
                expect(is_asked_for, f"nobody did {event}")
