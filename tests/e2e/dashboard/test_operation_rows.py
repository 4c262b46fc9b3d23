"""Rows for running and slow operations, from replies that are hard to produce on demand."""

from __future__ import annotations

from typing import Any

from psdb.dashboard.monitoring.operation_rows import (
    is_user_operation,
    slow_row,
    without_router_copies,
)


def row(second: float, **attr: Any) -> dict[str, Any]:
    line = {"t": {"$date": f"2026-01-01T00:00:{second:06.3f}+00:00"}, "attr": attr}
    return slow_row(line, "a:1")


def test_an_operation_without_an_id_is_not_listed() -> None:
    coordinator = {"active": True, "command": {"drop": "c"}}
    assert not is_user_operation(coordinator)
    assert is_user_operation(coordinator | {"opid": 1})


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
