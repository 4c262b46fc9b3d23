"""The table of changes, which another client makes before or during a request."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace

from bson import MaxKey, MinKey

from psdb_base.errors import Code
from sim.explorer.dataset import (
    HIGH,
    LOW,
    NEW_HIGH,
    NEW_LOW,
    SECOND_DB,
    A,
    B,
    C,
    index,
    insert,
    move,
    shard,
    split,
)
from sim.explorer.driver import Failed
from sim.explorer.steps import DB, Step, Transaction, placement

SHARDED, UNSHARDED = "sharded", "unsharded"
REKEYED = "rekeyed"
"""Sharded by another key than at first."""
FINAL = "final"
"""A state that no change accepts."""
DISTRIBUTED = SHARDED, REKEYED
UNSHARDED_FIRST = UNSHARDED, *DISTRIBUTED
RELOADED_KEYS = 4, LOW, 14, HIGH, 27


@dataclass(frozen=True)
class Change:
    """A change to one collection, or to its database or shard.

    Attributes:
        steps: Returns the steps for a collection's name.
        needs: The states of the collection in which it is possible. It does most in the first.
        leaves: The state afterward, if that differs.
        unheld: The number of leading steps that are never held, because another row covers them.
        is_busy: Whether a third client keeps updating all documents meanwhile.
    """

    steps: Callable
    needs: tuple[str, ...] = (*DISTRIBUTED, UNSHARDED)
    leaves: str | None = None
    unheld: int = 0
    is_busy: bool = False


def _key_index(name, *fields):
    return replace(index(name, *fields), is_placement=True)


def _distribute(name):
    return [shard(name), split(name, 8), move(name, LOW, C)]


def _reshard(name):
    ranges = [(B, MinKey(), 16), (C, 16, MaxKey())]
    rows = [{"shard": to, "min": {"j": low}, "max": {"j": high}} for to, low, high in ranges]
    return [placement(reshardCollection=f"{DB}.{name}", key={"j": 1}, shardDistribution=rows)]


def _refine(name):
    refine = placement(refineCollectionShardKey=f"{DB}.{name}", key={"k": 1, "j": 1})
    return [_key_index(name, "k", "j"), refine]


def _rename(source, target):
    return Step(
        {"renameCollection": f"{DB}.{source}", "to": f"{DB}.{target}", "dropTarget": True}, "admin"
    )


def _reload(name):
    return insert(name, RELOADED_KEYS, v=1000)


def _recreate(name):
    return [Step({"drop": name}), _reload(name)]


async def _place_database(driver, step):
    try:
        return await driver.call(step)
    except Failed as error:
        if error.failure.code != Code.NAMESPACE_EXISTS:
            raise
        return {}  # the request has created it


def _recreate_database(name):
    place = replace(placement(enableSharding=DB, primaryShard=C), run=_place_database)
    return [Step({"dropDatabase": 1}), place, _reload(name)]


def _commit(name):
    updates = [{"q": {"k": key}, "u": {"$inc": {"v": 100}}} for key in (LOW, HIGH)]
    audit = Step({"insert": "audit", "documents": [{"_id": name}]}, SECOND_DB)
    return [
        Transaction(
            (insert(name, [NEW_LOW, NEW_HIGH]), Step({"update": name, "updates": updates}), audit)
        )
    ]


async def _drain(driver, step):
    """Start the removal of a shard, and move its data as the balancer and an operator would."""

    async def config(name, **query):
        return (await driver.call(Step({"find": name, "filter": query}, "config")))["rows"]

    leaving = step.command["removeShard"]
    await driver.call(step)
    for row in await config("collections"):
        for chunk in await config("chunks", uuid=row["uuid"], shard=leaving):
            if row.get("unsplittable"):
                await driver.call(placement(moveCollection=row["_id"], toShard=C))
            else:
                bounds = [chunk["min"], chunk["max"]]
                await driver.call(
                    placement(moveChunk=row["_id"], bounds=bounds, to=C, _waitForDelete=True)
                )
    for row in await config("databases", primary=leaving):
        await driver.call(placement(movePrimary=row["_id"], to=C))
    return {}


async def _complete_removal(driver, step):
    while (await driver.call(step))["state"] != "completed":
        await asyncio.sleep(0.5)
        await _drain(driver, step)
    return {}


def _remove_shard(_name):
    return [replace(placement(removeShard=A), run=run) for run in (_drain, _complete_removal)]


CHANGES = {
    "migrate": Change(lambda name: [move(name, LOW, C)], DISTRIBUTED),
    "migrate-and-delete": Change(
        lambda name: [move(name, LOW, B, _waitForDelete=True)], DISTRIBUTED
    ),
    "migrate-and-return": Change(
        lambda name: [move(name, LOW, C), move(name, LOW, A)], DISTRIBUTED, unheld=1
    ),
    "exchange-chunks": Change(
        lambda name: [move(name, LOW, B), move(name, HIGH, A)], DISTRIBUTED, unheld=1, is_busy=True
    ),
    "shard": Change(
        lambda name: [_key_index(name, "k"), *_distribute(name)], (UNSHARDED,), SHARDED, unheld=1
    ),
    "reshard": Change(_reshard, DISTRIBUTED, REKEYED),
    "refine": Change(_refine, (SHARDED,), REKEYED, unheld=1),
    "moveCollection": Change(
        lambda name: [placement(moveCollection=f"{DB}.{name}", toShard=C)], (UNSHARDED,)
    ),
    "unshard": Change(
        lambda name: [placement(unshardCollection=f"{DB}.{name}", toShard=B)],
        DISTRIBUTED,
        UNSHARDED,
    ),
    "movePrimary": Change(lambda name: [placement(movePrimary=DB, to=C)], UNSHARDED_FIRST),
    "rename": Change(lambda name: [_rename(name, "renamed")], leaves=FINAL),
    "rename-over": Change(
        lambda name: [_reload("staged"), _rename("staged", name)], leaves=UNSHARDED, unheld=1
    ),
    "recreate": Change(_recreate, leaves=UNSHARDED),
    "recreate-database": Change(_recreate_database, UNSHARDED_FIRST, leaves=UNSHARDED),
    "removeShard": Change(_remove_shard, leaves=FINAL, unheld=1),
    "commit": Change(_commit),
}


def is_possible(names, is_sharded):
    """Return whether a sequence of changes can be made to a collection."""
    state = SHARDED if is_sharded else UNSHARDED
    for name in names:
        if state not in CHANGES[name].needs:
            return False
        state = CHANGES[name].leaves or state
    return True
