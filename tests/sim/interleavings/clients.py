"""The clients of the interleaving tester. Each repeats random actions and checks their results."""

from __future__ import annotations

import asyncio
import contextlib
import random

from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from sim.interleavings import model
from sim.interleavings.loop import heavy_tailed
from sim.interleavings.model import FIRST_VOLATILE, INDEXES, NEAREST, UNIQUE, check_results
from sim.workloads.workload import Violation, expect

DB = "d"
KILLABLE = "killable"
INTERRUPTED = {Code.INTERRUPTED, Code.MAX_TIME_MS_EXPIRED}
LOST_INDEX = {Code.INDEX_NOT_FOUND, Code.NO_QUERY_EXECUTION_PLANS, Code.QUERY_PLAN_KILLED}
LOST_COLLECTION = {
    Code.CURSOR_NOT_FOUND,
    Code.INDEX_BUILD_ABORTED,
    Code.NAMESPACE_NOT_FOUND,
    Code.QUERY_PLAN_KILLED,
    Code.SNAPSHOT_UNAVAILABLE,
}
CONSTRAINTS = {Code.DOCUMENT_VALIDATION_FAILURE, Code.DUPLICATE_KEY}


class Client:
    """A connection that repeats the methods named in `ACTIONS`.

    Attributes:
        tolerated: The error codes that the current action may get. They end it without a check.
    """

    ACTIONS = ()

    def __init__(self, scenario, name):
        self.scenario = scenario
        self.name = name
        self.rng = random.Random(f"{name} {scenario.seed}")
        self.connection = scenario.deployment.client(name)
        # Swarm testing: a client with few kinds of action repeats each often enough to race.
        kinds = min(self.rng.choice([1, 2, 3, 8]), len(self.ACTIONS))
        self.actions = self.rng.sample(self.ACTIONS, kinds)
        self.tolerated = set()
        self.serial = 0
        self._absences = 0
        self._sent = []

    async def run(self):
        while not self.scenario.is_over:
            await self.act(self.rng.choice(self.actions))
            await self.think()

    async def act(self, action):
        self.serial += 1
        self.tolerated, self._sent = set(LOST_INDEX), []
        self._absences = self.scenario.absences
        try:
            await getattr(self, action)()
            self.scenario.checked[action] += 1
        except MongoError as error:
            is_tolerated = error.code in self.tolerated or (
                error.code in LOST_COLLECTION and self.may_have_missed_collection
            )
            if not is_tolerated:
                raise Violation(f"{action}: {error} after {self._sent}") from error
        except Violation as error:
            raise Violation(f"{action}: {error} after {self._sent}") from error

    async def think(self):
        await asyncio.sleep(self.rng.random() * self.scenario.think_seconds)

    async def linger(self):
        """Wait within an action, sometimes long enough for many requests of other clients."""
        await asyncio.sleep(heavy_tailed(self.rng, self.scenario.think_seconds))

    @property
    def may_have_missed_collection(self):
        """Whether the collection was dropped or renamed at some time during this action."""
        return self._absences != self.scenario.absences or self._absences % 2

    def anchors_seen(self, saw_any):
        """Return the anchors that an operation must have seen: all, or none if they were absent."""
        return [] if self.may_have_missed_collection and not saw_any else self.scenario.anchors

    def check(self, query, found, limit=0):
        """Check a read. After a drop, inserts can create a collection without anchors."""
        check_results(query, found, self.anchors_seen(any(d["anchor"] for d in found)), limit)

    async def command(self, body, db=DB):
        """Run a command, and raise its error or that of its first failed statement."""
        self._sent.append(body)
        reply = await self.connection.command(db, {**body, "lsid": self.connection.lsid})
        for error in reply.get("writeErrors", ()):
            raise MongoError(error["code"], error["errmsg"])
        return reply

    def interruptible(self, body):
        """Sometimes expose a command to `maxTimeMS` or to `killOp`."""
        if self.rng.random() >= self.scenario.interruptions:
            return body
        self.tolerated |= INTERRUPTED | {Code.CURSOR_KILLED}
        limit = {"maxTimeMS": self.rng.choice([1, 2, 4, 10])}
        return body | self.rng.choice([limit, {"comment": KILLABLE}])

    async def read_all(self, body, size=None):
        """Run a command that opens a cursor, and return all of its results."""
        cursor = (await self.command(body))["cursor"]
        found = cursor["firstBatch"]
        while cursor["id"]:
            await self.between_batches()
            more = {"getMore": Int64(cursor["id"]), "collection": cursor["ns"].partition(".")[2]}
            cursor = (await self.command(more | ({"batchSize": size} if size else {})))["cursor"]
            found += cursor["nextBatch"]
        return found

    async def between_batches(self):
        await self.think()
        if self.rng.random() < 0.05:
            await self.connection.close()  # a cursor outlives the connection that opened it

    def query(self, *, ordered=True):
        return self.scenario.queries.draw(self.rng, ordered=ordered)

    def volatile_id(self):
        return self.rng.choice(self.scenario.volatile_ids)


class Reader(Client):
    ACTIONS = (*["find"] * 5, "near", "aggregate", "group", "join", "count", "distinct")

    def __init__(self, scenario, name):
        super().__init__(scenario, name)
        self._churner = Churner(scenario, f"{name} writes")

    async def between_batches(self):
        """Sometimes write, so that even a short cursor is likely to see documents change."""
        if self.rng.random() < 0.3:
            await self._churner.act(self.rng.choice(Churner.OF_MANY))
        await super().between_batches()

    async def find(self, query=None):
        query, limit = query or self.query(), self.rng.choice([0, 0, 1, 3, 4, 6, 8, 12])
        size = self.rng.choice([1, 1, 2, 3, 5, 100])
        body = {"find": "c", "filter": query.filter, "limit": limit, "batchSize": size}
        body |= {"sort": query.sort} if query.sort else {}
        if self.rng.random() < 0.3:
            body["projection"] = dict.fromkeys(("anchor", "s", "k", "t"), 1)
        found = await self.read_all(self._with_options(body), size)
        self.check(query, found, limit)

    async def near(self):
        await self.find(NEAREST)

    async def aggregate(self):
        query, limit = self.query(), self.rng.choice([0, 0, 2, 5])
        stages = [{"$match": query.filter}, *self.rng.choice([[], [{"$set": {"e": 1}}]])]
        stages += [{"$sort": query.sort}] if query.sort else []
        found = await self._aggregate(stages + ([{"$limit": limit}] if limit else []))
        self.check(query, found, limit)

    async def group(self):
        query = self.query().of_anchors()
        found = await self._aggregate(
            [{"$match": query.filter}, {"$group": {"_id": "$s", "ids": {"$push": "$_id"}}}]
        )
        wanted = [(d["s"], d["_id"]) for d in self.anchors_seen(found) if query.matches(d)]
        got = [(row["_id"], each) for row in found for each in row["ids"]]
        expect(sorted(got) == sorted(wanted), f"the groups hold {got}, not {wanted}")

    async def join(self):
        lookup = {"from": "c", "localField": "k", "foreignField": "k", "as": "same"}
        for row in await self._aggregate([{"$limit": 4}, {"$lookup": lookup}]):
            query = model.Query({}, lambda doc, row=row: doc["k"] == row["k"])
            self.check(query, row["same"])

    async def count(self):
        query = self.query().of_anchors()
        n = (await self.command(self.interruptible({"count": "c", "query": query.filter})))["n"]
        wanted = sum(map(query.matches, self.anchors_seen(n)))
        expect(n == wanted, f"the count is {n}, not {wanted}")

    async def distinct(self):
        query = self.query()
        body = {"distinct": "c", "key": "k", "query": query.filter}
        values = (await self.command(self.interruptible(body)))["values"]
        wanted = {doc["k"] for doc in self.anchors_seen(saw_any=False) if query.matches(doc)}
        expect(wanted <= set(values), f"the values {values} lack some of {wanted}")

    async def _aggregate(self, stages):
        size = self.rng.choice([1, 3, 100])
        body = {"aggregate": "c", "pipeline": stages, "cursor": {"batchSize": size}}
        return await self.read_all(self._with_options(body), size)

    def _with_options(self, body):
        level = self.rng.choice(["local", "local", "local", "majority", "snapshot"])
        if level == "snapshot":
            self.tolerated |= {Code.SNAPSHOT_TOO_OLD, Code.SNAPSHOT_UNAVAILABLE}
        return self.interruptible(
            body | ({} if level == "local" else {"readConcern": {"level": level}})
        )


class Churner(Client):
    """Inserts, changes and deletes the documents that are not anchors."""

    OF_MANY = ("change_many", "delete_many")
    ACTIONS = (*OF_MANY, "insert", "change", "delete", "delete_first", "transact", *["collide"] * 3)

    async def command(self, body, db=DB):
        self.tolerated |= CONSTRAINTS
        return await super().command(body, db)

    async def insert(self, count=0):
        ids = self.rng.sample(self.scenario.volatile_ids, count or self.rng.choice([1, 1, 5]))
        documents = [model.document(self.rng, each) for each in ids]
        await self.command(
            self.interruptible({"insert": "c", "documents": documents, "ordered": False})
        )

    async def change(self):
        statements = [self._change() for _ in range(self.rng.choice([1, 1, 4]))]
        await self.command(self.interruptible({"update": "c", "updates": statements}))

    def _change(self):
        target = self.volatile_id()
        if self.rng.random() < 0.5:
            return {"q": {"_id": target}, "u": model.document(self.rng, target), "upsert": True}
        return {"q": {"_id": target}, "u": {"$set": model.queried_fields(self.rng)}}

    async def change_many(self):
        fields = self.rng.choice([model.queried_fields(self.rng), {"bad": self.serial}])
        statement = {"q": self._volatile(self.query()), "u": {"$set": fields}, "multi": True}
        await self.command(self.interruptible({"update": "c", "updates": [statement]}))

    async def delete(self):
        statement = {"q": {"_id": self.volatile_id()}, "limit": 1}
        await self.command(self.interruptible({"delete": "c", "deletes": [statement]}))
        await self.insert(3)

    async def delete_many(self):
        statement = {"q": self._volatile(self.query()), "limit": 0}
        await self.command(self.interruptible({"delete": "c", "deletes": [statement]}))
        await self.think()
        await self.insert(len(self.scenario.volatile_ids))

    async def delete_first(self):
        query = self.query()
        body = {"findAndModify": "c", "query": self._volatile(query), "remove": True}
        found = (await self.command(body | {"sort": query.sort or {}}))["value"]
        expect(found is None or query.matches(found), f"the deleted {found} does not match")
        await self.insert()

    async def collide(self):
        """Take the unique keys of other documents, and resolve the duplicates one at a time."""
        taker, *holders = self.rng.sample(self.scenario.volatile_ids, self.rng.randint(2, 5))
        keys = {each: [self.rng.random()] for each in holders}
        await self._set_unique_keys(keys | {taker: [key for (key,) in keys.values()]})
        for each in holders:
            await self._set_unique_keys({each: [each]})
            await self.think()
        await self.linger()

    async def _set_unique_keys(self, keys):
        statements = [
            {
                "q": {"_id": each},
                "u": model.document(self.rng, each) | {"u": keys[each]},
                "upsert": True,
            }
            for each in keys
        ]
        await self.command({"update": "c", "updates": statements})

    async def transact(self):
        session = {"txnNumber": Int64(self.serial), "autocommit": False}
        statements = [self._change(), self._change()]
        try:
            await self.command(
                {"update": "c", "updates": statements, **session, "startTransaction": True}
            )
            await self.think()
            ending = self.rng.choice(["commitTransaction", "abortTransaction"])
            await self.command({ending: 1, **session}, "admin")
        except MongoError as error:
            with contextlib.suppress(MongoError):
                await self.command({"abortTransaction": 1, **session}, "admin")
            if "TransientTransactionError" not in error.labels:
                raise

    def _volatile(self, query):
        return {**query.filter, "anchor": False}


class Writer(Client):
    """Writes fields of anchors that no query reads, so it knows which documents it must reach."""

    ACTIONS = ("modify_first", "modify_first", "update_one", "update_many", "delete_many", "watch")

    async def command(self, body, db=DB):
        self.tolerated.add(Code.DOCUMENT_VALIDATION_FAILURE)
        return await super().command(body, db)

    async def modify_first(self):
        query = self.query()
        body = {"findAndModify": "c", "query": query.filter, "update": {"$inc": {"n": 1}}}
        body |= {"sort": query.sort} if query.sort else {}
        if not self.scenario.drops and any(map(query.matches, self.scenario.anchors)):
            body["upsert"] = self.rng.random() < 0.5 and "$expr" not in query.filter
        reply = await self.command(self.interruptible(body))
        found = [] if reply["value"] is None else [reply["value"]]
        self.check(query, found, 1)

    async def update_one(self):
        query = self.query()
        statement = {"q": query.filter, "u": {"$inc": {"n": 1}}}
        n = (await self.command(self.interruptible({"update": "c", "updates": [statement]})))["n"]
        expect(n or not any(map(query.matches, self.anchors_seen(n))), "nothing was updated")

    async def update_many(self):
        query = self.query().of_anchors()
        before = await self._counters()
        statement = {"q": query.filter, "u": {"$inc": {self.name: 1}}, "multi": True}
        n = (await self.command(self.interruptible({"update": "c", "updates": [statement]})))["n"]
        wanted = {doc["_id"] for doc in self.anchors_seen(n) if query.matches(doc)}
        expect(n == len(wanted), f"{n} documents were updated, not {len(wanted)}")
        after = await self._counters()
        if not self.may_have_missed_collection:
            wrong = [each for each in after if after[each] - before[each] != (each in wanted)]
            expect(not wrong, f"{wrong} were updated too often or not at all")

    async def _counters(self):
        found = await self.read_all({"find": "c", "filter": {"anchor": True}})
        return {doc["_id"]: doc.get(self.name, 0) for doc in found}

    async def delete_many(self):
        """Delete documents of another collection's sole writer, while it is renamed or dropped."""
        name, size = f"own_{self.name}", self.rng.choice([3, 12])
        await self.command({"drop": name})
        await self.command({"insert": name, "documents": [{"_id": n} for n in range(size)]})
        other = self.scenario.deployment.client(f"{self.name} renames")
        removing = asyncio.ensure_future(self._remove_soon(other, name))
        self.tolerated |= LOST_COLLECTION
        try:
            body = {"delete": name, "deletes": [{"q": {}, "limit": 0}]}
            n = (await self.command(self.interruptible(body)))["n"]
            expect(n in (0, size), f"{n} of {size} documents were deleted, without an error")
        finally:
            await removing
            await other.close()

    async def _remove_soon(self, connection, name):
        rename = {"renameCollection": f"{DB}.{name}", "to": f"{DB}.{name}_2", "dropTarget": True}
        await self.think()
        await connection.command(*self.rng.choice([("admin", rename), (DB, {"drop": name})]))

    async def watch(self):
        """A change stream that starts at a write's `operationTime` has that write."""
        marker = f"{self.name} {self.serial}"
        start = await self.command({"insert": "log", "documents": [{"_id": marker}]})
        stages = [{"$changeStream": {"startAtOperationTime": start["operationTime"]}}]
        await self.command({"insert": "log", "documents": [{"_id": f"{marker} end"}]})
        cursor = (await self.command({"aggregate": "log", "pipeline": stages, "cursor": {}}))[
            "cursor"
        ]
        events, more = cursor["firstBatch"], {"getMore": cursor["id"], "collection": "log"}
        while f"{marker} end" not in (seen := [event["documentKey"]["_id"] for event in events]):
            await self.command({"appendOplogNote": 1, "data": {}}, "admin")
            events += (await self.command(more | {"maxTimeMS": 5}))["cursor"]["nextBatch"]
        await self.command({"killCursors": "log", "cursors": [cursor["id"]]})
        expect(marker in seen, f"the stream has {seen}")


class Copier(Client):
    """Runs `$out` and `$merge`. It is the only writer of their targets."""

    ACTIONS = ("out", "merge")

    async def out(self):
        self.tolerated |= {Code.COMMAND_FAILED}  # the target's indexes have changed
        await self._copy("out", {"$out": "out"})

    async def merge(self):
        await self._copy("merged", {"$merge": "merged"})

    async def _copy(self, target, last):
        query = self.query(ordered=False).of_anchors()
        stages = [{"$match": query.filter}, {"$set": {"copy": self.serial}}, last]
        await self.command(self.interruptible({"aggregate": "c", "pipeline": stages, "cursor": {}}))
        found = await self.read_all({"find": target, "filter": {"copy": self.serial}})
        self.check(query, found)


class TargetIndexer(Client):
    """Creates an index or a validator on the target of `$out`, which must keep it."""

    ACTIONS = ("index_target", "constrain_target")

    async def index_target(self):
        self.tolerated |= LOST_COLLECTION
        name = f"i{self.serial}"
        await self.command({"dropIndexes": "out", "index": "*"})
        await self.command({"createIndexes": "out", "indexes": [{"key": {"k": 1}, "name": name}]})
        await self._wait()
        listed = await self.read_all({"listIndexes": "out"})
        expect(name in [spec["name"] for spec in listed], f"the index is gone: {listed}")

    async def constrain_target(self):
        self.tolerated |= LOST_COLLECTION
        validator = {"absent": {"$ne": self.serial}}
        await self.command({"collMod": "out", "validator": validator})
        await self._wait()
        (row,) = await self.read_all({"listCollections": 1, "filter": {"name": "out"}})
        expect(row["options"].get("validator") == validator, f"the validator is gone: {row}")

    async def _wait(self):
        await asyncio.sleep(10 * self.scenario.think_seconds)


class Indexer(Client):
    """Builds, hides and drops indexes. The scenario compares each with a rebuild."""

    ACTIONS = ("build", "build", "build", "drop_index", "hide", "validate")

    async def build(self):
        is_unique = not self.scenario.sharded and self.rng.random() < 0.7
        names = self.rng.sample(sorted(INDEXES), self.rng.choice([0, 0, 1]) + (not is_unique))
        specs = [{"name": name, **INDEXES[name]} for name in names] + [UNIQUE] * is_unique
        self.tolerated |= {Code.INDEX_BUILD_ABORTED, Code.INDEX_OPTIONS_CONFLICT}
        self.tolerated |= {Code.DUPLICATE_KEY} if is_unique else set()
        await self.command(self.interruptible({"createIndexes": "c", "indexes": specs}))
        if is_unique:
            self.scenario.check_indexes()
            await self.command({"dropIndexes": "c", "index": UNIQUE["name"]})

    async def drop_index(self):
        await self.command({"dropIndexes": "c", "index": self.rng.choice(sorted(INDEXES))})

    async def hide(self):
        change = {"name": self.rng.choice(["k", "s_k", "t"]), "hidden": self.rng.random() < 0.3}
        await self.command({"collMod": "c", "index": change})

    async def validate(self):
        reply = await self.command(self.interruptible({"validate": "c"}))
        expect(reply["valid"], f"validate reports {reply['errors']}")


class Administrator(Client):
    """Renames, replaces and moves the collection, and turns its validator on and off."""

    ACTIONS = ("rename", "replace", "constrain", "move_chunk")

    async def think(self):
        await asyncio.sleep(self.rng.random() * 10 * self.scenario.think_seconds)

    async def rename(self):
        if self.scenario.drops:
            with self.scenario.absence():
                await self._rename("c", "away")
                await self._rename("away", "c")

    async def replace(self):
        if self.scenario.drops and not self.scenario.sharded:
            await self.scenario.fill(self.connection, "fresh")
            with self.scenario.absence():
                await self.command({"drop": "c"})
                await self._rename("fresh", "c")

    async def _rename(self, source, target):
        body = {"renameCollection": f"{DB}.{source}", "to": f"{DB}.{target}", "dropTarget": True}
        try:
            await self.command(body, "admin")
        except MongoError as error:
            raise Violation(f"the rename has failed: {error}") from error

    async def constrain(self):
        """No document becomes invalid after `collMod` has returned."""
        await self.command({"collMod": "c", "validator": {"bad": {"$exists": False}}})
        try:
            before = await self._invalid()
            await self.think()
            after = await self._invalid()
        finally:
            await self.command({"collMod": "c", "validator": {}})
        expect(after <= before, f"{after - before} were written despite the validator")

    async def _invalid(self):
        body = {"find": "c", "filter": {"bad": {"$exists": True}}, "hint": {"$natural": 1}}
        return {(doc["_id"], doc["bad"]) for doc in await self.read_all(body)}

    async def move_chunk(self):
        if self.scenario.sharded:
            target = self.rng.choice([0, FIRST_VOLATILE + 1000])
            shard = self.rng.choice(sorted(self.scenario.deployment.groups))
            self.tolerated |= {
                Code.CHUNK_RANGE_CLEANUP_PENDING,
                Code.CONFLICTING_OPERATION_IN_PROGRESS,
            }
            await self.command(
                {"moveChunk": f"{DB}.c", "find": {"_id": target}, "to": shard}, "admin"
            )


class Killer(Client):
    ACTIONS = ("kill",)

    async def kill(self):
        node = self.scenario.deployment.entry.node
        for op in list(node.operations.running.values()):
            if op.command.get("comment") == KILLABLE and self.rng.random() < 0.5:
                await self.command({"killOp": 1, "op": op.opid}, "admin")
