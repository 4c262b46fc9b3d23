"""The table of faults, which strike at the message that is held."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from sim.explorer.dataset import SHARDS, A
from sim.explorer.messages import set_of

LAG_SECONDS = 0.5
DOWN_SECONDS = 1.0


@dataclass(frozen=True)
class Fault:
    """One fault.

    Attributes:
        inject: A coroutine function of the cluster and the held message.
        is_early: Whether it strikes before the other client runs, instead of before the release.
        needs_replicas: Whether each replica set needs three members.
        interrupts: Whether clients may get errors from it.
    """

    inject: Callable
    is_early: bool = False
    needs_replicas: bool = True
    interrupts: bool = True


async def _nothing(cluster, message):
    pass


async def _lose_reply(cluster, message):
    message.replies.loses_next = True


def _members(cluster, *machines):
    """Return the replica set of the first machine that has one, or else the primary shard."""
    return next(cluster.sets[name] for name in (*map(set_of, machines), A) if name in cluster.sets)


def _crash(cluster, node):
    async def restart():
        await asyncio.sleep(DOWN_SECONDS)
        await node.start()

    node.cut_power()
    cluster.loop.create_task(restart())


async def _crash_callee(cluster, message):
    _crash(cluster, _members(cluster, message.callee)[0])


async def _crash_caller(cluster, message):
    _crash(cluster, _members(cluster, message.caller)[0])


async def _step_down(cluster, message):
    client = cluster.connect("fault", _members(cluster, message.callee)[0].name)
    await client.reply_to(
        "admin", {"replSetStepDown": 10, "secondaryCatchUpPeriodSecs": 1, "force": True}
    )


async def _lag(cluster, message):
    """Delay one secondary of one shard. Successive moments take turns among all of them."""
    links = [(cluster.sets[name][0], node) for name in SHARDS for node in cluster.sets[name][1:]]
    primary, secondary = links[message.number % len(links)]
    cluster.fabric.cut(primary.name, secondary.name)
    cluster.loop.call_later(LAG_SECONDS, cluster.fabric.heal)


FAULTS = {
    "none": Fault(_nothing, needs_replicas=False, interrupts=False),
    "lost-reply": Fault(_lose_reply, needs_replicas=False),
    "failover": Fault(_crash_callee),
    "caller-failover": Fault(_crash_caller, is_early=True),
    "stepdown": Fault(_step_down),
    "lagging-secondary": Fault(_lag, is_early=True, interrupts=False),
}
