"""The grouping of slow operations by query shape."""

from __future__ import annotations

from typing import Any

from psdb.dashboard.monitoring.slow_shapes import Entry, group, shape_of


def entry(
    second: int, ms: int, query: Any, plan: str = "", *, is_router: bool = True, **attr: Any
) -> Entry:
    command = "aggregate" if "pipeline" in query else "find"
    attr = {"ns": "d.c", "command": command, "query": query, "planSummary": plan} | attr
    time = {"$date": f"2026-01-01T00:00:{second:02}+00:00"}
    return Entry.of({"t": time, "attr": attr | {"durationMillis": ms}}, "a:1", is_router=is_router)


def test_a_shape_ignores_constants_but_not_names() -> None:
    assert shape_of({"from": "x", "b": {"$in": [1]}}) == shape_of({"b": {"$in": [2, 3]}, "from": 1})
    assert shape_of({"a": 1}) != shape_of({"a": {"$gt": 1}})
    assert shape_of([{"$lookup": {"from": "a"}}]) != shape_of([{"$lookup": {"from": "b"}}])


def test_shapes_are_ordered_by_the_time_that_clients_waited() -> None:
    entries = [entry(9, 500, {"filter": {"b": 1}}, "COLLSCAN")]
    for n in range(3):
        query = {"filter": {"a": n}}
        entries += [entry(n, 200, query), *(entry(n, 150, query, "COLLSCAN") for _ in range(2))]
    entries.append(entry(5, 100, {"filter": {"a": 2}}, "COLLSCAN", command="getMore"))
    assert [(row["count"], row["totalMs"]) for row, _ in group(entries)] == [(3, 700), (1, 500)]


def test_the_cursors_of_shards_are_not_further_runs() -> None:
    query, entries = {"filter": {"a": 1}}, []
    for run in (10, 20):
        entries += [
            entry(run, 200, {}, command="getMore", cursorid=run),
            *(
                entry(second, 150, query, "COLLSCAN", command="getMore", cursorid=run + shard)
                for shard in (1, 2)
                for second in (run, run + 3)
            ),
        ]
    assert [row["count"] for row, _ in group(entries)] == [2]


def test_a_command_without_a_plan_counts_once() -> None:
    shards = [entry(1, 150, {}, command="insert", is_router=False) for _ in range(2)]
    ((row, _),) = group([entry(1, 200, {}, command="insert"), *shards])
    assert (row["count"], row["totalMs"], row["plans"]) == (1, 200, [])


def test_the_reads_of_a_join_belong_to_its_pipeline() -> None:
    join = entry(2, 1500, {"pipeline": [{"$lookup": {"from": "f", "foreignField": "k"}}]})
    read = entry(1, 300, {"filter": {}}, "COLLSCAN", ns="d.f", docsExamined=900)
    unrelated = entry(1, 300, {"filter": {"z": 1}}, "COLLSCAN", ns="d.f")
    (row, (advice,)), _ = group([join, read, unrelated])
    assert (row["docs"], advice.collection, advice.pattern.key) == (900, "f", {"k": 1})


def test_a_sort_is_reported_unless_the_index_provides_it() -> None:
    query = {"filter": {"a": 1}, "sort": {"b": -1}}
    for plan, reasons in {"IXSCAN { a: 1 }": ["sort"], "IXSCAN { a: 1, b: 1 }": []}.items():
        ((_, advice),) = group([entry(1, 200, query, plan)])
        assert [one.reason for one in advice] == reasons


def test_a_scan_that_returns_most_documents_needs_no_index() -> None:
    for returned, count in {900: 0, 90: 1}.items():
        work: dict[str, Any] = {"docsExamined": 1000, "nreturned": returned}
        ((_, advice),) = group([entry(1, 200, {"filter": {"a": 1}}, "COLLSCAN", **work)])
        assert len(advice) == count


def test_advice_accepts_any_name_of_a_variable() -> None:
    for variable in ("$$k", "$$k.part", "$$price€", "$$NOW"):
        query = {"filter": {"$expr": {"$eq": ["$a", variable]}}}
        ((_, advice),) = group([entry(1, 200, query, "COLLSCAN")])
        assert [one.pattern.key for one in advice] == [{"a": 1}], variable


def test_explain_is_not_listed() -> None:
    assert group([entry(1, 200, {}, command="explain")]) == []


def test_a_batch_of_different_writes_counts_once() -> None:
    routed = entry(1, 200, {"q": {"a": 1}}, command="update")
    parts = [entry(1, 150, {"q": {name: 1}}, "COLLSCAN", command="update") for name in "ab"]
    assert [(row["count"], row["totalMs"]) for row, _ in group([routed, *parts])] == [(1, 200)]


def test_the_parts_of_a_stopped_request_may_end_after_it() -> None:
    query = {"filter": {"a": 1}}
    parts = [entry(6, 4000, query, "COLLSCAN") for _ in range(2)]
    rows = group([entry(5, 3000, query, errName="Interrupted"), *parts])
    assert [(row["count"], row["totalMs"]) for row, _ in rows] == [(1, 3000)]


def test_the_parts_on_other_namespaces_are_not_further_runs() -> None:
    inner = [{"$group": {"_id": "$a"}}]
    for request, part in [
        ({"pipeline": [{"$lookup": {"from": "f", "pipeline": inner}}]}, {"pipeline": inner}),
        ({"pipeline": [{"$unionWith": "f"}]}, {"pipeline": []}),
    ]:
        parts = [entry(1, 150, part, "COLLSCAN", ns="d.f") for _ in range(2)]
        rows = group([entry(1, 200, request), *parts])
        assert [(row["count"], row["totalMs"]) for row, _ in rows] == [(1, 200)]


def test_a_bulk_write_counts_once() -> None:
    parts = [entry(1, 150, {"q": {"a": 1}}, "COLLSCAN", command="update") for _ in range(2)]
    rows = group([entry(1, 200, {}, command="bulkWrite", ns="admin"), *parts])
    assert [(row["ns"], row["count"], row["totalMs"]) for row, _ in rows] == [("d.c", 1, 200)]
