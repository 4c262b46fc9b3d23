"""Seeded histories of writes and DDL during a sync. Afterward, both sides must be equal.

The seed determines the operations, but not their timing relative to the sync. The comparison is
`harness.snapshot`, which is independent of `psdb sync verify`.
"""

from __future__ import annotations

import random
from contextlib import suppress
from datetime import datetime

import pytest
from bson import Code, Int64
from pymongo.errors import PyMongoError

from integration.sync.harness import snapshot
from support.waiting import wait_until

STEPS = 150
NAMES = ("a", "b", "capped", "clustered", "series", "view", "other")
FOREVER = 10**9
"""A TTL that expires none of the generated dates."""
KINDS = {
    "a": {},
    "b": {"collation": {"locale": "en", "strength": 2}},
    "capped": {"capped": True, "size": 4096, "max": 8},
    "clustered": {
        "clusteredIndex": {"key": {"_id": 1}, "unique": True},
        "expireAfterSeconds": FOREVER,
    },
    "series": {"timeseries": {"timeField": "t", "metaField": "k"}},
    "view": {"viewOn": "a", "pipeline": []},
}


class History:
    """Random operations on a database. Those that the source rejects simply have no effect."""

    def __init__(self, db, seed):
        self.db = db
        self.random = random.Random(seed)
        self.succeeded = 0

    def populate(self):
        for name, options in KINDS.items():
            self.db.create_collection(name, **options)
        for name in NAMES * 3:
            with suppress(PyMongoError):
                self.insert(name)

    def step(self):
        weights = {
            self.insert: 8,
            self.update: 4,
            self.delete: 2,
            self.create_index: 4,
            self.drop_index: 1,
            self.modify_index: 3,
            self.modify_collection: 5,
            self.create: 2,
            self.rename: 1,
            self.drop: 0.5,
            self.replace_contents: 0.5,
            self.store_function: 0.5,
            self.drop_database: 0.05,
        }
        (operation,) = self.random.choices(list(weights), list(weights.values()))
        with suppress(PyMongoError):
            operation(self.pick(*NAMES))
            self.succeeded += 1

    def pick(self, *choices):
        return self.random.choice(choices)

    def key(self):
        number = self.random.randrange(30)
        return self.pick(number, Int64(number), f"k{number}", f"K{number}")

    def insert(self, name):
        documents = [
            {"_id": self.key(), "k": self.key(), "n": 0, "t": datetime(2026, 1, self.pick(1, 2, 3))}
            for _ in range(self.pick(1, 1, 5))
        ]
        self.db[name].insert_many(documents)

    def update(self, name):
        change = self.pick({"$inc": {"n": 1}}, {"$set": {"k": self.key()}})
        self.db[name].update_many({"k": {"$lte": self.key()}}, change)

    def delete(self, name):
        self.db[name].delete_many({"k": self.pick(self.key(), {"$gt": self.key()})})

    def create_index(self, name):
        field = self.pick("k", "t")
        options = self.pick(
            {},
            {"unique": True},
            {"sparse": True},
            {"hidden": True},
            {"expireAfterSeconds": FOREVER},
            {"partialFilterExpression": {"n": {"$gt": 0}}, "unique": True},
            {"collation": {"locale": "simple"}},
            {"collation": {"locale": "fr"}},
        )
        if name == "series":  # the engines support different index options there
            options = {}
        if "expireAfterSeconds" in options and not self.allows_ttl(name):
            return
        with suppress(PyMongoError):
            self.db[name].drop_index(f"{field}_1")
        self.db[name].create_index(field, **options)

    def drop_index(self, name):
        self.db[name].drop_index(self.pick("k_1", "t_1"))

    def modify_index(self, name):
        index = self.pick("k_1", "t_1")
        for change in self.pick(
            [{"hidden": True}],
            [{"hidden": False}],
            [{"expireAfterSeconds": FOREVER + self.pick(1, 2)}],
            [{"prepareUnique": True}],
            [{"prepareUnique": False}],
            [{"prepareUnique": True}, {"unique": True}],
        ):
            if "expireAfterSeconds" not in change or self.allows_ttl(name):
                self.db.command("collMod", name, index={"name": index, **change})

    def allows_ttl(self, name):
        """MongoDB 7.0 has no TTL indexes on capped collections, so it could not be the target."""
        return not self.db[name].options().get("capped")

    def modify_collection(self, name):
        expiry = {"expireAfterSeconds": self.pick("off", FOREVER + 1, FOREVER + 2)}
        specific = {
            "capped": [{"cappedMax": self.pick(0, 3, 12)}, {"cappedSize": self.pick(512, 8192)}],
            "clustered": [expiry],
            "series": [expiry, {"timeseries": {"granularity": self.pick("minutes", "hours")}}],
            "view": [{"viewOn": self.pick("a", "b"), "pipeline": [{"$limit": self.pick(1, 2)}]}],
        }
        general = [
            {"validator": self.pick({}, {"n": {"$lt": 2}})},
            {"validationLevel": self.pick("off", "moderate", "strict")},
            {"validationAction": self.pick("warn", "error")},
            {"changeStreamPreAndPostImages": {"enabled": self.pick(True, False)}},
        ]
        self.db.command("collMod", name, **self.pick(*specific.get(name, general)))

    def create(self, name):
        options = KINDS.get(name, self.pick(*KINDS.values()))
        self.db.command("create", name, **options)

    def rename(self, name):
        new_name = self.pick("a", "b", "other")
        if name != "series":
            self.db[name].rename(new_name, dropTarget=True)

    def drop(self, name):
        self.db[name].drop()
        if self.pick(True, False):
            self.create(name)

    def replace_contents(self, name):
        if not self.pick(True, False):
            self.db.a.aggregate([{"$out": "other"}])
        # MongoDB would keep it clustered, with options that no server's `create` accepts.
        elif "clusteredIndex" not in self.db.other.options():
            self.db.command("convertToCapped", "other", size=8192)

    def store_function(self, _name):
        function = {"value": Code(f"function () {{ return {self.pick(1, 2, 3)}; }}")}
        self.db["system.js"].replace_one({"_id": self.pick("f", "g")}, function, upsert=True)

    def drop_database(self, _name):
        self.db.client.drop_database(self.db.name)


def run_history(pair, seed, faults=()):
    history, sync = History(pair.source, seed), pair.sync
    history.populate()
    sync.start()
    sync.wait_for(lambda status: status["phase"] != "preparing")
    interruptions = [lambda: sync.succeed("pause"), lambda: sync.succeed("resume")] * 2
    schedule = dict(zip(sorted(history.random.sample(range(STEPS), 4)), interruptions, strict=True))
    fault_steps = dict(zip(history.random.sample(range(STEPS), len(faults)), faults, strict=True))
    for step in range(STEPS):
        history.step()
        for planned in (schedule, fault_steps):
            if step in planned:
                planned[step]()
    sync.succeed("commit", "--allowLateWrites")
    assert history.succeeded > STEPS // 3
    assert snapshot(pair.target) == snapshot(pair.source)
    sync.succeed("verify")


def cases(seeds):
    for direction in ("psdb-psdb", "psdb-mongod", "mongod-psdb"):
        for seed in seeds:
            if direction == "psdb-psdb" and seed == 0:
                marks = ()
            else:
                marks = pytest.mark.long if seed < 5 else pytest.mark.soak
            yield pytest.param(direction, seed, marks=marks)


@pytest.mark.long
@pytest.mark.parametrize(("direction", "seed"), list(cases(range(30))))
def test_history(make_pair, direction, seed):
    run_history(make_pair(direction), seed)


@pytest.mark.timeout(300)
@pytest.mark.parametrize(("direction", "seed"), list(cases(range(30, 40))))
def test_history_with_failovers_and_a_killed_sync(make_pair, direction, seed):
    pair = make_pair(direction, members=3)

    def fail_over(deployment, db):
        with deployment.kill_primary():
            wait_until(lambda: db.client.admin.command("hello")["isWritablePrimary"])

    def kill_sync():
        pair.sync.kill()
        pair.sync.start("resume")
        # A late `resume` would overwrite the test's next request, such as `commit`.
        pair.sync.wait_for(lambda status: status["running"])

    faults = [
        lambda: fail_over(pair.old, pair.source),
        lambda: fail_over(pair.new, pair.target),
        kill_sync,
        kill_sync,
    ]
    run_history(pair, seed, faults)
