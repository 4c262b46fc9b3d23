"""The manual's ZIP code queries return the same results on three shards."""

from __future__ import annotations

import pytest

from integration.sharding.conftest import Sharded
from support.zip_codes import first_session

HOW = ("hashed", "ranged")


# CI always does this on shards of their own processes (tests/e2e/cluster/test_up.py).
@pytest.mark.soak
@pytest.mark.timeout(240)
@pytest.mark.parametrize("how", HOW)
def test_the_first_session(sharded: Sharded, how: str) -> None:
    first_session(sharded.client, sharded.ports[1], how)
