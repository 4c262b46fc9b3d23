"""A stream resumes only after an event of its own deployment."""

from __future__ import annotations

import pytest

from psdb_base.errors import MongoError
from psdb_base.identifiers import resume_tokens
from sim.operations.scripted import DB, A, B, C, scripted

OF_MONGODB = (
    "2B042C0100296E5A100421A8A38D29AF4ABFAE269D0EFC67099D463C6F7065726174696F6E54797065003C696E7365"
    "72740046646F63756D656E744B65790046645F696400646B36048D15D08F7FE692D18A000004"
)
"""A token of MongoDB 8.3, without its time."""


async def read(client, token=None, stages=(), **options):
    """Return the events after a token, and the stream's last token."""
    stage = {"$changeStream": {"startAfter": {"_data": token}, **options} if token else options}
    command, events = {"aggregate": "c", "pipeline": [stage, *stages], "cursor": {}}, []
    for _ in range(4):
        cursor = (await client.command(DB, command))["cursor"]
        events += cursor.get("firstBatch") or cursor.get("nextBatch", [])
        if not cursor["id"]:
            break
        command = {"getMore": cursor["id"], "collection": "c", "maxTimeMS": 1000}
    return events, cursor["postBatchResumeToken"]["_data"]


@pytest.mark.sweep
@pytest.mark.parametrize("is_routed", [False, True])
@scripted
async def test_a_foreign_token_fails_at_the_first_event(cluster, is_routed):
    client = cluster.inner if is_routed else cluster.direct(await cluster.other_set("plain"))
    await client.command(DB, {"create": "c"})
    _, start = await read(client)
    time = resume_tokens.parse({"_data": start}).time
    other = resume_tokens.event_token(time, 0, bytes(16), b"")
    tokens = [other, resume_tokens.skipped_token(other), resume_tokens.invalidate_token(other)]
    tokens.append(f"82{time:016X}{OF_MONGODB}")
    await client.command(DB, {"insert": "unwatched", "documents": [{}]})
    for token in tokens:
        assert await read(client, token) == ([], token)
    await client.command(DB, {"insert": "c", "documents": [{}, {}]})
    for token in tokens:
        for stages in ([], [{"$match": {"operationType": "insert"}}]):
            with pytest.raises(MongoError) as caught:
                await read(client, token, stages)
            assert caught.value.code == 280

    await client.command(DB, {"drop": "c"})
    await client.command(DB, {"insert": "c", "documents": [{"_id": "new"}]})
    events, last = await read(client, start)
    assert len(events) == 4
    for position, event in enumerate(events[:-1], 1):
        for token in (own := event["_id"]["_data"], resume_tokens.skipped_token(own)):
            assert (await read(client, token))[0] == events[position:]
    assert [event["documentKey"] for event in (await read(client, last))[0]] == [{"_id": "new"}]


@pytest.mark.long
@scripted
async def test_the_last_event_of_a_removed_shard_can_be_resumed(cluster):
    await cluster.shard()
    await cluster.move(0, B)
    _, start = await read(cluster.inner)
    await cluster.data(insert="c", documents=[{"k": 1}])
    (event,), _ = await read(cluster.inner, start)
    await cluster.move(0, A)
    await cluster.data(insert="c", documents=[{"k": 2}])
    for shard in (B, C):
        await cluster.admin(removeShard=shard)
        assert (await cluster.admin(removeShard=shard))["state"] == "completed"
        (following,), _ = await read(cluster.inner, event["_id"]["_data"])
        assert following["fullDocument"]["k"] == 2


@pytest.mark.long
@scripted
async def test_a_token_that_several_shards_share_is_not_returned_again(cluster):
    await cluster.admin(shardCollection=f"{DB}.c", key={"k": "hashed"})
    _, start = await read(cluster.inner)
    for name in "abcdef":
        await cluster.data(createIndexes="c", indexes=[{"key": {name: 1}, "name": name}])
    events, _ = await read(cluster.inner, start, showExpandedEvents=True)
    tokens = [event["_id"]["_data"] for event in events]
    assert len(set(tokens)) < len(tokens)
    for token in set(tokens):
        events, _ = await read(cluster.inner, token, showExpandedEvents=True)
        assert all(event["_id"]["_data"] > token for event in events)
