"""Views, validators and time series that version 0.1.0 stored keep working after corrections.

`definitions-24810ff.tar.xz` is the data directory of a standalone server of commit 24810ff. Each
definition in it is one that MongoDB rejects, or that has another meaning there.
"""

from __future__ import annotations

import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from bson.decimal128 import Decimal128
from pymongo import MongoClient

from support.errors import code_of
from support.replication_kit import Replicas
from support.servers import Server
from support.waiting import wait_until

ARCHIVE = Path(__file__).with_name("definitions-24810ff.tar.xz")


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    data = tmp_path_factory.mktemp("definitions") / "data"
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(data)
    with (
        Server(["shardsvr", "--dbpath", str(data)], data) as server,
        MongoClient(server.uri) as client,
    ):
        yield client.db


@pytest.mark.long
def test_a_view_with_a_listed_sigmoid_operand(stored: Any) -> None:
    assert list(stored.sigmoid.find()) == [{"_id": 1, "r": 0.5, "k": 0.5}]
    same_stage = stored.sigmoid.options()["pipeline"]
    assert same_stage[0]["$project"]["r"] == {"$sigmoid": ["$v"]}
    assert code_of(lambda: stored.numbers.aggregate(same_stage)) == 14


def test_a_validator_with_a_listed_sigmoid_operand(stored: Any) -> None:
    stored.validated.insert_one({"_id": 2, "v": 1, "s": "1-z"})
    assert code_of(lambda: stored.validated.insert_one({"v": -1, "s": "1"})) == 121
    assert code_of(lambda: stored.validated.insert_one({"v": 1, "s": "!"})) == 121
    assert stored.validated.distinct("_id") == [1, 2]


def test_measurements_keep_the_order_of_their_metadata(stored: Any) -> None:
    assert [list(row["m"]) for row in stored.series.find().sort("_id")] == [["z", "b"], ["b", "z"]]


def test_views_with_another_collation_than_their_time_series(stored: Any) -> None:
    assert list(stored.on_series.find().sort("_id")) == [{"_id": 1}, {"_id": 2}]
    assert list(stored.joins_series.find()) == [{"n": 3}]


def test_a_hashed_index_finds_a_fractional_decimal(stored: Any) -> None:
    found = stored.numbers.find({"d": Decimal128("2.7")}).hint("d_hashed")
    assert [row["_id"] for row in found] == [1]


@pytest.mark.long
def test_a_new_member_receives_every_definition_and_document(tmp_path: Path) -> None:
    with tarfile.open(ARCHIVE) as archive:
        archive.extractall(tmp_path / "m0")
    with Replicas(tmp_path, 2) as replicas:
        replicas.initiate()
        wait_until(lambda: replicas.direct(1).admin.command("hello")["secondary"])
        wait_until(replicas.settled)
        first, second = (replicas.direct(number).db for number in range(2))
        names = first.list_collection_names()
        assert {"joins_series", "series", "sigmoid", "text", "validated"} <= set(names)
        for name in names:
            assert second[name].options() == first[name].options()
            assert repr(list(second[name].find())) == repr(list(first[name].find()))
        # The two words have the same stem now, although the index is unique.
        assert sorted(second.text.distinct("_id", {"$text": {"$search": "universe"}})) == [1, 2]
