"""How changes over several servers end: the config servers decide it, once for each id."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from bson.binary import Binary

from psdb_base.errors import MongoError

if TYPE_CHECKING:
    from psdb_shardsvr.sharding.state import ShardingState

_RETRY_SECONDS: Final = 0.5


async def fence(state: ShardingState, identifier: Binary) -> str:
    """Return a change's outcome, `committed` or `aborted`; not committed yet, it never will be."""
    while True:
        try:
            reply = await state.member.peers.config.command(
                "admin", {"_configsvrFenceMigration": 1, "id": identifier}
            )
        except MongoError as error:
            state.log.warning(
                5064600, "The outcome of a migration is not known yet", error=str(error)
            )
            await asyncio.sleep(_RETRY_SECONDS)
        else:
            outcome: str = reply["outcome"]
            return outcome
