"""Generated writes with few distinct values, two mistakes among them, and their undos.

`Model` predicts each document and the exit code. It knows the writes only from reading the
collection around each, and so has no journal, no marks and no migrations. An undo that is itself
undone leaves no trace in it.
"""

import random
import re
from collections.abc import Callable
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count

import pytest
from pymongo import DeleteMany, DeleteOne, InsertOne, MongoClient, ReplaceOne, UpdateMany, UpdateOne
from pymongo.errors import OperationFailure

from psdb.directory import cluster_file
from psdb.recovery.undo import primaries, writer
from psdb_base.encoding import bson_codec
from support.servers import Server
from support.slices import long, seeds
from support.undo_kit import deployed, interrupt, moment, move, move_primary, spread, stored, trim

IDS = 16
VALUES = (0, 1, 1.0, [0], [1])
FIELDS = ("a", "b", "o.x", "o.y", "at")
SEEDS = seeds("PSDB_UNDO_SEEDS", 3, 12)
OBJECT = "object"
_SIBLINGS = count()


def flat(value, path=()):
    """Return the values of a document by their paths. That of an object is just its kind."""
    if value is None:
        return {}
    if not isinstance(value, dict):
        return {path: repr(value)}
    inner = (flat(one, (*path, name)).items() for name, one in value.items())
    return {path: OBJECT} | {key: one for some in inner for key, one in some}


def overlap(one, other):
    return one[: len(other)] == other[: len(one)]


@dataclass(eq=False)
class Event:
    """One write to one document, or its reversal of other events."""

    before: dict
    after: dict
    mistake: object = None
    is_known: bool = True
    reverses: list = field(default_factory=list)

    @property
    def paths(self):
        names = self.before | self.after
        return {path for path in names if self.before.get(path) != self.after.get(path)}

    @property
    def kind(self):
        return "update" if self.before and self.after else "delete" if self.before else "insert"


class Model:
    def __init__(self, collection, unknown=()):
        self.collection, self.unknown = collection, set(unknown)
        self.events = {n: [] for n in range(IDS)}
        self.documents = self.read()
        self.respelled = {n: set() for n in range(IDS)}  # the mistakes before such a write

    def read(self):
        found = [bson_codec.decode(raw) for raw in stored(self.collection)]
        assert len({one["_id"] for one in found}) == len(found)
        return {n: {} for n in range(IDS)} | {one["k"]: flat(one) for one in found}

    def record(self, mistake=None, kind=None, *, is_whole=False):
        """Note the latest write. `is_whole` means that it is logged as a whole document."""
        for n, after in self.read().items():
            if after != self.documents[n]:
                event = Event(self.documents[n], after, mistake, n not in self.unknown)
                event.mistake = mistake if kind in (None, event.kind) else None
                self.events[n].append(event)
                if is_whole or not after:
                    self.unknown.discard(n)
            self.documents[n] = after

    def record_undo(self, mistake, ignored):
        """Note the reversals. A field that was ignored keeps the writes that changed it."""
        for n, after in self.read().items():
            if after != self.documents[n]:
                undone = {one for event in self.events[n] for one in event.reverses}
                own = [one for one in self.events[n] if one.mistake is mistake]
                self.events[n].append(reversal := Event(self.documents[n], after))
                kept = ignored - reversal.paths
                pairs = [(one, path) for one in own for path in one.paths - kept]
                reversal.reverses = [pair for pair in pairs if pair not in undone]
            self.documents[n] = after

    def predict(self, n, mistake, ignored):
        """Return what an undo makes of a document, or None if it must leave it alone."""
        events, result = self.events[n], dict(self.documents[n])
        if not (own := [one for one in events if one.mistake is mistake]):
            return result
        if mistake in self.respelled[n] or not all(one.is_known for one in own):
            return None
        events = events[events.index(own[0]) :]
        void = set()
        for event in events:
            for pair in (pair for pair in event.reverses if pair[0] in events):
                void |= {pair, (event, pair[1])}
        for path in {path for one in own for path in one.paths} - ignored:
            writes = [one for one in own if path in one.paths]
            left = [one for one in writes if (one, path) not in void]
            first, last = (left or writes)[0], (left or writes)[-1]
            cancel = first.before.get(path) == last.after.get(path)
            later = events[events.index(writes[0]) : events.index(last) if cancel else None]
            for other in (one for one in later if one not in own):
                changed = (one for one in other.paths - ignored if (other, one) not in void)
                if any(overlap(path, one) for one in changed):
                    return None
            if left and not cancel:
                result[path] = first.before.get(path)
        if result.get(()) and not self.documents[n]:  # it returns with its ignored fields
            deleted = next(one.before for one in reversed(own) if one.before)
            result |= {path: deleted.get(path) for path in ignored}
        return {path: one for path, one in result.items() if one} if result.get(()) else {}


@dataclass(eq=False)
class Mistake:
    """`repair` reverses the catalog change that a range includes, which an undo only reports."""

    arguments: list = field(default_factory=list)
    is_transaction: bool = False
    repair: Callable[[], object] | None = None

    @property
    def is_range(self):
        return self.arguments[0].startswith("--since")


def document(rng, n):
    fields = {name: rng.choice(VALUES) for name in ("a", "b", "at") if rng.random() < 0.8}
    nested = {"o": {name: rng.choice(VALUES) for name in "xy"}} if rng.random() < 0.8 else {}
    return {"_id": f"id{n}", "k": n, **fields, **nested}


def update(rng):
    name, value = rng.choice(FIELDS), rng.choice(VALUES)
    changes = [{"$set": {name: value}}] * 4 + [{"$unset": {name: 1}}, {"$unset": {"o": 1}}]
    return rng.choice([*changes, {"$set": {"a": value, "at": rng.choice(VALUES)}}])


def single_write(rng):
    n = rng.randrange(IDS)
    replacing = ReplaceOne({"k": n}, document(rng, n), upsert=True)
    others = [InsertOne(document(rng, n)), DeleteOne({"k": n}), replacing]
    return rng.choice([UpdateOne({"k": n}, update(rng))] * 3 + others)


def catalog_change(rng, db):
    """Return a namespace, a change of it, and the repair of that change."""
    old, new = (db[f"sibling{next(_SIBLINGS)}"] for _ in range(2))
    old.insert_one({"v": 0})

    def validate(validator):
        db.command("collMod", old.name, validator=validator)

    def index(**options):
        old.drop_index("w_1")
        old.create_index("w", **options)

    old.create_index("w")
    validate({"v": 0})
    return rng.choice(
        [
            (old, lambda: old.rename(new.name), lambda: new.rename(old.name)),
            (new, lambda: old.aggregate([{"$out": new.name}]), new.drop),
            (old, lambda: validate({"v": 1}), lambda: validate({"v": 0})),
            (old, lambda: old.create_index("v"), lambda: old.drop_index("v_1")),
            (old, lambda: index(unique=True), index),
        ]
    )


class Scenario:
    """One seed on one collection."""

    def __init__(self, site, collection, seed, monkeypatch, unknown=()):
        self.site, self.collection, self.monkeypatch = site, collection, monkeypatch
        self.rng, self.is_sharded = random.Random(seed), False
        if site.topology == "two shards" and seed % 3:
            spread(collection, "k", IDS // 2)
            self.is_sharded = True
        self.model = Model(collection, unknown)

    def write(self, count, mistake=None, kind=None):
        for _ in range(count):
            request = single_write(self.rng)
            with suppress(OperationFailure):  # a duplicate `_id`
                self.collection.bulk_write([request])
            self.model.record(mistake, kind, is_whole=type(request) in (InsertOne, ReplaceOne))

    def go_on(self):
        """Write, and move the documents between those writes."""
        self.write(self.rng.choice((0, 3, 8)))
        if self.is_sharded:
            middle = {"k": self.rng.randrange(IDS)}
            with suppress(OperationFailure):  # it is a bound already
                self.site.client.admin.command("split", self.collection.full_name, middle=middle)
            move(self.collection, middle, _waitForDelete=True)
        elif self.site.topology == "two shards":
            move_primary(self.collection.database)
        self.write(self.rng.choice((0, 3)))
        if "collation" in self.collection.options():
            self.respell()

    def respell(self):
        """Insert and delete some free `_id` values, in a spelling that the collation equates."""
        for n, present in self.model.documents.items():
            if not present and self.rng.random() < 0.5:
                self.collection.insert_one({"_id": f"ID{n}", "k": n})
                self.collection.delete_one({"k": n})
                self.model.respelled[n].update(one.mistake for one in self.model.events[n])

    def run_script(self, mistake):
        rng, names = self.rng, [self.collection.full_name]
        kind = rng.choice((None, None, None, "update", "delete"))
        sibling, change, repair = catalog_change(rng, self.collection.database)
        since = moment()
        self.write(12, mistake, kind)
        if rng.random() < 0.7:
            change()
            names.append(sibling.full_name)
            mistake.repair = None if kind else repair
        mistake.arguments = [f"--since={since}", f"--until={moment()}"]
        mistake.arguments += [f"--namespace={name}" for name in names]
        mistake.arguments += [f"--operation={kind}"] if kind else []

    def err(self):
        """Make a mistake, which is a command, a transaction or a script. Return it."""
        rng, mistake, collection = self.rng, Mistake(), self.collection
        if rng.random() < 0.4:
            self.run_script(mistake)
        else:
            many = {"k": {"$mod": [rng.randint(1, 3), 0]}}
            request = rng.choice([UpdateMany(many, update(rng))] * 3 + [DeleteMany(many)])
            mistake.is_transaction = self.site.topology != "standalone" and rng.random() < 0.3
            if mistake.is_transaction:
                with self.site.client.start_session() as session:
                    session.with_transaction(lambda s: collection.bulk_write([request], session=s))
            else:
                collection.bulk_write([request])
            self.model.record(mistake)
        if not any(one.mistake is mistake for some in self.model.events.values() for one in some):
            self.write(3)
            return self.err()
        mistake.arguments = mistake.arguments or [self.site.last(collection.database)]
        return mistake

    def undo(self, mistake, *flags):
        model, ignored = self.model, {("at",)} if self.rng.random() < 0.3 else set()
        flags = (*flags, *["--ignoreField=at"] * len(ignored))
        predicted = {n: model.predict(n, mistake, ignored) for n in range(IDS)}
        has_conflict = None in predicted.values()
        expected = {
            n: model.documents[n]
            if one is None or (has_conflict and mistake.is_transaction)
            else one
            for n, one in predicted.items()
        }
        if mistake.is_range and self.rng.random() < 0.3:
            misspelled = f"--namespace={self.collection.full_name}x"
            self.site.undone_but("check --namespace", *mistake.arguments, *flags, misspelled)
            assert model.read() == model.documents
        if expected != model.documents and self.rng.random() < 0.3:
            self.monkeypatch.setattr(writer, "_BATCH_DOCUMENTS", 2)
            interrupt(self.monkeypatch, writer, "write", 1)
            assert self.site.undo(*mistake.arguments, *flags)[0] == 130
            assert all(one in (model.documents[n], expected[n]) for n, one in model.read().items())
            model.record_undo(mistake, ignored)
        code, said = self.site.undo(*mistake.arguments, *flags)
        model.record_undo(mistake, ignored)
        assert (model.documents, code) == (expected, has_conflict or bool(mistake.repair)), said
        assert ("a range does not reverse" in said) == bool(mistake.repair), said
        for name in re.findall(r"--ignoreField=(\S+)", said):
            own = (one for some in model.events.values() for one in some if one.mistake is mistake)
            paths = {path for one in own for path in one.paths} - ignored
            assert not all(overlap(path, tuple(name.split("."))) for path in paths), said
        if mistake.repair:
            mistake.repair()
            mistake.repair = None

    def undo_and_reconsider(self, mistake):
        """Undo a mistake, and then that undo."""
        model, since = self.model, f"--since={moment()}"
        documents, events = dict(model.documents), {n: [*model.events[n]] for n in range(IDS)}
        self.undo(mistake)
        if model.documents != documents:
            self.site.undone(since, f"--namespace={self.collection.full_name}")
            assert model.read() == documents
        model.documents, model.events = documents, events

    def run(self):
        self.go_on()
        older = self.err()
        self.go_on()
        newer = self.err()
        self.go_on()
        if self.rng.random() < 0.5:
            self.undo_and_reconsider(newer)
            self.write(3)
        for mistake in self.rng.choice(([newer, older], [newer, older], [older, newer, older])):
            self.undo(mistake)
        self.go_on()
        for mistake in (newer, older):
            self.undo(mistake)


def filled(collection, seed):
    rng = random.Random(seed)
    if seed % 3 == 0:  # the others may be sharded
        collation = {"locale": "en", "strength": 2}
        collection.database.create_collection(collection.name, collation=collation)
    collection.insert_many(document(rng, n) for n in range(IDS))
    return collection


@pytest.fixture(scope="module", params=["psdb.open", long("standalone"), long("two shards")])
def site(request, tmp_path_factory):
    with deployed(tmp_path_factory.mktemp("undo") / "data", request.param) as deployment:
        yield deployment


@pytest.mark.sweep
@pytest.mark.parametrize("seed", SEEDS)
def test_the_model_predicts_each_undo(site, seed, monkeypatch):
    Scenario(site, filled(site.new_database().o, seed), seed, monkeypatch).run()


@pytest.mark.long
def test_with_a_trimmed_journal(tmp_path, monkeypatch):
    with deployed(tmp_path / "data", "standalone", "--oplogSize", "4") as site:
        collections = {seed: filled(site.new_database().o, seed) for seed in range(3)}
        trim(site)
        for seed, collection in collections.items():
            Scenario(site, collection, seed, monkeypatch, unknown=range(IDS)).run()


@pytest.mark.long
def test_after_a_stay_on_an_external_shard(tmp_path, monkeypatch):
    far = Server(["shardsvr", "--dbpath", str(tmp_path / "far")], tmp_path / "far")
    with far, deployed(tmp_path / "data", "one process") as site:
        site.client.admin.command("addShard", f"127.0.0.1:{far.port}", name="far", foreign=True)
        for seed in range(3):
            db = site.new_database()
            scenario, starts = Scenario(site, filled(db.o, seed), seed, monkeypatch), []
            for shard in ("far", "shard0"):
                starts.append(f"--since={moment()}")
                scenario.write(4)
                site.client.admin.command("movePrimary", db.name, to=shard)
            scenario.write(4)
            for since in starts:
                site.undone_but("was on an external shard", since, f"--namespace={db.name}")
            assert scenario.model.read() == scenario.model.documents
            scenario.run()


@contextmanager
def lagging(member):
    with MongoClient(member.address, directConnection=True) as client:
        client.admin.command("fsync", lock=True)
        try:
            yield
        finally:
            client.admin.command("fsyncUnlock")


@pytest.mark.long
def test_with_the_directory_of_a_lagging_member(tmp_path, monkeypatch):
    with deployed(tmp_path / "data", "replica set") as site:
        primary, members = site.client.admin.command("hello")["me"], cluster_file.read(site.path)
        member = next(one for one in members.values() if one.address != primary)
        behind = site.path / member.name
        for seed in range(3):
            scenario = Scenario(site, filled(site.new_database().o, seed), seed, monkeypatch)
            with lagging(member):
                mistake = scenario.err()
                scenario.write(8)
                whole, site.path = site.path, behind
                monkeypatch.setattr(primaries, "WAIT_SECONDS", 0.3)
                site.undone_but("lags behind", *mistake.arguments)
                monkeypatch.undo()
                assert scenario.model.read() == scenario.model.documents
            scenario.undo(mistake)  # which waits until the member has caught up
            site.path = whole
