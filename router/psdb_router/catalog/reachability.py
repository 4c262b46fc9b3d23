"""A router's own findings: the servers and the sets that it cannot reach."""

from __future__ import annotations

from collections.abc import Iterator

from psdb_router.catalog.routing_table import RoutingTable
from psdb_server.diagnostics.findings import ERROR, Finding, Kind, of_connection
from psdb_server.peers.shards import Shard
from psdb_world.ports import Network


def findings(routing: RoutingTable, network: Network) -> Iterator[Finding]:
    for channel in routing.channels():
        failures = channel.failures()
        if channel.lacks_primary() or len(failures) == len(channel.pools()) > 0:
            yield no_primary(routing, channel)
        for address, error in failures.items():
            yield of_connection(network, address, error)


def no_primary(routing: RoutingTable, channel: Shard) -> Finding:
    name = routing.name_of(channel)
    cause = "the router reaches no primary of it"
    remedy = "Start its members, or correct the problems that they report. If all have moved, "
    if channel is routing.config.channel:
        remedy += "restart the router with their new addresses in --configdb"
    else:
        remedy += "register their new addresses with sh.addShard"
    return Finding(Kind.UNREACHABLE_SET, name, cause, remedy, ERROR)
