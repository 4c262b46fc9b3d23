"""A router serves what it can while config servers or unrelated shards are down."""

from __future__ import annotations

import asyncio

import pytest
from bson.int64 import Int64

from psdb_base.errors import Code, MongoError
from psdb_router.catalog import routing_table
from psdb_server.dispatch.error_labels import RESUMABLE_CHANGE_STREAM_ERROR
from sim.client import statement_errors
from sim.sharding.catalog_outages import READ_WRITE, error_of, scripted

FIND = {"find": "orders"}
REVOKE = {"revokeRolesFromUser": "app", "roles": [READ_WRITE]}
NO_MEMBER = Code.FAILED_TO_SATISFY_READ_PREFERENCE
JOIN = {"$lookup": {"from": "items", "localField": "k", "foreignField": "k", "as": "found"}}
KEY_INDEX = {"createIndexes": "items", "indexes": [{"key": {"k": 1}, "name": "k_1"}]}
AT_ONCE = 0.1


def aggregate(name, *stages, **options):
    return {"aggregate": name, "pipeline": [*stages], "cursor": {}, **options}


async def keep_reading(cluster, client, seconds):
    """Read once a second, and return the longest wait."""
    waits = []
    for _ in range(seconds):
        waits.append(await cluster.timed(client.command("shop", FIND)))
        await asyncio.sleep(1)
    return max(waits)


async def fail_users_info(cluster, mode, **data):
    command = {"configureFailPoint": "failCommand", "mode": mode}
    command["data"] = {"failCommands": ["usersInfo"], "failInternalCommands": True, **data}
    await cluster.connect(cluster.config_servers()[0]).command("admin", command)


def isolate(cluster, node):
    """Make a config secondary lag. The routers still reach it."""
    for other in cluster.sets["config"]:
        if other is not node:
            cluster.fabric.cut(node.name, other.name)


@scripted
async def test_a_restarted_router_works_with_one_config_server(cluster):
    cluster.stop_two_config_servers()
    await cluster.restart_router()
    client = await cluster.log_in("root")
    requests = [
        ("shop", {"listCollections": 1}),
        ("shop", aggregate("orders", {"$merge": "totals"})),
        ("shop", KEY_INDEX),
        ("admin", {"usersInfo": 1}),
        ("admin", {"rolesInfo": 1}),
        ("admin", {"getDefaultRWConcern": 1}),
        ("admin", {"getClusterParameter": "*"}),
        ("admin", {"listShards": 1}),
        ("admin", {"listDatabases": 1}),
    ]
    for db, command in requests:
        assert await cluster.timed(client.command(db, command)) < AT_ONCE, command
    assert len(await client.find_all("shop", {"find": "totals"})) == 2
    new_index = {**KEY_INDEX, "indexes": [{"key": {"v": 1}, "name": "v_1"}]}
    assert (await error_of(client.command("shop", new_index))).code == NO_MEMBER
    assert (await error_of(client.command("missing", FIND))).code == NO_MEMBER


@pytest.mark.long
@scripted
async def test_cached_users_are_renewed_by_a_secondary(cluster):
    client = await cluster.log_in()
    await client.command("shop", FIND)
    cluster.stop_two_config_servers()
    assert await keep_reading(cluster, client, 70) < AT_ONCE


@pytest.mark.long
@scripted
async def test_an_entry_that_never_commits_does_not_disqualify_the_last_member(cluster):
    for node in cluster.config_servers()[1:]:
        node.cut_power()
    change = asyncio.ensure_future(error_of(cluster.admin.command("admin", {"balancerStart": 1})))
    await asyncio.sleep(0.1)
    client = await cluster.log_in()
    await client.command("shop", KEY_INDEX)
    await change
    assert await keep_reading(cluster, await cluster.log_in(), 40) < AT_ONCE


@pytest.mark.long
@scripted
async def test_a_hung_config_primary_stalls_no_cached_user(cluster):
    client = await cluster.log_in()
    await asyncio.sleep(14)
    cluster.loop.pause(cluster.config_servers()[0].owner)
    assert await cluster.timed(client.command("shop", FIND)) < 1 + AT_ONCE  # loads the routing
    assert await keep_reading(cluster, client, 70) < AT_ONCE


@pytest.mark.long
@pytest.mark.parametrize("learns_by", ["own change", "login", "renewal"])
def test_a_lagging_secondary_restores_no_access(learns_by):
    async def script(cluster):
        client, root = await cluster.log_in(), await cluster.log_in("root")
        await client.command("shop", FIND)
        *others, lagging = cluster.config_servers()
        isolate(cluster, lagging)
        await (root if learns_by == "own change" else cluster.admin).command("admin", REVOKE)
        if learns_by == "login":
            await cluster.log_in()
        await asyncio.sleep(21 if learns_by == "renewal" else 0)
        for node in others:
            node.cut_power()
        for _ in range(3):
            error = await error_of(client.command("shop", FIND))
            assert error.code in (Code.UNAUTHORIZED, NO_MEMBER)
            await asyncio.sleep(20)
        assert (await error_of(cluster.log_in())).code == NO_MEMBER

    scripted(script)()


@pytest.mark.long
@pytest.mark.parametrize("change", [REVOKE, {"dropUser": "app"}], ids=["revoke", "drop"])
def test_a_removal_that_is_seen_before_its_commit_is_not_undone(change):
    async def script(cluster):
        async def has_access():
            try:
                return bool(await (await cluster.log_in()).command("shop", FIND))
            except MongoError:
                return False

        assert await has_access()
        primary, slow, lagging = cluster.config_servers()
        await asyncio.sleep(1)  # until all members have applied the log
        isolate(cluster, lagging)
        cluster.loop.pause(slow.owner)
        changing = asyncio.ensure_future(cluster.admin.command("admin", change))
        await asyncio.sleep(AT_ONCE)
        had_access = await has_access()
        cluster.loop.resume(slow.owner)
        await changing
        for node in (primary, slow):
            node.cut_power()
        assert had_access or not await has_access()

    scripted(script)()


@pytest.mark.long
@scripted
async def test_a_secondary_answers_no_login_while_the_primary_is_merely_slow(cluster):
    isolate(cluster, cluster.config_servers()[2])
    await cluster.admin.command("admin", {"dropUser": "app"})
    await fail_users_info(cluster, "alwaysOn", blockConnection=True, blockTimeMS=5000)
    counts = cluster.count_commands()
    assert (await error_of(cluster.log_in())).code == Code.AUTHENTICATION_FAILED
    assert counts["usersInfo"] == 1


@pytest.mark.long
@scripted
async def test_an_invalidation_discards_the_read_in_flight(cluster):
    client, accounts = await cluster.log_in(), cluster.router.node.accounts
    channel, replied, released = accounts._config.channel, asyncio.Event(), asyncio.Event()
    send = channel.command

    async def held(db, body):
        reply = await send(db, body)
        if "usersInfo" in body:
            replied.set()
            await released.wait()
        return reply

    channel.command = held
    await replied.wait()  # the renewal
    await cluster.admin.command("admin", REVOKE)
    accounts.changed()
    released.set()
    await asyncio.sleep(AT_ONCE)
    assert (await error_of(client.command("shop", FIND))).code == Code.UNAUTHORIZED


@pytest.mark.long
@scripted
async def test_connections_share_one_cached_user(cluster):
    clients = [await cluster.log_in() for _ in range(10)]
    counts = cluster.count_commands()
    await asyncio.gather(*(keep_reading(cluster, client, 35) for client in clients))
    assert counts["usersInfo"] <= 2
    for client in clients:
        await client.close()
    counts.clear()
    await asyncio.sleep(60)
    assert not counts["usersInfo"]


@pytest.mark.long
@scripted
async def test_the_router_repeats_a_failed_read_of_a_user(cluster):
    await fail_users_info(cluster, {"times": 2}, closeConnection=True)
    await (await cluster.log_in()).command("shop", FIND)


@pytest.mark.long
@scripted
async def test_without_config_servers_users_expire_and_streams_can_resume(cluster):
    client, session = await cluster.log_in(), {"lsid": cluster.admin.lsid}
    await client.command("shop", FIND)
    cursors = [
        (await client.command("shop", command | session))["cursor"]["id"]
        for command in (aggregate("orders", {"$changeStream": {}}), FIND | {"batchSize": 1})
    ]
    for node in cluster.sets["config"]:
        node.cut_power()
    assert await keep_reading(cluster, client, 29) < AT_ONCE
    await asyncio.sleep(1)
    for cursor, labels in zip(cursors, [(RESUMABLE_CHANGE_STREAM_ERROR,), ()], strict=True):
        get_more = {"getMore": cursor, "collection": "orders", **session}
        error = await error_of(client.command("shop", get_more))
        assert (error.code, error.labels) == (NO_MEMBER, labels)


@scripted
async def test_concurrent_clients_share_one_load_of_a_routing_table(cluster):
    clients = [await cluster.log_in() for _ in range(20)]
    counts, built = cluster.count_commands(), []

    class Counted(routing_table.ChunkMap):
        def __init__(self, *arguments):
            built.append(self)
            super().__init__(*arguments)

    find = {"find": "items", "filter": {"k": 100}}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(routing_table, "ChunkMap", Counted)
        found = await asyncio.gather(*(client.find_all("shop", find) for client in clients))
    assert found == [[{"_id": 100, "k": 100}]] * len(clients)
    assert counts["_configsvrGetRouting"] == len(built) == 1


@pytest.mark.long
@scripted
async def test_a_shared_read_does_not_hide_a_new_database(cluster):
    first, second = await cluster.log_in("root"), await cluster.log_in("root")
    channel = cluster.router.node.routing.config.channel
    send = channel.command

    async def late(db, body):
        reply = await send(db, body)
        await asyncio.sleep(0.5)
        return reply

    channel.command = late
    earlier = asyncio.ensure_future(first.find_all("new", FIND))
    await asyncio.sleep(0.05)
    await cluster.admin.command("admin", {"enableSharding": "new", "primaryShard": "c"})
    await cluster.admin.command("new", {"insert": "orders", "documents": [{"_id": 1}]})
    assert not earlier.done()
    assert await second.find_all("new", FIND) == [{"_id": 1}]
    await earlier


@pytest.mark.long
@scripted
async def test_a_change_stream_pauses_without_a_config_primary(cluster):
    client, session = await cluster.log_in(), {"lsid": cluster.admin.lsid}
    stopped = cluster.config_servers()[:2]
    cluster.stop_two_config_servers()
    await asyncio.sleep(2)
    opened = await client.command("shop", aggregate("orders", {"$changeStream": {}}) | session)
    await client.command("shop", {"insert": "orders", "documents": [{"_id": 1}]})

    async def next_keys():
        get_more = {"getMore": opened["cursor"]["id"], "collection": "orders", **session}
        events = (await client.command("shop", get_more))["cursor"]["nextBatch"]
        return [event["documentKey"] for event in events]

    start = cluster.loop.time()
    assert [await next_keys() for _ in range(20)] == [[]] * 20
    assert cluster.loop.time() - start == pytest.approx(20, abs=1)
    await stopped[0].start()
    assert [key for _ in range(10) for key in await next_keys()] == [{"_id": 1}]


@pytest.mark.long
@scripted
async def test_a_write_to_a_shard_that_is_down_fails_its_statements(cluster):
    """MongoDB 8.3 gives these replies."""
    client = await cluster.log_in()
    cluster.sets["b"][0].cut_power()
    await asyncio.sleep(5)  # until the monitor notices
    transaction = {"lsid": client.lsid, "txnNumber": Int64(1), "autocommit": False}
    for name in ("orders", "items"):
        insert = {"insert": name, "documents": [{"k": 101}, {"k": 102}]}
        assert statement_errors(await client.command("shop", insert)) == [NO_MEMBER]
        unordered = await client.command("shop", insert | {"ordered": False})
        assert (unordered["n"], statement_errors(unordered)) == (0, [NO_MEMBER] * 2)
        bulk = {"bulkWrite": 1, "ops": [{"insert": 0, "document": {"k": 101}}] * 2}
        reply = await client.command("admin", bulk | {"nsInfo": [{"ns": f"shop.{name}"}]})
        assert (reply["nErrors"], statement_errors(reply)) == (1, [NO_MEMBER])
    mixed = {"insert": "items", "documents": [{"k": 101}, {"k": 201}], "ordered": False}
    reply = await client.command("shop", mixed)
    assert (reply["n"], [row["index"] for row in reply["writeErrors"]]) == (1, [0])
    reply = await client.command("shop", {"delete": "items", "deletes": [{"q": {}, "limit": 0}]})
    assert (reply["n"], statement_errors(reply)) == (3, [NO_MEMBER])
    first = await client.command("shop", insert | transaction | {"startTransaction": True})
    assert statement_errors(first) == [NO_MEMBER]
    commit = client.command("admin", {"commitTransaction": 1, **transaction})
    assert (await error_of(commit)).code == Code.NO_SUCH_TRANSACTION


NOTHING = {"k": {"$in": []}}
ON_B_AND_C = {"k": {"$gte": 100}}
BY_VARIABLE = {
    "from": "items",
    "let": {"k": "$k"},
    "pipeline": [{"$match": {"$expr": {"$eq": ["$k", "$$k"]}}}],
    "as": "found",
}
GRAPH = {"from": "items", "startWith": "$k", "connectFromField": "k", "connectToField": "k"}
UNION = {"coll": "items", "pipeline": [{"$match": ON_B_AND_C}]}
WITHOUT_A = [
    ("shop", aggregate("orders", JOIN)),
    ("shop", aggregate("orders", JOIN, collation={"locale": "en"})),
    ("shop", aggregate("orders", JOIN, {"$group": {"_id": None, "n": {"$sum": 1}}})),
    ("shop", aggregate("items", {"$match": ON_B_AND_C}, JOIN)),
    ("shop", aggregate("orders", {"$lookup": JOIN["$lookup"] | {"pipeline": [{"$limit": 1}]}})),
    ("shop", aggregate("orders", {"$lookup": BY_VARIABLE})),
    ("shop", aggregate("orders", {"$graphLookup": GRAPH | {"as": "found"}})),
    ("shop", aggregate("orders", {"$unionWith": UNION})),
    ("shop", aggregate("orders", {"$merge": "items"})),
    ("shop", aggregate("items", {"$match": NOTHING})),
    ("shop", {"find": "items", "filter": NOTHING}),
    ("shop", {"count": "items", "query": NOTHING}),
    ("shop", {"distinct": "items", "key": "k", "query": NOTHING}),
    ("shop", {"delete": "items", "deletes": [{"q": NOTHING, "limit": 0}]}),
    ("shop", {"findAndModify": "items", "query": ON_B_AND_C | {"v": 1}, "remove": True}),
    ("shop", {"listIndexes": "items"}),
    ("shop", {"listSearchIndexes": "items"}),
    ("shop", {"find": "items", "filter": ON_B_AND_C, "readConcern": {"level": "snapshot"}}),
    ("missing", FIND),
    ("missing", {"listCollections": 1}),
    ("shop", aggregate("orders", {"$lookup": JOIN["$lookup"] | {"from": "missing"}})),
]


@pytest.mark.long
@pytest.mark.parametrize("state", ["down", "down before the router starts", "hung"])
def test_no_request_needs_the_first_shard_without_its_data(state):
    async def script(cluster):
        (first,) = cluster.sets["a"]
        if state == "hung":
            cluster.loop.pause(first.owner)
        else:
            first.cut_power()
        if state == "down before the router starts":
            await cluster.restart_router()
        client = await cluster.log_in("root")
        await asyncio.sleep(4.1 if state == "hung" else 0)  # until the monitor notices
        for db, command in WITHOUT_A:
            start = cluster.loop.time()
            assert "writeErrors" not in await client.command(db, command)
            assert cluster.loop.time() - start < AT_ONCE, command

    scripted(script)()


@pytest.mark.long
@scripted
async def test_a_join_leaves_a_shard_whose_failure_is_not_yet_known(cluster):
    client = await cluster.log_in()
    cluster.loop.pause(cluster.sets["a"][0].owner)
    assert await cluster.timed(client.command("shop", aggregate("orders", JOIN))) < 1 + AT_ONCE
