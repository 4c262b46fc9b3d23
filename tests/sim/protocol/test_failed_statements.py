"""A failed statement aborts its transaction, with the label by which drivers retry it."""

from __future__ import annotations

from unittest.mock import patch

from sim.client import statement_errors
from sim.operations.scripted import B, scripted
from sim.protocol.steps import TRANSIENT, Transaction, fail_point, numbered, on_two_shards, stored

INCREMENT = {"$inc": {"n": 1}}


def updating(query, **options):
    """Return an `update` and a `bulkWrite` with the same unordered statements."""
    updates = [{"q": query, "u": INCREMENT, **options}, {"q": {}, "u": INCREMENT, "multi": True}]
    ops = [
        {"update": 0, "filter": query, "updateMods": INCREMENT, **options},
        {"update": 0, "filter": {}, "updateMods": INCREMENT, "multi": True},
    ]
    return [
        {"update": "c", "updates": updates, "ordered": False},
        {"db": "admin", "bulkWrite": 1, "ops": ops, "nsInfo": [{"ns": "d.c"}], "ordered": False},
    ]


@scripted
async def test_a_failover_is_a_transient_error(cluster):
    await on_two_shards(cluster, numbered([1, 101]))
    selection = {"failCommands": ["update"], "failInternalCommands": True}
    for failure in ({"errorCode": 10107}, {"closeConnection": True}, {"errorCode": 267}):
        await fail_point(cluster, cluster.primary(B), "failCommand", **selection, **failure)
        for command in (*updating({}, multi=True), *updating({"_id": 101})):
            reply = await Transaction(cluster).run(**command)
            assert (reply["ok"], reply.get("errorLabels")) == (0, TRANSIENT), (command, reply)


@scripted
async def test_a_transaction_cannot_commit_after_a_failed_statement(cluster):
    await on_two_shards(cluster, documents := numbered([1, 101], n="text"))
    refused = updating({"z": 1}, multi=True, upsert=True)
    for command, code in zip([*refused, *updating({"k": 101})], [61, 61, 14, 14], strict=True):
        transaction = Transaction(cluster)
        assert (await transaction.run(insert="c", documents=numbered([2]))).get("n") == 1
        assert statement_errors(await transaction.run(**command)) == [code]
        assert (await transaction.commit()).get("code") == 251
    assert await stored(cluster) == documents


@scripted
async def test_a_malformed_statement_leaves_the_transaction_open(cluster):
    await on_two_shards(cluster)
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered([1, 101]))
    assert (await transaction.run(find="u", unknown=1))["code"] == 40415
    assert (await transaction.commit())["ok"]
    assert await stored(cluster) == numbered([1, 101])


@scripted
async def test_a_shard_that_has_written_refuses_to_commit_as_a_reader(cluster):
    await on_two_shards(cluster)
    for k in range(5):  # the later commits match a request template
        transaction = Transaction(cluster)
        await transaction.run(insert="c", documents=numbered([k]))
        with patch("psdb_router.transactions.sessions._WRITING", ()):
            await transaction.run(
                **{"find": "c"} if k < 4 else {"insert": "c", "documents": numbered([101])}
            )
        assert (await transaction.commit())["ok"] == (k < 4)
    assert await stored(cluster) == numbered(range(4))


@scripted
async def test_a_lowercase_write_takes_part_in_the_commit(cluster):
    await on_two_shards(cluster, numbered([101]))
    transaction = Transaction(cluster)
    await transaction.run(insert="c", documents=numbered([1]))
    await transaction.run(findandmodify="c", query={"k": 101}, remove=True)
    assert (await transaction.commit())["ok"]
    assert await stored(cluster) == numbered([1])
