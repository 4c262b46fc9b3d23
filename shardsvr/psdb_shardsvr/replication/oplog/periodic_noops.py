"""What a quiet primary writes: entries without effect, by which readers see time pass."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from psdb_base.errors import MongoError

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member

INTERVAL: Final = "periodicNoopIntervalSecs"
ENABLED: Final = "writePeriodicNoops"


async def write(member: Member) -> None:
    """Append one whenever nothing was written for as long as the parameter says."""
    seen = 0
    while True:
        await asyncio.sleep(member.parameters[INTERVAL])
        engine = member.engine
        if member.is_primary and member.parameters[ENABLED] and engine.log_end == seen:
            try:
                engine.writer.append_noop()
            except MongoError:  # the disk has failed, which others are told
                return
        seen = engine.log_end
