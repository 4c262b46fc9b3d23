"""Generated writes, a mistake, and further writes, also during its undo.

Afterward each field that the mistake changed has its earlier bytes or is reported, and nothing else
has changed. The model is the collection itself, read before and after each write.
"""

import random
from contextlib import suppress

import pytest
from bson import DatetimeMS, Decimal128, Int64, Timestamp
from pymongo import DeleteMany, DeleteOne, InsertOne, ReplaceOne, UpdateMany, UpdateOne
from pymongo.errors import OperationFailure

from psdb.recovery.undo import writer
from psdb_base.encoding import bson_codec
from support.slices import long, seeds
from support.undo_kit import deployed, move, spread, stored

IDS = 40
VALUES = (0, 1, 1.0, Int64(1), -0.0, Decimal128("1.0"), "a", None, [1, [2]], {"x": Timestamp(0, 0)})
TWINS = (1.0, Int64(1))
"""Equal values of one size, which only their type tells apart."""
EXISTS = ""
"""Stands for the document itself among the names of its fields."""


@pytest.fixture(
    scope="module",
    params=["psdb.open", *map(long, ("one process", "standalone", "replica set", "two shards"))],
)
def site(request, tmp_path_factory):
    with deployed(tmp_path_factory.mktemp("undo") / "data", request.param) as deployment:
        yield deployment


def document(rng, identifier):
    fields = {name: rng.choice(VALUES) for name in rng.sample("abcd", rng.randrange(5))}
    return {"_id": identifier, "k": identifier, "twin": TWINS[0], **fields}


def write(rng, *, is_wide=False, **namespace):
    one, name = rng.randrange(IDS), rng.choice("abcd")
    many = {"k": {"$mod": [rng.randint(1, 4) if is_wide else IDS // 2, 0]}}
    update = rng.choice(
        [
            {"$set": {name: rng.choice(VALUES), "e": rng.choice(VALUES)}},
            {"$unset": {name: 1}, "$inc": {"n": 1}},
            {"$rename": {name: "e"}},
            {"$push": {"nested.list": rng.choice(VALUES)}},
            [{"$project": {name: 1, "k": 1}}],
        ]
    )
    wide = [UpdateMany(many, update, **namespace)] * 3 + [DeleteMany(many, **namespace)]
    narrow = [
        InsertOne(document(rng, one)),
        UpdateOne({"k": one}, update),
        ReplaceOne({"k": one}, document(rng, one), upsert=True),
        DeleteOne({"k": one}),
    ]
    return rng.choice(wide if is_wide else wide + narrow * 3)


def run(collection, requests):
    with suppress(OperationFailure):  # a duplicate `_id`
        collection.bulk_write(requests)


def fields(collection):
    """Return the bytes of each field, by `_id` and name."""
    found = {}
    for raw in stored(collection):
        identifier = bson_codec.decode(raw)["_id"]
        assert (identifier, EXISTS) not in found
        found[identifier, EXISTS] = True
        found |= {(identifier, name): (kind, value) for name, kind, value in bson_codec.fields(raw)}
    return found


def differences(one, other):
    return {place for place in one | other if one.get(place) != other.get(place)}


def migrate(rng, collection):
    middle = {"k": rng.randrange(IDS)}
    with suppress(OperationFailure):  # it is a bound already
        collection.database.client.admin.command("split", collection.full_name, middle=middle)
    move(collection, middle, _waitForDelete=True)


@pytest.mark.parametrize("seed", seeds("PSDB_UNDO_SEEDS", 3, 20))
def test_each_field_returns_or_is_reported(site, seed, monkeypatch):
    rng, db, is_sharded = random.Random(seed), site.new_database(), site.topology == "two shards"
    db.o.insert_many(document(rng, n) for n in range(IDS))
    if is_sharded:
        spread(db.o, "k", IDS // 2)
    for _ in range(2):
        run(db.o, [write(rng) for _ in range(10)])
        migrate(rng, db.o) if is_sharded else None
    db.o.replace_one({"k": 0}, {"_id": 0, "k": 0, "first": 1, "at": DatetimeMS(0)}, upsert=True)
    before, is_transaction = fields(db.o), site.topology != "standalone" and seed % 3 == 2
    update = UpdateMany({"k": 0}, {"$inc": {"first": 1}})
    if is_transaction:
        with site.client.start_session() as session, session.start_transaction():
            db.o.bulk_write([update], session=session)
            db.o.bulk_write([write(rng, is_wide=True), write(rng, is_wide=True)], session=session)
            db.o.insert_one(document(rng, IDS), session=session)
    elif seed % 3 == 1:  # one command with several kinds of writes
        ns = {"namespace": db.o.full_name}
        inserts = [InsertOne(document(rng, n), **ns) for n in (-1, IDS)]
        update = UpdateMany({"k": 0}, {"$inc": {"first": 1}}, **ns)
        site.client.bulk_write([*inserts, update, write(rng, is_wide=True, **ns)])
    else:  # one command, whose statements may change one document repeatedly
        first = write(rng, is_wide=True)
        more = [one for one in (update, write(rng, is_wide=True)) if type(one) is type(first)]
        db.o.bulk_write([*more, first])
    after, name = fields(db.o), site.last(db)
    expiring = {0} if seed % 4 == 1 else set()  # in the earlier version, but not in the present one
    if expiring:
        db.o.create_index("at", expireAfterSeconds=0, partialFilterExpression={"first": 1})
    run(db.o, [write(rng) for _ in range(rng.choice((1, 8)))])
    migrate(rng, db.o) if is_sharded else None

    # The value that the last other client has left in each field.
    expected, raced, send = fields(db.o), set(), writer.write
    start = dict(expected)

    def send_after_another_client(*arguments):
        if not is_transaction:  # that client would wait for the transaction's locks
            earlier = fields(db.o)
            retyping = UpdateMany({"k": {"$mod": [7, 0]}}, {"$set": {"twin": TWINS[1]}})
            run(db.o, [retyping, *(write(rng) for _ in range(3))])
            later = fields(db.o)
            changed = differences(earlier, later)
            raced.update(identifier for identifier, _ in changed)
            expected.update({place: later.get(place) for place in changed})
        return send(*arguments)

    monkeypatch.setattr(writer, "write", send_after_another_client)
    code, said = site.undo(name)
    monkeypatch.undo()

    now, affected = fields(db.o), differences(before, after)
    reported = {one["_id"]: one for one in site.reported(name)}
    whole = {identifier for identifier, field in affected if field == EXISTS}
    inserted = {identifier for identifier in whole if (identifier, EXISTS) not in before}
    remaining = {identifier for identifier in inserted if (identifier, EXISTS) in now}
    assert code == bool(reported or remaining), said
    for place in differences(expected, now):
        assert place in affected, f"{place} was not the mistake's"
        assert now.get(place) == before.get(place)
        assert expected.get(place) == after.get(place), f"a later write of {place} is lost"
    for place in affected:
        identifier = place[0]
        if identifier not in raced and (identifier, EXISTS) in before:
            assert now.get(place) == before.get(place) or identifier in reported, place
            has_stayed = start.get(place) == after.get(place) and identifier not in whole | expiring
            if has_stayed and (identifier, EXISTS) in start and not is_transaction:
                assert now.get(place) == before.get(place), place
    for identifier, version in reported.items():
        assert {(identifier, field) for field in (EXISTS, *version)} == {
            place for place in before if place[0] == identifier
        }
    assert not (expiring and db.o.find_one({"first": 1, "at": {"$exists": True}}))
    if is_transaction and code:
        assert now == start
    if not raced:
        assert site.undo(name)[0] == code
        assert fields(db.o) == now
