"""What a shard's primary does by itself: it ends interrupted changes, and deletes ranges."""

from __future__ import annotations

from typing import TYPE_CHECKING

from psdb_shardsvr.migration import range_deletion
from psdb_shardsvr.transactions import two_phase_commit

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member


def start(member: Member) -> None:
    """Begin background work, which rests while this member is not the primary."""
    member.spawn(range_deletion.delete_ranges(member.sharding))


def resume(member: Member) -> None:
    """Go on with what the primary before has begun; called before this one serves."""
    from psdb_shardsvr.migration.donor import MOVE_RANGE
    from psdb_shardsvr.migration.participant_block import BLOCK

    member.sharding.reset()
    member.sharding.service.resume((MOVE_RANGE, BLOCK))
    two_phase_commit.resume(member)
