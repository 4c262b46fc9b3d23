"""A failed statement aborts its transaction, with the label by which drivers retry it."""

from __future__ import annotations

from sim.operations.scripted import B, scripted
from sim.protocol.steps import TRANSIENT, Transaction, fail_point, numbered, on_two_shards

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
    for failure in ({"errorCode": 10107}, {"closeConnection": True}):
        await fail_point(cluster, cluster.primary(B), "failCommand", **selection, **failure)
        for command in (*updating({}, multi=True), *updating({"_id": 101})):
            reply = await Transaction(cluster).run(**command)
            assert (reply["ok"], reply.get("errorLabels")) == (0, TRANSIENT), (command, reply)
