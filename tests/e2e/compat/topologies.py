"""The deployments against which PyMongo's suite runs, of PSDB and of MongoDB."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from e2e.cluster.up import Cluster
from e2e.compat import suite
from support.mongodb import Launcher

_TEST_COMMANDS: Final = ("--setParameter", "enableTestCommands=1")
_ROUTER_PORT: Final = 27740
"""The suite looks for a second router at the next port, so a free port cannot be chosen."""


@dataclass(frozen=True)
class Topology:
    """A deployment.

    Attributes:
        flags: The flags of `psdb up`.
        mongodb: Starts the same deployment of MongoDB, given a launcher and a port.
        port: The default for the first port, or 0 for any.
    """

    description: str
    flags: tuple[str, ...]
    mongodb: Callable[[Launcher, int], int] | None
    port: int = 0


TOPOLOGIES: Final = {
    "default": Topology("The default deployment", (), None),
    "replica-set": Topology(
        "Replica set of three members",
        ("--replset", "rs0", "--replicas", "3", *_TEST_COMMANDS),
        lambda launcher, port: launcher.replica_set("rs0", 3, port=port),
    ),
    "sharded": Topology(
        "Two routers and two shards of two members",
        ("--shards", "2", "--replicas", "2", "--routers", "2", *_TEST_COMMANDS),
        lambda launcher, port: launcher.cluster(replicas=2, routers=2, port=port),
        _ROUTER_PORT,
    ),
    "secured": Topology(
        "Replica set of one member, with users and TLS",
        ("--replset", "rs0", "--auth", "--tlsMode", "requireTLS", *_TEST_COMMANDS),
        None,
    ),
}


@contextmanager
def start_psdb(name: str, port: int) -> Iterator[int]:
    """Run PSDB, provide the port for the suite, and keep the logs."""
    topology = TOPOLOGIES[name]
    flags = topology.flags
    if "--tlsMode" in flags:  # the suite detects this and creates its own user
        certificates = suite.fetch() / "test" / "certificates"
        flags += ("--tlsCertificateKeyFile", str(certificates / "server.pem"))
        flags += ("--tlsCAFile", str(certificates / "ca.pem"))
        flags += ("--tlsAllowConnectionsWithoutCertificates", "--replicas", "1")
    with tempfile.TemporaryDirectory(prefix="psdb-compat-") as directory:
        with Cluster(Path(directory) / "data", *flags, port=port or topology.port) as cluster:
            yield cluster.port
        logs = suite.CACHE / "logs" / name
        logs.mkdir(parents=True, exist_ok=True)
        for log in Path(directory).rglob("*.log"):
            shutil.copy(log, logs / log.name)


@contextmanager
def start_mongodb(name: str, port: int, mongod: Path) -> Iterator[int]:
    """Run MongoDB, and provide the port for the suite."""
    topology = TOPOLOGIES[name]
    assert topology.mongodb is not None
    cache = ("--wiredTigerCacheSizeGB=3",)  # enough for the suite's largest transaction
    with Launcher(mongod, *_TEST_COMMANDS, mongod_flags=cache) as launcher:
        yield topology.mongodb(launcher, port or topology.port)
