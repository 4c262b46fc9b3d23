"""The routing table: a cache of the config server's shards, databases and collections.

An entry is kept until a shard rejects a request as stale (StaleConfig or StaleDbVersion); it is
then reloaded and the request is retried. A shard or the config server confirms every placement
that a reply depends on (`stale_retry`), so a stale cache never gives a wrong result. A removed
shard may be shut down and can then reject nothing, so all entries are dropped with it.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any, Final, TypeGuard

from bson.objectid import ObjectId

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError, is_interruption
from psdb_base.identifiers.namespaces import check_database_name
from psdb_base.sharding.shard_versions import CONFIG_SHARD, UNSHARDED, RoutingMetadata
from psdb_router import any_shard
from psdb_router.catalog.attempts import note_use, past_placement
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.config_servers import ConfigServers, operation_time
from psdb_server.auth.client_login import unconfirmed
from psdb_server.dispatch.error_labels import STALE_CODES
from psdb_server.peers.shards import Shard
from psdb_server.prepared.parts import PreparedParts
from psdb_wire.connectors import Connectors
from psdb_wire.pool import ConnectionPool
from psdb_world.hybrid_clock import HybridClock, timestamp_to_int

CONFIG_DATABASES = frozenset({"admin", "config", "local"})
REROUTE_CODES: Final = STALE_CODES | {int(Code.COMMAND_ON_SHARDED_VIEW_NOT_SUPPORTED_ON_MONGOD)}
"""Shard errors that the router handles itself by routing the request again."""
_KNOWN_MAX: Final = 100_000
_LAST_MAPS_MAX: Final = 1000
"""Chunk maps are large, so few are kept. Without a previous map, a refresh loads all chunks."""


class ShardTarget:
    """The placement of an unsharded collection.

    Attributes:
        shard: The name of its shard: the database's primary shard, unless it has been moved.
        channel: The channel to that shard.
        routed: The versions to attach to requests; None if the shard checks none.
        exists: Whether the database exists.
        is_foreign: Whether the shard runs another database engine.
        moved: The single-chunk map of a collection placed by `moveCollection`, otherwise None.
    """

    __slots__ = ("channel", "exists", "is_foreign", "moved", "routed", "shard")

    def __init__(
        self,
        shard: str,
        channel: Shard,
        routed: RoutingMetadata | None,
        *,
        exists: bool = True,
        moved: ChunkMap | None = None,
    ) -> None:
        self.is_foreign = False
        self.moved = moved
        self.shard = shard
        self.channel = channel
        self.routed = routed
        self.exists = exists


def on_primary_shard(placement: ShardTarget | ChunkMap) -> TypeGuard[ShardTarget]:
    """Return whether a collection is untracked and so lives on its database's primary shard."""
    return isinstance(placement, ShardTarget) and placement.moved is None


def _lacks_database(reply: Document) -> bool:
    return reply["database"] is None


def _used[P: ShardTarget | ChunkMap](db: str, name: str, placement: P) -> P:
    """Note a loaded placement like a cached one, because a shared read may predate the request."""
    if isinstance(placement, ChunkMap) or placement.exists:
        note_use(db, name, placement)
    return placement


def _version_of(placement: ShardTarget | ChunkMap) -> object:
    if isinstance(placement, ChunkMap):
        return placement.row["timestamp"], placement.version
    return placement.routed and placement.routed.document


class RoutingTable:
    """Caches the shards of the cluster and the placement of databases and collections.

    Args:
        config: The client of the config servers.
        connect: Opens a channel to a shard, given its `host` string.
        foreign: Creates the channel to a database on another engine, given its document in
            `config.databases`, the engine's description and the channel to the engine.
        clock: The router's cluster clock, which the channels gossip.

    Attributes:
        engines: The description and channel of each shard that runs another engine, by name.
        foreign_databases: The shard of each database that is on such an engine.
        engine_switches: The documents of `config.engineSwitches`, by database.
        latest_moves: The resume token of each database's latest move between PSDB and another
            engine. It is replaced, not modified, so a change stream can keep it as of its start.
        returned_databases: For each database that has moved back from another engine, the resume
            token from which this cluster has its change events.
        sharded_views: Views known to be defined on sharded collections.
        pipelines: The statement cache for pipelines, which do not depend on a placement.
        joined: The cluster time at which each shard was added.
        first_joined: That of the first shard, even if it has been removed.
        events_lost_up_to: The resume token below which removed shards may have had events.
    """

    def __init__(
        self,
        config: ConfigServers,
        connect: Callable[[str], Shard],
        foreign: Callable[[Document, Document, Shard], Shard],
        clock: HybridClock,
    ) -> None:
        config.channel.gossip(clock)
        self._foreign = foreign
        self.engines: dict[str, tuple[Document, Shard]] = {}
        self._unconfirmed: dict[str, Document] = {}
        self.foreign_databases: dict[str, str] = {}
        self.returned_databases: dict[str, str] = {}
        self.engine_switches: dict[str, Document] = {}
        self.latest_moves: dict[str, str] = {}
        self.config = config
        self._channels = Connectors(connect, clock)
        self._config_target = ShardTarget("config", config.channel, None)
        self._shards: dict[str, tuple[str, Shard]] = {}
        self._shards_reply: Document = {}
        self._departed: set[Shard] = set()
        self._databases: dict[str, ShardTarget] = {}
        self._known: dict[str, ShardTarget | ChunkMap] = {}
        self.sharded_views: dict[str, bool] = {}
        self.pipelines = PreparedParts()
        self._last_maps: dict[str, ChunkMap] = {}
        self.events_lost_up_to = ""
        self.joined: dict[str, int] = {}
        self.first_joined = 0

    # -- shards --------------------------------------------------------------------------------

    async def close(self) -> None:
        """Close the channels to the shards and to the config server."""
        for channel in self._channels.all():
            await channel.close()
        await self.config.close()

    async def refresh_shards(self, *, needs_primary: bool = False) -> None:
        """Reload the list of shards from the config server."""
        shards = {
            row["_id"]: (row["host"], self._channels.to(row["host"], row["_id"]))
            for row in await self.shard_rows(needs_primary=needs_primary)
            if "engine" not in row
        }
        current = {channel for _, channel in shards.values()}
        if departed := {channel for _, channel in self._shards.values()} - current:
            self.forget_all()
        self._shards, self._departed = shards, (self._departed | departed) - current

    async def has_departed(self, channel: Shard) -> bool:
        """Return whether an unreachable shard has been removed, or has moved to other addresses."""
        if channel is not self.config.channel and channel not in self._departed:
            with contextlib.suppress(MongoError):
                await self.shards()
        return channel in self._departed

    async def shard_rows(self, *, needs_primary: bool = False) -> list[Document]:
        """Return the documents of `config.shards`.

        If the config servers have no primary, a secondary answers, unless `needs_primary` is set.
        """
        reply = await self._fetch_shards(needs_primary=needs_primary)
        if (cluster_id := reply.get("clusterId")) not in (None, self._channels.cluster_id):
            # A router stores nothing, so it belongs to whichever cluster its config servers do.
            if self._channels.cluster_id is not None:
                self.forget_all()
            self._channels.introduce(cluster_id)
        rows: list[Document] = reply["shards"]
        self.events_lost_up_to = reply.get("lostUpTo", "")
        self.joined = {
            row["_id"]: timestamp_to_int(row["topologyTime"]) if "topologyTime" in row else 0
            for row in rows
            if "engine" not in row
        }
        removed = map(timestamp_to_int, reply.get("removedJoinedAt", ()))
        self.first_joined = min([*self.joined.values(), *removed], default=0)
        foreign: Document = reply.get("foreign", {})
        self.foreign_databases, self.returned_databases = (
            foreign.get("away", {}),
            foreign.get("returned", {}),
        )
        self.engine_switches = {row["_id"]: row for row in foreign.get("switches", [])}
        self.latest_moves = self.returned_databases | {
            db: max([self.returned_databases.get(db, ""), *row["departures"]])
            for db, row in self.engine_switches.items()
        }
        self.engines = {
            row["_id"]: (row["engine"], self._channels.to(foreign["hosts"][row["_id"]]))
            for row in rows
            if row["_id"] in foreign.get("hosts", ())
        }
        self._unconfirmed = {
            row["_id"]: row for row in rows if "engine" in row and row["_id"] not in self.engines
        }
        return rows

    async def _fetch_shards(self, *, needs_primary: bool) -> Document:
        command: Document = {"_configsvrGetShards": 1}
        if needs_primary:
            self._shards_reply = await self.config.from_primary("admin", command)
        else:
            answer = await self.config.from_any_member("admin", command)
            held = self._shards_reply
            # The primary's reply may precede its commit, so `ConfigServers` does not count it.
            if answer.is_from_primary or not held or answer.time >= operation_time(held):
                self._shards_reply = answer.reply
        return self._shards_reply

    async def shards(self) -> list[tuple[str, Shard]]:
        """Return the name and channel of each PSDB shard, sorted by name.

        While the config servers have no primary, the cached list is returned.
        """
        if not self._shards or not self.config.channel.lacks_primary():
            await self.refresh_shards()
        return [(name, self._shards[name][1]) for name in sorted(self._shards)]

    @property
    def topology(self) -> object:
        """A value that changes when a shard joins or leaves, even one with a reused name."""
        return self.joined, self.events_lost_up_to

    def name_of(self, channel: Shard) -> str:
        """Return the name of a channel's shard, or "" if the shard has been removed."""
        if channel is self.config.channel:
            return CONFIG_SHARD
        return next((name for name, row in self._shards.items() if row[1] is channel), "")

    def pools(self) -> list[ConnectionPool]:
        """Return the connection pools of the config server and of the shards known so far."""
        return [pool for channel in self.channels() for pool in channel.pools()]

    @property
    def cluster_id(self) -> ObjectId | None:
        return self._channels.cluster_id

    def channels(self) -> list[Shard]:
        return [self.config.channel, *(self._shards[name][1] for name in sorted(self._shards))]

    async def broadcast(self, db: str, command: Document) -> list[tuple[str, Document]]:
        """Run a command on every shard; return the replies by name, or raise the first error."""
        shards = await self.shards()
        replies = await asyncio.gather(*(channel.command(db, command) for _name, channel in shards))
        return [(name, reply) for (name, _), reply in zip(shards, replies, strict=True)]

    async def endpoints(
        self, chunk_map: ChunkMap, shards: list[str]
    ) -> list[tuple[Shard, RoutingMetadata | None]]:
        """Return the channel of each shard, with the shard version to attach to requests."""
        return [(await self.shard(name), chunk_map.routed(name)) for name in shards]

    async def shard(self, name: str) -> Shard:
        """Return the channel to a shard. Raises ShardNotFound (70) for an unknown name."""
        if name not in self._shards:
            await self.refresh_shards()
        if name in self.engines:
            return self.engines[name][1]
        if name in self._unconfirmed:
            raise unconfirmed(self._unconfirmed[name])
        if name not in self._shards:
            raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {name} not found")
        return self._shards[name][1]

    def seems_down(self, name: str) -> bool:
        return name in self._shards and any_shard.seems_down(self._shards[name][1])

    async def reachable(self, names: list[str]) -> str:
        """Return the first of some equivalent shards that has a primary, or else the best guess."""
        by_channel = {await self.shard(name): name for name in names}

        async def confirm(channel: Shard) -> Shard:
            channel.follow()
            if channel.lacks_primary():
                await channel.command("admin", {"ping": 1})
            return channel

        found = await any_shard.first_answer(list(by_channel), confirm)
        return by_channel[found or min(by_channel, key=any_shard.seems_down)]

    def host_of(self, shard: str) -> str:
        """Return a shard's current connection string."""
        if shard not in self._shards:
            return shard
        host, channel = self._shards[shard]
        return channel.follow() or host

    # -- databases and collections -------------------------------------------------------------

    def known(self, db: str, name: str) -> ShardTarget | ChunkMap | None:
        """Return a collection's cached placement, or None if it is not cached."""
        if db in CONFIG_DATABASES:
            return self._config_target
        ns = f"{db}.{name}"
        placement: ShardTarget | ChunkMap | None = past_placement(ns) or self._known.get(ns)
        if placement is not None:
            note_use(db, name, placement)
        return placement

    async def find(self, db: str, name: str, *, create: bool = False) -> ShardTarget | ChunkMap:
        """Return a collection's placement, or the database's primary shard if `name` is empty.

        A missing database is created if `create` is set. Otherwise any reachable shard is returned,
        because every shard answers as for an empty database. So does the config server, which
        stands in until the cluster has a shard.
        """
        known = self.known(db, name)
        if known is not None:
            return known
        if not name:
            return await self.primary_target(db, create=create)
        return _used(db, name, await self._load(db, name, create=create))

    async def has_changed(self, db: str, name: str, placement: ShardTarget | ChunkMap) -> bool:
        """Reload a placement and compare it. Without the config servers, the cached one stands."""
        try:
            latest = await self._load(db, name, create=False, is_verified=False)
        except MongoError as error:
            if is_interruption(error):
                raise
            return False
        return _version_of(latest) != _version_of(placement)

    async def _load(
        self, db: str, name: str, *, create: bool, is_verified: bool = True
    ) -> ShardTarget | ChunkMap:
        """Read and cache a placement. `is_verified` means that a shard will check its version."""
        ns = f"{db}.{name}"
        old = self._last_maps.get(ns)
        reply = await self._fetch_routing(db, name, old, is_verified=is_verified)
        self._note_database(db, reply["database"])
        row = reply["collection"]
        if len(self._known) > _KNOWN_MAX:
            self._known.clear()
        if row is None:
            self._last_maps.pop(ns, None)
            target = await self._primary_of(db, reply["database"], create=create)
            if target.exists and name:
                self._known[ns] = target
            return target
        found = self._chunk_map(ns, old, reply)
        for shard in found.owners:
            await self.shard(shard)
        if row.get("unsplittable"):
            (shard,) = found.owners
            target = ShardTarget(shard, await self.shard(shard), found.routed(shard), moved=found)
            self._known[ns] = target
            return target
        self._known[ns] = found
        return found

    def _chunk_map(self, ns: str, old: ChunkMap | None, reply: Document) -> ChunkMap:
        """Return the map of a reply. Of the callers that share a reply, the first builds it."""
        row, found = reply["collection"], self._last_maps.get(ns)
        if found is None or found.row is not row:
            if reply["full"] or old is None:
                found = ChunkMap(row, reply["chunks"])
            else:
                found = old.updated(row, reply["chunks"])
            found.seems_down = self.seems_down
            if len(self._last_maps) > _LAST_MAPS_MAX:
                self._last_maps.clear()
            if not row.get("unsplittable"):
                self._last_maps[ns] = found
        return found

    async def find_latest(
        self, db: str, name: str, *, create: bool = False
    ) -> ShardTarget | ChunkMap:
        """Reload a placement, for a decision that no shard's version check would correct."""
        if db in CONFIG_DATABASES or not name:
            return await self.find(db, name, create=create)
        return await self._load(db, name, create=create, is_verified=False)

    async def _fetch_routing(
        self, db: str, name: str, old: ChunkMap | None, *, is_verified: bool
    ) -> Document:
        """Fetch the catalog documents of a namespace, with the chunks that are newer than `old`."""
        check_database_name(db)
        fields: Document = {"ns": f"{db}.{name}"}
        if old is not None:
            fields |= {"timestamp": old.row["timestamp"], "since": old.version}
        answer = await self.config.from_any_member(
            "admin",
            {"_configsvrGetRouting": 1, **fields},  # it waits until its answer is committed
            on_secondary={"_configsvrReadRouting": 1, **fields},
            is_absent=_lacks_database,
            is_verified=is_verified,
        )
        return answer.reply

    def _note_database(self, db: str, row: Document | None) -> None:
        known = self._databases.get(db)
        if row is None:
            self.forget(db)
        elif known is not None and known.routed is not None:
            if known.routed.database != row["version"]:
                self.forget(db)

    async def primary_target(self, db: str, *, create: bool) -> ShardTarget:
        """Return a database's primary shard."""
        if db in CONFIG_DATABASES:
            return self._config_target
        known = self._databases.get(db)
        if known is not None:
            note_use(db, "", known)
            return known
        reply = await self._fetch_routing(db, "", None, is_verified=True)
        return _used(db, "", await self._primary_of(db, reply["database"], create=create))

    async def _primary_of(self, db: str, row: Document | None, *, create: bool) -> ShardTarget:
        """Return the primary shard of a database, given its document in `config.databases`."""
        if row is None and create:
            command = {"_configsvrGetDatabase": 1, "database": db, "create": True}
            row = (await self.config.from_primary("admin", command))["database"]
        if row is None:
            name, channel = await self._any_shard()
            return ShardTarget(name, channel, None, exists=False)
        return await self._cache_primary(row)

    async def _cache_primary(self, row: Document) -> ShardTarget:
        """Cache and return the primary shard named by a `config.databases` document."""
        channel = await self.shard(row["primary"])
        known = self._databases.get(row["_id"])
        if known is not None and known.routed and known.routed.database == row["version"]:
            if known.is_foreign:
                return known  # keep its lease
        target = ShardTarget(row["primary"], channel, RoutingMetadata(UNSHARDED, row["version"]))
        if row["primary"] in self.engines:
            target.channel = self._foreign(row, *self.engines[row["primary"]])
            target.is_foreign = True
        if len(self._databases) > _KNOWN_MAX:
            self._databases.clear()
        self._databases[row["_id"]] = target
        return target

    async def _any_shard(self) -> tuple[str, Shard]:
        if not self._shards:
            await self.refresh_shards()
        if not self._shards:
            return CONFIG_SHARD, self.config.channel
        name = await self.reachable(sorted(self._shards))
        return name, self._shards[name][1]

    # -- invalidation --------------------------------------------------------------------------

    def forget(self, db: str) -> None:
        """Invalidate the placement of a database and of its collections."""
        self._databases.pop(db, None)
        prefix = f"{db}."
        for ns in [ns for ns in self._known if ns.startswith(prefix)]:
            del self._known[ns]

    def forget_collection(self, ns: str) -> None:
        """Invalidate a collection's placement; its last map stays, for an incremental refresh."""
        self._known.pop(ns, None)

    def forget_dropped(self, name: str) -> None:
        """Discard everything cached about a dropped collection or database."""
        gone = [name]
        if "." not in name:
            self.forget(name)
            seen = [*self._last_maps, *self.sharded_views]
            gone = [ns for ns in seen if ns.startswith(f"{name}.")]
        for ns in gone:
            self._known.pop(ns, None)
            self._last_maps.pop(ns, None)
            self.sharded_views.pop(ns, None)

    def forget_all(self) -> None:
        """Invalidate all placements; keep the list of shards."""
        self._databases.clear()
        self._known.clear()
        self._last_maps.clear()

    def note_sharded_view(self, ns: str) -> None:
        """Record a view on sharded collections, so that pipelines that join it run here."""
        if len(self.sharded_views) >= _KNOWN_MAX:
            self.sharded_views.clear()
        self.sharded_views[ns] = True

    def invalidate_for(self, error: Document | MongoError, ns: str) -> bool:
        """Update the cache after a stale-routing error; return False for any other error."""
        code, extra = (
            (error.code, error.extra)
            if isinstance(error, MongoError)
            else (error.get("code"), error)
        )
        if "joinedView" in extra:
            self.note_sharded_view(extra["joinedView"])
            return True
        if code == Code.STALE_CONFIG:
            self.forget_collection(ns)
            other: Any = extra.get("ns")
            if type(other) is str:
                self.forget_collection(other)
            return True
        if code == Code.STALE_DB_VERSION:
            self.forget(str(extra.get("db", ns.partition(".")[0])))
            return True
        return False
