"""`ConfigMember`: a member extended with the sharding catalog and the balancer."""

from __future__ import annotations

from functools import partial

from bson.int64 import Int64

from psdb_base.documents.values import Document
from psdb_configsvr.balancer.loop import Balancer
from psdb_configsvr.catalog import chunks, routing, shard_hosts
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.catalog.store import CatalogStore
from psdb_server.dispatch.command_table import CommandTable
from psdb_shardsvr.member import Member
from psdb_world.ports import World


class ConfigMember(Member):
    """A member that also keeps the sharding catalog and runs the balancer.

    Command handlers see this class; `ConfigServer` binds it to the table of those handlers.
    """

    is_config_server = True

    def __init__(self, world: World, table: CommandTable, options: Document, dbpath: str) -> None:
        super().__init__(world, table, options, dbpath)
        store = CatalogStore(self.storage, self.catalog, world, self.clock, lambda: self.host)
        self.peers.shard_at = partial(shard_hosts.shard_at, store)
        self.cluster = ClusterContext(
            store,
            self.peers,
            self.coordinators,
            self.parameters,
            self.sharding.log,
            self.read_concern.linearize,
        )
        self.balancer = Balancer(self.cluster, self.replication)

    @property
    def config_host(self) -> str:
        return self.host_string()

    def host_string(self, configdb: str | None = None) -> str:
        """Return the config servers' host string. `configdb` is the one a router was given."""
        replica_set = self.replica_set
        if replica_set is not None and replica_set.config is not None:
            hosts = [row.host for row in replica_set.config.members if not row.hidden]
            return f"{replica_set.name}/{','.join(hosts)}"
        return configdb or self.identity.config_host or self.host

    def status_sections(self) -> Document:
        sections = super().status_sections()
        sections["sharding"]["maxChunkSizeInBytes"] = Int64(chunks.chunk_bytes(self.cluster.store))
        return sections

    async def start(self) -> None:
        """Start the member and its background work, which is idle unless this is the primary."""
        await super().start()
        cluster, role, supervise = self.cluster, self.replication, self.services.supervise
        if not self.store_options.leaves_set:  # a detached cluster is only read
            supervise("Balancer", self.balancer.run)
        supervise("ShardHostsUpdater", partial(shard_hosts.follow, cluster, role))
        supervise("OutcomePruner", partial(routing.prune_outcomes, cluster.store, role))
