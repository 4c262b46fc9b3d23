"""Data that relies on behavior that has since been corrected still opens and stays usable.

`data_24810ff.tar.xz` is the directory of a two-shard `serve_local.py` cluster, written by commit
24810ff. Its ranged collections are split at `{k: "a"}` and hold `{k: "A"}` and `{k: "a"}`.
"""

from __future__ import annotations

import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from bson.decimal128 import Decimal128
from pymongo.errors import DuplicateKeyError, WriteError

from integration.sharding.conftest import Sharded

FOLDED = {"locale": "en", "strength": 2}


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    dbpath = tmp_path_factory.mktemp("corrected") / "data"
    with tarfile.open(Path(__file__).with_name("data_24810ff.tar.xz")) as archive:
        archive.extractall(dbpath)
    cluster = Sharded(dbpath, 2, 1)
    yield cluster.client.old
    cluster.close()


def ids(collection: Any, query: dict[str, Any], **options: Any) -> list[int]:
    return sorted(row["_id"] for row in collection.find(query, **options))


@pytest.mark.long
def test_text_indexes_are_rebuilt_even_if_unique_terms_now_collide(old: Any) -> None:
    assert ids(old.text, {}) == [1, 2, 3, 4, 5, 6]
    for term, expected in {"universe": [1, 2], "even": [5, 6], "😀": [3], "word": []}.items():
        assert ids(old.text, {"$text": {"$search": term}}) == expected
    assert old.text.update_one({"_id": 1}, {"$set": {"n": 1}}).modified_count == 1


def test_a_validator_with_a_dotted_name_keeps_its_documents(old: Any) -> None:
    assert list(old.validated.find()) == [{"_id": 1, "a.b": 1}]
    old.validated.insert_one({"_id": 2, "a": {"b": 1}})
    with pytest.raises(WriteError):
        old.validated.insert_one({"_id": 3, "a.b": 1})


def test_a_sharded_unique_index_with_a_collation_keeps_its_duplicates(old: Any) -> None:
    assert ids(old.unique, {"k": "a"}, collation=FOLDED) == [1, 2]
    assert old.unique.index_information()["folded"]["unique"]
    with pytest.raises(DuplicateKeyError):
        old.unique.insert_one({"k": "a"})


def test_resharding_records_the_default_collation(old: Any) -> None:
    assert ids(old.collated, {"k": "a"}, collation=FOLDED) == [1, 2]
    old.client.admin.command(
        "reshardCollection", "old.collated", key={"k": 1}, forceRedistribution=True,
        numInitialChunks=2,
    )  # fmt: skip
    row = old.client.config.collections.find_one({"_id": "old.collated"})
    assert row["defaultCollation"]["strength"] == 2
    assert ids(old.collated, {"k": "a"}) == [1, 2]


def test_documents_placed_by_the_hash_of_a_fractional_decimal_stay_reachable(old: Any) -> None:
    for number in range(12):
        key = {"k": Decimal128(f"{number}.7")}
        assert ids(old.hashed, key) == [number]
        assert old.hashed.update_one(key, {"$set": {"n": 1}}, upsert=True).modified_count == 1
    assert ids(old.hashed, {"n": 1}) == list(range(12))
    assert all(row["count"] for row in old.command("collStats", "hashed")["shards"].values())
