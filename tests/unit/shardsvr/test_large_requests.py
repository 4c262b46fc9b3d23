"""Large requests yield to other clients, and oversized ones are rejected before decoding."""

from __future__ import annotations

import pytest

from psdb_base.limits import WRITE_BATCH_COUNT_MAX
from psdb_base.scheduling import pausing
from psdb_server.arguments import writes
from psdb_server.diagnostics.slow_queries import SlowQueries
from psdb_shardsvr.writes import units
from psdb_wire import frames
from support.stall_kit import Deployment, Doc, message_of, on_deployment
from support.work import calls_of

BATCHES = {
    "update": {"updates": [{"q": {"_id": n}, "u": {"$inc": {"n": 1}}} for n in range(100)]},
    "delete": {"deletes": [{"q": {"_id": n}, "limit": 1} for n in range(100)]},
}


@pytest.mark.long
@pytest.mark.parametrize("name", BATCHES)
def test_a_batch_yields_between_statements(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(units, "DOCUMENTS_MAX", 10)
    monkeypatch.setattr(pausing, "YIELD_DOCUMENTS", 10)

    async def scenario(server: Deployment) -> None:
        await server.run({"insert": "c", "documents": [{"_id": n} for n in range(100)]})
        await server.run({name: "none", **BATCHES[name]})  # imports the modules
        work = await server.work_of({name: "c", **BATCHES[name]})
        assert work.longest < work.total / 2

    on_deployment(scenario)


@pytest.mark.sweep
@pytest.mark.parametrize("shards", [2, 1])
@pytest.mark.parametrize(
    "statement",
    [
        {"q": {"g": 1}, "u": {"$inc": {"n": 1}}, "multi": True},
        {"q": {"k": {"$gte": 0, "$mod": [200, 119]}}, "u": {"$inc": {"n": 1}}},
        {"q": {"k": {"$mod": [200, 199]}}, "u": {"$inc": {"n": 1}}, "multi": True},
    ],
    ids=["many matches", "a late match", "no match"],
)
def test_a_batch_yields_by_the_work_of_its_statements(statement: Doc, shards: int) -> None:
    async def scenario(server: Deployment) -> None:
        if shards > 1:
            await server.spread("k")
        await server.run({"insert": "c", "documents": [{"k": n, "g": n % 2} for n in range(120)]})
        await server.run({"update": "c", "updates": [statement]})  # imports the modules
        work = await server.work_of({"update": "c", "updates": [statement] * 40})
        assert work.longest < work.total / 3

    on_deployment(scenario, shards)


def test_an_oversized_batch_is_neither_split_nor_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    assert frames.SEQUENCE_COUNT_MAX > WRITE_BATCH_COUNT_MAX, "a truncated batch is rejected"
    monkeypatch.setattr(writes, "WRITE_BATCH_COUNT_MAX", 10)
    monkeypatch.setattr(frames, "SEQUENCE_COUNT_MAX", 50)

    def deletes(count: int) -> Doc:
        return {"delete": "c", "deletes": [{"q": {}, "limit": 0}] * count}

    async def scenario(server: Deployment) -> None:
        few, many = [await server.measure(deletes(count)) for count in (50, 1000)]
        assert few[1]["code"] == many[1]["code"] == 16
        assert many[0].total < few[0].total + 50

    on_deployment(scenario)
    assert len(frames.parse(message_of(deletes(50))).sequences[0][1]) == 50


@pytest.mark.long
def test_excess_stages_are_not_decoded() -> None:
    def aggregate(count: int) -> Doc:
        stage = {"$set": {"a": [{"b": "x" * 300}]}}
        return {"aggregate": "c", "pipeline": [stage] * count, "cursor": {}}

    async def scenario(server: Deployment) -> None:
        await server.send(aggregate(1001))  # imports the modules
        few, many = [await server.measure(aggregate(count)) for count in (1001, 5000)]
        assert few[1]["code"] == many[1]["code"] == 7749501
        assert many[0].total < few[0].total * 1.1

    on_deployment(scenario)


def test_a_large_slow_query_is_not_encoded() -> None:
    def calls(count: int) -> int:
        queries, command = SlowQueries(), {"aggregate": "c", "pipeline": [{"$skip": 1}] * count}
        made = calls_of(lambda: queries.add(0, {}, command))
        assert '"query":{"truncated":true}' in queries.lines()[0]
        return made

    assert calls(50_000) == calls(5000)


@pytest.mark.parametrize(("parts", "code"), [(255, None), (256, 10396001), (100_000, 10396001)])
def test_an_overlong_update_path_is_rejected_at_once(parts: int, code: int | None) -> None:
    async def scenario(server: Deployment) -> None:
        statement = {"q": {}, "u": {"$unset": {".".join("a" * parts): 1}}}
        work, reply = await server.measure({"update": "c", "updates": [statement]})
        assert reply.get("writeErrors", [{}])[0].get("code") == code
        assert work.total < 50_000

    on_deployment(scenario)
