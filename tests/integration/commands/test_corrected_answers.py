"""Corner cases of queries on one server, with the results of MongoDB 8.3."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from bson import Code

from support.errors import code_of
from support.waiting import wait_until

SCORE = {"score": {"$meta": "textScore"}}


@pytest.mark.slow
def test_map_reduce_reduces_a_single_value(db):
    db.c.insert_many([{"k": 1, "v": 1}, {"k": 1, "v": 2}, {"k": 2, "v": 6}])
    reply = db.command(
        "mapReduce",
        "c",
        map=Code("function () { emit(this.k, this.v); }"),
        reduce=Code("function (k, v) { return v.length; }"),
        out={"inline": 1},
    )
    assert reply["results"] == [{"_id": 1, "value": 2}, {"_id": 2, "value": 1}]


@pytest.mark.slow
def test_creating_an_equal_search_index_changes_nothing(db):
    def create(dimensions):
        field = {"type": "vector", "path": "e", "numDimensions": dimensions, "similarity": "cosine"}
        index = {"name": "v", "type": "vectorSearch", "definition": {"fields": [field]}}
        return db.command("createSearchIndexes", "c", indexes=[index])["indexesCreated"]

    db.c.insert_one({})
    assert create(5) == create(5)
    assert code_of(create, 6) == 68
    assert [index["name"] for index in db.c.list_search_indexes()] == ["v"]


def test_a_drop_fails_a_waiting_tailable_cursor(db):
    db.create_collection("c", capped=True, size=10_000).insert_one({})
    with db.client.start_session() as session, ThreadPoolExecutor() as pool:
        reply = db.command("find", "c", tailable=True, awaitData=True, session=session)
        more = {"getMore": reply["cursor"]["id"], "collection": "c", "maxTimeMS": 30_000}
        code = pool.submit(code_of, db.command, more, session=session)
        waiting = {"op": "getmore", "ns": db.c.full_name}
        wait_until(lambda: db.client.admin.command("currentOp", **waiting)["inprog"])
        db.c.drop()
        assert code.result() == 175


def test_find_and_modify_projects_the_metadata_of_the_match(db):
    db.c.create_index([("t", "text")])
    db.c.insert_many({"_id": n, "t": "cat " * n + "dog"} for n in range(1, 6))
    cats, change = {"$text": {"$search": "cat"}}, {"$set": {"t": "bird"}}
    new = db.c.find_one_and_update({**cats, "_id": 3}, change, SCORE, return_document=True)
    assert new == {"_id": 3, "t": "bird", "score": 1.53125}
    assert db.c.find_one_and_delete(cats, SCORE, list(SCORE.items()))["score"] == 1.7760416666666667
    assert code_of(db.c.find_one_and_delete, {}, {"k": {"$meta": "sortKey"}}) == 2
    assert code_of(db.c.find_one_and_delete, {}, sort=list(SCORE.items())) == 40218
    db.g.create_index([("at", "2d")])
    db.g.insert_one({"at": [3, 4]})
    distance = {"d": {"$meta": "geoNearDistance"}}
    assert db.g.find_one_and_delete({"at": {"$near": [0, 0]}}, distance)["d"] == 5


@pytest.mark.parametrize("indexed", [False, True])
@pytest.mark.parametrize("latitude", [-25, -30])
def test_a_point_on_the_antimeridian_belongs_to_one_side(db, indexed, latitude):
    for side in (1, -1):
        ring = [[170, -30], [180, -30], [180, -20], [170, -20], [170, -30]]
        shape = {"type": "Polygon", "coordinates": [[[side * x, y] for x, y in ring]]}
        db.c.insert_one({"_id": side, "g": shape})
    if indexed:
        db.c.create_index([("g", "2dsphere")])
    for side in (1, -1):
        point = {"type": "Point", "coordinates": [side * 180, latitude]}
        assert db.c.distinct("_id", {"g": {"$geoIntersects": {"$geometry": point}}}) == [side]


@pytest.mark.parametrize(
    ("language", "stored", "search", "count"),
    [
        ("russian", "ёлки", "елка", 0),
        ("russian", "ёлки", "Ёлки", 1),
        ("english", "İstanbul", "istanbul", 0),
        ("english", "İstanbul", "İSTANBUL", 1),
        ("turkish", "İstanbul", "istanbul", 1),
        ("english", "οδος", "οδοσ", 1),
        ("english", "हिंदी", "हिदी", 0),
    ],
)
def test_text_search_folds_letters_as_mongodb_does(db, language, stored, search, count):
    db.c.create_index([("t", "text")], default_language=language)
    db.c.insert_one({"t": stored})
    assert db.c.count_documents({"$text": {"$search": search}}) == count


@pytest.mark.parametrize(
    "query", [{"a": {"$exists": True}}, {"$or": [{"a": {"$exists": True}}, {"_id": 1}]}]
)
def test_exists_scans_an_index(db, query):
    db.c.create_index([("a", 1), ("b", -1)])
    db.c.insert_many([{"_id": 1, "a": 1}, {"_id": 2, "b": 1}, {"_id": 3, "a": None}])
    assert "IXSCAN" in str(db.c.find(query).explain()["queryPlanner"]["winningPlan"])
    assert [row["_id"] for row in db.c.find(query)] == [3, 1]


JOIN = {"$lookup": {"from": "none", "pipeline": [], "as": "os"}}


@pytest.mark.parametrize("before", [[], [JOIN]])
@pytest.mark.parametrize(
    "after", [[{"$set": {"os.p": 0}}], [{"$sort": {"i": 1}}, {"$set": {"os.p": 0}}], [JOIN]]
)
def test_an_unwound_empty_array_keeps_its_position(db, before, after):
    db.c.insert_one({"_id": 1, "os": [], "z": 1})
    unwind = {"path": "$os", "preserveNullAndEmptyArrays": True, "includeArrayIndex": "i"}
    (row,) = db.c.aggregate([*before, {"$unwind": unwind}, *after])
    assert list(row) == ["_id", "os", "z", "i"]


@pytest.mark.parametrize(("diff", "code"), [(5, 4772601), ([], 4772601), ({"sa": 5}, 4770507)])
def test_apply_ops_rejects_a_malformed_diff(member_db, diff, code):
    member_db.c.insert_one({"_id": 1, "a": {"b": 1}})
    entry = {"op": "u", "ns": member_db.c.full_name, "o2": {"_id": 1}, "o": {"$v": 2, "diff": diff}}
    assert member_db.client.admin.command("applyOps", [entry], check=False)["code"] == code
    assert member_db.c.find_one() == {"_id": 1, "a": {"b": 1}}
