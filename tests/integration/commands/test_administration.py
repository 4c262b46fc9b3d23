"""Argument validation of administrative and diagnostic commands, compared with MongoDB's."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from bson.binary import Binary
from bson.int64 import Int64
from bson.timestamp import Timestamp

from integration.behaviour import in_process
from integration.behaviour.in_process import Client

Doc = dict[str, Any]
NAN = float("nan")
API = {"apiParameters": {"version": "1"}}
LSID = {"id": Binary(b"s" * 16, 4)}
ME = {"user": "a", "db": "b"}


@pytest.fixture(scope="module")
def client() -> Iterator[Client]:
    with in_process.member() as target:
        own = target.client(0)
        own.ask(
            [
                ("d", {"insert": "c", "documents": [{"_id": 1}, {"_id": 2}, {"_id": 3}]}),
                ("d", {"create": "v", "viewOn": "c"}),
            ]
        )
        yield own


def ask(client: Client, command: Doc, database: str = "admin") -> Doc:
    return client.ask([(database, command)])[0]


@pytest.mark.sweep(step=5)
@pytest.mark.parametrize(
    ("command", "field", "code"),
    [
        ({"buildInfo": 1}, {"foo": 1}, 40415),
        ({"connPoolStats": 1}, {"foo": 1}, 0),
        ({"dataSize": "d.c"}, {"maxSize": "1"}, 14),
        ({"dataSize": ""}, {}, 73),
        ({"dataSize": "d"}, {}, 73),
        ({"dataSize": "d.v"}, {}, 166),
        ({"dataSize": None}, {}, 40414),
        ({"dbHash": "x"}, {"collections": 5, "foo": 1}, 0),
        ({"dbHash": ""}, {}, 73),
        ({"dbHash": 1}, {"collections": [1]}, 2),
        ({"dbStats": 1}, {"freeStorage": True}, 0),
        ({"dropConnections": 1}, {"hostAndPort": ["a", None, "[::1]:5", "b:1"]}, 0),
        ({"dropConnections": 1}, {"hostAndPort": [":1"]}, 9),
        ({"dropConnections": 1}, {"hostAndPort": ["a:b"]}, 9),
        ({"dropConnections": 1}, {"hostAndPort": ["a:0"]}, 9),
        ({"dropConnections": 1}, {"hostAndPort": ["a:1:2"]}, 9),
        ({"dropConnections": 1}, {"hostAndPort": [1]}, 14),
        ({"endSessions": None}, {}, 0),
        ({"endSessions": [LSID, None]}, {}, 0),
        ({"endSessions": [{"id": Binary(b"s", 4)}]}, {}, 207),
        ({"fsync": 1}, {"fsyncLockAcquisitionTimeoutMillis": "x"}, 14),
        ({"getClusterParameter": 1}, {}, 14),
        ({"getClusterParameter": []}, {}, 2),
        ({"getClusterParameter": ["changeStreams", 1]}, {}, 14),
        ({"getClusterParameter": "none"}, {}, 4),
        ({"getDefaultRWConcern": 1}, {"inMemory": 1}, 14),
        ({"getLog": None}, {}, 40414),
        ({"getLog": 1}, {}, 14),
        ({"hello": 1}, {"loadBalanced": 1}, 14),
        ({"hello": 1}, {"saslSupportedMechs": "user"}, 2),
        ({"hello": 1}, {"saslSupportedMechs": {"db": "a"}}, 2),
        ({"hello": 1}, {"saslSupportedMechs": 1}, 14),
        ({"killAllSessions": None}, {}, 40414),
        ({"killAllSessions": [None]}, {"foo": 1}, 0),
        ({"killAllSessions": [{"user": "a"}]}, {}, 40414),
        ({"killAllSessions": [{"user": 1, "db": "b"}]}, {}, 14),
        ({"killAllSessions": [{**ME, "x": 1}]}, {}, 40415),
        ({"killAllSessionsByPattern": [{"lsid": LSID}]}, {}, 40414),
        ({"killAllSessionsByPattern": [{"uid": b"short"}]}, {}, 12),
        ({"killAllSessionsByPattern": [{"users": [ME]}, {"roles": [{"role": "r"}]}]}, {}, 40414),
        ({"killOp": 1}, {}, 4),
        ({"killOp": 1}, {"op": None}, 14),
        ({"killOp": 1}, {"op": 1.5}, 2),
        ({"killOp": 1}, {"op": Int64(2**31)}, 26823),
        ({"logRotate": {}}, {}, 14),
        ({"logRotate": "none"}, {}, 4),
        ({"planCacheClear": "c"}, {"query": 1}, 2),
        ({"planCacheClear": "c"}, {"query": {}, "sort": None}, 2),
        ({"planCacheClear": "c"}, {"query": {}, "collation": {}}, 2),
        ({"planCacheSetFilter": "c"}, {"query": ["a"], "indexes": ["_id_"], "foo": 1}, 0),
        ({"profile": None}, {}, 40414),
        ({"profile": 7}, {"sampleRate": NAN}, 0),
        ({"profile": -1}, {"filter": None}, 2),
        ({"profile": -1}, {"filter": "off"}, 2),
        ({"setClusterParameter": {"changeStreams": 1}}, {}, 2),
        ({"setClusterParameter": {"changeStreams": {"expireAfterSeconds": 0}}}, {}, 2),
        ({"setClusterParameter": {"changeStreams": {"x": 0}}}, {}, 40415),
        ({"setClusterParameter": {"changeStreams": {"$x": 0}}}, {}, 52),
        ({"setClusterParameter": {"defaultMaxTimeMS": {"readOperations": "1"}}}, {}, 14),
        ({"setClusterParameter": {}}, {}, 4),
        ({"setDefaultRWConcern": 1}, {"defaultReadConcern": {"level": 1}}, 14),
        ({"setDefaultRWConcern": 1}, {"defaultReadConcern": {"level": "snapshot"}}, 2),
        ({"setDefaultRWConcern": 1}, {"defaultReadConcern": {"x": 1}}, 40415),
        ({"setDefaultRWConcern": 1}, {"defaultWriteConcern": {"j": True}}, 2),
        ({"setDefaultRWConcern": 1}, {"defaultWriteConcern": {"w": "none"}}, 79),
        ({"setDefaultRWConcern": 1}, {"defaultWriteConcern": {"w": 1, "x": 1}}, 40415),
        ({"setFeatureCompatibilityVersion": "7.9"}, {"confirm": 1}, 4926900),
        ({"setFeatureCompatibilityVersion": "8.0"}, {}, 7369100),
        ({"setFeatureCompatibilityVersion": 8}, {"confirm": 1}, 14),
        ({"setIndexCommitQuorum": "c"}, {"indexNames": [], "commitQuorum": 1}, 27),
        ({"setIndexCommitQuorum": "c"}, {"indexNames": [1], "commitQuorum": 1}, 14),
        ({"setIndexCommitQuorum": "c"}, {"indexNames": ["a"], "commitQuorum": -1}, 9),
        ({"setIndexCommitQuorum": "c"}, {"indexNames": ["a"], "commitQuorum": True}, 14),
        ({"setUserWriteBlockMode": 1}, {"global": 0}, 14),
        ({"startSession": 1}, {"foo": 1}, 0),
        ({"top": 1}, {"foo": 1}, 0),
        ({"validate": "c"}, {"full": "yes", "foo": 1}, 0),
        ({"validate": "c"}, {"metadata": True, "full": 1}, 72),
        ({"validate": "c"}, {"background": True, "enforceFastCount": True}, 72),
        ({"validateDBMetadata": 1}, {"apiParameters": {}}, 40414),
        ({"validateDBMetadata": 1}, {"apiParameters": {"version": "1", "strict": 1}}, 14),
        ({"validateDBMetadata": 1}, {**API, "db": "a b"}, 13280),
        ({"validateDBMetadata": 1}, {**API, "db": "a.b"}, 73),
        ({"validateDBMetadata": 1}, {**API, "collection": ".a"}, 73),
        ({"whatsmyuri": 1}, {"foo": 1}, 0),
    ],
)
def test_arguments(client: Client, command: Doc, field: Doc, code: int) -> None:
    name = next(iter(command))
    database = "d" if name.startswith(("planCache", "setIndex", "validate")) else "admin"
    assert ask(client, {**command, **field}, database).get("code", 0) == code


@pytest.mark.parametrize(
    ("stage", "code"),
    [
        ({"$collStats": 1}, 5447000),
        ({"$collStats": {"count": {"x": 1}}}, 31170),
        ({"$collStats": {"storageStats": {"x": 1, "scale": None}}}, 0),
        ({"$collStats": {"latencyStats": {"histograms": None}}}, 14),
        ({"$planCacheStats": {"x": 1}}, 9),
        ({"$planCacheStats": {"allHosts": 1}}, 13111),
        ({"$planCacheStats": {"allHosts": True}}, 4503200),
        ({"$currentOp": 1}, 14),
        ({"$currentOp": {"localOps": True, "targetAllNodes": True}}, 9),
        ({"$querySettings": 1}, 7746800),
        ({"$listLocalSessions": 1}, 14),
        ({"$listLocalSessions": {"users": [{"user": "a"}]}}, 40414),
        ({"$listLocalSessions": {"users": [{**ME, "x": 1}]}}, 40415),
        ({"$listLocalSessions": {"users": [ME], "allUsers": True}}, 12),
    ],
)
def test_options_of_diagnostic_stages(client: Client, stage: Doc, code: int) -> None:
    of_collection = next(iter(stage)) in ("$collStats", "$planCacheStats")
    place = ("d", "c") if of_collection else ("admin", 1)
    command = {"aggregate": place[1], "pipeline": [stage], "cursor": {}}
    assert ask(client, command, place[0]).get("code", 0) == code


@pytest.mark.parametrize("level", ["available", "majority", "linearizable"])
def test_current_op_needs_local_read_concern(client: Client, level: str) -> None:
    command = {"pipeline": [{"$currentOp": {}}], "cursor": {}, "readConcern": {"level": level}}
    assert ask(client, {"aggregate": 1, **command})["code"] == 72


def test_sessions_are_listed_by_user(client: Client) -> None:
    def count(options: Doc) -> int:
        pipeline = [{"$listLocalSessions": options}]
        found = ask(client, {"aggregate": 1, "pipeline": pipeline, "cursor": {}})
        return len(found["cursor"]["firstBatch"])

    assert count({}) == count({"allUsers": True}) == count({"users": [{"user": "", "db": ""}]}) > 0
    assert count({"users": [ME]}) == 0


@pytest.mark.parametrize(
    ("limits", "objects", "reached"),
    [
        ({}, 3, False),
        ({"maxObjects": 1}, 2, True),
        ({"maxSize": 1}, 1, True),
        ({"maxObjects": 3, "maxSize": 1000}, 3, False),
    ],
)
def test_data_size_stops_at_a_limit(
    client: Client, limits: Doc, objects: int, reached: bool
) -> None:
    found = ask(client, {"dataSize": "d.c", **limits})
    assert (found["numObjects"], "maxReached" in found) == (objects, reached)


def test_a_profiling_filter_is_reported_in_full(client: Client) -> None:
    ask(client, {"profile": 0, "filter": {"op": "query"}}, "d")
    assert ask(client, {"profile": -1}, "d")["filter"] == {"op": {"$eq": "query"}}
    ask(client, {"profile": 0, "filter": "unset"}, "d")


def test_validate_looks_at_metadata_alone_or_counts(client: Client) -> None:
    assert "nrecords" not in ask(client, {"validate": "c", "metadata": True}, "d")
    found = ask(client, {"validate": "c"}, "d")
    assert (found["nrecords"], found["keysPerIndex"]) == (3, {"_id_": 3})


def test_cluster_parameters_have_fields_and_a_time(client: Client) -> None:
    def get() -> Doc:
        found: Doc = ask(client, {"getClusterParameter": "changeStreams"})["clusterParameters"][0]
        return found

    never = {"_id": "changeStreams", "clusterParameterTime": Timestamp(0, 0)}
    assert get() == {**never, "expireAfterSeconds": 3600}
    ask(client, {"setClusterParameter": {"changeStreams": {"expireAfterSeconds": 5.5}}})
    assert get()["expireAfterSeconds"] == 5
    ask(client, {"setClusterParameter": {"changeStreams": {}}})
    assert get()["expireAfterSeconds"] == 3600
    assert get()["clusterParameterTime"] > Timestamp(0, 0)


def test_a_write_block_is_released_for_its_reason(client: Client) -> None:
    block = {"setUserWriteBlockMode": 1}
    assert ask(client, {**block, "global": True, "reason": "DiskUseThresholdExceeded"})["ok"]
    assert ask(client, {**block, "global": True})["code"] == 20
    assert ask(client, {**block, "global": False, "reason": "Unspecified"})["code"] == 20
    assert ask(client, {**block, "global": False})["ok"]
