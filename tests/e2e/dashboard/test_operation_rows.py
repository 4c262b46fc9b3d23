"""Rows for running and slow operations, from replies that are hard to produce on demand."""

from __future__ import annotations

from typing import Any

import pytest

from psdb.dashboard.monitoring.balance import Pace
from psdb.dashboard.monitoring.operation_rows import slow_row, without_router_copies
from psdb.dashboard.monitoring.running_work import Operation, running_work


def row(second: float, **attr: Any) -> dict[str, Any]:
    line = {"t": {"$date": f"2026-01-01T00:00:{second:06.3f}+00:00"}, "attr": attr}
    return slow_row(line, "a:1")


def running(command: dict[str, Any], seconds: int = 5, **fields: Any) -> Operation:
    entry = {"active": True, "ns": "a.c", "command": command, "microsecs_running": seconds * 10**6}
    return Operation("router:1", entry | fields)


@pytest.mark.parametrize(
    "coordinator",
    [
        {"desc": "MoveChunk", "currentPhase": "section", "opid": "s:1"},
        {
            "desc": "ReshardingCoordinator",
            "provenance": "moveCollection",
            "coordinatorState": "committing",
        },
        {"desc": "ReshardingCoordinator", "provenance": "shardCollection"},
        {"desc": "DropCollectionCoordinator"},
    ],
)
def test_work_that_nothing_can_end_has_a_row_without_a_button(coordinator: dict[str, Any]) -> None:
    (work,) = running_work([], [running({}, shard="s", **coordinator)])
    assert "be stopped" in work.row()["obstacle"]


def test_a_request_that_waits_behind_a_resharding_does_not_abort_it() -> None:
    resharding = running(
        {}, shard="config", desc="ReshardingCoordinator", provenance="reshardCollection"
    )
    waiting, other = running_work([running({"drop": "c"}, 9, opid=1)], [resharding])
    assert waiting.way_to_stop() == "It cannot be stopped."
    assert [step.command for step in other.way_to_stop()] == [{"abortReshardCollection": "a.c"}]


def test_the_rest_of_a_killed_request_is_not_taken_for_the_next_one() -> None:
    session = {"lsid": {"id": b"1"}}
    rest = running({"find": "c"}, 9, shard="s", opid="s:1", **session)
    found = running_work([running({"count": "c"}, 1, opid=2, **session)], [rest])
    assert [work.parts for work in found] == [["router:1 s:1"], ["router:1 2"]]


def test_each_index_build_is_stopped_by_itself() -> None:
    long = {"$truncated": '{ createIndexes: "c", indexes: [ { name: "a_1", key: ...'}
    requests = [
        running({"createIndexes": "c", "indexes": [{"name": name}]}, opid=name)
        for name in ("a_1", "b_1")
    ]
    found = running_work(requests, [running(long, shard="s", opid="s:1")])
    assert [[step.command["op"] for step in work.way_to_stop()] for work in found] == [
        ["s:1"],
        ["b_1"],
    ]


def test_a_read_of_the_balance_that_has_waited_does_not_delay_the_next() -> None:
    pace = Pace()
    pace.record(0, 0.05, has_failed=False)
    pace.record(2, 5, has_failed=False)
    assert pace.is_due(7, is_outdated=False)


def test_a_costly_balance_keeps_its_share_while_the_catalog_changes() -> None:
    pace, reads = Pace(), []
    for now in range(3000):
        if pace.is_due(now, is_outdated=True):
            pace.record(now, now + 1, has_failed=False)
            reads.append(now)
    assert reads[1] == 3
    assert len(reads) <= 3000 / 20 + 3


def test_a_log_line_in_mongodb_format_has_its_filter() -> None:
    command = {"find": "c", "filter": {"at": {"$gt": {"$date": "2026-01-31T00:00:00Z"}}}}
    slow = row(0, ns="a.c", command=command, planSummary="COLLSCAN")
    assert (slow["command"], slow["suggestedIndexes"]) == ("find", ["{ at: 1 }"])
    assert slow["filter"] == '{ at: { $gt: ISODate("2026-01-31T00:00:00Z") } }'


def test_only_commands_about_another_collection_lose_the_admin_prefix() -> None:
    logged = ["admin.shop.orders", "admin.system.users", "admin.c", "shop.a.b"]
    assert [row(0, ns=ns)["ns"] for ns in logged] == ["shop.orders", *logged[1:]]


def test_the_name_of_a_shard_or_user_is_not_shown_as_a_collection() -> None:
    for command, ns in {
        "addShard": "admin.c/127.0.0.1:27018",
        "removeShard": "admin.c",
        "startShardDraining": "admin.c",
        "movePrimary": "admin.shop",
        "createUser": "shop.a.smith",
    }.items():
        assert row(0, ns=ns, command=command)["ns"] == ""
    assert row(0, ns="admin.shop.orders", command="analyzeShardKey")["ns"] == "shop.orders"


def test_a_router_row_is_hidden_only_by_the_same_operation() -> None:
    find = {"ns": "a.c", "command": "find", "durationMillis": 200}
    shard, router, later = row(1, **find, planSummary="COLLSCAN"), row(1.01, **find), row(5, **find)
    assert without_router_copies([router, shard, later]) == [shard, later]
    shard["filter"] = "{ a: 1 }"
    other = router | {"filter": "{ b: 1 }"}
    assert without_router_copies([router, shard, other]) == [shard, other]
