"""Real servers for tests: a server, a replica set or a sharded cluster, and their faults.

    from psdb.testing import ReplicaSet

    with ReplicaSet() as replica_set:
        things = replica_set.client().shop.things
        with replica_set.kill_primary():
            things.insert_one({"name": "lamp"})  # the driver finds the next primary

Each server is a process of its own behind a real socket; its data are in a temporary folder. All of
it ends with the `with` block, and also when the process that runs the tests is killed. With pytest
installed the fixtures of `psdb.pytest_plugin` are there without any import.
"""

from psdb.testing.control import DeploymentError
from psdb.testing.deployments import ReplicaSet, ShardedCluster, Standalone
from psdb.testing.faults import Fault

__all__ = ["DeploymentError", "Fault", "ReplicaSet", "ShardedCluster", "Standalone"]
