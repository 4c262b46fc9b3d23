"""An operator's procedures: the explorer's changes, and those of shards and indexes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from sim.explorer.changes import CHANGES, SHARDED
from sim.explorer.dataset import HIGH, MAIN, OTHER, A, index, move
from sim.explorer.deployments import CONFIG
from sim.explorer.driver import Failed
from sim.explorer.operating.site import SPARE
from sim.explorer.steps import Failure, Step

BROUGHT_DB = "brought"


@dataclass(frozen=True)
class Procedure:
    """One procedure.

    Attributes:
        run: A coroutine function of the site, which stops at the first failure.
        keeps_data: Whether the documents stay the same. The requests' judge checks the others.
        keeps_cursors: Whether a cursor on `MAIN` survives it.
        is_repeated: Whether the operator must repeat it after a failure.
        removes_shard: If so, a change stream may fail to resume, as on MongoDB.
    """

    run: Callable
    keeps_data: bool = True
    keeps_cursors: bool = True
    is_repeated: bool = False
    has_one_shard: bool = False
    removes_shard: bool = False


def _of_steps(*steps, **traits):
    async def run(site):
        for step in steps:
            if isinstance(result := await site.operator.result_of(step), Failure):
                raise Failed(result)

    return Procedure(run, **traits)


def _of_change(change):
    steps = change.steps(MAIN if change.needs[0] == SHARDED else OTHER)
    keeps_data = all(step.is_placement for step in steps)
    return _of_steps(*steps, keeps_data=keeps_data, keeps_cursors=False)


async def _join(site):
    await site.admin(addShard=site.spare_host, name=SPARE)


async def _join_with_data(site):
    """The set has a database of its own, and one that the cluster has too, which must go."""
    if SPARE not in await site.shards():
        await asyncio.sleep(1)
        upsert = {"q": {"_id": 0}, "u": {}, "upsert": True}
        own = Step({"update": MAIN, "updates": [upsert]}, BROUGHT_DB)
        for step in (own, Step(own.command), Step({"dropDatabase": 1})):
            await site.direct(SPARE).call(step)
    await _join(site)


async def _replace(site):
    await _join(site)
    await site.remove(A)


async def _use_config_shard(site):
    await site.admin(transitionFromDedicatedConfigServer=1)
    await site.operator.call(move(MAIN, HIGH, CONFIG))


async def _use_config_shard_and_stop(site):
    await _use_config_shard(site)
    await site.remove(CONFIG)


_HIDE = Step({"collMod": MAIN, "index": {"name": "spare_1", "hidden": True}})

PROCEDURES = {name: _of_change(change) for name, change in CHANGES.items()} | {
    "removeShard": Procedure(lambda site: site.remove(A), removes_shard=True),
    "join": Procedure(_join, is_repeated=True),
    "join-with-data": Procedure(_join_with_data, is_repeated=True),
    "replace-only-shard": Procedure(_replace, has_one_shard=True, removes_shard=True),
    "config-shard": Procedure(_use_config_shard),
    "config-shard-and-back": Procedure(_use_config_shard_and_stop, removes_shard=True),
    "build-index": _of_steps(index(MAIN, "k", "v", unique=True), is_repeated=True),
    "change-index": _of_steps(_HIDE, is_repeated=True),
}
