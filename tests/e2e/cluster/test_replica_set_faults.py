"""A multi-process replica set under faults: no acknowledged write is lost or duplicated."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from e2e.cluster.failover import FAULTS, play, summary
from e2e.cluster.throttling import nested_document, terms, throttled, write_transaction
from e2e.cluster.up import Cluster
from support.slices import size

MEDIAN_SECONDS_MAX = 1.5
LONGEST_SECONDS_MAX = 5.0
ROUNDS = int(os.environ.get("PSDB_FAILOVER_ROUNDS", "3"))


@pytest.mark.timeout(60 + 30 * ROUNDS)
@pytest.mark.long
def test_writers_over_failovers(tmp_path: Path) -> None:
    first = int(os.environ.get("PSDB_FAILOVER_FIRST", "0"))
    kinds = [list(FAULTS)[(first + number) % len(FAULTS)] for number in range(ROUNDS)]
    with Cluster(tmp_path / "data", "--replset", "rs0", "--replicas", "3") as cluster:
        rounds = play(cluster, cluster.addresses("rs0"), kinds)
        assert cluster.stop() == 0
    found = summary(rounds)
    if "PSDB_FAILOVER_RECORD" in os.environ:
        with Path(os.environ["PSDB_FAILOVER_RECORD"]).open("a", encoding="utf-8") as record:
            for one in rounds:
                row = {"kind": one.kind, "seconds": round(one.unavailable, 3)}
                record.write(json.dumps(row) + "\n")
    # On a loaded machine, the timings do not reflect the replica set.
    if os.getloadavg()[0] <= 2 * (os.cpu_count() or 1):
        assert found["median"] <= MEDIAN_SECONDS_MAX, found
        assert found["longest"] <= LONGEST_SECONDS_MAX, found


@pytest.mark.timeout(900)
@pytest.mark.long
def test_starved_members_keep_their_primary_through_large_writes(tmp_path: Path) -> None:
    document = nested_document()
    with Cluster(tmp_path / "data", "--replset", "rs0", "--replicas", "3") as cluster:
        addresses, client = cluster.addresses("rs0"), cluster.client(retryWrites=False, w=3)
        client.busy.transactions.insert_one({})
        before = terms(cluster, addresses)
        with throttled(cluster.tree()[1:], 1 / 7):
            client.busy.documents.insert_one(document)
            write_transaction(client, megabytes=size(8, 48))
        assert terms(cluster, addresses) == before
