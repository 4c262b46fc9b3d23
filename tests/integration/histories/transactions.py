"""Histories of transactions, snapshot reads and retryable writes."""

from __future__ import annotations

from datetime import datetime

from bson.int64 import Int64

from integration.histories.harness import CLUSTER, MEMBER, Run, history

INC = {"$inc": {"v": 1}}
DAY = datetime(2024, 1, 1)


# -- what a transaction may do -------------------------------------------------------------------


@history()
def forbidden_stages(run: Run) -> None:
    run.fill("a", {"_id": 1})
    run.do({"create": "v", "viewOn": "a", "pipeline": [{"$unionWith": "a"}]})
    t = run.session()
    t.begin().aggregate("a", {"$unionWith": "a"})
    t.begin().aggregate(
        "a", {"$lookup": {"from": "a", "pipeline": [{"$unionWith": "a"}], "as": "x"}}
    )
    t.begin().aggregate("a", {"$changeStream": {}})
    t.begin().aggregate(1, {"$currentOp": {}}, {"$match": {"none": 1}}, db="admin")
    t.begin().aggregate(1, {"$currentOp": {"localOps": True}}, {"$match": {"none": 1}}, db="admin")
    t.begin().aggregate("a", {"$collStats": {}})
    t.begin().aggregate("a", {"$indexStats": {}})
    t.begin().find("system.views")
    t.begin().find("v")
    t.begin()({"distinct": "v", "key": "_id"})
    t.begin().aggregate("a", {"$lookup": {"from": "v", "pipeline": [], "as": "x"}})
    t.begin().find("c", db="local")
    t.begin().find("c", db="config")


@history()
def special_collections(run: Run) -> None:
    run.fill("a", {"_id": 1})
    run.do({"create": "capped", "capped": True, "size": 4096})
    run.do({"create": "series", "timeseries": {"timeField": "t", "metaField": "m"}})
    run.fill("capped", {"_id": 1})
    run.fill("series", {"_id": 1, "t": DAY, "m": 1})
    t = run.session()
    t.begin().insert("capped", {"_id": 2})
    t.begin().update("capped", {"_id": 1}, {"$set": {"_id": 1}})
    t.begin().update("capped", {"_id": 7}, INC)
    t.begin().delete("capped", {"_id": 1})
    t.begin().delete("capped", {"_id": 7})
    t.begin()({"findAndModify": "capped", "remove": True})
    t.begin().find("capped")
    t.begin("snapshot").find("capped")
    t.begin().insert("series", {"t": DAY})
    t.commit()
    t.begin().update("series", {"m": 1}, {"$set": {"m": 2}}, multi=True)
    t.begin().delete("series", {"m": 1}, 0)
    t.begin().find("series", projection={"_id": 1})


@history()
def a_rejected_system_write_aborts(run: Run) -> None:
    run.fill("a", {"_id": 1})
    t = run.session()
    for name, db in (("system.js", None), ("system.version", "admin"), ("system.profile", None)):
        t.begin().find("a")
        t.insert(name, {"_id": "f"}, db=db)
        t.commit()
    t.begin().find("a")
    t.update("system.js", {"_id": "f"}, INC)
    t.commit()
    t.begin().find("a")
    t({"findAndModify": "system.js", "remove": True})
    t.commit()


@history()
def creation_and_read_concern(run: Run) -> None:
    run.fill("a", {"_id": 1})
    t = run.session()
    for level in ("majority", "snapshot"):
        t.begin(level)({"create": "n"})
        t.begin(level).find("a")
        t({"createIndexes": "n", "indexes": [{"key": {"v": 1}, "name": "v"}]})
        t.commit()
        t.begin(level).insert(level, {"_id": 1})
        t.commit()


@history(CLUSTER)
def creation_with_several_shards(run: Run) -> None:
    run.shard("s")
    t = run.session()
    t.begin().update("s", {"_id": -1}, INC)
    t.insert("n", {"_id": 1})
    t.commit()
    run.other.find("n")
    run.other.find("s")
    t.begin()({"distinct": "s", "key": "_id"})
    run.other.find("m")
    t.begin().update("s", {"_id": -7}, INC)  # changes nothing, so only one shard has written
    t.insert("m", {"_id": 1})
    t.commit()


@history(CLUSTER)
def admin_and_a_shard(run: Run) -> None:
    run.shard("s")
    run.do({"create": run.db}, "admin")
    t = run.transaction()
    t.insert("s", {"_id": 2})
    t.insert(run.db, {"_id": 1}, db="admin")
    t.commit()
    t.begin().insert(run.db, {"_id": 2}, db="admin")
    t.insert("s", {"_id": -2})
    t.commit()
    run.other.find("s")
    run.other.find(run.db, db="admin")
    run.other.send({"drop": run.db}, "admin")


# -- conflicts -----------------------------------------------------------------------------------


@history()
def an_upsert_loses_a_race(run: Run) -> None:
    run.fill("a", {"_id": 0})
    t = run.session()
    for query in ({"_id": 1, "k": 1}, {"_id": 2}):
        t.begin().insert("a", {"k": 1, **query})
        with run.blocked({"update": "a", "updates": [{"q": query, "u": INC, "upsert": True}]}):
            t.commit()
    t.begin().insert("a", {"_id": 3, "k": 1})
    upsert = {"query": {"_id": 3, "k": 1}, "update": INC, "upsert": True}
    with run.blocked({"findAndModify": "a", **upsert}):
        t.commit()
    run.other.find("a")


@history()
def a_collection_is_created_after_the_snapshot(run: Run) -> None:
    run.fill("a", {"_id": 1})
    t = run.session()
    for level in ("local", "snapshot"):
        t.begin(level).find("a")
        run.fill(level, {"_id": 1})
        t.find(level)
        t.insert(level, {"_id": 2})
        t.find(level)
        t.commit()
    t.begin().find("a")
    run.do({"create": "late"})
    t.insert("late", {"_id": 1})
    t.commit()
    t.begin().find("a")
    run.fill("later", {"_id": 1})
    t.update("later", {"_id": 1}, INC)
    t.delete("later", {"_id": 1})
    t.commit()


@history()
def a_key_is_inserted_and_deleted_after_the_snapshot(run: Run) -> None:
    run.fill("a", {"_id": 0, "u": 0})
    run.index("a", "u", unique=True)
    t = run.session()
    for document in ({"_id": 1, "u": 9}, {"_id": 9, "u": 1}, {"_id": 8, "u": 8}):
        t.begin().find("a")
        run.fill("a", {"_id": 1, "u": 1})
        run.other.delete("a", {"_id": 1})
        t.insert("a", document)
    t.begin().find("a")
    run.other.update("a", {"_id": 0}, {"$set": {"u": 5}})
    run.other.update("a", {"_id": 0}, {"$set": {"u": 6}})
    t.insert("a", {"_id": 5, "u": 5})


@history()
def options_change_after_the_snapshot(run: Run) -> None:
    run.fill("a", {"_id": 1})
    run.fill("b", {"_id": 1})
    t = run.transaction()
    t.find("a")
    run.do({"collMod": "b", "validator": {"v": 1}})
    t.insert("b", {"_id": 2})
    t.begin().find("a")
    run.do({"collMod": "b", "validator": {"v": 2}})
    t.update("b", {"_id": 7}, INC)
    t.begin().find("a")
    run.do({"collMod": "b", "validator": {}})
    t.find("b")
    t.delete("b", {"_id": 7})


@history()
def an_index_is_built_after_the_snapshot(run: Run) -> None:
    run.fill("a", {"_id": 1})
    run.fill("b", {"_id": 1, "v": 1})
    t, s = run.transaction(), run.session().snapshot("a")
    t.find("a")
    run.index("b", "v")
    for reader in (s, t):
        reader.find("b", filter={"v": 1})
        reader.find("b", hint="v")
    t.begin().find("a")
    run.do({"dropIndexes": "b", "index": "v"})
    t.find("b", filter={"v": 1})


@history()
def a_collection_is_removed_after_the_snapshot(run: Run) -> None:
    run.fill("a", {"_id": 1})
    for name in ("dropped", "renamed", "replaced", "recreated"):
        run.fill(name, {"_id": name, "v": 1})
    run.index("dropped", "v")
    s, t, writers = (
        run.session().snapshot("a"),
        run.transaction(),
        [run.transaction() for _ in "1234"],
    )
    for one in (t, *writers):
        one.find("a")
    run.other.update("dropped", {}, INC)
    run.do({"drop": "dropped"})
    run.rename("renamed", "target")
    run.do({"aggregate": "a", "pipeline": [{"$out": "replaced"}], "cursor": {}})
    run.do({"drop": "recreated"})
    run.fill("recreated", {"_id": 2})
    names = ("dropped", "renamed", "replaced", "recreated")
    for reader in (s, t):
        for name in (*names, "target"):
            reader.find(name)
        reader.find("dropped", filter={"v": 1}, hint="v")
        reader.aggregate("a", {"$lookup": {"from": "renamed", "pipeline": [], "as": "x"}})
    t.commit()
    for writer, name in zip(writers, names, strict=True):
        writer.insert(name, {"_id": 3})


# -- errors and repeated commands ----------------------------------------------------------------


@history(CLUSTER)
def an_error_on_one_shard_aborts_all(run: Run) -> None:
    run.shard("s")
    t = run.transaction()
    t.update("s", {"_id": 1}, INC)
    t.insert("s", {"_id": -1})
    t.update("s", {"_id": 1}, INC)
    t.commit()
    t.begin().find("s")
    run.other.update("s", {"_id": -1}, INC)
    t.update("s", {"_id": -1}, INC)
    t.update("s", {"_id": 1}, INC)
    t.abort()
    t.begin().insert("s", {"_id": -1})
    t.update("s", {"_id": 1}, INC)
    t.abort()


@history(CLUSTER)
def commands_after_a_commit_on_two_shards(run: Run) -> None:
    run.shard("s")
    t = run.transaction()
    t.update("s", {}, INC, multi=True)
    t.commit()
    t.find("s")
    t.commit()
    t.abort()
    run.other.find("s")


@history()
def cursors_of_transactions(run: Run) -> None:
    run.fill("a", {"_id": 1}, {"_id": 2}, {"_id": 3})
    t, u = run.session(), run.session()
    cursor = t.begin().find("a", batchSize=1)
    u.get_more(cursor, "a")
    run.other.get_more(cursor, "a")
    t.commit()
    t.get_more(cursor, "a")
    t.plain().get_more(cursor, "a")
    t.begin().find("a", limit=1)
    t.get_more(cursor, "a")
    t.get_more({"cursor": {"id": 7}}, "a")
    cursor = t.begin().find("a", batchSize=1)
    t.abort()
    t.get_more(cursor, "a")
    t.plain().get_more(cursor, "a")
    cursor = t.find("a", batchSize=1)
    t.begin().find("a", limit=1)
    t.get_more(cursor, "a")
    cursor = run.other.find("a", batchSize=1)
    u.get_more(cursor, "a")


@history()
def commit_arguments(run: Run) -> None:
    run.fill("a", {"_id": 1})
    t = run.session()
    t.begin().fields()
    t.commit()
    t.commit(recoveryToken={})
    t.begin().insert("a", {"_id": 2})
    t.commit(readConcern={"level": "local"})
    t.commit()
    t.retryable().insert("a", {"_id": 3})
    t.begin(step=0).find("a")
    t.begin().find("a")
    t.begin(step=0).find("a")


@history()
def retryable_writes(run: Run) -> None:
    run.fill("a", {"_id": 1}, {"_id": 2})
    s = run.session()
    one, many = {"q": {"_id": 1}, "u": INC}, {"q": {}, "u": INC, "multi": True}
    s.retryable()({"update": "a", "updates": [one, many, one]})
    s.retryable()({"update": "a", "updates": [many, one], "ordered": False})
    s.retryable()(
        {"delete": "a", "deletes": [{"q": {"_id": 2}, "limit": 1}, {"q": {}, "limit": 0}]}
    )
    bulk = [{"insert": 0, "document": {"_id": 4}}, {"delete": 0, "filter": {}, "multi": True}]
    s.retryable()({"bulkWrite": 1, "ops": bulk, "nsInfo": [{"ns": f"{run.db}.a"}]}, "admin")
    run.other.find("a")


@history(MEMBER)
def a_retry_of_another_command(run: Run) -> None:
    run.fill("a", {"_id": 1}, {"_id": 2}, {"_id": 3})
    s = run.session()
    modify = {"findAndModify": "a", "query": {"_id": 1}, "update": INC}
    remove = {"findAndModify": "a", "query": {"_id": 2}, "remove": True}
    s.retryable().update("a", {"_id": 1}, INC)
    s(modify)
    s(remove)
    s.retryable().delete("a", {"_id": 3})
    s(remove)
    s(modify)
    s.retryable()(modify)
    s(remove)
    s(modify)
    s({**modify, "txnNumber": Int64(1)})


@history()
def retries_name_their_statements(run: Run) -> None:
    if run.shards:
        run.shard("s")
    s = run.session()
    for command in (
        {"insert": "s", "documents": [{"_id": 5}, {"_id": -5}]},
        {"update": "s", "updates": [{"q": {"_id": n}, "u": INC} for n in (5, 7, -5)]},
        {"update": "s", "updates": [{"q": {"_id": 5}, "u": {"$set": {"v": 1}}}]},
        {"findAndModify": "s", "query": {"_id": 5}, "update": INC},
        {"findAndModify": "s", "query": {"_id": 5}, "remove": True},
        {"delete": "s", "deletes": [{"q": {"_id": -5}, "limit": 1}]},
    ):
        s.retryable()(command)
        s(command)


@history(MEMBER)
def an_index_creates_no_system_collection(run: Run) -> None:
    index = {"key": {"value": 1}, "name": "v"}
    run.session().begin()({"createIndexes": "system.js", "indexes": [index]})
