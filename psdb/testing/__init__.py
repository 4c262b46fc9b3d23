"""Start a standalone server, a replica set or a sharded cluster in a test, and inject faults.

    from psdb.testing import ReplicaSet

    with ReplicaSet() as replica_set:
        things = replica_set.client().shop.things
        with replica_set.kill_primary():
            things.insert_one({"name": "lamp"})  # the driver finds the next primary

Each server is a separate process that listens on a real socket and keeps its data in a temporary
directory. The servers stop and the data is removed when the `with` block ends, and also when the
test process is killed. Under pytest, the fixtures of `psdb.pytest_plugin` are available without an
import.
"""

from typing import TYPE_CHECKING

from psdb.testing.clock import Clock
from psdb.testing.control import DeploymentError
from psdb.testing.deployments import ReplicaSet, ShardedCluster, Snapshot, Standalone
from psdb.testing.faults import Fault
from psdb_base.gateways import submodule_loader

if TYPE_CHECKING:
    from psdb.testing import hosts, kept, leftovers, seeding  # noqa: F401
else:
    __getattr__ = submodule_loader(__name__)

__all__ = [
    "Clock",
    "DeploymentError",
    "Fault",
    "ReplicaSet",
    "ShardedCluster",
    "Snapshot",
    "Standalone",
]
