"""Differential tests: a history gives the same answers with and without prepared statements.

A few shapes are repeated with constants that change type, in and out of transactions, while the
indexes, the view and the validator change between executions.
"""

from __future__ import annotations

import os
import random
from contextlib import ExitStack

import bson
import pytest
from bson import DatetimeMS, Decimal128, Int64, Regex
from pymongo import MongoClient, UpdateMany
from pymongo.errors import OperationFailure
from pymongo.read_concern import ReadConcern

from psdb.testing import ReplicaSet, ShardedCluster
from psdb_server.optimizations import OPTIMIZATIONS
from support.errors import code_of
from support.servers import Server
from support.slices import sample

SCALARS = [0, 1, 2, 2.0, Int64(3), Decimal128("1"), float("nan"), "a", "A", True, DatetimeMS(5)]
OTHERS = [None, [1, 2], [], {"x": 1}, Regex("^a"), {"$bad": 1}]
INDEXES = [
    ([("a", 1)], {}),
    ([("a", -1), ("b", 1), ("n", -1)], {}),
    ([("b", 1), ("n", 1)], {}),
    ([("s.x", 1), ("a", 1)], {"sparse": True}),
    ([("n", 1)], {"unique": True}),
    ([("b", "hashed")], {}),
    ([("a", 1), ("n", 1)], {"partialFilterExpression": {"a": {"$gt": 1}}}),
    ([("rows.k", 1), ("rows.v", 1)], {}),
]
COLLECTIONS = [
    {},
    {"collation": {"locale": "en", "strength": 1}},
    {"clusteredIndex": {"key": {"_id": 1}, "unique": True}},
    {"capped": True, "size": 10**6, "max": 45},
]
SETTINGS = [{}, {}, {"maxTimeMS": 50_000}, {"comment": "a"}, {"comment": "b"}]
DOCUMENTS = 40
SEEDS = int(os.environ.get("PSDB_STATEMENT_SEEDS", len(COLLECTIONS)))


class History:
    """Random statements that have one correct answer, whichever plan runs them."""

    def __init__(self, client, seed, *, is_sharded=False):
        self.rng, self.db, self.answers = random.Random(seed), client.prepared, []
        self.numbers = iter(range(10**6))
        client.drop_database(self.db)
        options = COLLECTIONS[0 if is_sharded else seed % len(COLLECTIONS)]
        self.db.create_collection("c", **options)
        self.db.create_collection("v", viewOn="c", collation=options.get("collation"))
        if is_sharded:
            self.shard()
        self.db.c.insert_many(self.document() for _ in range(DOCUMENTS))
        for keys, options in [*self.rng.sample(INDEXES[:5], 3), *INDEXES[-2:]]:
            self.db.c.create_index(keys, **options)

    def shard(self):
        admin, ns = self.db.client.admin, self.db.c.full_name
        admin.command("shardCollection", ns, key={"n": 1}, unique=True)
        admin.command("split", ns, middle={"n": DOCUMENTS // 2})
        for number, shard in enumerate(admin.command("listShards")["shards"]):
            admin.command("moveChunk", ns, find={"n": number * DOCUMENTS}, to=shard["_id"])

    def value(self):
        return self.rng.choice(SCALARS if self.rng.random() < 0.95 else OTHERS)

    def document(self):
        number, pick = next(self.numbers), self.rng.choice
        fields = {"a": pick(SCALARS), "b": pick([*SCALARS, None]), "s": {"x": pick(SCALARS)}}
        rows = [{"k": pick(SCALARS), "v": pick(range(5))} for _ in range(pick(range(4)))]
        return {"_id": number, "n": number, **fields, "rows": rows}

    def filter(self, kind):
        one, number = self.value, self.rng.randrange(DOCUMENTS + 5)
        return [
            lambda: {"a": one()},
            lambda: {"a": {"$eq": one()}, "b": one(), "$comment": "c"},
            lambda: {"a": {"$in": [one(), one(), one()]}, "b": {"$in": [one(), one()]}},
            lambda: {"a": {"$in": [one(), one()]}, "b": one(), "n": {"$lt": number}},
            lambda: {"$and": [{"b": {"$gte": one()}}, {"b": {"$lte": one()}}]},
            lambda: {"b": one(), "n": {"$gte": number}},
            lambda: {"s.x": one(), "a": {"$ne": one()}},
            lambda: {"b": one(), "$or": [{"a": one()}, {"n": {"$gt": number}}]},
            lambda: {"$or": [{"a": one(), "b": one()}, {"a": one(), "b": one()}]},
            lambda: {"other": one()},
            lambda: {"a": {"$nin": [1, "a"]}, "b": {"$exists": True}},
            lambda: {"_id": number, "a": {"$gte": one()}},
            lambda: {"_id": float(number)},
            lambda: {"$or": [{"a": one()}, {"b": one(), "n": {"$lt": number}}, {"_id": number}]},
            lambda: {"$or": [{"a": one()}, {"rows.k": one()}], "s.x": {"$ne": one()}},
            lambda: {"$or": [{"a": {"$gt": (a := one())}}, {"a": a, "n": {"$gt": number}}]},
            lambda: {"rows": {"$elemMatch": {"k": one(), "v": {"$gte": number % 5}}}},
            lambda: {"rows.k": {"$gte": one(), "$lte": one()}},
            lambda: {"rows.k": {"$all": [one(), one()]}},
            lambda: {"a": Regex(self.rng.choice(["^a", "^A", "^b", "a"]))},
            lambda: {"b": {"$in": [None, one()]}},
            lambda: {"a": {"$gte": self.rng.choice([0, 2, 3])}, "n": {"$gt": number}},
            lambda: {"a": one(), "$expr": {"$lt": ["$n", one()]}},
            lambda: {"n": {"$gte": number, "$lt": number + 9}, "a": {"$in": [one(), one(), 1]}},
            lambda: {"n": {"$in": [number, one()]}},
        ][kind]()

    def update(self, kind):
        one = self.value
        return [
            lambda: {"$set": {"a": one(), "s.x": one()}},
            lambda: {"$inc": {"count": one()}},
            lambda: {"$max": {"b": self.rng.choice(SCALARS)}, "$unset": {"other": 1}},
            lambda: {"$push": {"list": {"$each": [one()] * self.rng.randrange(3)}}},
            lambda: {"$pull": {"list": one()}, "$set": {"other": one()}},
            lambda: [{"$set": {"other": {"$type": "$a"}}}],
            lambda: [{"$set": {"other": one(), "sum": self.expression()}}],
            lambda: [{"$set": {"other": {"$literal": one()}}}, {"$unset": "sum"}],
            lambda: {"$set": {"rows.$.seen": one()}},
        ][kind]()

    def expression(self):
        name = self.rng.choice(["$add", "$divide", "$ifNull", "$lt", "$max"])
        return {name: [{"$subtract": [self.rng.choice([2, 0.5]), "$n"]}, self.value()]}

    def shape(self):
        """Return a function that makes the commands of one shape, each with new constants."""
        rng = self.rng
        filters, updates, name = rng.randrange(25), rng.randrange(9), rng.choice("cccv")
        sort = rng.choice([{"n": 1}, {"n": -1}, {"b": 1, "n": 1}, {"a": 1, "b": -1, "n": 1}])
        fields, flag = rng.choice([{"a": 1, "n": 1}, {"s": 0}, {}]), rng.random() < 0.5

        def q():
            return self.filter(filters)

        def u():
            return self.update(updates)

        def pipeline(*stages):
            return {"aggregate": name, "pipeline": [{"$match": q()}, *stages], "cursor": {}}

        def upsert():
            number = rng.choice([rng.randrange(DOCUMENTS), 1000 + next(self.numbers)])
            return {"q": {"_id": number, "n": number}, "u": u(), "upsert": True}

        def filtered():
            update = {"$set": {"rows.$[row].seen": self.value()}}
            chosen = [{rng.choice(["row.k"] * 9 + ["unused"]): {"$gte": self.value()}}]
            return {"update": update, "arrayFilters": chosen, "new": True}

        def grouped(key, value):
            return {"$group": {"_id": key, "total": {"$sum": value}, "most": {"$max": "$n"}}}

        def computed():
            return {"rows": {"$slice": rng.randrange(-1, 2)}, "t": self.expression()}

        def element():
            return {"rows": {"$elemMatch": {"k": self.value()}}}

        def page():
            amounts = {"skip": rng.randrange(2), "limit": rng.choice([-1, 0, 1, 2, 3, 4])}
            return {"sort": sort, "projection": fields, **amounts}

        unwind, by_id = {"$unwind": "$rows"}, {"$sort": {"_id": 1}}
        modify = {"sort": sort, "fields": fields}
        return rng.choice(
            [
                lambda: {"find": name, "filter": q(), "projection": fields},
                lambda: {"find": name, "filter": q(), **page()},
                lambda: {"find": name, "filter": q(), "projection": computed()},
                lambda: {"find": name, "filter": q(), "projection": element()},
                lambda: pipeline({"$set": {"t": self.expression(), "u": self.value()}}),
                lambda: pipeline(grouped({"$type": "$a"}, {"$lt": ["$n", self.value()]}), by_id),
                lambda: pipeline(unwind, {"$match": {"rows.k": self.value()}}, grouped(0, "$n")),
                lambda: pipeline(unwind, {"$match": self.filter(5)}, {"$count": "n"}),
                lambda: pipeline(grouped("$n", 1), {"$match": {"most": {"$gt": self.value()}}}),
                lambda: {"findAndModify": "c", "query": q(), **filtered(), **modify},
                lambda: pipeline({"$sort": sort}, {"$limit": 4}, {"$set": {"t": {"$type": "$a"}}}),
                lambda: pipeline({"$group": {"_id": 1, "n": {"$sum": 1}}}),
                lambda: pipeline({"$sort": sort}, {"$group": {"_id": 0, "n": {"$push": "$n"}}}),
                lambda: pipeline({"$match": {"n": {"$gt": 9}}}, {"$project": {"n": 1}}),
                lambda: {"count": name, "query": q()},
                lambda: {"distinct": name, "key": "_id", "query": q()},
                lambda: {"update": "c", "updates": [upsert()]},
                lambda: {"update": "c", "updates": [upsert(), upsert(), upsert()]},
                lambda: {"update": "c", "updates": [self.update_all(q())] * (1 + flag)},
                lambda: {"findAndModify": "c", "query": q(), "update": u(), "new": flag, **modify},
                lambda: {"findAndModify": "c", "query": q(), "remove": True, **modify},
                lambda: {"delete": "c", "deletes": [{"q": {**q(), "other": "string"}, "limit": 0}]},
                lambda: {"insert": "c", "documents": [self.document()]},
            ]
        )

    def update_all(self, spec):
        """Return a multi-document update that fails for no document or for all."""
        return {"q": spec, "u": {"$inc": {"all": self.rng.choice([1, 2.5, "x"])}}, "multi": True}

    def change_definitions(self):
        keys, options = self.rng.choice(INDEXES)
        index, view = {"keyPattern": dict(keys), "hidden": self.rng.random() < 0.5}, self.filter(0)
        validator = self.rng.choice([{}, {"other": {"$ne": 1}, "_id": {"$lt": 1020}}])
        command = self.rng.choice(
            [
                {
                    "createIndexes": "c",
                    "indexes": [{"key": dict(keys), "name": str(keys), **options}],
                },
                {"dropIndexes": "c", "index": dict(keys)},
                {"collMod": "c", "index": index},
                {"collMod": "c", "validator": validator, "validationLevel": "moderate"},
                {"collMod": "v", "viewOn": "c", "pipeline": [{"$match": view}]},
            ]
        )
        self.db.command(command, check=False)

    def execute(self, command, session=None):
        """Run a command and note its answer. Return whether it has succeeded."""
        try:
            reply = self.db.command(command, session=session)
        except OperationFailure as error:
            self.answers.append((command, error.code))
            return False
        rows = list(map(bson.encode, reply.get("cursor", {}).get("firstBatch", ())))
        if "$sort" not in str(command) and "sort" not in command:
            rows.sort()
        names = ("n", "nModified", "upserted", "values", "value", "lastErrorObject")
        errors = [(each["index"], each["code"]) for each in reply.get("writeErrors", ())]
        summary = bson.encode({name: reply.get(name) for name in names})
        self.answers.append((command, errors, summary, rows))
        return not errors

    def transaction(self, shapes):
        """Run statements in a transaction, while other writes move documents in the indexes."""
        rng = self.rng
        with self.db.client.start_session() as session:
            session.start_transaction(ReadConcern(rng.choice([None, "majority", "snapshot"])))
            for _ in range(8):
                command = rng.choice(shapes)()
                if "count" not in command and not self.execute(command, session):
                    return
                if rng.random() < 0.3:
                    # A transaction has a write intent on no document that it has not seen.
                    self.db.c.insert_one(self.document() | {"_id": -next(self.numbers)})
            session.commit_transaction()

    def snapshot(self, shapes):
        """Read in a transaction whose snapshot falls behind more and more."""
        with self.db.client.start_session() as session, session.start_transaction():
            self.execute({"find": "c", "filter": {"_id": 0}}, session)
            for _ in range(12):
                command = self.rng.choice(shapes)()
                is_read = next(iter(command)) in ("aggregate", "distinct", "find")
                if not self.execute(command, session if is_read else None) and is_read:
                    session.abort_transaction()
                    return

    def run(self, rounds):
        for _ in range(rounds):
            shapes, settings = [self.shape() for _ in range(4)], self.rng.choice(SETTINGS)
            for _ in range(2):
                for shape in shapes * 5:
                    self.execute(shape() | settings)
                self.transaction(shapes)
                self.snapshot(shapes)
                self.change_definitions()
        self.execute({"find": "c", "batchSize": 1000})
        assert self.db.command("validate", "c")["valid"]
        return self.answers


@pytest.fixture(scope="module", params=sample(["replica set", "one process"]))
def server(request, tmp_path_factory):
    if request.param == "replica set":
        running = ReplicaSet(1)
    else:
        running = Server.up(tmp_path_factory.mktemp("prepared") / "data")
    with running:
        yield running


def uses(client):
    return client.admin.command("serverStatus")["load"]["optimizations"]


def disable(client, names):
    client.admin.command("setParameter", 1, disabledOptimizations=sorted(names))


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(SEEDS)))
def test_a_history_has_the_same_answers_without_optimizations(server, seed):
    with MongoClient(server.uri, maxPoolSize=1) as client:
        disable(client, OPTIMIZATIONS)
        expected = History(client, seed).run(6)
        disable(client, ())
        before = uses(client)
        for wanted, actual in zip(expected, History(client, seed).run(6), strict=False):
            assert actual[1:] == wanted[1:], actual[0]
        assert uses(client)["preparedStatements"] > before["preparedStatements"] + 50


@pytest.mark.long
@pytest.mark.parametrize("seed", sample(range(SEEDS // 2)))
def test_a_history_has_the_same_answers_through_a_router(seed):
    with ShardedCluster(2) as cluster, ExitStack() as stack:
        client = stack.enter_context(MongoClient(cluster.uri, maxPoolSize=1))
        hosts = [row["host"].rpartition("/")[2] for row in client.config.shards.find()]
        shards = [stack.enter_context(MongoClient(host, directConnection=True)) for host in hosts]
        answers = []
        for names in (OPTIMIZATIONS, ()):
            for node in (client, *shards):
                disable(node, names)
            answers.append(History(client, seed, is_sharded=True).run(3))
        for wanted, actual in zip(*answers, strict=True):
            assert actual[1:] == wanted[1:], actual[0]
        assert all(uses(node)["preparedStatements"] > 0 for node in (client, *shards))


@pytest.mark.parametrize(
    "options",
    [
        {"timeoutMS": 60_000},
        {"readConcernLevel": "majority"},
        {"w": "majority", "wTimeoutMS": 5000, "journal": True},
    ],
    ids=str,
)
def test_ordinary_settings_keep_the_fast_path(server, options):
    with MongoClient(server.uri, maxPoolSize=1, **options) as client:
        client.drop_database("settings")
        things = client.settings.create_collection("c", validator={"n": {"$gte": 0}})
        for number in range(40):
            if number == 30:
                before = uses(client)["fastPath"]
            things.insert_one({"_id": number, "n": 0})
            things.update_one({"_id": number}, {"$inc": {"n": number}}, comment=f"c{number:02}")
            assert things.find_one({"_id": number}) == {"_id": number, "n": number}
        assert uses(client)["fastPath"] >= before + 30
        assert code_of(things.insert_one, {"n": -1}) == 121


def test_a_batch_of_multi_updates_shares_one_write_unit(server):
    with MongoClient(server.uri) as client:
        things = client.multi.c
        things.create_index("k")
        things.insert_many({"k": number // 2, "n": 0} for number in range(20))
        writes = [UpdateMany({"k": k}, {"$inc": {"n": 1}}, upsert=True) for k in range(12)]
        assert things.bulk_write(writes).upserted_count == 2
        before = uses(client)["statementBatches"]
        assert things.bulk_write(writes).modified_count == 22
        assert uses(client)["statementBatches"] == before + 1
        assert things.distinct("n") == [2]


def test_a_failed_multi_update_changes_each_document_at_most_once(server):
    with MongoClient(server.uri, maxPoolSize=1) as client:
        things = client.halfway.c
        things.create_index("u", unique=True)
        things.insert_many({"_id": u, "k": 1, "u": u} for u in (1, 5, 6))
        for _ in range(10):
            things.update_many({"k": 1}, {"$inc": {"u": 0}})
        assert code_of(things.update_many, {"k": 1}, {"$inc": {"u": 1}}) == 11000
        assert things.distinct("u") == [2, 5, 6]


def test_a_multi_update_that_fails_in_a_transaction_reports_the_first_error(server):
    with MongoClient(server.uri, maxPoolSize=1) as client, client.start_session() as session:
        things = client.staged.c
        things.create_index("u", unique=True)
        things.insert_many({"_id": u, "k": 1, "u": u} for u in (1, 2, 5, 6))

        def shift(by):
            return things.update_many({"k": 1}, {"$inc": {"u": by}}, session=session)

        for _ in range(5):
            with session.start_transaction():
                assert [shift(by).modified_count for by in (10, -10)] == [4, 4]
        before = uses(client)["fastPath"]
        with session.start_transaction():
            assert [shift(by).modified_count for by in (10, -10)] == [4, 4]
        assert uses(client)["fastPath"] >= before + 2
        session.start_transaction()
        things.delete_many({"_id": {"$in": [2]}}, session=session)
        with pytest.raises(OperationFailure) as caught:
            shift(1)
        assert caught.value.details["keyValue"] == {"u": 6}
        session.abort_transaction()
        assert things.distinct("u") == [1, 2, 5, 6]


def test_each_execution_needs_the_privileges_of_its_own_options(tmp_path):
    with Server.up(tmp_path / "data", "--auth") as server:
        with MongoClient(server.uri) as anonymous:
            anonymous.admin.command("createUser", "root", pwd="secret", roles=["root"])
        with MongoClient(server.uri, username="root", password="secret") as root:
            resource = {"db": "d", "collection": "c"}
            editing = [{"resource": resource, "actions": ["find", "update"]}]
            root.d.command("createRole", "editor", privileges=editing, roles=[])
            root.d.command("createUser", "ada", pwd="secret", roles=["editor"])
            root.d.c.insert_one({"_id": 1, "n": 0})
            login = {"username": "ada", "password": "secret", "authSource": "d"}
            with MongoClient(server.uri, maxPoolSize=1, **login) as client:
                things, change = client.d.c, {"$inc": {"n": 1}}
                for write in (things.update_one, things.find_one_and_update):
                    before = uses(root)["fastPath"]
                    for _ in range(20):
                        write({"_id": 1}, change, upsert=False)
                    assert uses(root)["fastPath"] > before
                    assert code_of(write, {"_id": 1}, change, upsert=True) == 13
                    assert code_of(write, {"_id": 2}, change, upsert=True) == 13
                root.d.command("revokePrivilegesFromRole", "editor", privileges=editing)
                assert code_of(things.update_one, {"_id": 1}, change) == 13
            assert list(root.d.c.find()) == [{"_id": 1, "n": 40}]


def test_cached_pipelines_use_the_constants_of_each_request(server):
    with MongoClient(server.uri) as client:
        db = client.cached_pipelines
        db.c.insert_many({"_id": n, "k": n % 3, "tags": [n]} for n in range(9))
        own = [{"$project": {"_id": 1}}]
        join = {"from": "c", "localField": "k", "foreignField": "k", "pipeline": own, "as": "j"}
        for k in (0, 1, 2, 0):
            ids, count = [k, k + 3, k + 6], {"$count": "n"}
            union = [{"$unionWith": "c"}, {"$match": {"k": k}}]
            assert [row["_id"] for row in db.c.aggregate(union)] == ids * 2
            leading = {"$match": {"$or": [{"k": k}, {"tags": {"$size": 0}}]}}
            facet = {"$facet": {"rows": own, "total": [count]}}
            assert list(db.c.aggregate([leading, facet])) == [
                {"rows": [{"_id": n} for n in ids], "total": [{"n": 3}]}
            ]
            rows = db.c.aggregate([leading, {"$limit": 1}, {"$lookup": join}])
            assert [row["j"] for row in rows] == [[{"_id": n} for n in ids]]
        near = {"$match": {"k": {"$near": "nowhere"}}}
        assert code_of(db.c.aggregate, [near, facet]) == 5626500
        assert code_of(db.c.aggregate, [{"$match": {"$where": "true"}}, facet]) == 2


def test_an_error_of_a_statement_is_final_on_the_fast_path(server):
    with MongoClient(server.uri, maxPoolSize=1) as client:
        things = client.final_errors.c
        things.insert_one({"_id": 1, "n": "text"})
        for number in range(2, 30):  # a template is learned from successful requests
            things.insert_one({"_id": number})
            things.update_one({"_id": number}, {"$inc": {"n": 1}})
        before = uses(client)["fastPath"]
        for _ in range(10):
            assert code_of(things.insert_one, {"_id": 1}) == 11000
            assert code_of(things.update_one, {"_id": 1}, {"$inc": {"n": 1}}) == 14
        assert uses(client)["fastPath"] >= before + 20
        assert things.find_one({"_id": 1}) == {"_id": 1, "n": "text"}
