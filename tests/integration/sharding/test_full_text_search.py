"""Sorting, paging, facets, highlights and synonyms of `$search` through a router."""

from __future__ import annotations

from collections import Counter
from typing import Any

import pytest

from support.full_text_kit import Doc, static, text

pytestmark = pytest.mark.long

# The most common tag overall is not the most common one on any shard.
DOCUMENTS = [
    {
        "_id": n,
        "t": "red car" if n % 5 else "boat",
        "n": n % 7,
        "k": f"own{n // 20}" if n % 20 < 12 else "all",
    }
    for n in range(60)
]
MATCHING = [document for document in DOCUMENTS if document["t"] != "boat"]
TOKEN = {"$project": {"token": {"$meta": "searchSequenceToken"}}}


@pytest.fixture
def spread(db: Any) -> Any:
    """A collection on three shards, whose synonyms are on one of them."""
    admin = db.client.admin
    admin.command("enableSharding", db.name, primaryShard="shard0")
    db.c.insert_many(DOCUMENTS)
    db.words.insert_one({"mappingType": "equivalent", "synonyms": ["car", "motor vehicle"]})
    synonyms = {"name": "s", "analyzer": "lucene.standard", "source": {"collection": "words"}}
    definition = {**static(t="string", n="number", k="token"), "synonyms": [synonyms]}
    db.c.create_search_index({"definition": definition})
    admin.command("shardCollection", db.c.full_name, key={"_id": 1})
    for bound, shard in ((20, "shard1"), (40, "shard2")):
        admin.command("split", db.c.full_name, middle={"_id": bound})
        admin.command("moveChunk", db.c.full_name, find={"_id": bound}, to=shard)
    return db.c


def search(collection: Any, spec: Doc, *stages: Doc) -> list[Doc]:
    return list(collection.aggregate([{"$search": spec}, *stages], batchSize=11))


def check_pages(collection: Any, spec: Doc) -> list[Doc]:
    rows = search(collection, spec, TOKEN)
    assert sorted(row["_id"] for row in rows) == [document["_id"] for document in MATCHING]
    for at in range(0, len(rows), 9):
        after, before = (
            {**spec, side: rows[at]["token"]} for side in ("searchAfter", "searchBefore")
        )
        assert search(collection, after, {"$limit": 9}, TOKEN) == rows[at + 1 : at + 10]
        assert search(collection, before, {"$limit": 9}, TOKEN) == rows[:at][::-1][:9]
    return rows


def check_facets(collection: Any) -> None:
    facets = {
        "k": {"type": "string", "path": "k", "numBuckets": 1},
        "n": {"type": "number", "path": "n", "boundaries": [0, 3], "default": "more"},
    }
    spec = {"facet": {"operator": text("car"), "facets": facets}, "count": {"type": "total"}}
    small = Counter(document["n"] < 3 for document in MATCHING)
    ranges = [{"_id": 0, "count": small[True]}, {"_id": "more", "count": small[False]}]
    expected = {
        "count": {"total": len(MATCHING)},
        "facet": {"k": {"buckets": [{"_id": "all", "count": 21}]}, "n": {"buckets": ranges}},
    }
    assert list(collection.aggregate([{"$searchMeta": spec}])) == [expected]
    assert search(collection, spec, {"$limit": 1}, {"$replaceWith": "$$SEARCH_META"}) == [expected]


def test_every_option_is_merged_across_shards(spread: Any, db: Any) -> None:
    check_pages(spread, text("car"))
    rows = check_pages(spread, {**text("car"), "sort": {"k": -1, "n": 1}})
    ordered = sorted(sorted(MATCHING, key=lambda d: d["n"]), key=lambda d: d["k"], reverse=True)
    values = [(DOCUMENTS[row["_id"]]["k"], row["_id"] % 7) for row in rows]
    assert values == [(document["k"], document["n"]) for document in ordered]
    check_facets(spread)

    spec = {**text("motor vehicle", synonyms="s"), "highlight": {"path": "t"}, "scoreDetails": True}
    fields = {"h": "searchHighlights", "d": "searchScoreDetails", "s": "searchScore"}
    rows = search(spread, spec, {"$project": {name: {"$meta": fields[name]} for name in fields}})
    assert len(rows) == len(MATCHING)
    for row in rows:
        assert row["h"][0]["texts"][1] == {"value": "car", "type": "hit"}
        assert row["d"]["value"] == row["s"]
    db.words.insert_one({"mappingType": "explicit", "input": ["ship"], "synonyms": ["boat"]})
    assert len(search(spread, text("ship", synonyms="s"))) == len(DOCUMENTS) - len(MATCHING)

    with spread.find(batch_size=2) as reader:  # an open cursor postpones the range deletion
        next(reader)
        db.client.admin.command("split", spread.full_name, middle={"_id": 30})
        db.client.admin.command("moveChunk", spread.full_name, find={"_id": 30}, to="shard2")
        assert db.command("collStats", "c")["count"] > len(DOCUMENTS)
        check_facets(spread)
        check_pages(spread, {**text("car"), "sort": {"n": -1}})
