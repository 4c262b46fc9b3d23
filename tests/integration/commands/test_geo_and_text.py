"""Geospatial and text queries over the wire."""

from __future__ import annotations

from typing import Any

import pytest
from pymongo import GEO2D, GEOSPHERE, TEXT, MongoClient
from pymongo.database import Database

from psdb_base.errors import MongoError
from psdb_query.context import CompileContext
from psdb_query.filters import compile_filter
from psdb_query.stored_definitions import upgraded
from support.errors import code_of

Db = Database[dict[str, Any]]

PLACES = [
    {"_id": 1, "name": "Old Pier", "category": "piers",
     "location": {"type": "Point", "coordinates": [24.951, 60.139]}},
    {"_id": 2, "name": "South Pier", "category": "piers",
     "location": {"type": "Point", "coordinates": [24.902, 60.085]}},
    {"_id": 3, "name": "North Light", "category": "beacons",
     "location": {"type": "Point", "coordinates": [25.01, 60.195]}},
    {"_id": 4, "name": "nowhere"},
]  # fmt: skip
HERE = {"type": "Point", "coordinates": [24.96, 60.15]}


@pytest.fixture
def places(db: Db) -> Any:
    db.places.insert_many(PLACES)
    db.places.create_index([("location", GEOSPHERE)])
    return db.places


NEAR = [
    ({"$near": {"$geometry": HERE}}, [1, 3, 2]),
    ({"$nearSphere": {"$geometry": HERE, "$maxDistance": 5000}}, [1]),
    ({"$near": {"$geometry": HERE, "$minDistance": 1000, "$maxDistance": 5000}}, [1]),
    ({"$near": {"$geometry": HERE, "$minDistance": 5000}}, [3, 2]),
    ({"$nearSphere": [24.96, 60.15], "$maxDistance": 0.0005}, [1]),
    ({"$nearSphere": HERE, "$maxDistance": 7000}, [1, 3]),
]


@pytest.mark.parametrize(("condition", "ids"), NEAR)
def test_near(places: Any, condition: Any, ids: list[int]) -> None:
    assert [d["_id"] for d in places.find({"location": condition})] == ids
    piers = places.find({"location": condition, "category": "piers"})
    assert [d["_id"] for d in piers] == [i for i in ids if i != 3]
    assert [d["_id"] for d in places.find({"location": condition}).limit(1)] == ids[:1]


def test_geo_near_stage(places: Any) -> None:
    stage = {"near": HERE, "distanceField": "dist.meters", "maxDistance": 5000,
             "query": {"category": "piers"}, "includeLocs": "dist.location",
             "spherical": True}  # fmt: skip
    found = list(places.aggregate([{"$geoNear": stage}]))
    assert [d["_id"] for d in found] == [1]
    assert found[0]["dist"]["location"] == PLACES[0]["location"]
    assert found[0]["dist"]["meters"] == pytest.approx(1322.182, abs=0.01)
    scaled = {"near": HERE, "distanceField": "d", "distanceMultiplier": 0.001, "key": "location"}
    kilometres = [d["d"] for d in places.aggregate([{"$geoNear": scaled}])]
    assert kilometres == sorted(kilometres)
    assert len(kilometres) == 3
    limited = list(places.aggregate([{"$geoNear": scaled}, {"$limit": 1}, {"$project": {"d": 1}}]))
    assert [d["_id"] for d in limited] == [1]
    meta = list(
        places.aggregate(
            [{"$geoNear": scaled}, {"$project": {"m": {"$meta": "geoNearDistance"}, "d": 1}}]
        )
    )
    assert [d["m"] * 0.001 for d in meta] == kilometres
    plan = places.database.command(
        "explain", {"aggregate": "places", "pipeline": [{"$geoNear": scaled}], "cursor": {}}
    )
    assert "GEO_NEAR_2DSPHERE" in str(plan)


BAD_NEAR = [
    ({"distanceField": "d"}, 5860400),
    ({"near": HERE, "distanceField": "d", "limit": 3}, 50858),
    ({"near": HERE, "distanceField": "d", "key": "other"}, 291),
    ({"near": HERE, "distanceField": "d", "minDistance": -1}, 2),
    ({"near": 5, "distanceField": "d"}, 5860401),
]


@pytest.mark.parametrize(("stage", "code"), BAD_NEAR)
def test_geo_near_errors(places: Any, stage: Any, code: int) -> None:
    assert code_of(lambda: list(places.aggregate([{"$geoNear": stage}]))) == code


def test_geo_near_index_selection(db: Db) -> None:
    db.c.insert_one({"_id": 1, "a": [1, 2], "b": [3, 4]})
    stage = {"near": [0, 0], "distanceField": "d"}

    def near(**more: Any) -> list[Any]:
        return list(db.c.aggregate([{"$geoNear": {**stage, **more}}]))

    assert code_of(near) == 27
    db.c.create_index([("a", GEOSPHERE)])
    assert near(spherical=True)[0]["d"] == pytest.approx(0.03902, abs=1e-4)
    assert code_of(near) == 291
    db.c.create_index([("b", GEO2D)])
    assert near()[0]["d"] == 5.0
    assert near(key="a", spherical=True)[0]["d"] < 1
    db.c.create_index([("a", GEO2D)])
    assert code_of(near) == 27
    assert near(key="b")[0]["d"] == 5.0


def test_distances_and_points_in_a_projection(places: Any) -> None:
    near = {"location": {"$near": {"$geometry": HERE}}}
    meta_projection = {
        "d": {"$meta": "geoNearDistance"},
        "at": {"$meta": "geoNearPoint"},
        "location": 1,
    }
    rows = list(places.find(near, meta_projection))
    assert [row["_id"] for row in rows] == [1, 3, 2]
    assert [row["d"] for row in rows] == sorted(row["d"] for row in rows)
    assert rows[0]["d"] > 100
    assert all(row["at"] == row["location"] for row in rows)
    assert code_of(lambda: list(places.find({}, meta_projection))) == 40218


def test_writes_with_geospatial_filters(places: Any) -> None:
    near = {"location": {"$near": {"$geometry": HERE}}}
    assert places.find_one_and_update(near, {"$set": {"seen": 1}})["_id"] == 1
    circle = {"location": {"$geoWithin": {"$centerSphere": [[24.96, 60.15], 0.001]}}}
    assert places.update_many(circle, {"$set": {"near": 1}}).modified_count == 2
    assert places.count_documents({"near": 1}) == 2
    assert places.delete_one(near).deleted_count == 1
    assert sorted(places.distinct("_id", circle)) == [3]
    bad = {"location": {"type": "Point", "coordinates": [1000, 0]}}
    assert code_of(lambda: places.insert_one({**bad})) == 16755
    assert code_of(lambda: places.update_one({"_id": 2}, {"$set": bad})) == 16755


def test_2d(db: Db) -> None:
    db.grid.create_index([("loc", GEO2D), ("kind", 1)], min=0, max=100, bits=20)
    assert db.grid.index_information()["loc_2d_kind_1"]["bits"] == 20
    db.grid.insert_many([{"_id": x, "loc": [x, 50], "kind": x % 2} for x in range(0, 100, 10)])
    box = {"loc": {"$geoWithin": {"$box": [[15, 40], [45, 60]]}}}
    assert sorted(d["_id"] for d in db.grid.find(box)) == [20, 30, 40]
    near = {"loc": {"$near": [52, 50], "$maxDistance": 15}}
    assert [d["_id"] for d in db.grid.find(near)] == [50, 60, 40]
    stage = {"near": [52, 50], "distanceField": "d", "maxDistance": 9}
    assert [(d["_id"], d["d"]) for d in db.grid.aggregate([{"$geoNear": stage}])] == [
        (50, 2.0), (60, 8.0)]  # fmt: skip
    assert code_of(lambda: db.grid.insert_one({"loc": [500, 0]})) == 13027


def test_an_index_on_invalid_geometry_is_not_built(db: Db) -> None:
    db.wrong.insert_many([{"loc": {"type": "Point", "coordinates": [1, 2]}}, {"loc": "x"}])
    assert code_of(lambda: db.wrong.create_index([("loc", GEOSPHERE)])) == 16755
    assert list(db.wrong.index_information()) == ["_id_"]


ARTICLES = ["garden", "Garden Planning", "Raking a lawn", "raking", "Limón Con Tomate", "Грядки",
            "garden and pond", "Limon con Tomate"]  # fmt: skip


@pytest.fixture
def articles(db: Db) -> Any:
    db.articles.create_index([("subject", TEXT)])
    db.articles.insert_many(
        [{"_id": at, "subject": text, "views": at * 10} for at, text in enumerate(ARTICLES, 1)]
    )
    return db.articles


SEARCHES = [
    ({"$search": "garden"}, [1, 2, 7]),
    ({"$search": "rake garden lawn"}, [1, 2, 3, 4, 7]),
    ({"$search": '"garden plan"'}, [2]),
    ({"$search": "'garden plan'"}, [2, 1, 7]),
    ({"$search": "garden -plan"}, [1, 7]),
    ({"$search": "tomate", "$language": "es"}, [5, 8]),
    ({"$search": "Garden", "$caseSensitive": True}, [2]),
    ({"$search": '"Limón Con Tomate"', "$caseSensitive": True}, [5]),
    ({"$search": "Garden -plan", "$caseSensitive": True}, [2]),
    ({"$search": "LIMÓN"}, [5, 8]),
    ({"$search": "LIMÓN", "$diacriticSensitive": True}, [5]),
    ({"$search": "tomates -limón", "$diacriticSensitive": True}, [8]),
    ({"$search": "грядки"}, [6]),
    ({"$search": "the a an"}, []),
    ({"$search": ""}, []),
    ({"$search": "-garden"}, []),
    ({"$search": '"garden" "pond"'}, [7]),
    ({"$search": 'garden -"and pond"'}, [1, 2]),
    ({"$search": "Raking", "$language": "none"}, []),
]


@pytest.mark.sweep
@pytest.mark.parametrize(("search", "ids"), SEARCHES)
def test_text(articles: Any, search: Any, ids: list[int]) -> None:
    assert sorted(d["_id"] for d in articles.find({"$text": search})) == sorted(ids)
    assert articles.count_documents({"$text": search}) == len(ids)


def test_text_scores(articles: Any) -> None:
    score = {"score": {"$meta": "textScore"}}
    found = list(articles.find({"$text": {"$search": "garden"}}, score).sort(list(score.items())))
    assert [(d["_id"], d["score"]) for d in found] == [(1, 1.1), (2, 0.75), (7, 0.75)]
    two = list(
        articles.find({"$text": {"$search": "lawn rake"}}, score)
        .sort([("score", {"$meta": "textScore"})])
        .limit(1)
    )
    assert [(d["_id"], d["score"]) for d in two] == [(3, 1.5)]
    scripted = {"$text": {"$search": "garden"}, "$where": "this._id < 7"}
    found = list(articles.find(scripted, score).sort(list(score.items())))
    assert [(d["_id"], d["score"]) for d in found] == [(1, 1.1), (2, 0.75)]
    grouped = list(
        articles.aggregate(
            [
                {"$match": {"$text": {"$search": "lawn garden"}}},
                {"$sort": {"score": {"$meta": "textScore"}, "_id": 1}},
                {"$project": {"score": {"$meta": "textScore"}}},
            ]
        )
    )
    assert [d["_id"] for d in grouped] == [1, 2, 3, 7]
    high = [{"$match": {"$text": {"$search": "lawn rake"}}}, {"$addFields": score},
            {"$match": {"score": {"$gt": 1.0}}}]  # fmt: skip
    assert [d["_id"] for d in articles.aggregate(high)] == [3]
    assert code_of(lambda: list(articles.find({}, score))) == 40218


def test_text_writes_and_or(articles: Any) -> None:
    assert (
        articles.update_many({"$text": {"$search": "garden"}}, {"$set": {"c": 1}}).modified_count
        == 3
    )
    either = {"$or": [{"$text": {"$search": "lawn"}}, {"_id": 6}]}
    assert sorted(d["_id"] for d in articles.find(either)) == [3, 6]
    neither = {"$or": [{"$text": {"$search": "lawn"}}, {"views": 60}]}
    assert code_of(lambda: list(articles.find(neither))) == 291
    assert articles.delete_many({"$text": {"$search": "raking"}}).deleted_count == 2
    assert articles.count_documents({}) == 6
    articles.update_one({"_id": 1}, {"$set": {"subject": "tea"}})
    assert articles.count_documents({"$text": {"$search": "tea"}}) == 1
    hinted = {"find": "articles", "filter": {"$text": {"$search": "tea"}}, "hint": "subject_text"}
    assert code_of(lambda: articles.database.command(hinted)) == 2
    strange = {"$text": {"$search": "tea", "$language": "klingon"}}
    assert code_of(lambda: list(articles.find(strange))) == 2


def test_text_weights_and_languages(db: Db) -> None:
    db.blog.create_index(
        [("body", TEXT), ("labels", TEXT), ("area", TEXT)],
        weights={"body": 10, "labels": 5},
        name="TextIndex",
        default_language="english",
    )
    info = db.blog.index_information()["TextIndex"]
    assert dict(info["weights"]) == {"area": 1, "body": 10, "labels": 5}
    assert info["key"] == [("_fts", "text"), ("_ftsx", 1)]
    assert info["textIndexVersion"] == 3
    db.blog.insert_many(
        [
            {
                "_id": 1,
                "body": "A hedge shelters the garden.",
                "area": "wind",
                "labels": ["garden"],
            },
            {"_id": 2, "body": "Frost is due on Monday.", "area": "weather", "labels": ["alert"]},
            {"_id": 3, "body": "El café de la mañana", "language": "spanish"},
        ]
    )
    score = {"score": {"$meta": "textScore"}}
    found = list(db.blog.find({"$text": {"$search": "garden"}}, score))
    # body: 10 * (0.5 / 3 + 0.5), labels: 5, and a tenth more for a whole value.
    assert [d["_id"] for d in found] == [1]
    assert found[0]["score"] == pytest.approx(10 * (0.5 / 3 + 0.5) + 5.5)
    spanish = {"$text": {"$search": "la mañanas", "$language": "spanish"}}
    assert [d["_id"] for d in db.blog.find(spanish)] == [3]
    assert code_of(lambda: db.blog.insert_one({"body": "x", "language": "elvish"})) == 17262
    assert code_of(lambda: db.blog.create_index([("other", TEXT)])) == 85


def test_all_driver_index_options_together(db: Db) -> None:
    options = {
        "expireAfterSeconds": 10,
        "sparse": False,
        "unique": False,
        "v": 1,
        "textIndexVersion": 1,
        "default_language": "english",
        "language_override": "english",
        "weights": {},
        "bits": 2,
        "2dsphereIndexVersion": 1,
        "min": 1,
        "max": 10,
        "partialFilterExpression": {},
        "storageEngine": {"wiredTiger": {"configString": "block_compressor=zlib"}},
    }
    db.all.create_index([("foo", TEXT)], **options)
    db.all.insert_one({"foo": "Jumping élans"})
    found = [db.all.count_documents({"$text": {"$search": word}}) for word in ("jump", "elan")]
    assert found == [1, 0], "marks count in an index of version 1"


def test_compound_and_wildcard_text(db: Db) -> None:
    db.stock.create_index([("aisle", 1), ("description", TEXT), ("price", -1)])
    db.stock.insert_many(
        [
            {"_id": 1, "aisle": "paint", "description": "matt green primer", "price": 5},
            {"_id": 2, "aisle": "paint", "description": "clear varnish", "price": 6},
            {"_id": 3, "aisle": "tools", "description": "green hose", "price": 7},
            {"_id": 4, "aisle": "paint"},
        ]
    )
    green = {"$text": {"$search": "green"}}
    assert [d["_id"] for d in db.stock.find({"aisle": "tools", **green})] == [3]
    explained = db.stock.find({"aisle": "tools", **green}).explain()
    assert explained["executionStats"]["totalKeysExamined"] == 1
    assert code_of(lambda: list(db.stock.find(green))) == 291
    assert code_of(lambda: list(db.stock.find({"aisle": {"$gt": "a"}, **green}))) == 291
    db.all.create_index([("$**", TEXT)])
    db.all.insert_many(
        [
            {"_id": 1, "a": {"b": [{"c": "deep sea"}]}},
            {"_id": 2, "x": "shallow sea"},
            {"_id": 3, "n": 5},
        ]
    )
    assert sorted(d["_id"] for d in db.all.find({"$text": {"$search": "sea"}})) == [1, 2]
    assert sorted(d["_id"] for d in db.all.find({"$text": {"$search": "deep"}})) == [1]


BAD_TEXT = [
    ([("a", TEXT), ("b", 1), ("c", TEXT)], {}, 67),
    ([("a", TEXT)], {"default_language": "elvish"}, 67),
    ([("a", TEXT)], {"language_override": "a.b"}, 67),
    ([("a", TEXT)], {"weights": {"a": 0}}, 67),
    ([("a", TEXT)], {"weights": {"a": "x"}}, 67),
    ([("a", TEXT)], {"textIndexVersion": 4}, 67),
    ([("a", TEXT)], {"collation": {"locale": "fr"}}, 67),
    ([("a", TEXT), ("b", GEOSPHERE)], {}, 67),
]


@pytest.mark.parametrize(("keys", "options", "code"), BAD_TEXT)
def test_wrong_text_indexes(db: Db, keys: Any, options: Any, code: int) -> None:
    assert code_of(lambda: db.wrong.create_index(keys, **options)) == code


def test_partial_text_indexes_and_negations(db: Db) -> None:
    db.c.create_index([("t", TEXT)], partialFilterExpression={"n": {"$gt": 5}})
    db.c.insert_many([{"_id": 1, "t": "red fox", "n": 9}, {"_id": 2, "t": "red hen", "n": 1}])
    red = {"$text": {"$search": "red"}}
    assert [d["_id"] for d in db.c.find({**red, "n": {"$gt": 7}})] == [1]
    assert code_of(lambda: list(db.c.find(red))) == 291
    assert code_of(lambda: list(db.c.find({"$nor": [red]}))) == 2


def test_text_needs_its_index(db: Db) -> None:
    db.none.insert_one({"a": "b"})
    assert code_of(lambda: list(db.none.find({"$text": {"$search": "b"}}))) == 27


@pytest.mark.long
def test_all_survive_a_restart(fresh_server: Any) -> None:
    with MongoClient(fresh_server.uri) as client:
        db = client.kept
        db.c.create_index([("p", GEOSPHERE)])
        db.c.create_index([("t", TEXT)])
        db.g.create_index([("p", GEO2D)])
        db.c.insert_one({"p": [1, 2], "t": "running water"})
        db.g.insert_one({"p": [1, 2]})
    fresh_server.stop()
    fresh_server.start()
    with MongoClient(fresh_server.uri) as client:
        db = client.kept
        assert db.c.count_documents({"$text": {"$search": "run"}}) == 1
        assert len(list(db.c.find({"p": {"$nearSphere": [1, 2]}}))) == 1
        assert len(list(db.g.find({"p": {"$near": [1, 2]}}))) == 1


SCORE = {"score": {"$meta": "textScore"}}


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


def test_a_stored_definition_keeps_a_ring_that_a_new_one_may_not_have() -> None:
    ring = [[-180, 0], [-170, 10], [170, 10], [180, 0]]
    query = {"g": {"$geoWithin": {"$geometry": {"type": "Polygon", "coordinates": [ring]}}}}
    with pytest.raises(MongoError, match="Loop is not closed"):
        compile_filter(query, CompileContext())
    stored = compile_filter(upgraded(query), CompileContext())
    assert [stored.matches({"g": [x, 5]}, {}) for x in (179, 160)] == [True, False]
    assert ring[-1] == [180, 0]


def test_the_best_of_many_matches_begin_the_whole_order(member_db: Db) -> None:
    db, admin = member_db, member_db.client.admin
    count = 24_000  # a sort with a limit first discards rows once it has 20,000
    texts = ["tide " * (1 + n % 7) + "pier " * (n // 5900) for n in range(count)]
    db.c.insert_many({"_id": n, "t": text} for n, text in enumerate(texts))
    db.c.create_index([("t", TEXT)])
    query, score = {"$text": {"$search": "tide pier"}}, {"s": {"$meta": "textScore"}}
    projection = {"_id": 1, **score}
    ranked = list(db.c.find(query, projection, sort=score))
    assert len(ranked) == count
    for disabled in (["scoreCutoff"], []):
        admin.command("setParameter", 1, disabledOptimizations=disabled)
        before = admin.command("serverStatus")["load"]["optimizations"]["scoreCutoff"]
        for skip, limit in [(0, 1), (5, 60), (0, 3000)]:
            found = list(db.c.find(query, projection, sort=score, skip=skip, limit=limit))
            assert found == ranked[skip : skip + limit]
        after = admin.command("serverStatus")["load"]["optimizations"]["scoreCutoff"]
        assert (after == before) == bool(disabled)
