"""A value that is masked, omitted or excluded does not reach the target, whatever is renamed."""

from __future__ import annotations

import json
import random
from contextlib import suppress
from datetime import UTC, datetime
from itertools import count

import pytest
from pymongo.errors import OperationFailure

from psdb.sync.field_paths import Update
from support.waiting import wait_until

RULES = (("--mask", "cards:pan"), ("--mask", "cards:home"), ("--omit", "cards:card.pin"))
PROTECTED = ("pan", "home", "home.street", "card", "card.pin")
UNKNOWN = ("number", "meta.number", "meta.2024", "old.value", "7")
NAMES = ("cards", "cards_old", "vault", "vault_old", "plain", "other")


def card(number):
    secret = f"secret{number}x"
    return {
        "_id": number,
        "region": number % 2,
        "pan": f"{secret}pan",
        "home": {"street": f"{secret}street"},
        "card": {"pin": f"{secret}pin", "brand": "visa"},
        "meta": {"visits": 0},
    }


def prepare(pair, documents=3):
    db = pair.source
    db.cards.insert_many(map(card, range(documents)))
    db.vault.insert_one({"key": "secret0xkey"})
    db.plain.insert_one({"_id": 0, "number": "public"})
    for flag, pattern in (*RULES, ("--exclude", "vault")):
        pair.sync.arguments += [flag, f"{db.name}.{pattern}"]


def shard(c):
    """Shard a collection, with the documents whose `region` is positive on a shard of their own."""
    admin, config = c.database.client.admin, c.database.client.config
    primary = config.databases.find_one(c.database.name)["primary"]
    other = config.shards.find_one({"_id": {"$ne": primary}})["_id"]
    c.create_index("region")
    admin.command("shardCollection", c.full_name, key={"region": 1})
    admin.command("split", c.full_name, middle={"region": 1})
    admin.command("moveChunk", c.full_name, find={"region": 1}, to=other, _waitForDelete=True)


def move(c, key, update):
    """Update a document of a sharded collection, such that it changes its shard."""
    if found := c.find_one(key, {"region": 1}):
        c.update_one(found, {"$set": {"region": 1 - found.get("region", 0)}, **update})


def everything_written(pair, stream):
    pair.target.end.insert_one({})
    return str([*iter(lambda: (e := stream.next())["ns"].get("coll") != "end" and e, False)])


def change(rng, db, numbers):
    """Change the source at random. No secret goes into a known field, and none is copied."""
    c, chosen = db[rng.choice(("cards", "cards", *NAMES))], {"_id": rng.randrange(3)}
    old, new = rng.choice(PROTECTED), rng.choice(UNKNOWN)
    operations = (
        (4, lambda: db.cards.insert_one(card(next(numbers)))),
        (4, lambda: c.update_many({}, {"$inc": {"meta.visits": 1}})),
        (2, lambda: c.update_one(chosen, {"$set": {f"extra{next(numbers)}": "public"}})),
        (2, lambda: c.update_one(chosen, {"$unset": {old: 1}, "$inc": {"meta.visits": 1}})),
        (1, lambda: c.update_one(chosen, {"$rename": {"card.pin": "pan"}})),
        (1, lambda: c.update_one(chosen, {"$rename": {old: new}})),
        (1, lambda: c.update_many({}, {"$rename": {old: new}})),
        (1, lambda: c.update_one(chosen, {"$rename": {new: rng.choice(UNKNOWN)}})),
        (2, lambda: move(c, chosen, {"$rename": {old: new}})),
        (1, lambda: c.delete_one(chosen)),
        (3, lambda: c.rename(rng.choice(NAMES), dropTarget=True)),
    )
    weights, actions = zip(*operations, strict=True)
    with suppress(OperationFailure):  # such as the rename of a collection that does not exist
        rng.choices(actions, weights)[0]()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("direction", ["psdb-psdb", "psdb-mongod", "mongod-psdb", "cluster-psdb"])
@pytest.mark.timeout(600)
def test_no_generated_history_copies_a_withheld_value(make_pair, direction, seed):
    pair = make_pair(direction)
    rng, numbers, sync = random.Random(seed), count(10_000), pair.sync
    prepare(pair, rng.choice((3, 2500)))
    if direction == "cluster-psdb":
        shard(pair.source.cards)
    with pair.target.watch(max_await_time_ms=100) as stream:
        sync.start()
        sync.wait_for(lambda _status: True)
        for _ in range(4):
            if is_down := rng.random() < 0.5:
                sync.kill()
            for _ in range(rng.randrange(6)):
                change(rng, pair.source, numbers)
            if is_down:
                sync.start("resume")
            if rng.random() < 0.5:  # let it catch up, or stop
                marker = pair.source.marks.insert_one({}).inserted_id
                wait_until(
                    lambda marker=marker: (
                        sync.process.poll() is not None or pair.target.marks.find_one(marker)
                    ),
                    strict=True,
                )
        sync.kill()
        code, output = sync.run("commit", "--keepSourceOpen")
        assert "secret" not in everything_written(pair, stream)
    for _ in range(len(NAMES)):
        if code != 0:
            assert "--allowRenames" in output
            code, output = sync.run("commit", "--keepSourceOpen", "--allowRenames")
    assert code == 0, output
    sync.succeed("verify")


@pytest.mark.long
@pytest.mark.parametrize("is_running", [True, False])
def test_a_renamed_field_stops_the_sync_until_that_rename_is_accepted(pair, is_running):
    prepare(pair)
    db, sync = pair.source, pair.sync
    sync.follow()
    db.cards.update_one({"_id": 0}, {"$unset": {"pan": 1}, "$inc": {"meta.visits": 1}})
    db.cards.update_one({"_id": 0}, {"$set": {"new": 1}})
    wait_until(lambda: pair.target.cards.find_one({"new": 1}), strict=True)
    if not is_running:
        sync.kill()
    db.cards.update_many({}, {"$rename": {"pan": "number"}})
    if is_running:
        assert sync.process.wait(60) == 1
        assert "resume --allowRenames" in sync.output.read_text()
    code, output = sync.run("resume")
    assert (code, pair.target.cards.distinct("number")) == (1, [])
    assert f"{db.name}.cards:pan may have been renamed to number" in output
    sync.start("resume", "--allowRenames")
    wait_until(lambda: len(pair.target.cards.distinct("number")) == 2, strict=True)
    db.cards.update_many({}, {"$rename": {"card": "payment"}})
    assert (sync.process.wait(60), pair.target.cards.distinct("payment")) == (1, [])


@pytest.mark.long
@pytest.mark.parametrize("is_running", [True, False])
def test_a_rename_that_moves_its_document_to_another_shard_stops_the_sync(make_pair, is_running):
    pair = make_pair("cluster-psdb")
    prepare(pair)
    cards, sync = pair.source.cards, pair.sync
    shard(cards)
    sync.follow()
    move(cards, {"_id": 0}, {"$rename": {"card.brand": "brand"}})
    wait_until(lambda: pair.target.cards.find_one({"brand": "visa"}), strict=True)
    if not is_running:
        sync.kill()
    move(cards, {"_id": 1}, {"$rename": {"home.street": "street"}})
    if is_running:
        assert sync.process.wait(60) == 1
    code, output = sync.run("commit", "--keepSourceOpen")
    assert (code, pair.target.cards.distinct("street")) == (1, [])
    assert "cards:home may have been renamed to street" in output


@pytest.mark.long
def test_a_rename_in_the_metadata_of_a_time_series_stops_the_sync(pair):
    db, sync = pair.source, pair.sync
    db.create_collection("visits", timeseries={"timeField": "at", "metaField": "by"})
    db.visits.insert_one({"at": datetime.now(UTC), "by": {"mail": "secret"}})
    sync.arguments += ["--mask", f"{db.name}.visits:by.mail"]
    sync.copy_and_stop()
    db.visits.insert_one({"at": datetime.now(UTC), "by": {}, "new": 1})
    db.visits.update_many({}, {"$rename": {"by.mail": "by.address"}})
    code, output = sync.run("commit", "--keepSourceOpen")
    assert (code, pair.target.visits.distinct("by.address")) == (1, [])
    assert output.count("may have been renamed") == 1
    sync.commit("--keepSourceOpen", "--allowRenames")
    assert pair.target.visits.distinct("by.address") == ["secret"]


@pytest.mark.long
@pytest.mark.parametrize("is_across", [False, True])
def test_a_renamed_excluded_collection_stops_the_sync(pair, is_across):
    db, sync = pair.source, pair.sync
    db.vault.insert_one({"key": "secret"})
    new = f"{db.name}{'moved' * is_across}"
    db.plain.insert_one({})
    sync.arguments += ["--include", f"{new}.*", "--exclude", f"{db.name}.vault", "--allowUnmatched"]
    sync.copy_and_stop()
    db.client.admin.command("renameCollection", f"{db.name}.vault", to=f"{new}.old")
    copies = pair.target.client[new].old
    code, output = sync.run("commit", "--writesStopped")
    assert (code, copies.distinct("key")) == (1, [])
    assert "--allowRenames" in output
    sync.commit("--writesStopped", "--allowRenames")
    assert copies.distinct("key") == ["secret"]


@pytest.mark.long
def test_a_sync_of_format_3_notices_a_rename_that_preceded_the_upgrade(make_pair):
    pair = make_pair("psdb-psdb")
    prepare(pair)
    pair.sync.copy_and_stop()
    path = pair.sync.directory / "job.json"
    job = json.loads(path.read_text()) | {"format": 3}
    for name in ("accepted_exposures", "exposures", "known_fields", "with_moves"):
        del job[name]
    path.write_text(json.dumps(job))
    pair.source.cards.update_many({}, {"$rename": {"pan": "number"}})
    assert pair.sync.run("resume")[0] == 1
    assert pair.target.cards.distinct("number") == []


@pytest.mark.parametrize(
    ("description", "removes", "assigned"),
    [
        ({"removedFields": ["a.0.b"], "updatedFields": {"c.1": [{"d": 1}]}}, True, "c c.d"),
        ({"removedFields": ["a"]}, True, ""),
        ({"removedFields": ["a.b.c"]}, True, ""),
        ({"removedFields": ["a.bc", "b"]}, False, ""),
        ({"updatedFields": {"a": {"c": 1}}}, True, "a a.c"),
        ({"updatedFields": {"a": {"b": 1}}}, False, "a a.b"),
        ({"updatedFields": {"c.7": 1}, "disambiguatedPaths": {"c.7": ["c", "7"]}}, False, "c.7"),
    ],
)  # fmt: skip
def test_the_paths_of_an_update(description, removes, assigned):
    update = Update(description)
    assert (update.removes("a.b"), update.assigned) == (removes, set(assigned.split()))
