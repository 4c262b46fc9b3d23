"""Transactions over two shards of three members, while their processes are killed."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from e2e.cluster.transaction_faults import play
from e2e.cluster.up import Cluster

ROUNDS = int(os.environ.get("PSDB_TRANSACTION_ROUNDS", "2"))


@pytest.mark.long
@pytest.mark.timeout(90 + 60 * ROUNDS)
def test_transfers_are_atomic_and_no_error_reaches_the_client(tmp_path: Path) -> None:
    flags = ("--shards", "2", "--replicas", "3", "--configsvrs", "3", "--routers", "2")
    with Cluster(tmp_path / "data", *flags) as cluster:
        transfers = play(cluster, ROUNDS)
    print(f"{transfers.done} transfers, the longest took {transfers.longest:.1f} s")
