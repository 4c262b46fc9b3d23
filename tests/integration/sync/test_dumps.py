"""Restoring dumps of MongoDB, which have compressed buckets and newer index versions."""

from __future__ import annotations

import random
import subprocess
from datetime import datetime, timedelta

import pytest
from bson import Binary, Code, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp

from integration.sync.harness import snapshot
from support.other_engines import find_program

pytestmark = pytest.mark.long

START = datetime(2026, 1, 1)


def value_generators(rng):
    """Return functions of a row number that cover each encoding of a compressed column."""
    return [
        lambda n: n * rng.choice((1, 1, -3, 1 << 20)),
        lambda _: Int64(rng.getrandbits(rng.choice((3, 20, 63)))),
        lambda _: Int64(rng.getrandbits(4) << rng.randrange(58)),
        lambda _: round(rng.uniform(-50, 50), rng.choice((0, 1, 2, 4, 8, 15))),
        lambda n: n / 100,
        lambda _: rng.choice((0.0, -0.0, 1e300, float("inf"), 0.5)),
        lambda n: Decimal128(f"{n}.{rng.randrange(10)}"),
        lambda _: rng.choice(("", "a", "ab", "b" * 16, "c" + "b" * 15, "é" * 20, "\0x")),
        lambda n: f"{rng.choice('abc')}{n % 7}-same-suffix",
        lambda _: rng.random() < 0.5,
        lambda n: ObjectId(f"{0x6F000000 + n // 3 * 70_001:08x}0102030405{n * 997:06x}"),
        lambda n: START + timedelta(milliseconds=n * n),
        lambda n: Timestamp(1000 + n // 5, 1 + n % 5),
        lambda n: Binary(bytes([n % 256, 1, rng.randrange(3)]), 128),
        lambda n: Code(f"f({n % 3})"),
        lambda _: 7,
        lambda _: None,
        lambda _: Regex("a"),
        lambda _: MinKey(),
        lambda _: MaxKey(),
    ]


def measurements(seed, count):
    """Yield measurements with scalar, nested and missing fields."""
    rng = random.Random(seed)
    generators = value_generators(rng)
    for n in range(count):
        values = {f"f{i}": generate(n) for i, generate in enumerate(generators)}
        row = {name: value for name, value in values.items() if seed % 2 or rng.random() < 0.8}
        row["nested"] = {"a": values["f0"], "b": {"c": values["f3"], "e": {}}, "l": [n, {"x": 1}]}
        if rng.random() < 0.2:
            del row["nested"][rng.choice("abl")]
        row["list"] = [values["f4"], values["f8"], []][: rng.choice((1, 3, 3, 3))]
        if n in (0, count - 1):
            row["rare"] = {"n": n}
        yield {
            "_id": n,
            "t": START + timedelta(seconds=n + rng.choice((0, 0, 3))),
            "m": seed,
            **row,
        }


@pytest.mark.long
def test_a_mongodb_dump_is_restored(make_pair, tmp_path):
    dump, restore = find_program("mongodump"), find_program("mongorestore")
    pair = make_pair("mongod-psdb")
    db = pair.source
    db.create_collection("series", timeseries={"timeField": "t", "metaField": "m"})
    for seed, count in enumerate((1, 40, 400, 1100)):
        db.series.insert_many(measurements(seed, count))
    db.series.insert_many({"t": START, "m": "constant", "v": 1} for _ in range(1100))
    db.places.create_index([("at", "2dsphere")])
    db.places.insert_one({"at": {"type": "Point", "coordinates": [1, 2]}})
    source = ["--uri", f"{pair.old.uri}&authSource=admin", "--db", db.name]
    subprocess.run([dump, *source, "--out", tmp_path / "dump"], check=True)
    subprocess.run([restore, "--uri", pair.new.uri, "--stopOnError", tmp_path / "dump"], check=True)
    assert snapshot(pair.target) == snapshot(db)
    near = {"$near": {"$geometry": {"type": "Point", "coordinates": [1, 2]}}}
    assert pair.target.places.find_one({"at": near})


def test_a_2dsphere_index_of_version_4_is_accepted(make_pair):
    places = make_pair("psdb-psdb").target.places
    places.create_index([("at", "2dsphere")], **{"2dsphereIndexVersion": 4})
    places.insert_one({"_id": 1, "at": {"type": "Point", "coordinates": [1, 2]}})
    places.create_index([("at", "2dsphere")])  # as the application does when it starts
    near = {"$near": {"$geometry": {"type": "Point", "coordinates": [1, 2]}}}
    assert [row["_id"] for row in places.find({"at": near})] == [1]
    assert places.index_information()["at_2dsphere"]["2dsphereIndexVersion"] == 4
