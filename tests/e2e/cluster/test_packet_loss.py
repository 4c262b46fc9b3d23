"""Total packet loss between two network namespaces, with no connection being closed."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import PyMongoError

from e2e.cluster.namespaces import Network, why_not
from psdb_base.errors import Code, MongoError
from psdb_wire.handshake import client_handshake
from psdb_wire.pool import ConnectionPool
from psdb_world.network.keepalive import SILENT_SECONDS_MAX
from psdb_world.real import RealNetwork

SERVER = {
    "server": {
        "command": ["psdb", "shardsvr", "--port", "27018", "--bind_ip_all"],
        "healthcheck": {"test": ["CMD", "psdb", "ping", "127.0.0.1:27018"]},
    }
}

MEMBERS = {
    name: {
        "command": ["psdb", "shardsvr", "--port", "27018", "--replSet", "rs0", "--bind_ip_all"],
        "healthcheck": {"test": ["CMD", "psdb", "ping", "127.0.0.1:27018"]},
    }
    for name in ("a", "b", "c")
}
OUTAGE_SECONDS = 27
"""TCP retransmits after 25 s, and again after 51 s."""
RECOVERY_SECONDS_MAX = 12


@pytest.mark.skipif(why_not() is not None, reason=str(why_not()))
@pytest.mark.long
@pytest.mark.changes_network
def test_a_request_fails_within_seconds_under_packet_loss(tmp_path: Path) -> None:
    async def ask(address: str, cut_off: object) -> float:
        greeting = client_handshake({"hello": 1})
        pool = ConnectionPool(RealNetwork(), address, 27018, greeting, connect_seconds=2)
        await pool.command("admin", {"ping": 1})
        cut_off()  # type: ignore[operator]
        began = time.monotonic()
        with pytest.raises(MongoError) as caught:
            await pool.command("admin", {"ping": 1})
        assert caught.value.code == Code.HOST_UNREACHABLE
        await pool.close()
        return time.monotonic() - began

    with Network(tmp_path, SERVER) as network:
        server = network.services["server"]
        server.start()
        server.wait_healthy()
        silence = asyncio.run(ask(server.address, server.cut_off))
    assert SILENT_SECONDS_MAX / 2 < silence < SILENT_SECONDS_MAX * 2


@pytest.mark.soak
@pytest.mark.changes_network
@pytest.mark.skipif(why_not() is not None, reason=str(why_not()))
def test_a_set_has_a_primary_soon_after_an_outage_of_all_its_links(tmp_path: Path) -> None:
    def write(client: MongoClient[Any], seconds: float) -> float:
        """Retry an insert until a primary accepts it, and return the elapsed time."""
        began = time.monotonic()
        while time.monotonic() < began + seconds:
            try:
                client.test.items.insert_one({})
            except PyMongoError:
                continue
            return time.monotonic() - began
        raise AssertionError(f"no primary within {seconds} s")

    with Network(tmp_path, MEMBERS) as network:
        for member in network.services.values():
            member.start()
        for member in network.services.values():
            member.wait_healthy()
        addresses = [f"{member.address}:27018" for member in network.services.values()]
        rows = [{"_id": number, "host": host} for number, host in enumerate(addresses)]
        with MongoClient(addresses[0], directConnection=True) as client:
            client.admin.command("replSetInitiate", {"_id": "rs0", "members": rows})
        with MongoClient(
            addresses,
            replicaSet="rs0",
            serverSelectionTimeoutMS=500,
            heartbeatFrequencyMS=500,
            connectTimeoutMS=1000,
            socketTimeoutMS=1000,
        ) as client:
            write(client, 30)
            for member in network.services.values():
                member.cut_off()
            time.sleep(OUTAGE_SECONDS)
            for member in network.services.values():
                member.plug_in()
            assert write(client, 60) < RECOVERY_SECONDS_MAX
