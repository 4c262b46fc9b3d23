"""Searches over several shards, and search indexes while data moves between shards."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from itertools import cycle, takewhile
from threading import Event
from typing import Any

import pytest
from pymongo.errors import OperationFailure

from support import search_kit as kit
from support.errors import code_of
from support.search_kit import SCORES, Doc, matching, nearest
from support.slices import size

COUNT = 90


class Corpus:
    """A collection with every kind of search index, and a model of its documents."""

    def __init__(self, db: Any) -> None:
        self.rng = random.Random(5)
        self.admin = db.client.admin
        self.admin.command("enableSharding", db.name, primaryShard="shard0")
        self.c = db.c
        self.documents = {n: {"_id": n, **kit.random_fields(self.rng)} for n in range(COUNT)}
        self.c.insert_many(self.documents.values())
        kit.create(self.c, kit.ALL_INDEXES)
        self.listing = list(self.c.list_search_indexes())

    def spread(self) -> None:
        self.admin.command("shardCollection", self.c.full_name, key={"_id": 1})
        for bound, shard in ((30, "shard1"), (60, "shard2")):
            self.admin.command("split", self.c.full_name, middle={"_id": bound})
            self.move(bound, shard, _waitForDelete=True)

    def move(self, key: int, shard: str, **options: Any) -> None:
        self.admin.command("moveChunk", self.c.full_name, find={"_id": key}, to=shard, **options)

    def run(self, *pipeline: Doc, **options: Any) -> list[Doc]:
        return list(self.c.aggregate(list(pipeline), **options))

    def check(self) -> None:
        assert list(self.c.list_search_indexes()) == self.listing
        for similarity, limit in zip(kit.SIMILARITIES, (3, 20, 200), strict=True):
            pre_filter = kit.random_filter(self.rng) if limit == 20 else {}
            stage = nearest(kit.random_vector(self.rng), limit, similarity, filter=pre_filter)
            scores = kit.vector_scores(self.documents, stage["$vectorSearch"], similarity)
            kit.assert_best(self.run(stage, SCORES, batchSize=7), scores, limit)
        # Each shard has its own term statistics, so only the order of the scores is known.
        expected = sorted(kit.text_scores(self.documents, "ant bee"))
        found = self.run(matching("ant bee"), SCORES)
        assert sorted(row["_id"] for row in found) == expected
        assert found == sorted(found, key=lambda row: -row["score"])
        count = {"count": {"lowerBound": len(expected)}}
        assert self.run({"$searchMeta": matching("ant bee")["$search"]}) == [count]
        page = {"$project": {"score": {"$meta": "searchScore"}, "m": "$$SEARCH_META"}}
        paged = self.run(matching("ant bee"), {"$skip": 2}, {"$limit": 3}, page)
        assert paged == [{**row, "m": count} for row in found[2:5]]


@pytest.fixture
def corpus(db: Any) -> Corpus:
    return Corpus(db)


def test_results_are_merged_without_orphans(corpus: Corpus, db: Any) -> None:
    corpus.spread()
    corpus.check()
    with corpus.c.find(batch_size=2) as reader:  # an open cursor postpones the range deletion
        next(reader)
        corpus.admin.command("split", corpus.c.full_name, middle={"_id": 45})
        corpus.move(45, "shard0")
        corpus.c.delete_many({"_id": {"$in": [45, 46]}})
        del corpus.documents[45], corpus.documents[46]
        assert db.command("collStats", "c")["count"] > COUNT
        corpus.check()
        check_hybrid_search(corpus)


def check_hybrid_search(corpus: Corpus) -> None:
    vector, text = nearest([1, 0, 0, 0], 5, "cosine"), matching("cat")
    expected: dict[int, float] = {}
    for stage in (vector, text):
        rows = corpus.run(stage, SCORES)
        for row in rows:
            rank = 1 + sum(other["score"] > row["score"] for other in rows)
            expected[row["_id"]] = expected.get(row["_id"], 0) + 1 / (60 + rank)
    fusion = {"$rankFusion": {"input": {"pipelines": {"v": [vector], "t": [text]}}}}
    kit.assert_best(corpus.run(fusion, SCORES), expected)
    union = {"$unionWith": {"coll": "c", "pipeline": [text, SCORES]}}
    listing = {"$unionWith": {"coll": "c", "pipeline": [{"$listSearchIndexes": {}}]}}
    assert corpus.run(vector, listing)[5:] == corpus.listing
    parts = corpus.run(vector, SCORES) + corpus.run(text, SCORES)
    assert corpus.run(vector, SCORES, union) == parts


def test_commands_reach_every_shard(corpus: Corpus, sharded: Any) -> None:
    corpus.spread()
    c, everything = corpus.c, nearest([1, 0, 0, 0], 200, "cosine")
    stale = sharded.clients[1][c.database.name].c
    count = len(list(stale.aggregate([everything])))
    corpus.move(0, "shard1", _waitForDelete=True)  # the primary shard now owns nothing
    corpus.move(60, "shard1", _waitForDelete=True)
    stale.drop_search_index("cosine")
    stale.create_search_index(kit.vector_index())
    assert code_of(c.create_search_index, kit.vector_index(similarity="euclidean")) == 68
    corpus.move(60, "shard2", _waitForDelete=True)  # its definitions are outdated
    assert corpus.run(everything) == []
    assert len(corpus.run(nearest([1, 0, 0, 0], 200))) == count
    c.update_search_index("vectors", kit.vector_index(numDimensions=2)["definition"])
    assert corpus.run(nearest([1, 0], 200)) == []


@pytest.mark.long
def test_indexes_survive_every_kind_of_move(corpus: Corpus, db: Any) -> None:
    admin = corpus.admin
    admin.command("movePrimary", db.name, to="shard1")
    corpus.check()
    admin.command("moveCollection", corpus.c.full_name, toShard="shard2")
    corpus.check()
    corpus.c.drop_search_index("cosine")
    corpus.c.create_search_index(kit.ALL_INDEXES[0])
    corpus.listing = list(corpus.c.list_search_indexes())
    corpus.check()
    admin.command("shardCollection", corpus.c.full_name, key={"_id": 1})
    admin.command("reshardCollection", corpus.c.full_name, key={"_id": "hashed"})
    corpus.check()
    corpus.c.rename("renamed")
    corpus.c = db.renamed
    admin.command("movePrimary", db.name, to="shard0")
    corpus.check()
    admin.command("unshardCollection", corpus.c.full_name, toShard="shard1")
    corpus.check()
    assert corpus.c.options() == {}


def test_an_empty_collection_is_sharded_with_its_indexes(db: Any) -> None:
    db.create_collection("c").create_search_index(kit.vector_index())
    db.client.admin.command("shardCollection", db.c.full_name, key={"_id": "hashed"})
    db.c.insert_many({"_id": n, "v": [1, n, 0, 0]} for n in range(20))
    assert [row["_id"] for row in db.c.aggregate([nearest([1, 0, 0, 0], 20)])] == list(range(20))


@pytest.mark.long
def test_index_changes_race_with_chunk_moves(db: Any) -> None:
    admin, c, stop = db.client.admin, db.c, Event()
    admin.command("enableSharding", db.name, primaryShard="shard0")
    admin.command("shardCollection", c.full_name, key={"_id": 1})
    c.insert_many({"_id": n, "v": [1, n, 0, 0]} for n in range(40))
    admin.command("split", c.full_name, middle={"_id": 20})

    def move() -> None:
        for shard in takewhile(lambda _: not stop.is_set(), cycle(["shard1", "shard2", "shard0"])):
            with suppress(OperationFailure):  # an index change aborts a migration
                admin.command("moveChunk", c.full_name, find={"_id": 20}, to=shard)

    with ThreadPoolExecutor(1) as pool:
        mover = pool.submit(move)
        try:
            for number in range(size(10, 100)):
                c.create_search_index(kit.vector_index(str(number)))
                search = [nearest([1, 0, 0, 0], 50, str(number))]
                for _ in range(3):
                    assert [row["_id"] for row in c.aggregate(search)] == list(range(40))
                c.drop_search_index(str(number))
                assert list(c.aggregate(search)) == []
        finally:
            stop.set()
        mover.result()
