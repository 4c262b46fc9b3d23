"""Documents and definitions that repeat a name survive replication, crashes and upgrades."""

from __future__ import annotations

import pytest
from pymongo import MongoClient

from psdb.testing import ReplicaSet
from psdb_base.encoding.bson_codec import encode
from support.releases import RELEASES, checkout_of
from support.servers import Server
from support.waiting import wait_until
from support.wire_kit import ExactClient, parse_exactly

pytestmark = pytest.mark.long

RANGE = '{"n": {"$gte": 2}, "n": {"$lt": 3}}'


def run_all(client, *commands):
    for command in commands:
        reply = client.run(command.replace("RANGE", RANGE))
        assert reply["ok"], reply
        assert "writeErrors" not in reply


def found(client, options):
    reply = client.run(f'{{{options}, "$readPreference": {{"mode": "nearest"}}}}')
    return reply["cursor"]["firstBatch"]


def ids(client, options):
    return [document["_id"] for document in found(client, options)]


def test_secondaries_and_restarts():
    updated = parse_exactly('{"_id": 1, "n": 2, "o": {"x": 6, "x": 2}, "p": {"y": 1, "y": 2}}')

    def check(member):
        with ExactClient(int(member.rpartition(":")[2])) as client:
            wait_until(lambda: client.run('{"hello": 1}').get("primary"))
            wait_until(lambda: ids(client, '"find": "v"') == [1, 2])
            assert ids(client, '"find": "c", "hint": "n"') == [1, 2]
            assert encode(found(client, '"find": "c"')[0]) == encode(updated)
            (listed,) = found(client, '"listCollections": 1, "filter": {"name": "checked"}')
            assert encode(listed["options"]["validator"]) == encode(parse_exactly(RANGE))

    with ReplicaSet(3) as replicas:
        with ExactClient(replicas.client().address[1]) as client:
            run_all(
                client,
                '{"create": "checked", "validator": RANGE}',
                '{"create": "v", "viewOn": "c", "pipeline": [{"$match": RANGE}]}',
                """{"createIndexes": "c", "indexes": [
                    {"key": {"n": 1}, "name": "n", "partialFilterExpression": RANGE}]}""",
                """{"insert": "c", "documents": [{"_id": 1, "n": 1, "n": 2, "o": {"x": 1, "x": 2}},
                    {"_id": 2, "n": 2, "n": 3}, {"_id": 3, "n": 1}, {"_id": 4, "n": 3}]}""",
                """{"update": "c", "updates": [
                    {"q": {"_id": 1}, "u": {"$inc": {"o.x": 5}, "$set": {"p": {"y": 1, "y": 2}}}},
                    {"q": {"_id": 1}, "u": {"$unset": {"n": 1}}}]}""",
            )
        for member in replicas.members:
            check(member)
            replicas.restart(member)
            check(member)


@pytest.mark.parametrize("crashes", [False, True])
def test_documents_whose_last_values_were_indexed(tmp_path, crashes):
    """By their first values, they violate two unique indexes, or cannot be indexed at all."""
    arguments = ["shardsvr", "--dbpath", str(data := tmp_path / "data")]
    release = Server(arguments, data)
    release.wrapper = checkout_of(RELEASES["0.6.0"], tmp_path)
    with release, ExactClient(release.port) as client:
        run_all(
            client,
            """{"createIndexes": "c", "indexes": [{"key": {"u": 1}, "name": "u", "unique": true},
                {"key": {"a": 1, "b": 1}, "name": "ab"}]}""",
            """{"insert": "c", "documents": [{"_id": 1, "u": 1}, {"_id": 2, "u": 1, "u": 2},
                {"_id": 3, "u": 3, "a": [1], "a": 1, "b": [1]}, {"_id": 1, "_id": 4, "u": 4},
                {"_id": 5, "u": 5, "o": 1, "o": {"x": 1}}]}""",
            '{"update": "c", "updates": [{"q": {"_id": 5}, "u": {"$inc": {"o.x": 1}}}]}',
        )
        before = found(client, '"find": "c"')
        if crashes:
            release.kill()
    with Server(arguments, data) as server, ExactClient(server.port) as client:
        assert list(map(encode, found(client, '"find": "c"'))) == list(map(encode, before))
        assert ids(client, '"find": "c", "filter": {"u": 1}') == [1, 2]
        assert ids(client, '"find": "c", "filter": {"u": 2}') == []
        refused = client.run(
            """{"insert": "c", "ordered": false,
                "documents": [{"u": 1, "u": 9}, {"u": 8, "a": [1], "a": 1, "b": [1]}]}"""
        )
        assert [error["code"] for error in refused["writeErrors"]] == [11000, 171]
        with MongoClient(server.uri) as driver:
            assert driver.t.c.update_many({}, {"$set": {"z": 1}}).modified_count == 5
            assert driver.t.c.delete_many({}).deleted_count == 5
            assert driver.t.command("validate", "c")["valid"]
