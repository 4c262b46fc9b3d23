"""A link reports its peer as down only on evidence that the peer's process has exited."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from msgspec.structs import replace

from psdb_shardsvr.replication.links import Link
from psdb_world.network.resolver import Resolver
from psdb_world.ports import World
from support.simdisk import SimDisk
from support.store_kit import run


class FailingNetwork:
    """Fails connection attempts with these errors, and lets all later ones time out."""

    def __init__(self, errors: list[OSError | None]) -> None:
        self._errors = iter(errors)
        self.resolver = Resolver()

    async def connect(self, *_: Any, **__: Any) -> None:
        error = next(self._errors, None)
        if error is not None:
            raise error
        await asyncio.Event().wait()


@pytest.mark.parametrize(
    ("errors", "reports"),
    [([], 0), ([ConnectionRefusedError()] * 3, 1), ([None, ConnectionRefusedError()], 1)],
    ids=["busy", "exited", "busy, then exited"],
)
def test_only_a_refusal_is_reported(errors: list[OSError | None], reports: int) -> None:
    async def main(world: World) -> int:
        downs: list[None] = []
        world = replace(world, network=FailingNetwork(errors))
        link = Link(world, "127.0.0.1:1", None, lambda: downs.append(None))
        link.open()
        await asyncio.sleep(30)
        link.close()
        return len(downs)

    assert run(main, SimDisk()) == reports
