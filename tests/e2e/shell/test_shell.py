"""`psdb shell`: its commands, and the compilation of lambdas to filters."""

from __future__ import annotations

import json
import subprocess
import sys
from datetime import UTC, datetime
from typing import Any

import pytest
from bson.datetime_ms import DatetimeMS
from bson.objectid import ObjectId
from pymongo import MongoClient

from psdb.shell.commands import format_json
from psdb.shell.lambdas import LambdaError, compile_filter
from support.servers import Server
from support.shells import shell

CARS: list[dict[str, Any]] = [
    {"_id": n, "name": name, "price": price, "was": was, "tags": tags, "by": {"city": city}}
    for n, (name, price, was, tags, city) in enumerate(
        [
            ("Fiat 500", 10, 12, ["red", "small"], "Turin"),
            ("Audi", 30, 30, [], "Ingolstadt"),
            ("Mini (old)", 20, 5, ["small"], None),
            ("", 0, 0, ["r"], "Rome"),
        ]
    )
]
LAMBDAS = (
    'lambda d: d["price"] > 10',
    "lambda d: 10 < d['price'] <= 20",
    "lambda d: not d['price'] >= 20",
    'lambda d: d["price"] < d["was"]',
    'lambda d: d["price"] * 2 - 10 > d["was"]',
    'lambda d: "red" in d["tags"]',
    'lambda d: "r" in d["tags"]',
    'lambda d: "i" in d["name"]',
    'lambda d: "(old)" in d["name"] or d["name"] == "Audi"',
    'lambda d: len(d["tags"]) == 1',
    'lambda d: len(d["tags"]) > 0',
    'lambda d: d["name"].startswith("Fiat")',
    'lambda d: d["name"].endswith(")")',
    'lambda d: d["name"]',
    'lambda d: not d["tags"]',
    'lambda d: d["by"]["city"] is None',
    'lambda d: d["by"]["city"] in ("Rome", "Turin")',
    'lambda d: d["price"] not in [10, 20] and d["was"]',
    'lambda d: "tags" in d',
    "lambda d: True",
    'lambda d: d.get("price") == 30',
    "lambda d: False",
    'lambda d: d["tags"][0] == "small"',
)


def test_a_lambda_matches_the_same_documents_as_in_python(server: Server) -> None:
    with MongoClient(server.uri) as client:
        client.shell.cars.insert_many(CARS)
        for text in LAMBDAS:
            chooses = eval(text)
            able = [car for car in CARS if car["tags"] or "[0]" not in text]
            wanted = [car["_id"] for car in able if chooses(car)]
            rows = client.shell.cars.find(compile_filter(text)).sort("_id")
            assert [row["_id"] for row in rows] == wanted, text


def test_values_in_lambdas() -> None:
    assert compile_filter("lambda d: d.at >= datetime(2026, 1, 2)") == {
        "at": {"$gte": datetime(2026, 1, 2, tzinfo=UTC)}
    }
    key = "65f0c0ffee0123456789abcd"
    assert compile_filter(f"lambda d: d._id == ObjectId('{key}')") == {
        "_id": {"$eq": ObjectId(key)}
    }


@pytest.mark.parametrize(("text", "why"), [
    ("lambda d: open('/etc/passwd')", "no equivalent for: open('/etc/passwd')"),
    ("lambda d: d['a'] > x", "x is neither the document d nor a value"),
    ("lambda d: d['a'] > __import__('os').getpid()", "no equivalent for"),
    ("lambda d: [x for x in d['a']]", "no equivalent for"),
    ("lambda: 1", "expected a lambda of one"),
    ("lambda d: d['a'] >", "invalid syntax"), ("lambda d: datetime(1, 99, 1) == d.a", "month"),
    ("lambda d: d['$where'] == 1", "no equivalent for"),
    ("lambda d: " + "not " * 5000 + "d", "nested"),
])  # fmt: skip
def test_unsupported_constructs_are_rejected(text: str, why: str) -> None:
    with pytest.raises(LambdaError) as failure:
        compile_filter(text)
    assert why in str(failure.value)


def typed(server: Server, *lines: str, path: str = "") -> subprocess.CompletedProcess[str]:
    return shell(server.uri + path, text="\n".join(lines))


@pytest.mark.long
def test_the_shell_starts_in_the_database_of_its_uri(server: Server) -> None:
    typed(server, "use parcels", "insert {_id: 1}", path="from%2Duri?tls=false")
    with MongoClient(server.uri) as client:
        assert list(client["from-uri"].parcels.find()) == [{"_id": 1}]


def test_every_command(server: Server) -> None:
    done = typed(
        server,
        "create words.cars",
        "insert [{_id: 1, name: 'Fiat', price: 10}, {name: 'Audi'}]",
        'query lambda d: d["price"] < 20',
        "update 1 {price: 12}",
        "read 1",
        "list",
        "delete_doc 1",
        "clear",
        "workers",
        "help",
    )
    assert (done.returncode, done.stderr) == (0, "")
    lines = done.stdout.splitlines()
    assert lines[:2] == ["created words.cars", "inserted 1"]
    assert lines[3:6] == [
        '{"_id": 1, "name": "Fiat", "price": 10}',
        '{"_id": 1, "name": "Fiat", "price": 12}',
        '{"_id": 1, "name": "Fiat", "price": 12}',
    ]
    assert "words.cars  2" in " ".join(done.stdout.split()).replace("cars 2", "cars  2")
    for part in ("deleted 1", "PRIMARY", "delete_doc", "lambda"):
        assert part in done.stdout


@pytest.mark.long
def test_a_failed_command_ends_a_piped_script(server: Server) -> None:
    done = typed(server, "use b.c", "show nonsense", "print(1)")
    assert (done.returncode, done.stdout) == (1, "")
    assert "stdin, line 2: CommandError: expected show dbs" in done.stderr


@pytest.mark.long
def test_use_switches_to_an_existing_database(server: Server) -> None:
    with MongoClient(server.uri) as client:
        client.bakery.loaves.insert_one({"_id": 1})
        client.loaves.other.insert_one({"_id": 2})
        done = typed(server, "use bakery", "use loaves", "read 1", "use fresh.", "use rolls")
        client.drop_database("bakery")
        client.drop_database("loaves")
    assert done.stdout == '{"_id": 1}\n'
    assert [line for line in done.stderr.splitlines() if not line.startswith("warning")] == [
        "using the database bakery; choose a collection with: use NAME",
        "using bakery.loaves",
        "loaves is also a database; to switch to it, type `use loaves.`",
        "using the database fresh; choose a collection with: use NAME",
        "using fresh.rolls",
    ]


STATEMENTS = {
    "db": "garage",
    "// a comment (\ndb.cars.insertOne({_id: 1, n: '{'});": '{"insertedId": 1}',
    "db.cars.insertMany([\n {_id: 2, n: /[(]/},\n {_id: 3},\n])": '{"insertedIds": [2, 3]}',
    "db.cars.find({}, {_id: 1})\n  .sort({_id: -1}).\n  skip(1).limit(1)": '{"_id": 2}',
    "db['cars'].findOne({_id: 9}); db.cars.countDocuments({}, {skip: 1})": "null\n2",
    "db.getSiblingDB('garage').getCollection('cars').find({_id: {$gt: 1}}).count()": "2",
    "db.cars.updateMany({}, {$set: {n: 0}})": '{"matchedCount": 3, "modifiedCount": 3}',
    "db.cars.replaceOne({_id: 4}, {n: 1}, {upsert: true})": (
        '{"matchedCount": 0, "modifiedCount": 0, "upsertedId": 4}'
    ),
    "db.cars.findOneAndUpdate({_id: 4}, {$inc: {n: 1}}, {returnDocument: 'after'})": (
        '{"_id": 4, "n": 2}'
    ),
    "db.cars.distinct('n')": "[0, 2]",
    "db.cars.deleteOne({n: 0})": '{"deletedCount": 1}',
    "db.cars.aggregate([{$sortByCount: '$n'}]).limit(1)": '{"_id": 0, "count": 2}',
    "db.cars.insert([{_id: 5}, {_id: 6}])": '{"insertedIds": [5, 6]}',
    "db.cars.update({n: null}, {$set: {n: 7}}, {multi: true})": (
        '{"matchedCount": 2, "modifiedCount": 2}'
    ),
    "db.cars.findAndModify({query: {_id: 5}, update: {n: 7, at: new Date(8e15)}, new: true})": (
        '{"_id": 5, "n": 7, "at": {"$date": {"$numberLong": "8000000000000000"}}}'
    ),
    "db.cars.remove({n: 7}, true)": '{"deletedCount": 1}',
    "db.cars.bulkWrite([{insertOne: {document: {n: 7}}}, {updateOne: {filter: {_id: 8}, "
    "update: {$set: {n: 7}}, upsert: true}}, {deleteMany: {filter: {n: 7}}}])": (
        '{"insertedCount": 1, "matchedCount": 0, "modifiedCount": 0, "deletedCount": 3, '
        '"upsertedCount": 1}'
    ),
    "db.cars.aggregate({$match: {n: 2}}).projection({n: 0}).batchSize(1).allowDiskUse()": (
        '{"_id": 4}'
    ),
    "db.cars.findOne(ObjectId()); db.cars.find().skip(1).size()": "null\n2",
    "db.cars.createIndex({n: -1.0}, {sparse: true})": '"n_-1"',
    "db.runCommand({ping: 1})": '{"ok": 1}',
    "db.cars.find({}, {_id: 1}).sort({_id: -1}).limit(-1)": '{"_id": 4}',
    "db.cars.find({}, {_id: 1}, {limit: -1, sort: {_id: -1}})": '{"_id": 4}',
    "db.cars.renameCollection('vans'); db.vans.count()": '{"ok": 1}\n3',
    "db.cars.insertOne({_id: 0}); db.vans.renameCollection('cars', true)": (
        '{"insertedId": 0}\n{"ok": 1}'
    ),
    "show collections": "cars",
}


@pytest.mark.long
def test_statements_as_in_mongosh(server: Server) -> None:
    done = typed(server, *STATEMENTS, path="garage")
    assert (done.stderr, done.stdout.strip()) == ("", "\n".join(STATEMENTS.values()))
    plans = "db.cars.find({n: 2}).explain()", "db.cars.explain(true).deleteMany({n: 2})"
    shown = typed(server, *plans, "show dbs", "db.cars.getIndexes()", path="garage").stdout
    assert all(part in shown for part in ("IXSCAN", "nWouldDelete", "\ngarage ", '"sparse": true'))


@pytest.mark.long
def test_a_script_shows_a_whole_cursor(server: Server) -> None:
    with MongoClient(server.uri) as client:
        client.paged.c.insert_many({"_id": n} for n in range(25))
    lines = typed(server, "db.c.find()", "it", "db.c.find().toArray()", path="paged").stdout
    rows = [f'{{"_id": {n}}}' for n in range(25)]
    assert lines.splitlines() == 2 * rows
    assert shell(f"{server.uri}paged", "--eval", "db.c.find()").stdout.count("_id") == 25


@pytest.mark.long
def test_show_users_and_roles(server: Server) -> None:
    with MongoClient(server.uri) as client:
        client.staff.command("createUser", "ann", pwd="secret", roles=["read"])
        done = typed(server, "show users", "show roles", path="staff")
        client.staff.command("dropUser", "ann")
    user, *roles = map(json.loads, done.stdout.splitlines())
    assert (user["user"], user["roles"]) == ("ann", [{"role": "read", "db": "staff"}])
    assert "readWrite" in [role["role"] for role in roles]


@pytest.mark.long
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_each_way_to_select_a_database(server: Server, encoding: str) -> None:
    script = (
        "use('one');\r\ndb\r\n/* é */ db = db.getSiblingDB('two') // second\r\ndb\r\n"
        "use two // again\r\ndb.c.count()\r\nuse\tthree.; db\r\n"
    )
    command = [sys.executable, "-m", "psdb", "shell", server.uri]
    lines = subprocess.check_output(command, input=script.encode(encoding), timeout=60).splitlines()
    assert [line for line in lines if b" " not in line] == [b"one", b"two", b"0", b"three"]


@pytest.mark.long
def test_db_is_the_database_that_use_has_named(server: Server) -> None:
    with MongoClient(server.uri) as client:
        client.home.logs.insert_one({"_id": 1})
        client.logs.lines.insert_one({"_id": 2})
        lines = "use logs", "db.dropDatabase()", "read 1", "use blog", "db.posts.insertOne({})"
        done = typed(server, *lines, "show collections", path="home")
        assert (done.returncode, done.stdout.splitlines()[-1]) == (0, "posts")
        collections = client.home.logs, client.logs.lines, client.blog.posts
        assert [one.count_documents({}) for one in collections] == [1, 0, 1]


def test_escaped_characters_parse_back() -> None:
    text = "\x7f\u2028\U0001f3f4\U000e0067\U000f0001"
    assert format_json(text).isprintable()
    assert json.loads(format_json(text)) == text


def test_the_commands_read_dates_as_javascript_does(server: Server) -> None:
    with MongoClient(server.uri) as client:
        done = typed(server, "use dates.c", "insert {v: new Date(5)}", "insert {v: Date(6)}")
        assert "write new Date" in done.stderr
        assert [row["v"] for row in client.dates.c.find()] == [DatetimeMS(5).as_datetime()]
