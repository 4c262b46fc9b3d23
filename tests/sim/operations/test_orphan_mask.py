"""The orphan mask is right on secondaries, at a snapshot, on a recipient and after a restart."""

import pytest

from psdb_shardsvr.migration import recipient
from psdb_store.options import StoreOptions
from psdb_store.records.record_mask import HIDDEN
from sim.operations.scripted import DB, NS, A, B, scripted

pytestmark = pytest.mark.long
COUNT = 2400
DOCUMENTS = [{"_id": k, "k": k, "kind": k % 4, "amount": 1} for k in range(COUNT)]
TOTAL = [{"$group": {"_id": None, "n": {"$sum": "$amount"}}}]
INDEXED_COUNT = [{"$match": {"kind": 3}}, {"$count": "n"}]


@pytest.fixture(autouse=True)
def _room_for_the_mask(monkeypatch):
    monkeypatch.setattr("sim.workloads.sharded.draw_store_options", lambda _rng: StoreOptions())


async def leave_orphans(cluster):
    """Move the last of three equal chunks from `A` to `B`."""
    await cluster.shard(DOCUMENTS, [800, 1600])
    await cluster.data(createIndexes="c", indexes=[{"key": {"kind": 1}, "name": "kind"}])
    await cluster.move(1600, B)


async def check(cluster, amount=1, **options):
    """Check a scan of columns, a count of index entries and a fetch."""

    async def read(**command):
        return await cluster.inner.find_all(DB, command | options)

    for _ in range(3):  # the first reads fill the mask
        (total,) = await read(aggregate="c", pipeline=TOTAL, cursor={})
        assert total["n"] == amount * COUNT
        assert await read(aggregate="c", pipeline=INDEXED_COUNT, cursor={}) == [{"n": 600}]
        found = await read(find="c", filter={"kind": 1}, sort={"_id": 1})
        assert found == [each | {"amount": amount} for each in DOCUMENTS[1::4]]


def part_of(node):
    return node.member.engine.collection(DB, "c")


def hidden(node):
    return part_of(node).mask.flags_below(0).count(HIDDEN)


@scripted(members=2)
async def test_on_a_secondary(cluster):
    options = {"$readPreference": {"mode": "secondary"}}
    await leave_orphans(cluster)
    (secondary,) = [node for node in cluster.groups[A] if node is not cluster.primary(A)]
    await check(cluster, **options)
    assert hidden(secondary) == 800
    for k, shard, orphans in ((800, B, 1600), (1600, A, 800)):
        await cluster.move(k, shard)
        await check(cluster, **options)
        assert hidden(secondary) == orphans


@scripted
async def test_at_a_snapshot(cluster):
    await leave_orphans(cluster)
    await check(cluster)
    cursor = (await cluster.data(find="c", limit=1, readConcern={"level": "snapshot"}))["cursor"]
    snapshot = {"level": "snapshot", "atClusterTime": cursor["atClusterTime"]}
    await cluster.data(update="c", updates=[{"q": {}, "u": {"$inc": {"amount": 1}}, "multi": True}])
    for _ in range(2):  # neither read may spoil the other's flags or columns
        await check(cluster, amount=2)
        assert hidden(cluster.primary(A)) == 800
        await check(cluster, readConcern=snapshot)
    await cluster.move(800, B)
    await check(cluster, readConcern=snapshot)


@scripted
async def test_on_a_recipient(cluster, monkeypatch):
    await leave_orphans(cluster)
    await check(cluster)
    take, seen = recipient._take, []

    async def check_after_cloning(*arguments):
        await take(*arguments)
        if cluster.part(B).count == 1600 and not seen:
            await check(cluster)
            seen.append(hidden(cluster.primary(B)))

    monkeypatch.setattr(recipient, "_take", check_after_cloning)
    move = {"moveChunk": NS, "find": {"k": 800}, "to": B}
    await cluster.router_client().inner.command("admin", move)
    assert seen == [800]
    await check(cluster)


@scripted
async def test_after_a_restart(cluster):
    await leave_orphans(cluster)
    await check(cluster)
    donor = cluster.primary(A)
    await cluster.restart(donor)
    await cluster.until(lambda: donor.node and donor.member.is_primary)
    await check(cluster)
    assert hidden(donor) == 800
