"""Connection pool priorities of the router's requests."""

import pytest

from psdb_server.peers.priorities import Priority, RequestPriorities


@pytest.mark.parametrize("cursor", [[1], {}, "a"])
def test_a_malformed_get_more_goes_to_the_shard_that_refuses_it(cursor):
    priorities = RequestPriorities()
    assert priorities.of({"getMore": cursor}) is Priority.ORDINARY
    priorities.note({"getMore": cursor}, b"")
