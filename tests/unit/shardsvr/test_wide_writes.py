"""Wide documents are stored without being decoded, with the results of the ordinary path."""

import asyncio

import pytest
from bson import Int64, Timestamp

from psdb_base.encoding import bson_codec
from psdb_base.scheduling import pausing
from psdb_base.scheduling.pausing import LARGE_BYTES
from psdb_shardsvr.writes.new_documents import NewDocuments
from support.stall_kit import IN_TRANSACTION, on_deployment

FIELDS = {f"field{n}": "v" * 60 for n in range(LARGE_BYTES // 70)}
RETRYABLE = {"lsid": IN_TRANSACTION["lsid"], "txnNumber": Int64(1)}


def wide(**fields):
    return FIELDS | fields


def insert(*documents, **options):
    return {"insert": "c", "documents": list(documents), **options}


def replace(query, replacement, options=None, **statement):
    statements = [{"q": query, "u": replacement, **statement}]
    return {"update": "c", "updates": statements, **(options or {})}


def index(key, **options):
    return {"createIndexes": "c", "indexes": [{"key": key, "name": "i", **options}]}


async def stored(server, name="c"):
    reply = await server.run({"find": name, "sort": {"k": 1}})
    return reply["cursor"]["firstBatch"]


@pytest.fixture
def decoded_sizes(monkeypatch):
    sizes, decode = [], bson_codec._c_decode
    monkeypatch.setattr(
        bson_codec, "_c_decode", lambda raw, *rest: sizes.append(len(raw)) or decode(raw, *rest)
    )
    return sizes


@pytest.mark.parametrize("sharded", [False, True])
def test_no_write_decodes_a_whole_document(decoded_sizes, sharded):
    async def scenario(server):
        await server.run(index({"k": 1, "a.b": 1}))
        if not sharded:
            server = server.on_shard()
        await server.run(insert(wide(_id=1, k=1, a=[{"b": 1}, {"b": 2}])))
        await server.run(replace({"field7": "v" * 60}, wide(k=2)))
        await server.run(replace({"_id": 2}, wide(k=3), upsert=True))
        await server.run(replace({}, wide(), {"update": "new"}, upsert=True))
        await server.run({"fsync": 1, "$db": "admin"})
        assert max(decoded_sizes) < LARGE_BYTES // 4
        assert await stored(server) == [{"_id": 1} | wide(k=2), {"_id": 2} | wide(k=3)]
        assert (await server.run({"validate": "c"}))["valid"]

    on_deployment(scenario)


def test_a_delete_decodes_only_the_id(decoded_sizes):
    async def scenario(server):
        await server.run(insert(wide(_id=1), wide(_id=2, k=2)))
        await server.run({"delete": "c", "deletes": [{"q": {"k": None}, "limit": 1}]})
        assert max(decoded_sizes) < LARGE_BYTES // 4
        assert [document["_id"] for document in await stored(server)] == [2]

    on_deployment(scenario)


SCRIPTS = {
    "ids": [
        insert(wide(k=1, _id=1), {"_id": 2} | wide(k=2), {"_id": 3, "k": 3}),
        insert(wide(_id=1), wide(_id=[1]), wide(_id={"a": 1}, k=4), ordered=False),
        replace({"k": 1}, wide(k=5, _id=1.0)),
        replace({"k": 2}, {"_id": 2} | wide(k=2)),
        replace({"k": 2}, wide(k=2)),
        replace({"k": 3}, wide(k=6, _id=4)),
        replace({"k": 3}, wide(k=6)),
        replace({"k": 9}, wide(k=9)),
    ],
    "upserts": [
        replace({"_id": 1}, wide(k=1), upsert=True),
        replace({"_id": 2}, wide(k=2), upsert=True),
        replace({"k": 3}, wide(k=3, _id=3), upsert=True),
        replace({"_id": 4}, wide(k=4, _id=5), upsert=True),
        replace({"_id.a": 1}, wide(k=5), upsert=True),
        replace({"k": 6}, wide(k=6, _id=[1]), upsert=True),
        replace({"k": 7}, wide(k=7, _id=1), upsert=True),
    ],
    "statements": [
        insert({"_id": 1, "k": 1}),
        replace({}, wide(k=2), multi=True),
        replace({}, wide(k=2), arrayFilters=[{"x": 1}]),
        replace({"$bad": 1}, wide(k=2)),
        replace({}, wide(k=2), hint="absent"),
        replace({}, wide(k=2, **{"$set": 1})),
        replace({}, {"$set": wide(k=3)}),
        replace({}, wide(k=4), sort={"k": 1}),
        {
            "update": "c",
            "updates": [
                {"q": {"_id": 1}, "u": u} for u in ({"k": 5}, wide(k=6), {"$inc": {"k": 1}})
            ],
        },
    ],
    "unique index": [
        index({"k": 1}, unique=True, partialFilterExpression={"on": True}),
        insert(wide(_id=1, k=1, on=True), wide(_id=2, k=2, on=True), wide(_id=3, k=1, on=True)),
        replace({"_id": 2}, wide(k=1, on=True)),
        replace({"_id": 2}, wide(k=[1, 3])),
        replace({"_id": 1}, wide(k=[2, 4], on=True)),
    ],
    "parallel arrays": [index({"k": 1, "a": 1}), insert(wide(_id=1, k=[1], a=[1]))],
    "wildcard index": [index({"k.$**": 1}), insert(wide(_id=1, k={"a": 1}))],
    "validator": [
        {"create": "c", "validator": {"field9": 1}},
        insert(wide(_id=1, field9=1), wide(_id=2)),
        replace({}, wide(k=1)),
    ],
    "retry": [
        insert({"_id": 1, "k": 1}),
        *[replace({"k": 1}, wide(k=2), RETRYABLE)] * 2,
        *[insert(wide(_id=2, k=3), **RETRYABLE | {"txnNumber": Int64(2)})] * 2,
        *[replace({"k": 4}, wide(_id=3, k=5), RETRYABLE | {"txnNumber": Int64(3)}, upsert=True)]
        * 2,
    ],
    "transaction": [
        insert({"_id": 1, "k": 1}),
        replace({}, wide(k=2), IN_TRANSACTION | {"startTransaction": True}),
        insert(wide(_id=2), **IN_TRANSACTION),
        {"abortTransaction": 1, **IN_TRANSACTION, "$db": "admin"},
    ],
    "profiler": [{"profile": 2}, insert({"_id": 1}), replace({}, wide(k=1))],
}
SHARDED = [
    insert(wide(_id=1, k=1), wide(_id=2, k=-1)),
    replace({"k": 1}, wide(k=1, n=1)),
    replace({"k": 1}, wide(k=2)),
    replace({"k": 1}, wide(k=2), RETRYABLE),
    replace({"k": 2}, wide(k=-2), RETRYABLE | {"txnNumber": Int64(2)}),
    replace({"k": 3}, wide(_id=3, k=3), upsert=True),
    replace({"k": 4}, wide(_id=4, k=-4), upsert=True),
]


@pytest.mark.sweep("transaction", "wildcard index")
@pytest.mark.parametrize("name", [*SCRIPTS, "sharded"])
def test_the_ordinary_path_agrees(monkeypatch, name):
    async def scenario(server):
        if name == "sharded":
            await server.spread("k")
        replies = [await server.send(command) for command in SCRIPTS.get(name, SHARDED)]
        assert (await server.run({"validate": "c"}))["valid"]
        shown = ("ok", "code", "n", "nModified", "upserted", "writeErrors")
        results = [[reply.get(field) for field in shown] for reply in replies]
        return results, list(map(bson_codec.encode, await stored(server)))

    shards = 2 if name == "sharded" else 1
    found = on_deployment(scenario, shards)
    monkeypatch.setattr(NewDocuments, "is_complete", lambda *_: False)
    assert found == on_deployment(scenario, shards)


@pytest.mark.long
def test_ids_and_empty_timestamps_are_filled_in():
    async def scenario(server):
        await server.run(insert(wide(k=1), wide(k=2, t=Timestamp(0, 0))))
        await server.run(replace({"k": 3}, wide(k=3, t=Timestamp(0, 0)), upsert=True))
        await server.run(replace({"k": 4}, wide(k=4), upsert=True))
        documents = await stored(server)
        assert [next(iter(document)) for document in documents] == ["_id"] * 4
        assert [bool(document["t"].time) for document in documents[1:3]] == [True, True]

    on_deployment(scenario)


RIVALS = {
    "update": {"update": "c", "updates": [{"q": {"_id": 1}, "u": {"$set": {"k": 5}}}]},
    "delete": {"delete": "c", "deletes": [{"q": {"_id": 1}, "limit": 1}]},
    "index": index({"field9": 1, "n": 1}),
    "drop": {"drop": "c"},
    "rename": {"renameCollection": "d.c", "to": "d.other", "$db": "admin"},
}


@pytest.mark.long
@pytest.mark.parametrize("rival", RIVALS)
def test_a_change_during_any_pause_is_respected(monkeypatch, rival):
    monkeypatch.setattr(pausing, "PAUSE_STEPS", 200)

    async def scenario(server):
        server, outcomes = server.on_shard(), set()
        for delay in range(44):
            await server.run({"dropDatabase": 1})
            await server.run(insert(wide(_id=1, k=1, n=0)))
            task = asyncio.ensure_future(server.send(replace({"k": 1}, wide(k=1, n=1))))
            for _ in range(delay):
                await pausing.next_turn()
            await server.run(RIVALS[rival])
            modified = (await task).get("nModified", 0)
            outcomes.add(modified)
            name = "other" if rival == "rename" else "c"
            left = [(document["k"], document["n"]) for document in await stored(server, name)]
            if rival in ("delete", "drop"):
                assert left == []
            else:
                assert left == [(5 if rival == "update" else 1, modified)]
                assert (await server.run({"validate": name}))["valid"]
        assert outcomes == ({1} if rival == "index" else {0, 1})

    on_deployment(scenario)
