"""Server-side JavaScript: the commands that run it, its limits, and `--noscripting`."""

from __future__ import annotations

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from bson.code import Code
from bson.son import SON
from pymongo import MongoClient
from pymongo.database import Database
from pymongo.errors import ExecutionTimeout, OperationFailure

from support.errors import code_of, interruption_code
from support.servers import Server

Db = Database[dict[str, Any]]
BOUND_SECONDS = 20.0


@pytest.fixture
def things(db: Db) -> Any:
    db.things.insert_many([{"_id": i, "a": i % 10, "s": f"n{i}"} for i in range(600)])
    return db.things


def function(body: str, *args: Any) -> dict[str, Any]:
    return {"$function": {"body": body, "args": list(args), "lang": "js"}}


@pytest.mark.long
def test_find_with_where(things: Any) -> None:
    assert len(list(things.find({"$where": "this.a == 3"}))) == 60
    query = {"$where": "function() { return obj.a == 3; }", "_id": {"$gte": 100}}
    found = list(things.find(query, {"_id": 1}).sort("_id", -1).skip(2).limit(3))
    assert found == [{"_id": 573}, {"_id": 563}, {"_id": 553}]
    assert len(list(things.find({"$where": "this._id % 2"}, batch_size=7))) == 300
    assert things.find_one({"$where": Code("this.a == 9")})["a"] == 9
    assert code_of(things.find_one, {"$where": Code("this.a == least", {"least": 9})}) == 4649201


def test_count_and_distinct(things: Any) -> None:
    assert things.count_documents({"$expr": function("function(i) { return i < 5; }", "$_id")}) == 5
    reply = things.database.command("count", "things", query={"$where": "this._id < 7"}, skip=2)
    assert reply["n"] == 5
    assert things.distinct("a", {"$where": "this.a < 3"}) == [0, 1, 2]


def test_writes(things: Any) -> None:
    where = {"$where": "this._id % 2 == 0"}
    assert things.update_many(where, {"$set": {"e": 1}}).modified_count == 300
    assert things.delete_many({"$where": "this._id >= 590"}).deleted_count == 10
    assert things.find_one_and_update({"$where": "this._id == 7"}, {"$set": {"q": 1}})["_id"] == 7
    double = function("function(i) { return i * 2 }", "$_id")
    things.update_one({"_id": 1}, [{"$set": {"z": double}}])
    assert things.find_one({"_id": 1})["z"] == 2.0
    assert things.delete_one({"$where": "this._id == 1"}).deleted_count == 1
    assert things.update_one({"$where": "false"}, {"$set": {"n": 1}}, upsert=True).upserted_id


def test_pipelines(things: Any) -> None:
    average = {
        "init": "function() { return {n: 0, s: 0}; }",
        "accumulate": "function(state, v) { return {n: state.n + 1, s: state.s + v}; }",
        "accumulateArgs": ["$_id"],
        "merge": "function(a, b) { return {n: a.n + b.n, s: a.s + b.s}; }",
        "finalize": "function(state) { return state.s / state.n; }",
        "lang": "js",
    }
    rows = list(
        things.aggregate(
            [{"$group": {"_id": "$a", "mean": {"$accumulator": average}}}, {"$sort": {"_id": 1}}]
        )
    )
    assert rows == [{"_id": a, "mean": 295.0 + a} for a in range(10)]
    rows = list(
        things.aggregate(
            [
                {"$match": {"_id": {"$lt": 2}}},
                {"$project": {"t": function("function(s, i) { return s + i; }", "$s", "$_id")}},
            ]
        )
    )
    assert rows == [{"_id": 0, "t": "n00"}, {"_id": 1, "t": "n11"}]
    with pytest.raises(OperationFailure, match="not allowed in this context"):
        list(things.aggregate([{"$match": {"$where": "true"}}]))


@pytest.mark.long
@pytest.mark.parametrize("source", ["while (true) {}", "sleep(60000); return true"])
def test_max_time_ends_a_script(things: Any, source: str) -> None:
    started = time.monotonic()
    with pytest.raises(ExecutionTimeout):
        list(things.find({"$where": source}).max_time_ms(200))
    assert time.monotonic() - started < BOUND_SECONDS


def test_an_endless_script_can_be_killed_and_blocks_no_client(
    client: MongoClient[dict[str, Any]], things: Any
) -> None:
    failures: list[OperationFailure] = []

    def endless() -> None:
        try:
            list(things.find({"$where": "while (true) {}"}, comment="endless"))
        except OperationFailure as error:
            failures.append(error)

    thread = threading.Thread(target=endless)
    thread.start()
    deadline = time.monotonic() + BOUND_SECONDS
    found: list[dict[str, Any]] = []
    while not found and time.monotonic() < deadline:
        assert things.find_one({"_id": 1}) is not None
        rows = client.admin.command("currentOp")["inprog"]
        found = [row for row in rows if row["command"].get("comment") == "endless"]
    client.admin.command("killOp", op=found[0]["opid"])
    thread.join(BOUND_SECONDS)
    assert [error.code for error in failures] == [11601]


SLOW = [{"$set": {"z": function("function() { sleep(1200); return 1; }")}}]
"""Much longer than a script may run while it blocks other operations."""
UPDATES: dict[str, dict[str, Any]] = {
    "one": {"update": "things", "updates": [{"q": {"_id": 1}, "u": SLOW}]},
    "many": {"update": "things", "updates": [{"q": {"_id": 1}, "u": SLOW, "multi": True}]},
    "upsert": {"update": "things", "updates": [{"q": {"_id": 9}, "u": SLOW, "upsert": True}]},
    "findAndModify": {"findAndModify": "things", "query": {"_id": 1}, "update": SLOW},
    "merge": {
        "aggregate": "things",
        "cursor": {},
        "pipeline": [{"$match": {"_id": 1}}, {"$merge": {"into": "things", "whenMatched": SLOW}}],
    },
}


@pytest.mark.long
@pytest.mark.parametrize("name", UPDATES)
def test_a_script_in_an_update_may_take_its_time(db: Db, things: Any, name: str) -> None:
    db.command(UPDATES[name])
    assert things.count_documents({"z": 1}) == 1


EXPLAINED: dict[str, tuple[dict[str, Any], str]] = {
    "find": (
        {"find": "things", "filter": {"_id": 1, "$where": "sleep(1200); return true"}},
        "nReturned",
    ),
    "update": (UPDATES["one"], "nWouldModify"),
}


@pytest.mark.sweep("update")
@pytest.mark.parametrize("name", EXPLAINED)
def test_a_script_that_is_explained_may_take_its_time(db: Db, things: Any, name: str) -> None:
    command, field = EXPLAINED[name]
    reply = db.command("explain", command, verbosity="executionStats")
    stages = reply["queryPlanner"]["winningPlan"], reply["executionStats"]
    assert f"'{field}': 1" in str(stages), stages
    assert things.count_documents({"z": 1}) == 0


@pytest.mark.long
def test_an_update_that_calls_a_script_can_be_stopped(db: Db, things: Any) -> None:
    endless = [{"$set": {"z": function("function() { while (true) {} }")}}]
    command = {"update": "things", "updates": [{"q": {}, "u": endless, "multi": True}]}
    assert interruption_code(command, db.command(command, maxTimeMS=300)) == 50
    assert things.count_documents({"z": {"$exists": True}}) == 0


@pytest.mark.long
def test_each_increment_by_a_script_counts(things: Any) -> None:
    # Each script takes a while, so the document may have changed when it returns.
    add = [{"$set": {"n": function("function(n) { sleep(20); return (n || 0) + 1; }", "$n")}}]
    threads = [
        threading.Thread(target=lambda: [things.update_one({"_id": 1}, add) for _ in range(3)])
        for _ in range(3)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(BOUND_SECONDS)
    assert things.find_one({"_id": 1})["n"] == 9


@pytest.mark.long
def test_short_writes_do_not_starve_an_update_with_a_loop(things: Any) -> None:
    things.update_one({"_id": 1}, {"$set": {"a": [0] * 20_000}})
    added = {"$map": {"input": "$a", "in": {"$add": [{"$abs": "$$this"}, 1]}}}
    is_done = threading.Event()

    def increment() -> None:
        while not is_done.is_set():
            things.update_one({"_id": 1}, {"$inc": {"n": 1}})

    threads = [threading.Thread(target=increment) for _ in range(3)]
    for thread in threads:
        thread.start()
    try:
        update = {"q": {"_id": 1}, "u": [{"$set": {"a": added}}]}
        things.database.command("update", "things", updates=[update], maxTimeMS=20_000)
    finally:
        is_done.set()
        for thread in threads:
            thread.join(BOUND_SECONDS)
    assert things.find_one({"_id": 1})["a"] == [1] * 20_000


@pytest.mark.long
def test_a_record_that_changes_while_a_script_examines_it(
    client: MongoClient[dict[str, Any]], things: Any
) -> None:
    # The filter sees {a: 1}; by the time the write comes the document no longer matches.
    things.delete_many({})
    things.insert_one({"_id": 1, "a": 1})
    results: list[int] = []
    source = "var a = this.a; sleep(300); return a == 1"

    def slow() -> None:
        results.append(things.update_many({"$where": source}, {"$set": {"hit": 1}}).matched_count)

    thread = threading.Thread(target=slow)
    thread.start()
    deadline = time.monotonic() + BOUND_SECONDS
    while time.monotonic() < deadline:
        rows = client.admin.command("currentOp")["inprog"]
        if any("things" in row["ns"] and row["op"] == "update" for row in rows):
            break
    things.update_one({"_id": 1}, {"$set": {"a": 2}})
    thread.join(BOUND_SECONDS)
    document = things.find_one({"_id": 1})
    assert ("hit" in document) == (results == [1])


def map_reduce(db: Db, **options: Any) -> dict[str, Any]:
    reply = db.command(
        SON(
            [
                ("mapReduce", "things"),
                ("map", "function() { emit(this.a, 1); }"),
                ("reduce", "function(key, values) { return Array.sum(values); }"),
                *options.items(),
            ]
        )
    )
    return {name: reply[name] for name in ("results", "result") if name in reply}


def test_map_reduce_inline(things: Any) -> None:
    db = things.database
    expected = [{"_id": float(a), "value": 60.0} for a in range(10)]
    assert map_reduce(db, out={"inline": 1}) == {"results": expected}
    reply = map_reduce(
        db,
        out={"inline": 1},
        query={"a": {"$lt": 2}},
        sort={"_id": -1},
        limit=5,
        finalize="function(key, value) { return {k: key, v: value * factor}; }",
        scope={"factor": 10},
        verbose=True,
        jsMode=True,
    )
    assert reply["results"] == [
        {"_id": 0.0, "value": {"k": 0.0, "v": 20.0}},
        {"_id": 1.0, "value": {"k": 1.0, "v": 30.0}},
    ]
    reply = map_reduce(
        db,
        out={"inline": 1},
        map="function() { emit(this.s.slice(0, 1), this._id); }",
        reduce="function(key, values) { return Math.max.apply(null, values); }",
    )
    assert reply["results"] == [{"_id": "n", "value": 599.0}]


def test_map_reduce_with_a_collation(db: Db) -> None:
    db.things.insert_many([{"a": text} for text in ("x", "X", "y")])
    reply = map_reduce(db, out={"inline": 1}, collation={"locale": "en", "strength": 2})
    assert [row["value"] for row in reply["results"]] == [2.0, 1.0]


@pytest.mark.long
def test_map_reduce_into_collections(things: Any) -> None:
    db = things.database
    db.totals.insert_one({"_id": "old", "value": 1})
    assert map_reduce(db, out="totals") == {"result": "totals"}
    assert db.totals.count_documents({}) == 10
    assert map_reduce(db, out={"reduce": "totals"}, query={"a": 3}) == {"result": "totals"}
    assert db.totals.find_one({"_id": 3}) == {"_id": 3.0, "value": 120.0}
    map_reduce(db, out={"merge": "totals", "nonAtomic": True}, query={"a": 3}, limit=5)
    assert db.totals.find_one({"_id": 3}) == {"_id": 3.0, "value": 5.0}
    assert db.totals.count_documents({}) == 10
    other = db.client[db.name + "_2"]
    reply = map_reduce(db, out={"replace": "totals", "db": other.name})
    assert reply == {"result": {"db": other.name, "collection": "totals"}}
    assert other.totals.count_documents({}) == 10
    db.client.drop_database(other.name)


@pytest.mark.parametrize(("options", "code"), [
    ({"out": 5}, 13606), ({"out": {}}, 13522), ({"out": {"inline": 1, "sharded": True}}, 72),
    ({"out": {"replace": "x", "nonAtomic": False}}, 15895),
    ({"out": {"replace": "x", "y": 1}}, 40415),
    ({"out": {"replace": "x", "db": "admin"}}, 115), ({"out": {"inline": 1}, "map": 5}, 2),
    ({"out": {"inline": 1}, "map": "function() { emit(1); }"}, 139),
    ({"out": {"inline": 1}, "reduce": "function() { return w; }"}, 139),
    ({"out": {"inline": 1}, "finalize": "function( {"}, 139),
])  # fmt: skip
def test_map_reduce_errors(things: Any, options: dict[str, Any], code: int) -> None:
    with pytest.raises(OperationFailure) as caught:
        map_reduce(things.database, **options)
    assert caught.value.code == code


@pytest.mark.long
def test_noscripting(tmp_path: Path) -> None:
    with Server.up(tmp_path / "data", "--noscripting") as server, MongoClient(server.uri) as client:
        db = client.test
        db.things.insert_one({"a": 1})
        with pytest.raises(OperationFailure, match="no globalScriptEngine") as caught:
            list(db.things.find({"$where": "true"}))
        assert caught.value.code == 2
        with pytest.raises(OperationFailure) as caught:
            list(db.things.aggregate([{"$project": {"x": function("function() {}")}}]))
        assert caught.value.code == 31264
        with pytest.raises(OperationFailure) as caught:
            map_reduce(db, out={"inline": 1})
        assert caught.value.code == 31264
        options = client.admin.command("getCmdLineOpts")["parsed"]
        assert options["security"] == {"javascriptEnabled": False}


@pytest.mark.long
def test_a_limit_bounds_the_documents_examined(member_db: Db) -> None:
    member_db.things.insert_many({"_id": i} for i in range(600))
    counting = "seen = typeof seen === 'number' ? seen + 1 : 1; if (seen > 7) throw 'more'; true"
    assert len(list(member_db.things.find({"$where": counting}, limit=7))) == 7
    with member_db.things.find({"$where": counting}, batch_size=5) as cursor:
        assert next(cursor) == {"_id": 0}
    assert member_db.things.find_one({"$where": "this._id == 500"}) == {"_id": 500}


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


@pytest.mark.parametrize(
    ("body", "expected"),
    [
        ("return o.l", [1.0, 2.0]),
        ("return o", {"i": 1, "l": [1, 2]}),
        ("return [o]", [{"i": 1, "l": [1.0, 2.0]}]),
        ("o.z = 1; return o", {"i": 1, "l": [1.0, 2.0], "z": 1.0}),
    ],
)
def test_scripts_return_array_elements_as_doubles(db: Any, body: str, expected: Any) -> None:
    db.c.insert_one({"o": {"i": 1, "l": [1, 2]}})
    call = {"body": f"function(o) {{ {body} }}", "args": ["$o"], "lang": "js"}
    (row,) = db.c.aggregate([{"$project": {"r": {"$function": call}}}])
    assert repr(row["r"]) == repr(expected)


@pytest.mark.parametrize(
    ("body", "total"),
    [
        ("emit(0, this.a + this._id)", 182_400),
        ("emit(0, this.absent === undefined ? this.s.length : 0)", 2290),
        ("emit(0, this.hasOwnProperty('s') ? 1 : 0)", 600),
        ("emit(0, Object.keys(this).length)", 1800),
        ("emit(0, 2)", 1200),
    ],
)
def test_map_receives_every_field_that_it_can_read(things: Any, body: str, total: int) -> None:
    functions = {"map": f"function() {{ {body} }}", "reduce": "(k, v) => Array.sum(v)"}
    reply = things.database.command("mapReduce", "things", out={"inline": 1}, **functions)
    assert reply["results"] == [{"_id": 0, "value": total}]


def _counts_of(things: Any, expression: Any) -> list[int]:
    """Count the documents for which an expression is 1, in each place that can evaluate it."""
    total = {"$group": {"_id": None, "n": {"$sum": "$v"}}}
    pipelines = [
        [{"$project": {"v": expression}}, total],
        [{"$replaceWith": {"v": expression}}, total],
        [{"$group": {"_id": None, "n": {"$sum": expression}}}],
        [{"$limit": 600}, {"$match": {"$expr": expression}}, {"$count": "n"}],
    ]
    counts = [things.aggregate(pipeline).next()["n"] for pipeline in pipelines]
    return [*counts, len(list(things.find({"$expr": expression})))]


def test_a_random_choice_of_a_script_keeps_its_probability(things: Any) -> None:
    sometimes = {"$cond": [{"$lt": [{"$rand": {}}, 0.5]}, function("a => 1", "$a"), 0]}
    halves = {"$sampleRate": 0.5}, {"$expr": {"$lt": [{"$rand": {}}, 0.5]}}
    slow = {"$where": "true"}, {"$or": [{"$expr": {"$size": {"$range": ["$a", 20]}}}]}
    sampled = [len(list(things.find(half | other))) for half in halves for other in slow]
    # The standard deviation is 12, and a second draw would give at most 150.
    assert all(220 < count < 380 for count in (*_counts_of(things, sometimes), *sampled))


def test_gathered_calls_change_no_answer(member_db: Db) -> None:
    things, admin = member_db.things, member_db.client.admin
    things.insert_many([{"_id": n, "a": n % 10} for n in range(600)])
    is_odd = function("a => a % 2", "$a")
    nested = {"$cond": [is_odd, function("a => a > 4 ? 1 : 0", "$a"), 0]}
    before = admin.command("serverStatus")["load"]["optimizations"]["gatheredCalls"]
    assert _counts_of(things, nested) == [180] * 5
    assert admin.command("serverStatus")["load"]["optimizations"]["gatheredCalls"] > before
    admin.command("setParameter", 1, disabledOptimizations=["gatheredCalls"])
    try:
        assert _counts_of(things, nested) == [180] * 5
    finally:
        admin.command("setParameter", 1, disabledOptimizations=[])


@pytest.mark.long
@pytest.mark.parametrize("multi", [False, True])
def test_a_write_repeats_a_slow_script_while_its_document_changes(db: Db, multi: bool) -> None:
    db.posts.insert_one({"_id": 0, "views": 0})
    # Each call exceeds the time limit of one on the event loop, and the last sees no more writes.
    slow = {"$where": "sleep(1100) || true"}
    update = db.posts.update_many if multi else db.posts.update_one
    with ThreadPoolExecutor(1) as pool:
        result, end = pool.submit(update, slow, {"$inc": {"seen": 1}}), time.monotonic() + 3
        while not result.done() and time.monotonic() < end:
            db.posts.update_one({"_id": 0}, {"$inc": {"views": 1}})
        assert result.result().modified_count == 1
