"""A dump that `mongodump --oplog` takes during generated changes restores to equal data.

The archive goes to a pipe, so the dump advances only as the test reads it. Each collection is thus
copied at another point of the history, and the dump ends after the last change.
"""

import random
import subprocess
from contextlib import ExitStack, closing, suppress

import pytest
from bson import Decimal128, Int64
from pymongo import DeleteOne, InsertOne, MongoClient, UpdateOne
from pymongo.errors import WriteError

from support.mongodb import Launcher, find_mongod
from support.oplog_kit import deployment, tool, uri
from support.slices import sample

pytestmark = pytest.mark.external

DUMPED = ("a", "b", "c", "d")
KEYS = 30
PADDING_BYTES = 400_000
"""The size of each dumped collection, which is well above the capacity of a pipe."""
VALUES = (1, Int64(2), 2.5, Decimal128("3"), "é", None, [], [1, {"x": 1}], {"x": {"y": [1]}})
PATHS = ("p", "q", "p.x", "q.x.y", "p.1", "q.1.x")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """Return a function that gives the client of a named server, which starts on first use."""
    clients = {}

    def start(name):
        if name != "mongodb":
            return next(stack.enter_context(closing(deployment(tmp_path_factory.mktemp(name)))))
        mongod = find_mongod(install=False) or pytest.skip("MongoDB is not installed")
        port = stack.enter_context(Launcher(mongod)).replica_set("rs0", 1)
        return stack.enter_context(MongoClient("127.0.0.1", port))

    def client_of(name):
        if name not in clients:
            clients[name] = start(name)
        return clients[name]

    with ExitStack() as stack:
        yield client_of


class History:
    """Generates changes. It renames nothing, because `mongodump --oplog` then refuses to dump."""

    def __init__(self, db, seed, first_deleted=0):
        self.first_deleted = first_deleted
        self.db, self.rng = db, random.Random(seed)
        self.numbers = iter(range(KEYS, 10**6))

    def run(self, steps):
        for step in self.rng.choices((self.write, self.transact, self.define), (6, 1, 2), k=steps):
            with suppress(WriteError):  # an operator may not suit the type of its field
                step()

    def collection(self):
        return self.db[self.rng.choice((*DUMPED, "new0", "new1"))]

    def document(self):
        name = self.rng.choice(("p", "q", "$dollar", "dotted.name"))
        return {"_id": next(self.numbers), name: self.rng.choice(VALUES)}

    def update(self):
        path, value = self.rng.choice(PATHS), self.rng.choice(VALUES)
        return self.rng.choice((
            {"$set": {path: value}}, {"$unset": {path: 1}}, {"$inc": {"n": 1}},
            {"$push": {path: value}}, {"$pop": {path: 1}}, {"$rename": {"p": "q"}},
            [{"$set": {"q": {"$literal": value}}}],
        ))  # fmt: skip

    def write(self, session=None):
        c, key = self.collection(), self.rng.randrange(KEYS)
        one, several = {"_id": key}, {"_id": {"$gte": key, "$lt": key + 12}}
        deleted = self.first_deleted + key
        statements = [
            InsertOne(self.document()),
            UpdateOne(one, {"$inc": {"n": 1}}),
            DeleteOne({"_id": deleted}),
        ]
        method, *arguments = self.rng.choice((
            (c.insert_one, self.document()),
            (c.insert_many, [self.document() for _ in range(4)]),
            (c.update_one, one, self.update(), True),
            (c.update_many, several, self.update()),
            (c.update_many, several, self.update()),
            (c.replace_one, one, {"p": self.rng.choice(VALUES)}, True),
            (c.find_one_and_update, one, {"$inc": {"n": 1}}),
            (c.delete_many, {"_id": {"$in": [deleted, deleted + 1]}}),
            (c.bulk_write, statements),
        ))  # fmt: skip
        method(*arguments, session=session)

    def transact(self):
        with self.db.client.start_session() as session:
            session.with_transaction(lambda one: [self.write(one) for _ in range(3)])

    def transact_beyond_one_entry(self):
        documents = [{"_id": n, "pad": "x" * 2_000_000} for n in range(9)]
        with self.db.client.start_session() as session:
            session.with_transaction(lambda one: self.db.large.insert_many(documents, session=one))

    def define(self):
        db, c, name = self.db, self.collection(), f"made{next(self.numbers)}"
        match self.rng.randrange(7):
            case 0:
                db.drop_collection(self.rng.choice(("new0", "new1")))
            case 1:
                c.create_index(self.rng.choice("npq"))
            case 2:
                c.drop_indexes()
            case 3:
                db.command("collMod", self.rng.choice(DUMPED), validator={name: None})
            case 4:
                db.create_collection(name, viewOn=c.name, pipeline=[{"$project": {"n": 1}}])
            case 5:
                capped = db.create_collection(name, capped=True, size=4096, max=3)
                capped.insert_many([self.document() for _ in range(5)])
            case _:
                db.create_collection(name, collation={"locale": "fr"}).insert_one({"_id": "é"})


def state(db):
    """A replay over newer documents can change the order of fields, so that is not compared."""
    found = {}
    for row in db.list_collections(filter={"name": {"$ne": "system.views"}}):
        c = db[row["name"]]
        indexes = None if row["type"] == "view" else c.index_information()
        found[c.name] = row["options"], indexes, list(c.find().sort("_id"))
    return found


@pytest.mark.parametrize("seed", sample(range(6), 1))
@pytest.mark.parametrize("route", ["psdb-other", "psdb-mongodb", "mongodb-psdb"])
def test_a_dump_during_changes_restores_to_equal_data(server, route, seed):
    dump, restore = tool("mongodump"), tool("mongorestore")
    source, target = map(server, route.split("-"))
    for client in (source, target):
        client.drop_database("app")
    for name in DUMPED:
        documents = [{"_id": n, "p": VALUES[n % len(VALUES)]} for n in range(KEYS)]
        source.app[name].insert_many([*documents, {"_id": "pad", "pad": "x" * PADDING_BYTES}])
    # MongoDB 8.3 cannot replay an update of a document that was deleted before the dump reached it.
    history, archive = History(source.app, seed, KEYS if route.endswith("mongodb") else 0), b""
    command = [dump, "--uri", uri(source), "--oplog", "--archive", "--numParallelCollections=1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        for _ in DUMPED[1:]:
            archive += process.stdout.read(PADDING_BYTES)
            history.run(50)
        if seed == 0:
            history.transact_beyond_one_entry()
        archive += process.stdout.read()
    assert process.returncode == 0
    command = [restore, "--uri", uri(target), "--oplogReplay", "--archive"]
    subprocess.run(command, input=archive, check=True)
    restored, expected = state(target.app), state(source.app)
    assert sorted(restored) == sorted(expected)
    for name, value in expected.items():
        assert restored[name] == value, name
