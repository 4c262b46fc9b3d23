"""Runs a script on a simulated replica set."""

from __future__ import annotations

from psdb_store.options import StoreOptions
from sim.replicas import SimReplicas

SMALL = StoreOptions(segment_bytes=2000, oplog_bytes=20_000, checkpoint_log_bytes=3000)


def play(*rows, options=SMALL):
    """Turn a script into a test. It gets the machines, of which the first is the primary."""

    def decorate(script):
        def test():
            replicas = SimReplicas(len(rows))
            for node in replicas.nodes:
                node.store_options = options
            replicas.run(lambda _: script(replicas, *replicas.nodes), rows)

        return test

    return decorate
