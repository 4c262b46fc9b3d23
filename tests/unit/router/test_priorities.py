"""Which connections to a shard a command may use."""

import pytest

from psdb_router.servers.priorities import Lanes, Priority


@pytest.mark.parametrize("cursor", [[1], {}, "a"])
def test_a_malformed_get_more_goes_to_the_shard_that_refuses_it(cursor):
    lanes = Lanes()
    assert lanes.of({"getMore": cursor}) is Priority.ORDINARY
    lanes.note({"getMore": cursor}, b"")
