"""Requests that a `dict` cannot hold get MongoDB's answers, on a member and on two shards.

Each section of `spellings.txt` is a session recorded from MongoDB 8.3 on an empty database.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from psdb.testing import ShardedCluster, Standalone
from psdb_base.encoding.bson_codec import decode, encode
from psdb_server.dispatch.templates import LEARN_EVERY
from support.wire_kit import ExactClient, parse_exactly

TEXT = Path(__file__).with_name("spellings.txt").read_text("utf-8")
SECTIONS = dict(part.strip().split("\n", 1) for part in f"\n{TEXT}".split("\n== ")[1:])
READS = ("aggregate", "count", "distinct", "find")


@pytest.fixture(scope="module", params=["member", pytest.param("router", marks=pytest.mark.long)])
def deployment(request):
    with Standalone() if request.param == "member" else ShardedCluster(2) as running:
        yield running


@pytest.fixture
def client(deployment):
    driver = deployment.client()
    driver.drop_database("t")
    if driver.is_mongos:
        first, second = deployment.shards
        driver.admin.command("enableSharding", "t", primaryShard=first)
        driver.admin.command("shardCollection", "t.c", key={"_id": 1})
        driver.admin.command("split", "t.c", middle={"_id": 3})
        driver.admin.command("moveChunk", "t.c", find={"_id": 3}, to=second)
    with ExactClient(driver.address[1]) as raw:
        yield raw


def summary(reply):
    """Return the part of a reply that the table records."""
    if "writeErrors" in reply:
        return {"writeErrors": [error["code"] for error in reply["writeErrors"]]}
    if "cursor" in reply:
        return {"documents": reply["cursor"]["firstBatch"]}
    names = ("code", "n", "nModified", "value", "values")
    return {name: reply[name] for name in names if name in reply}


@pytest.mark.sweep
@pytest.mark.parametrize("in_sequence", [False, True], ids=["body", "sequence"])
@pytest.mark.parametrize("name", SECTIONS)
def test_session(client, name, in_sequence):
    for row in SECTIONS[name].splitlines():
        command, expected = map(parse_exactly, row.split(" => "))
        sequences = [
            field
            for field in ("deletes", "documents", "updates")
            if in_sequence and None not in command.get(field, [None])
        ]
        # Repeated reads reach the statement cache and the fast path.
        for _ in range(LEARN_EVERY + 2 if next(iter(command)) in READS and in_sequence else 1):
            reply = decode(client.exchange("t", command, sequences))
            assert encode(summary(reply)) == encode(expected), (row, reply)


@pytest.mark.parametrize(
    ("form", "repetition"),
    [
        ('{"find": "c", "filter": {"_id": 1}%s}', '"filter": {}'),
        ('{"count": "c", "query": {"_id": 1}%s}', '"query": {}'),
        ('{"distinct": "c", "key": "a", "query": {"_id": 1}%s}', '"query": {}'),
        ('{"aggregate": "c", "pipeline": [{"$match": {}}]%s, "cursor": {}}', '"pipeline": []'),
        ('{"findAndModify": "c", "query": {"_id": 1}, "update": {"a": 1}%s}', '"query": {}'),
        ('{"update": "c", "updates": [{"q": {"_id": 1}, "u": {"a": 1}%s}]}', '"u": {}'),
        ('{"delete": "c", "deletes": [{"q": {"_id": 2}, "limit": 1%s}]}', '"q": {}'),
        ('{"insert": "c", "documents": [{}]%s}', '"documents": [{}]'),
    ],
)
def test_a_template_does_not_hide_a_repeated_field(client, form, repetition):
    client.run('{"insert": "c", "documents": [{"_id": 1}]}')
    for _ in range(3 * LEARN_EVERY):
        assert client.run(form % "")["ok"]
    assert summary(client.run(form % f", {repetition}")) == {"code": 40413}


def test_a_prepared_update_does_not_hide_a_repeated_clause(client):
    client.run('{"insert": "c", "documents": [{"_id": 1}]}')
    form = '{"update": "c", "updates": [{"q": {"_id": 1%s}, "u": {"$inc": {"x": 1}%s}}]}'
    for parts in (("", ""), ("", ', "$inc": {"y": 1}'), (', "_id": 2', "")):
        for _ in range(20):
            client.run(form % parts)
    assert summary(client.run('{"find": "c"}')) == {"documents": [{"_id": 1, "x": 40, "y": 20}]}


def test_a_measurement_cannot_repeat_a_name(client):
    client.run('{"create": "series", "timeseries": {"timeField": "t"}}')
    measurement = '{"t": {"$date": "2020-01-01T00:00:00Z"}, "v": 1, "v": 2}'
    reply = client.run(f'{{"insert": "series", "documents": [{measurement}]}}')
    assert summary(reply) == {"writeErrors": [12602102]}


def test_a_symbol_does_not_select_an_index_of_another_collation(client):
    client.run('{"insert": "c", "documents": [{"_id": 1, "s": "a"}, {"_id": 2, "s": "A"}]}')
    index = '{"key": {"s": 1}, "name": "s", "collation": {"locale": "en", "strength": 2}}'
    assert client.run(f'{{"createIndexes": "c", "indexes": [{index}]}}')["ok"]
    assert summary(client.run('{"count": "c", "query": {"s": {"$symbol": "a"}}}')) == {"n": 1}
