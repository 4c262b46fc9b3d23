"""Answers that must not depend on the size of the input. The values are those of MongoDB 8.3."""

from __future__ import annotations

import datetime
import shutil

import pytest
from pymongo import MongoClient, UpdateOne
from pymongo.errors import OperationFailure

from psdb_world.real import RealDisk
from support.errors import code_of

DIVIDES = {"$expr": {"$gt": [{"$divide": ["$a", "$b"]}, 0]}}


def ids(cursor):
    return [doc["_id"] for doc in cursor]


@pytest.mark.long
def test_more_id_values_than_an_index_scan_has_ranges(db):
    db.c.insert_many({"_id": n} for n in range(1000))
    assert db.c.count_documents({"_id": {"$in": list(range(100_001))}}) == 1000
    assert db.c.count_documents({"_id": {"$nin": list(range(500, 100_501))}}) == 500


@pytest.mark.long
def test_a_large_search_index_definition_is_applied(member_db):
    def regex(j, k):
        pattern = "|".join(f"w{i}x{j}y{k}" for i in range(80))
        return {"type": "regex", "pattern": pattern, "replacement": "", "matches": "all"}

    stop_words = {"type": "stopword", "tokens": [f"stopword{i}" for i in range(60_000)]}
    filters = [[regex(j, k) for k in range(10)] for j in range(60)] + [[stop_words]]
    analyzers = [
        {"name": f"a{n}", "tokenizer": {"type": "standard"}, "tokenFilters": each}
        for n, each in enumerate(filters)
    ]
    member_db.c.insert_one({})
    member_db.c.create_search_index(
        {"definition": {"mappings": {"dynamic": True}, "analyzers": analyzers}}
    )
    assert member_db.other.insert_one({}).acknowledged


@pytest.mark.long
def test_a_long_window_expression_in_a_small_request(fresh_server):
    loop = {"$add": ["$$value", {"$size": {"$range": [0, "$n"]}}]}
    total = {"$sum": {"$reduce": {"input": {"$range": [0, 30]}, "initialValue": 0, "in": loop}}}
    with MongoClient(fresh_server.uri) as client:
        client.d.c.insert_one({"_id": 1, "n": 90_000})
        found = client.d.c.aggregate([{"$setWindowFields": {"output": {"s": total}}}])
        assert next(found)["s"] == 2_700_000


@pytest.mark.long
def test_joins_with_more_than_100_megabytes(db):
    db.f.insert_many({"k": n, "n": n + 1, "s": "x" * 100_000} for n in range(1200))
    db.c.insert_one({})
    graph = {"from": "f", "startWith": 0, "connectFromField": "n", "connectToField": "k"}
    size = {"$project": {"n": {"$size": "$j"}}}
    found = db.c.aggregate([{"$graphLookup": graph | {"maxDepth": 2, "as": "j"}}, size])
    assert next(found)["n"] == 3
    with pytest.raises(OperationFailure) as failure:
        db.c.aggregate([{"$lookup": {"from": "f", "pipeline": [], "as": "j"}}, size])
    assert failure.value.code == 4568


@pytest.mark.parametrize("padding", [0, 300_000])
def test_a_duplicate_key_is_reported_before_parallel_arrays(db, padding):
    db.c.create_index("u", unique=True)
    db.c.create_index([("i", 1), ("j", 1)])
    db.c.insert_many([{"_id": 0, "u": 0}, {"_id": 1, "u": 1}])
    arrays = {"i": [1], "j": [1], "s": "x" * padding}
    assert code_of(lambda: db.c.insert_one({"_id": 0, **arrays})) == 11000
    assert code_of(lambda: db.c.replace_one({"_id": 1}, {"u": 0, **arrays})) == 11000


@pytest.mark.long
def test_a_batch_counts_the_keys_of_each_statement(member_db):
    def scanned():
        return member_db.command("serverStatus")["metrics"]["queryExecutor"]["scanned"]

    member_db.c.insert_many({"_id": n} for n in range(40))
    before = scanned()
    member_db.c.bulk_write([UpdateOne({"_id": n}, {"$inc": {"v": 1}}) for n in range(40)])
    assert scanned() - before == 40


def test_a_validator_whose_expression_fails(db):
    invalid = {"a": 1, "b": 0}
    db.create_collection("c", validator=DIVIDES)
    assert code_of(lambda: db.c.insert_one({**invalid})) == 121
    for level, action in (("strict", "warn"), ("off", "error")):
        db.command("collMod", "c", validationLevel=level, validationAction=action)
        db.c.insert_one({**invalid})
    db.command("collMod", "c", validationLevel="moderate")
    assert db.c.update_many({}, {"$set": {"x": 1}}).modified_count == 2


def test_system_views(db):
    db.command("create", "v", viewOn="c", pipeline=[{"$match": {"a": 1}}])
    views = db["system.views"]
    definition = {"_id": f"{db.name}.v", "viewOn": "c", "pipeline": [{"$match": {"a": 1}}]}
    assert list(views.find()) == [definition]
    assert db.command("collStats", views.name)["count"] == views.estimated_document_count() == 1
    assert list(views.index_information()) == ["_id_"]
    assert code_of(lambda: views.delete_many({})) == 73
    views.drop()
    assert db.list_collection_names() == []


def test_text_search(db):
    assert code_of(lambda: db.c.find_one({"$text": {"$search": "a"}})) == 27
    db.c.insert_many([{"_id": 1, "s": "IŞIK"}, {"_id": 2, "s": "isik"}])
    db.c.create_index([("s", "text")], default_language="turkish")
    light = "IŞIK".replace("I", "\N{LATIN SMALL LETTER DOTLESS I}").lower()
    assert ids(db.c.find({"$text": {"$search": light, "$language": ""}})) == [1]


def test_time_series_indexes(db):
    db.create_collection("c", timeseries={"timeField": "t"})
    db.c.create_index("v")
    db.c.create_index("_id")
    assert sorted(db.c.index_information()) == ["_id_1", "v_1"]
    now = datetime.datetime.now(datetime.UTC)
    assert code_of(lambda: db.c.insert_one({"t": now, "v": [1, 2]})) == 5930501


def test_a_flat_polygon_is_stored(db):
    db.c.create_index([("g", "2dsphere")])
    db.c.insert_one({"g": {"type": "Polygon", "coordinates": [[[0, 0], [1, 0], [2, 0], [0, 0]]]}})
    point = {"$geometry": {"type": "Point", "coordinates": [1, 1]}}
    assert db.c.count_documents({"g": {"$geoIntersects": point}}) == 0


def test_an_empty_collation_means_the_default(db):
    db.create_collection("c", collation={"locale": "en", "strength": 2})
    db.c.insert_many([{"_id": 1, "s": "a"}, {"_id": 2, "s": "A"}])
    assert ids(db.c.aggregate([{"$match": {"s": "a"}}], collation={})) == [1, 2]
    assert ids(db.c.find({"s": "a"}, collation={})) == [1, 2]
    assert db.c.delete_many({"s": "a"}, collation={}).deleted_count == 2


def test_a_wildcard_index_knows_which_paths_have_arrays(db):
    db.c.insert_many([{"_id": 1, "a": 1}, {"_id": 2, "x": [{"p": 1}, {"p": 5}]}])
    db.c.create_index("$**", name="all")
    db.c.create_index("x.p.$**", name="below")
    assert ids(db.c.find({"a": {"$ne": None}}, hint="all")) == [1]
    assert ids(db.c.find({"x.p": {"$gt": 2, "$lt": 3}}, hint="below")) == [2]


def test_a_compound_wildcard_index_omits_documents_without_its_fields(db):
    db.c.insert_many([{"_id": 1, "a": 1}, {"_id": 2}])
    db.c.create_index([("a", 1), ("x.$**", 1)], name="w")
    assert ids(db.c.find({"$expr": {"$lte": ["$a", 5]}}, hint="w")) == [1]


def test_rename_sees_the_padding_of_the_same_update(db):
    db.c.insert_one({"a": [1]})
    assert code_of(lambda: db.c.update_one({}, {"$set": {"a.3": 1}, "$rename": {"a.2": "b"}})) == 2


def test_scripts_have_the_last_match_and_may_cut_a_character(db):
    db.c.insert_one({"_id": 1, "s": "a7\N{GRINNING FACE}"})
    assert ids(db.c.find({"$where": r'/(\d+)/.test(this.s) && RegExp.$1 == "7"'})) == [1]
    cut = {"body": "function(s) { return s.substring(0, 3) }", "args": ["$s"], "lang": "js"}
    assert next(db.c.aggregate([{"$project": {"s": {"$function": cut}}}]))["s"] == "a7\ufffd"


def test_reserved_blocks_count_as_used(monkeypatch):
    usage = shutil.disk_usage(".")._replace(total=100, used=10, free=30)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    assert RealDisk().space(".") == (70, 100)


@pytest.mark.parametrize(("language", "word"), [("fr", "devrions"), ("it", "giù"), ("ru", "ем")])
def test_rare_stop_words(db, language, word):
    db.c.create_index([("s", "text")], default_language=language)
    db.c.insert_one({"s": word})
    assert db.c.count_documents({"$text": {"$search": word}}) == 0


@pytest.mark.long
def test_the_switches_reach_the_shard_of_a_single_process_cluster(fresh_server):
    with MongoClient(fresh_server.uri) as client:

        def bulk_inserts():
            client.d.c.insert_many([{}, {}])
            status = client.admin.command("serverStatus")
            return status["load"]["optimizations"]["bulkInsert"]

        uses = bulk_inserts()
        assert uses > 0
        client.admin.command("setParameter", 1, disabledOptimizations=["bulkInsert"])
        assert bulk_inserts() == uses


@pytest.mark.parametrize("count", [3, 1500])
@pytest.mark.parametrize("is_one_stage", [True, False])
def test_the_earliest_failing_document_decides_the_error(db, count, is_one_stage):
    documents = [{"_id": n, "a": [], "i": 1} for n in range(count)]
    documents[1]["i"], documents[2]["a"] = [], "text"
    db.c.insert_many(documents)
    first, second = {"x": {"$anyElementTrue": ["$a"]}}, {"y": {"$mod": ["$i", 7]}}
    sets = [first | second] if is_one_stage else [first, second]
    assert code_of(db.c.aggregate, [{"$set": fields} for fields in sets]) == 16611
