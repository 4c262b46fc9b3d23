"""Search index commands and the search stages on an unsharded collection."""

from __future__ import annotations

import random
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure
from pymongo.read_concern import ReadConcern

from support import search_kit as kit
from support.errors import code_of
from support.search_kit import SCORES, Doc, matching, nearest, vector_index
from support.servers import Server
from support.waiting import wait_until

EAST, NORTH = [1, 0, 0, 0], [0, 1, 0, 0]
DOCUMENTS = [
    {"_id": 1, "v": EAST, "f": "a", "t": "ant"},
    {"_id": 2, "v": [0.6, 0.8, 0, 0], "f": "b", "t": "bee bee"},
    {"_id": 3, "v": NORTH, "f": "b", "t": "ant bee cat"},
]


@pytest.fixture
def c(db: Any) -> Any:
    db.c.insert_many(DOCUMENTS)
    kit.create(db.c, [vector_index(), kit.TEXT_INDEX])
    return db.c


def ids(collection: Any, *pipeline: Doc) -> list[Any]:
    return [document["_id"] for document in collection.aggregate(list(pipeline))]


def test_an_index_is_created_updated_and_dropped(db: Any) -> None:
    db.c.insert_many(DOCUMENTS)
    (created,) = db.command("createSearchIndexes", "c", indexes=[vector_index()])["indexesCreated"]
    row = {
        **created,
        "type": "vectorSearch",
        "status": "READY",
        "queryable": True,
        "latestVersion": 0,
        "latestDefinition": vector_index()["definition"],
    }
    assert list(db.c.list_search_indexes()) == [row]
    assert db.command("listSearchIndexes", "c", id=created["id"])["cursor"]["firstBatch"] == [row]
    assert list(db.c.list_search_indexes("other")) == []
    assert (db.c.options(), list(db.c.index_information())) == ({}, ["_id_"])

    euclidean = vector_index(similarity="euclidean")["definition"]
    db.c.update_search_index("vectors", euclidean)
    db.command("collMod", "c", validator={"v": {"$exists": True}})
    row |= {"latestVersion": 1, "latestDefinition": euclidean}
    assert list(db.c.list_search_indexes()) == [row]
    assert list(db.c.aggregate([nearest([2, 0, 0, 0], 1), SCORES])) == [{"_id": 1, "score": 0.5}]

    db.command("dropSearchIndex", "c", id=created["id"])
    assert (list(db.c.list_search_indexes()), ids(db.c, nearest(EAST))) == ([], [])


def test_invalid_commands_change_nothing(db: Any, c: Any) -> None:
    db.create_collection("series", timeseries={"timeField": "t"})
    db.create_collection("view", viewOn="c")
    new = vector_index("new")
    many = [vector_index(str(number)) for number in range(63)]
    commands = [
        ({"createSearchIndexes": "c", "indexes": [new, vector_index(similarity="euclidean")]}, 68),
        ({"createSearchIndexes": "c", "indexes": [new, vector_index("new", "euclidean")]}, 68),
        ({"createSearchIndexes": "c", "indexes": [new, {"name": "s", "definition": {}}]}, 8),
        ({"createSearchIndexes": "c", "indexes": [new | {"type": "other"}]}, 8),
        ({"createSearchIndexes": "c", "indexes": [new | {"x": 1}]}, 40415),
        ({"createSearchIndexes": "c", "indexes": [{}]}, 40414),
        ({"createSearchIndexes": "c", "indexes": []}, 8),
        ({"createSearchIndexes": "c", "indexes": many}, 8),
        ({"createSearchIndexes": "c", "indexes": [new], "writeConcern": {"w": 1}}, 72),
        ({"createSearchIndexes": "missing", "indexes": [new]}, 26),
        ({"createSearchIndexes": "series", "indexes": [new]}, 10840701),
        ({"createSearchIndexes": "view", "indexes": [new]}, 166),
        ({"updateSearchIndex": "c", "name": "vectors", "definition": {}}, 8),
        ({"updateSearchIndex": "c", "name": "s", "definition": {}}, 27),
        ({"updateSearchIndex": "c", "definition": {}}, 72),
        ({"dropSearchIndex": "c", "name": "s"}, 27),
        ({"dropSearchIndex": "c", "name": "vectors", "id": "a"}, 72),
        ({"dropSearchIndex": "missing", "name": "vectors"}, 26),
    ]
    before = list(c.list_search_indexes())
    assert [code_of(db.command, command) for command, _ in commands] == [n for _, n in commands]
    assert list(c.list_search_indexes()) == before
    assert list(db.missing.list_search_indexes()) == []


def test_invalid_pipelines(db: Any, c: Any) -> None:
    meta = {"$project": {"m": "$$SEARCH_META"}}
    fusion = {"$rankFusion": {"input": {"pipelines": {"a": [{"$sort": {"f": 1}}]}}}}
    pipelines = [
        ([{"$limit": 1}, nearest(EAST)], 40602),
        ([{"$facet": {"a": [nearest(EAST)]}}], 40600),
        ([{"$lookup": {"from": "c", "as": "a", "pipeline": [nearest(EAST)]}}], 51047),
        ([nearest(EAST, 0)], 7912700),
        ([nearest(EAST, "1")], 8575100),
        ([nearest(EAST, filter=1)], 10065),
        ([nearest(EAST, index="default")], 8),
        ([nearest(EAST, explainOptions={"traceDocumentIds": [1]})], 8),
        ([matching("ant", index="vectors")], 8),
        ([nearest(EAST), {"$project": {"s": {"$meta": "textScore"}}}], 40218),
        ([{"$project": {"s": {"$meta": "vectorSearchScore"}}}], 40218),
        ([nearest(EAST), meta], 6347902),
        ([matching("ant"), {"$unionWith": {"coll": "c", "pipeline": [meta]}}], 6347902),
        ([matching("ant"), {"$unionWith": "c"}, meta], 6347901),
        ([{"$limit": 1}, fusion], 10170100),
        ([fusion, {"$project": {"d": {"$meta": "scoreDetails"}}}], 40218),
        ([{"$rankFusion": {"input": {"pipelines": {"a": [nearest(EAST), {"x": 1}]}}}}], 40324),
        ([{"$listSearchIndexes": {"id": "a", "name": "b"}}], 72),
    ]
    assert [code_of(c.aggregate, one) for one, _ in pipelines] == [code for _, code in pipelines]
    series = db.create_collection("series", timeseries={"timeField": "t"})
    assert code_of(series.aggregate, [fusion]) == 10557301
    assert code_of(series.aggregate, [nearest(EAST)]) == 10623000
    majority = c.with_options(read_concern=ReadConcern("majority"))
    assert code_of(majority.aggregate, [nearest(EAST)]) == 72
    with db.client.start_session() as session:
        session.start_transaction()
        assert code_of(c.aggregate, [nearest(EAST)], session=session) == 263


def test_a_write_is_searchable_when_it_is_acknowledged(db: Any, c: Any) -> None:
    c.insert_one({"_id": 4, "v": [0, 0, 1, 0], "t": "dog"})
    assert ids(c, nearest([0, 0, 1, 0], 1)) == ids(c, matching("dog")) == [4]
    c.update_many({}, {"$set": {"f": "c"}})
    c.delete_one({"_id": 1})
    assert ids(c, nearest(EAST, filter={"f": "c"})) == [2, 3, 4]
    with db.client.start_session() as session, session.start_transaction():
        c.insert_one({"_id": 5, "v": EAST}, session=session)
        assert ids(c, nearest(EAST, 1)) == [2]
    assert ids(c, nearest(EAST, 1)) == [5]


def test_the_router_of_a_single_process_passes_on_the_visibility_delay(db: Any, c: Any) -> None:
    db.client.admin.command("setParameter", searchVisibilityDelayMillis=3_600_000)
    try:
        c.insert_one({"_id": 4, "t": "dog"})
        assert ids(c, matching("dog")) == []
    finally:
        db.client.admin.command("setParameter", searchVisibilityDelayMillis=0)
    assert ids(c, matching("dog")) == [4]


def test_indexes_follow_a_rename_and_end_with_a_drop(db: Any, c: Any) -> None:
    with db.watch(show_expanded_events=True) as stream:
        c.drop_search_index("default")
        c.rename("renamed")
        assert next(stream)["operationType"] == "rename"
    assert ids(db.renamed, nearest(EAST)) == [1, 2, 3]
    db.renamed.drop()
    db.renamed.insert_many(DOCUMENTS)
    assert (list(db.renamed.list_search_indexes()), ids(db.renamed, nearest(EAST))) == ([], [])


def test_indexes_follow_a_rename_to_another_database(db: Any, c: Any) -> None:
    moved = db.client[f"{db.name}_2"].moved
    db.client.admin.command("renameCollection", c.full_name, to=moved.full_name)
    assert ids(moved, nearest(EAST)) == [1, 2, 3]
    db.client.drop_database(moved.database)


@pytest.mark.long
def test_a_cursor_skips_deleted_documents_and_ends_with_its_collection(c: Any) -> None:
    c.insert_many({"_id": n, "v": [-1, 1 / n, 0, 0]} for n in range(4, 1000))
    cursors = [c.aggregate([nearest(EAST, 1000)], batchSize=2) for _ in range(2)]
    c.delete_many({"_id": {"$gte": 500}})
    assert sorted(document["_id"] for document in cursors[0]) == list(range(1, 500))
    c.drop()
    with pytest.raises(OperationFailure, match="dropped"):
        list(cursors[1])


def test_hybrid_search(c: Any) -> None:
    pipelines = {"text": [matching("bee")], "vector": [nearest(EAST)]}
    ranks = {"input": {"pipelines": pipelines}, "scoreDetails": True}
    details = {"$project": {"score": {"$meta": "score"}, "d": {"$meta": "scoreDetails"}}}
    found = list(c.aggregate([{"$rankFusion": ranks}, details]))
    kit.assert_best(found, {1: 1 / 61, 2: 1 / 61 + 1 / 62, 3: 1 / 62 + 1 / 63})
    assert found[2]["d"]["details"][1] == {
        "inputPipelineName": "vector", "rank": 1, "weight": 1, "value": 1, "details": [],
    }  # fmt: skip

    text = kit.text_scores({document["_id"]: document for document in DOCUMENTS}, "bee")
    fusion = {"$scoreFusion": {"input": {"pipelines": pipelines, "normalization": "none"}}}
    expected = {1: 1 / 2, 2: (0.8 + text[2]) / 2, 3: (0.5 + text[3]) / 2}
    kit.assert_best(list(c.aggregate([fusion, SCORES])), expected)

    union = {"$unionWith": {"coll": "c", "pipeline": [matching("cat")]}}
    assert ids(c, nearest(EAST, 1), union) == [1, 3]


def test_search_metadata_reaches_later_stages(db: Any, c: Any) -> None:
    count = {"$set": {"n": "$$SEARCH_META.count.lowerBound"}}
    grouped = c.aggregate([matching("bee"), {"$limit": 1}, {"$group": {"_id": 0}}, count])
    assert list(grouped) == [{"_id": 0, "n": 2}]
    by_score = {"$sort": {"f": 1, "s": {"$meta": "vectorSearchScore"}}}
    assert ids(c, nearest(NORTH), by_score) == [1, 3, 2]
    pipeline = [matching("ant"), count, {"$project": {"n": 1}}]
    join = {"from": "c", "localField": "f", "foreignField": "f", "pipeline": pipeline, "as": "j"}
    joined = [row["j"] for row in c.aggregate([{"$lookup": join}])]
    assert joined == [[{"_id": 1, "n": 2}], [{"_id": 3, "n": 2}], [{"_id": 3, "n": 2}]]
    db.create_collection("view", viewOn="c", pipeline=[nearest(NORTH, 2)])
    assert [row["_id"] for row in db.view.find()] == [3, 2]
    assert list(db.view.list_search_indexes()) == []
    assert code_of(db.view.aggregate, [matching("ant")]) == 238


def test_explain_traces_documents(db: Any, c: Any) -> None:
    stage = nearest(EAST, 1, explainOptions={"traceDocumentIds": [1, 2]})
    reply = db.command("explain", {"aggregate": c.name, "pipeline": [stage], "cursor": {}})
    assert reply["stages"][0]["$vectorSearch"]["explain"] == {
        "index": "vectors",
        "indexFound": True,
        "tracedDocuments": [{"_id": 1, "rank": 1, "score": 1}, {"_id": 2}],
    }


@pytest.mark.long
def test_search_can_be_disabled_without_losing_indexes(tmp_path: Path) -> None:
    with Server.up(tmp_path) as server, MongoClient(server.uri) as client:
        client.db.c.insert_many(DOCUMENTS)
        kit.create(client.db.c, [vector_index()])
    union = {"$unionWith": {"coll": "missing", "pipeline": [matching("ant")]}}
    commands = [
        {"createSearchIndexes": "c", "indexes": [{"name": "s", "definition": {}}]},
        {"createSearchIndexes": "c", "indexes": []},
        {"updateSearchIndex": "c", "name": "s", "definition": {}},
        {"dropSearchIndex": "c", "name": "vectors"},
        {"listSearchIndexes": "c"},
        *(
            {"aggregate": "c", "pipeline": [stage], "cursor": {}}
            for stage in ({"$listSearchIndexes": {}}, nearest(EAST), union)
        ),
    ]
    disabled = Server.up(tmp_path, "--setParameter", "enableSearch=false")
    with disabled, MongoClient(disabled.uri) as client:
        assert {code_of(client.db.command, command) for command in commands} == {31082}
        client.db.c.delete_one({"_id": 1})
    with Server.up(tmp_path) as server, MongoClient(server.uri) as client:
        assert ids(client.db.c, nearest(EAST)) == [2, 3]


@pytest.mark.long
def test_a_build_reports_progress_while_other_commands_run(member_db: Any) -> None:
    rng, c = random.Random(1), member_db.c
    c.insert_many({"_id": n, "v": kit.random_vector(rng)} for n in range(15_000))
    building = {"ns": c.full_name, "progress.done": {"$gt": 0, "$lt": 15_000}}
    with ThreadPoolExecutor(1) as pool:
        created = pool.submit(kit.create, c, kit.ALL_INDEXES[:3])
        admin = member_db.client.admin
        rows = wait_until(lambda: admin.command("currentOp", **building)["inprog"], interval=0.001)
        c.update_many({"_id": {"$in": [0, 14_999]}}, {"$set": {"v": [-1, 0, 0, 0]}})
        assert ids(c, nearest([-1, 0, 0, 0], 2, "cosine")) == [0, 14_999]
        created.result()
    assert rows[0]["msg"].startswith("Search Index Build: scanning collection")
    assert rows[0]["progress"]["total"] == 15_000


def test_creating_an_equal_search_index_changes_nothing(db):
    def create(dimensions):
        field = {"type": "vector", "path": "e", "numDimensions": dimensions, "similarity": "cosine"}
        index = {"name": "v", "type": "vectorSearch", "definition": {"fields": [field]}}
        return db.command("createSearchIndexes", "c", indexes=[index])["indexesCreated"]

    db.c.insert_one({})
    assert create(5) == create(5)
    assert code_of(create, 6) == 68
    assert [index["name"] for index in db.c.list_search_indexes()] == ["v"]
