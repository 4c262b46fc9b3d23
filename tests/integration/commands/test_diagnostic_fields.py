"""What the profiler, `currentOp`, `top`, `serverStatus`, the log and `explain` say about work."""

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from bson import MaxKey, MinKey, encode

from psdb_server.execution import explain_size
from support.errors import code_of
from support.waiting import wait_until


@pytest.fixture
def parts(member_db):
    member_db.parts.create_index([("bin", 1), ("size", -1)])
    member_db.command("createIndexes", "parts", indexes=[{"key": {"tags": 2.5}, "name": "tags"}])
    rows = [{"_id": n, "bin": n, "size": n, "tags": ["a", "b"]} for n in range(6)]
    member_db.parts.insert_many(rows)
    return member_db.parts


def profiled(db, command):
    db.command("profile", 2)
    db.command(command)
    db.command("profile", 0)
    return db.system.profile.find_one(sort=[("$natural", -1)])


def operations(client, **conditions):
    stages = [{"$currentOp": {"idleCursors": True}}, {"$match": conditions}]
    return list(client.admin.aggregate(stages))


def explained(db, command):
    return db.command("explain", command, verbosity="executionStats")


def test_the_profiler_counts_changed_keys(member_db, parts):
    retag = {"$set": {"tags": ["b", "c", "d"]}}
    for command, counts in [
        ({"insert": "parts", "documents": [{"tags": [1, 2, 3]}]}, (5, None)),
        (
            {"update": "parts", "updates": [{"q": {"bin": {"$lt": 2}}, "u": retag, "multi": True}]},
            (4, 2),
        ),
        ({"update": "parts", "updates": [{"q": {"_id": 0}, "u": retag}]}, (None, None)),
        ({"update": "parts", "updates": [{"q": {}, "u": {"$inc": {"sold": 1}}}]}, (0, 0)),
        (
            {"update": "parts", "updates": [{"q": {"_id": -1}, "u": retag, "upsert": True}]},
            (5, None),
        ),
        ({"delete": "parts", "deletes": [{"q": {"_id": 5}, "limit": 1}]}, (None, 4)),
        ({"findandmodify": "parts", "query": {"_id": 4}, "update": retag}, (2, 1)),
    ]:
        entry = profiled(member_db, command)
        assert (entry.get("keysInserted"), entry.get("keysDeleted")) == counts, command
    assert (next(iter(entry["command"])), entry["nModified"]) == ("findandmodify", 1)


def test_the_profiler_describes_plans(member_db, parts):
    entry = profiled(member_db, {"find": "parts", "filter": {"tags": "z", "bin": {"$gt": 0}}})
    assert (entry["planSummary"], entry["fromMultiPlanner"]) == ("IXSCAN { tags: 1 }", True)
    stages = [{"$unwind": "$tags"}, {"$sort": {"tags": 1}}]
    entry = profiled(member_db, {"aggregate": "parts", "pipeline": stages, "cursor": {}})
    assert (entry["hasSortStage"], "fromMultiPlanner" in entry) == (True, False)
    entry = profiled(member_db, {"aggregate": "missing", "pipeline": stages, "cursor": {}})
    assert "hasSortStage" not in entry


def test_the_profiler_abbreviates_a_large_command(member_db):
    entry = profiled(member_db, {"count": "c", "query": {"s": ["z" * 60_000]}, "comment": 7})
    start = f'{{ count: "c", query: {{ s: [ "{"z" * 150}..." ] }}, comment: 7'
    assert entry["command"]["$truncated"].startswith(start)
    assert entry["command"]["comment"] == 7


def test_level_2_profiles_everything_whatever_the_sample_rate(member_db, parts):
    member_db.command("profile", 0, sampleRate=0.0)
    try:
        assert profiled(member_db, {"count": "parts"})["command"]["count"] == "parts"
    finally:
        member_db.command("profile", 0, sampleRate=1.0)


def test_the_profiler_omits_later_batches_of_a_listing(member_db, parts):
    member_db.command("profile", 2)
    assert list(member_db.list_collections(cursor={"batchSize": 0}))
    member_db.command("profile", 0)
    names = [next(iter(entry["command"])) for entry in member_db.system.profile.find()]
    assert "listCollections" in names
    assert "getMore" not in names


def test_the_profiler_needs_a_capped_collection(member_db):
    member_db.create_collection("system.profile")
    assert code_of(member_db.command, "profile", 1) == 48


def test_the_log_records_profiler_settings_and_identifies_the_process(member_db, member_client):
    member_db.command("profile", 1)
    member_client.admin.command("logRotate")
    lines = map(json.loads, member_client.admin.command("getLog", "global")["log"])
    latest = {line["id"]: line.get("attr") for line in lines}
    assert (latest[48742]["from"]["level"], latest[48742]["to"]["level"]) == (0, 1)
    assert latest[20721]["port"] == member_client.address[1]


def test_current_op_describes_cursors(member_db, member_client):
    member_db.create_collection("c", capped=True, size=4096).insert_many([{} for _ in range(4)])
    with member_db.c.find(batch_size=1) as cursor:
        next(cursor), next(cursor)
        (row,) = operations(member_client, ns=member_db.c.full_name)
    assert (row["planSummary"], row["cursor"]["nBatchesReturned"]) == ("COLLSCAN", 2)
    with member_client.start_session() as session, ThreadPoolExecutor() as pool:
        tail = member_db.command("find", "c", tailable=True, awaitData=True, session=session)
        more = {"getMore": tail["cursor"]["id"], "collection": "c", "maxTimeMS": 60_000}
        pool.submit(member_db.command, more, session=session)
        (row,) = wait_until(lambda: operations(member_client, ns=row["ns"], op="getmore"))
        member_db.c.insert_one({})
    assert row["cursor"]["originatingCommand"]["find"] == "c"


@pytest.mark.parametrize(
    ("command", "sign"),
    [
        ({"drop": "c"}, {"waitingForLock": True}),
        ({"findAndModify": "c", "remove": True}, {"writeConflicts": {"$gte": 1}}),
    ],
)
def test_current_op_shows_a_wait_for_a_transaction(db, client, command, sign):
    db.c.insert_one({})
    with ThreadPoolExecutor() as pool, client.start_session() as session:
        with session.start_transaction():
            db.c.update_one({}, {"$set": {"held": True}}, session=session)
            reply = pool.submit(db.command, command)
            wait_until(lambda: operations(client, **sign), seconds=20)
        assert reply.result()["ok"]


@pytest.mark.parametrize("name", ["renameCollection", "convertToCapped"])
def test_current_op_shows_that_a_copy_waits_for_a_transaction(db, client, name):
    collection, other = db.c, f"{db.name}_other"
    target, command = {
        "renameCollection": (client.admin, {name: collection.full_name, "to": f"{other}.c"}),
        "convertToCapped": (db, {name: "c", "size": 4096}),
    }[name]
    collection.insert_one({})
    with ThreadPoolExecutor() as pool, client.start_session() as session:
        with session.start_transaction():
            collection.insert_one({}, session=session)
            reply = pool.submit(target.command, command)
            (row,) = wait_until(lambda: operations(client, waitingForLock=True), seconds=20)
        assert name in row["command"]
        assert reply.result()["ok"]
    client.drop_database(other)


def test_top_includes_queries_before_a_collection_exists(member_db, member_client):
    member_db.c.find_one()
    member_db.c.create_index("n")
    member_db.command("ping", "c")
    row = member_client.admin.command("top")["totals"][member_db.c.full_name]
    assert [row[name]["count"] for name in ("queries", "writeLock", "total")] == [1, 1, 2]


def test_server_status_counts_kinds_of_commands(member_db, parts):
    def counts():
        rows = member_db.command("serverStatus")["metrics"]["commands"]
        return rows["update"]["pipeline"], rows["findAndModify"]["arrayFilters"], rows["<UNKNOWN>"]

    seen = []
    for _ in range(5):  # the fast path takes over
        parts.update_one({"_id": 1}, [{"$set": {"n": 1}}])
        parts.update_one({"_id": 1}, {"$inc": {"n": 1}})
        parts.find_one_and_update({"_id": 1}, {"$set": {"tags.$[t]": 0}}, array_filters=[{"t": 1}])
        member_db.command("noSuchThing", check=False)
        seen.append(counts())
    assert seen[-1] == tuple(count + 4 for count in seen[0])


def test_explain_of_counts(member_db, parts):
    def root(**command):
        return explained(member_db, command)["executionStats"]["executionStages"]

    assert root(count="absent")["nCounted"] == 0
    assert root(count="parts", query={"$comment": "all"})["stage"] == "RECORD_STORE_FAST_COUNT"
    assert root(count="parts", query={"bin": {"$gt": 1, "$lt": 4}})["inputStage"][
        "indexBounds"
    ] == {
        "startKey": {"bin": 1, "size": MinKey()},
        "startKeyInclusive": False,
        "endKey": {"bin": 4, "size": MaxKey()},
        "endKeyInclusive": False,
    }


def test_explain_of_writes(member_db, parts):
    removal = explained(member_db, {"findAndModify": "parts", "remove": True})["executionStats"]
    assert removal["nReturned"] == 1
    command = {"findAndModify": "parts", "update": {"$inc": {"tags": 1}}}
    failure = explained(member_db, command)["executionStats"]
    assert (failure["executionSuccess"], failure["errorCode"]) == (False, 14)


def test_explain_of_pipelines(member_db, parts):
    command = {"aggregate": "parts", "pipeline": [], "cursor": {}, "collation": {"locale": "sv"}}
    planner = explained(member_db, command)["queryPlanner"]
    assert (planner["optimizedPipeline"], planner["collation"]["locale"]) == (True, "sv")
    command["pipeline"] = [{"$unwind": "$tags"}, {"$match": {"tags": "a"}}]
    first, _, last = explained(member_db, command)["stages"]
    assert first["executionTimeMillisEstimate"] <= last["executionTimeMillisEstimate"]
    assert last["$match"] == {"tags": {"$eq": "a"}}


def test_explain_shows_a_sort_by_score_in_the_query_plan(member_db, parts):
    parts.create_index([("tags", "text")])
    stages = [{"$match": {"$text": {"$search": "b"}}}, {"$sort": {"s": {"$meta": "textScore"}}}]
    reply = explained(member_db, {"aggregate": "parts", "pipeline": stages, "cursor": {}})
    assert reply["queryPlanner"]["winningPlan"]["stage"] == "SORT"


def test_explain_of_map_reduce_writes_nothing(member_db, parts):
    functions = {"map": "function() { emit(0, 0); }", "reduce": "function() { return 0; }"}
    reply = explained(
        member_db, {"mapReduce": "parts", **functions, "query": {"bin": 2}, "out": "o"}
    )
    assert reply["stages"][0]["$cursor"]["executionStats"]["totalDocsExamined"] == 1
    assert "o" not in member_db.list_collection_names()


def test_a_trial_reads_nothing_beyond_the_limit(member_db, parts):
    parts.insert_many([{"bin": 9, "tags": 9} for _ in range(40)])
    reply = explained(member_db, {"find": "parts", "filter": {"bin": 9, "tags": 9}, "limit": 11})
    assert reply["executionStats"]["totalDocsExamined"] == 11


def test_data_size_stops_within_a_range(member_db, parts):
    bounds = {"keyPattern": {"_id": 1}, "min": {"_id": 1}, "max": {"_id": 6}}
    reply = member_db.command("dataSize", parts.full_name, **bounds, maxObjects=2)
    assert (reply["numObjects"], reply["maxReached"]) == (3, True)


def test_explain_omits_parts_until_its_reply_fits():
    long = "x" * 6_000_000
    scan = {"stage": "IXSCAN", "keyPattern": {"command": 1}, "indexBounds": {"command": [long]}}
    shard = {"parsedQuery": {"command": {"$eq": long}}, "winningPlan": scan}
    reply = explain_size.within_size_limit({"shards": [shard, shard], "command": {"q": long}})
    assert reply["warning"] == "'command' has been omitted due to BSON size limit"
    assert reply["shards"][1]["parsedQuery"] is shard["parsedQuery"]
    assert reply["shards"][1]["winningPlan"] == {
        "stage": "IXSCAN",
        "keyPattern": {"command": 1},
        "warning": "index bounds omitted due to BSON size limit for explain",
    }


@pytest.mark.long
def test_explain_of_a_large_filter_fits_in_a_document(member_db, parts):
    reply = explained(member_db, {"find": "parts", "filter": {"note": "x" * 9_000_000}})
    assert reply["executionStats"]["totalDocsExamined"] == 6
    assert len(encode(reply)) < 2**24


@pytest.mark.parametrize(("may_spill", "code"), [(True, None), (False, 292)])
def test_explain_reports_a_sort_beyond_its_memory(member_db, parts, may_spill, code):
    admin, name = member_db.client.admin, "internalQueryMaxBlockingSortMemoryUsageBytes"
    before = admin.command({"setParameter": 1, name: 100})["was"]
    try:
        reply = explained(member_db, {"find": "parts", "sort": {"z": 1}, "allowDiskUse": may_spill})
    finally:
        admin.command({"setParameter": 1, name: before})
    assert reply["executionStats"].get("errorCode") == code


def test_tailable_scans_count_only_in_the_total(member_db):
    events = member_db.create_collection("events", capped=True, size=4096)
    events.insert_one({})
    member_db.command("find", "events", tailable=True)
    (row,) = events.aggregate([{"$collStats": {"queryExecStats": {}}}])
    assert row["queryExecStats"]["collectionScans"] == {"total": 1, "nonTailable": 0}


def test_the_plan_cache_shows_the_collation(parts):
    list(parts.find({"tags": 3, "bin": {"$gt": 0}}, collation={"locale": "sv"}))
    (entry,) = parts.aggregate([{"$planCacheStats": {}}])
    assert entry["createdFromQuery"]["collation"]["locale"] == "sv"


def test_the_startup_log_describes_the_process(member_client):
    admin, (entry,) = member_client.admin, member_client.local.startup_log.find()
    status = admin.command("serverStatus")
    assert (entry["pid"], entry["buildinfo"]["version"]) == (status["pid"], status["version"])
    assert entry["cmdLine"] == admin.command("getCmdLineOpts")["parsed"]
    assert entry["buildinfo"]["storageEngines"] == [status["storageEngine"]["name"]] == ["psdb"]


def test_oid_reset_changes_new_object_ids(member_db):
    def machine_id():
        made = member_db.c.update_one({"k": 1}, {"$inc": {"k": 1}}, upsert=True).upserted_id
        return int.from_bytes(made.binary[4:8], "little")

    before, reply = machine_id(), member_db.command("features", oidReset=True)
    assert before == reply["oidMachineOld"] != reply["oidMachine"] == machine_id()


def test_a_conversion_names_a_missing_database(member_client):
    reply = member_client.absent.command("convertToCapped", "c", size=4096, check=False)
    assert (reply["code"], reply["errmsg"]) == (26, "database absent not found")
