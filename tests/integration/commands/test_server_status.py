"""`serverStatus`: the fields that monitoring tools read, and the accuracy of its counters."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from bson.int64 import Int64

from integration.behaviour import in_process
from integration.behaviour.in_process import Client

Doc = dict[str, Any]

TIMES = {"$clusterTime", "ok", "operationTime"}
READ_BY_MONGOSTAT = (
    "opcounters.insert",
    "opcountersRepl.insert",
    "mem.virtual",
    "mem.resident",
    "connections.current",
    "globalLock.currentQueue.readers",
    "globalLock.currentQueue.writers",
    "globalLock.activeClients.readers",
    "globalLock.activeClients.writers",
    "network.bytesIn",
    "network.bytesOut",
    "extra_info.page_faults",
    "storageEngine.name",
    "uptimeMillis",
)
READ_BY_EXPORTERS = (
    "asserts.user",
    "asserts.regular",
    "catalogStats.views",
    "globalLock.totalTime",
    "locks.Global",
    "metrics.commands.insert.total",
    "metrics.cursor.open.total",
    "metrics.cursor.timedOut",
    "metrics.document.inserted",
    "metrics.queryExecutor.scannedObjects",
    "metrics.ttl.deletedDocuments",
    "network.numRequests",
    "opLatencies.reads.latency",
    "transactions.totalStarted",
)


@pytest.fixture(scope="module", params=["member", "router"])
def client(request: Any) -> Iterator[Client]:
    with getattr(in_process, request.param)() as target:
        yield target.client(0)


@pytest.fixture(scope="module")
def member() -> Iterator[Client]:
    with in_process.member() as target:
        yield target.client(0)


def status(client: Client, **sections: Any) -> Doc:
    return client.ask([("admin", {"serverStatus": 1, **sections})])[0]


def at(document: Any, path: str) -> Any:
    for name in path.split("."):
        document = document[name]
    return document


@pytest.mark.parametrize("path", READ_BY_MONGOSTAT + READ_BY_EXPORTERS)
def test_monitoring_tools_find_their_metrics(member: Client, path: str) -> None:
    member.ask([("s", {"insert": "c", "documents": [{}]})])
    assert at(status(member), path) is not None


def test_uptime_is_whole_seconds(client: Client) -> None:
    found = status(client)
    assert type(found["uptime"]) is float
    assert found["uptime"].is_integer()
    assert type(found["uptimeMillis"]) is Int64


@pytest.mark.parametrize(
    ("command", "counted"),
    [
        ({"ping": 1}, {"command": 1}),
        ({"insert": "c", "documents": [{}, {}, {}]}, {"insert": 3}),
        ({"update": "c", "updates": [{"q": {}, "u": {"$set": {"a": 1}}}] * 2}, {"update": 2}),
        ({"delete": "c", "deletes": [{"q": {"_id": 0}, "limit": 1}]}, {"delete": 1}),
        ({"find": "c"}, {"query": 1}),
        ({"aggregate": "c", "pipeline": [], "cursor": {}}, {"query": 1}),
        ({"count": "c"}, {"command": 1}),
        ({"findAndModify": "c", "query": {"_id": 0}, "remove": True}, {"command": 1}),
        ({"getMore": Int64(7), "collection": "c"}, {"getmore": 1}),
        ({"nonsense": 1}, {}),
    ],
)
def test_opcounters(client: Client, command: Doc, counted: Doc) -> None:
    before = status(client)["opcounters"]
    client.ask([("s", command)])
    after = status(client)["opcounters"]
    after["command"] -= 1  # the second question
    assert {name: n - before[name] for name, n in after.items() if n != before[name]} == counted


def test_documents_errors_and_failures_are_counted(member: Client) -> None:
    before = status(member)
    member.ask(
        [
            ("s", {"insert": "d", "documents": [{"_id": 1}, {"_id": 2}, {"_id": 1}]}),
            ("s", {"update": "d", "updates": [{"q": {}, "u": {"$set": {"a": 1}}, "multi": True}]}),
            ("s", {"update": "d", "updates": [{"q": {"_id": 9}, "u": {"a": 1}, "upsert": True}]}),
            ("s", {"find": "d"}),
            ("s", {"find": "d", "filter": {"$no": 1}}),
            ("s", {"delete": "d", "deletes": [{"q": {}, "limit": 0}]}),
        ]
    )
    after = status(member)
    documents = {"inserted": 3, "updated": 2, "returned": 3, "deleted": 3}
    for name, count in documents.items():
        path = f"metrics.document.{name}"
        assert at(after, path) - at(before, path) == count, name
    assert after["asserts"]["user"] - before["asserts"]["user"] == 1
    find = after["metrics"]["commands"]["find"]
    assert (find["total"], find["failed"]) == (2, 1)


@pytest.mark.parametrize(
    ("sections", "there", "missing"),
    [
        ({}, "metrics", "mirroredReads"),
        ({"mirroredReads": 1, "metrics": 0}, "mirroredReads", "metrics"),
        ({"mirroredReads": "yes", "metrics": None}, "mirroredReads", "metrics"),
        ({"all": 1, "locks": False}, "mirroredReads", "locks"),
    ],
)
def test_sections_are_chosen(member: Client, sections: Doc, there: str, missing: str) -> None:
    found = status(member, **sections)
    assert there in found
    assert missing not in found


def test_exporters_poll_all_of_it(client: Client) -> None:
    data = client.ask([("admin", {"getDiagnosticData": "1"})])[0]["data"]
    assert data["serverStatus"].keys() == status(client).keys() - TIMES | {"start"}
    assert data["start"] <= data["end"]
