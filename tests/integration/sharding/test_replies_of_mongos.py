"""Replies about a sharded collection. The values are those of mongos 8.3."""

import socket

import bson
import pymongo
import pytest
from bson.binary import Binary
from bson.decimal128 import Decimal128
from bson.raw_bson import RawBSONDocument

from support.errors import code_of
from support.wire_kit import build_op_query


@pytest.fixture
def hashed(db):
    db.client.admin.command("shardCollection", db.c.full_name, key={"k": "hashed"})
    db.c.insert_many({"k": n, "g": n % 2} for n in range(6))
    return db.c


@pytest.mark.parametrize("is_hidden", [False, True])
def test_the_index_of_a_hashed_shard_key_can_be_hidden_and_dropped(db, hashed, is_hidden):
    if is_hidden:
        db.command("collMod", "c", index={"name": "k_hashed", "hidden": True})
    hashed.drop_index("k_hashed")
    assert list(hashed.index_information()) == ["_id_"]
    assert hashed.count_documents({"k": 3}) == 1


def test_explain_shows_only_the_filter_of_the_query(hashed):
    for shard in hashed.find({"g": 1}).explain()["queryPlanner"]["winningPlan"]["shards"]:
        stage = shard["winningPlan"]
        while "inputStage" in stage:
            stage = stage["inputStage"]
        assert (stage["stage"], stage["filter"]) == ("COLLSCAN", {"g": {"$eq": 1}})


def test_explain_has_the_server_parameters(hashed):
    parameters = hashed.find({"g": 1}).explain()["serverParameters"]
    assert parameters["internalQueryMaxBlockingSortMemoryUsageBytes"] == 104_857_600


def test_count_reports_each_shard(db, hashed):
    reply = db.command("count", "c")
    assert sum(reply["shards"].values()) == reply["n"] == 6


def test_filemd5_needs_a_shard_key_that_keeps_a_file_in_order(db):
    db.client.admin.command("shardCollection", db.fs.chunks.full_name, key={"n": 1})
    assert code_of(db.command, "filemd5", 1, root="fs") == 20


def test_sizes_before_the_first_checkpoint(db, parts):
    stats = db.command("collStats", parts.name)
    assert db.command("collStats", parts.name, scale=1024)["avgObjSize"] == stats["size"] / 2
    assert all(shard["storageSize"] > 0 for shard in stats["shards"].values())
    (row,) = db.client.list_databases(filter={"name": db.name})
    assert len([size for size in row["shards"].values() if size > 0]) >= 2


def test_different_errors_of_two_shards_are_both_reported(db, parts):
    def increment(field):
        statement = {"q": {}, "u": {"$inc": {field: 1}}, "multi": True}
        return db.command("update", parts.name, updates=[statement])

    (error,) = increment("v")["writeErrors"]
    assert error["code"] == 65
    assert sorted(cause["code"] for cause in error["errInfo"]["causedBy"]) == [2, 14]
    reply = increment("kg")
    assert (reply["nModified"], reply["writeErrors"][0]["code"]) == (1, 14)


def test_a_resumed_change_stream_begins_with_an_empty_batch(db, server):
    with pymongo.MongoClient(server.uri) as one_shard:
        for each in (db, one_shard[db.name]):
            with each.c.watch() as stream:
                each.c.insert_many([{"_id": 1}, {"_id": 2}])
                token = next(stream)["_id"]
            pipeline = [{"$changeStream": {"resumeAfter": token}}]
            reply = each.command("aggregate", "c", pipeline=pipeline, cursor={})
            assert reply["cursor"]["firstBatch"] == []
            with each.c.watch(resume_after=token) as stream:
                assert next(stream)["documentKey"] == {"_id": 2}
        one_shard.drop_database(db.name)


@pytest.mark.parametrize("size", [3.0, 3.5, Decimal128("3")], ids=str)
def test_a_merged_cursor_accepts_any_number_as_batch_size(db, spread, size):
    with db.client.start_session() as session:
        cursor = db.command("find", spread.name, sort={"_id": 1}, batchSize=1, session=session)[
            "cursor"
        ]
        reply = db.command(
            "getMore", cursor["id"], collection=spread.name, batchSize=size, session=session
        )
    assert [row["_id"] for row in reply["cursor"]["nextBatch"]] == [1, 2, 3]


def test_the_routers_stages_need_the_metadata_that_they_read(spread):
    for kind in ("geoNearDistance", "searchScore", "textScore"):
        assert code_of(spread.aggregate, [{"$limit": 4}, {"$set": {"m": {"$meta": kind}}}]) == 40218


def test_move_chunk_names_what_selects_no_chunk(db, parts):
    for selector, code in [
        ({"find": {"kg": 1}}, 656450),
        ({"bounds": [{"kg": 1}, {"kg": 2}]}, 656451),
        ({"bounds": [{"z": 1}, {"z": 2}]}, 656452),
    ]:
        command = {"moveChunk": parts.full_name, "to": "shard0", **selector}
        assert code_of(db.client.admin.command, command) == code


def test_the_version_of_a_database(client, db):
    assert code_of(client.admin.command, "getShardVersion", db.name) == 26
    db.plain.insert_one({})
    row, reply = (
        client.config.databases.find_one(db.name),
        client.admin.command("getShardVersion", db.name),
    )
    assert (reply["primaryShard"], reply["version"]) == (row["primary"], row["version"])
    assert code_of(client.admin.command, "getShardVersion", db.plain.full_name) == 26


def test_the_config_database_includes_the_shards(client, hashed):
    (row,) = client.list_databases(filter={"name": "config"})
    assert row["shards"].keys() >= {"config", *hashed.database.command("count", "c")["shards"]}


def test_explain_of_a_pipeline_on_the_router(client):
    source = {"$currentOp": {"localOps": True}}
    command = {"aggregate": 1, "pipeline": [source, {"$skip": 2}], "cursor": {}}
    for spelling in (command | {"explain": True}, {"explain": command}):
        reply = client.admin.command(spelling)
        assert reply["mongos"]["stages"] == [source, {"$skip": 2}]
        assert reply["splitPipeline"] is None


def test_current_op_lists_the_shards_first(client):
    rows = client.admin.aggregate([{"$currentOp": {}}]).to_list()
    assert ("shard" in rows[0], "shard" in rows[-1]) == (True, False)


def test_the_changelog_has_refinements_and_renames(client, parts):
    parts.create_index(["z", "v"])
    client.admin.command("refineCollectionShardKey", parts.full_name, key={"z": 1, "v": 1})
    parts.rename("pieces")
    rows = client.config.changelog.find({"ns": parts.full_name}).to_list()[-4:]
    assert [row["what"] for row in rows] == [
        f"{name}.{event}"
        for name in ("refineCollectionShardKey", "renameCollection")
        for event in ("start", "end")
    ]
    assert rows[0]["details"] == {"oldKey": {"z": 1}, "newKey": {"z": 1, "v": 1}}


def test_locations_of_geo_near_keep_their_order_and_metadata(spread):
    spread.update_many({}, [{"$set": {"at": ["$_id", 0]}}])
    spread.create_index({"at": "2d"})
    near = {"near": [30, 0], "distanceField": "d"}
    for stages in (
        [{"$geoNear": near | {"includeLocs": "d"}}],
        [{"$geoNear": near}, {"$set": {"d": {"$meta": "geoNearPoint"}}}],
    ):
        assert spread.aggregate(stages).to_list() == [
            {"_id": n, "a": -n, "at": [n, 0], "d": [n, 0]} for n in range(19, -1, -1)
        ]


def test_an_update_lookup_ignores_the_collation_of_its_stream(db):
    db.c.insert_many([{"_id": "ash"}, {"_id": "ASH"}])
    with db.c.watch(
        full_document="updateLookup", collation={"locale": "en", "strength": 1}
    ) as stream:
        db.c.update_one({"_id": "ASH"}, {"$set": {"n": 1}})
        assert next(stream)["fullDocument"] == {"_id": "ASH", "n": 1}


def test_an_update_lookup_fails_if_two_shards_have_the_id(db, request):
    db.parts.create_index("z")
    db.parts.insert_one({"_id": 7, "z": 0})
    updates = [{"q": {"_id": 7}, "u": {"$set": {"n": 1}}}]
    time = db.command("update", "parts", updates=updates)["operationTime"]
    request.getfixturevalue("parts").insert_one({"_id": 7, "z": 8})
    options = {"full_document": "updateLookup", "start_at_operation_time": time}
    assert code_of(lambda: next(db.parts.watch(**options))) == 280


def test_opcounters_omit_the_statements_after_an_ordered_error(db, spread):
    for name, ordered, attempted in [
        ("plain", True, 3),
        (spread.name, True, 3),
        ("plain", False, 5),
    ]:
        before = db.command("serverStatus")["opcounters"]["insert"]
        db.command("insert", name, documents=[{"_id": key} for key in "abacd"], ordered=ordered)
        assert db.command("serverStatus")["opcounters"]["insert"] - before == attempted


def test_a_split_pipeline_has_no_unknown_options(db, spread):
    assert code_of(spread.aggregate, [{"$count": "n"}], colation={"locale": "fr"}) == 40415
    assert code_of(db.client.admin.aggregate, [{"$currentOp": {}}], allUsers=True) == 40415


def test_output_is_not_refused_for_a_former_shard_key(sharded, db, spread, hashed):
    stale = sharded.clients[1][db.name]
    assert stale.c.count_documents({}) == 6
    hashed.drop()
    stale[spread.name].aggregate([{"$out": "c"}])
    assert db.c.count_documents({}) == 20


def test_a_split_pipeline_checks_the_collections_uuid(client, spread):
    stages, uuid = [{"$count": "n"}], client.config.collections.find_one(spread.full_name)["uuid"]
    assert spread.aggregate(stages, collectionUUID=uuid).to_list() == [{"n": 20}]
    assert code_of(spread.aggregate, stages, collectionUUID=Binary(b"u" * 16, 4)) == 361


def test_explain_of_a_change_stream(db, spread):
    command = {"aggregate": spread.name, "pipeline": [{"$changeStream": {}}], "cursor": {}}
    shards = db.command("explain", command, verbosity="executionStats")["shards"]
    assert ["stages" in part for part in shards.values()] == [True] * 3


def test_a_legacy_query_is_flagged_as_a_failure(sharded):
    with socket.create_connection(("127.0.0.1", sharded.ports[0])) as connection:
        connection.sendall(build_op_query(1, "shop.orders", bson.encode({"hello": 1})))
        reply = connection.recv(4096)
    assert (reply[16], bson.decode(reply[36:])["code"]) == (2, 5739101)


def test_a_router_counts_the_commands_that_fail_on_a_shard(db, spread):
    counts = []
    for name in ("plain", spread.name, "plain"):
        assert code_of(db.command, "distinct", name, key="a", query={"$typo": 1}) == 2
        counts.append(db.command("serverStatus")["metrics"]["commands"]["distinct"]["failed"])
    assert [count - counts[0] for count in counts] == [0, 1, 2]


@pytest.mark.parametrize("query", [{"g": 1}, {"g": 1, "h": None}])
def test_an_index_filter_applies_on_every_shard(db, hashed, query):
    for name in (hashed.create_index("g"), hashed.create_index(["g", "h"])):
        db.command("planCacheSetFilter", "c", query=query, indexes=[name])
        for shard in hashed.find(query).explain()["queryPlanner"]["winningPlan"]["shards"]:
            stage = shard["winningPlan"]
            while "inputStage" in stage:
                stage = stage["inputStage"]
            assert (shard["indexFilterSet"], stage["indexName"]) == (True, name)


def test_a_batch_that_the_router_cannot_decode_inserts_nothing(parts):
    """MongoDB stores binary subtype 2 without its inner length, and PSDB rejects it."""
    raw = bson.encode({"_id": 5, "z": 9, "b": Binary(b"xy", 128)}).replace(b"\x80xy", b"\x02xy")
    assert code_of(parts.insert_many, [{"z": 2}, {"z": 8}, RawBSONDocument(raw)]) == 22
    assert parts.count_documents({}) == 2
