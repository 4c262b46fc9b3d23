"""The routing table: where databases and collections are, learnt from the config server.

What is known is kept until a shard says that it is stale (StaleConfig, StaleDbVersion); then it
is read again and the request goes out anew. So a router that knows old things is slower, never
wrong: each request carries the versions it relies on, and the shards check them.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any, Final, TypeGuard

from psdb_base.errors import Code, MongoError
from psdb_base.shard_versions import UNSHARDED, Routed
from psdb_base.values import Document
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.servers.shards import Shard
from psdb_wire.connectors import Connectors
from psdb_wire.pool import ConnectionPool

CONFIG_DATABASES = frozenset({"admin", "config", "local"})
STALE_CODES: Final = frozenset({int(Code.STALE_CONFIG), int(Code.STALE_DB_VERSION)})
REROUTE_CODES: Final = STALE_CODES | {int(Code.COMMAND_ON_SHARDED_VIEW_NOT_SUPPORTED_ON_MONGOD)}
"""Errors of a shard that are for the router, not for the client."""
_KNOWN_MAX: Final = 100_000
_LAST_MAPS_MAX: Final = 1000
"""Maps of chunks are large; without an old one the whole new one is asked for."""
_NO_PRIMARY_TIMEOUT_MS: Final = 1000
_PRIMARY_TIMEOUT_MS: Final = 5000
_NO_PRIMARY_CODES: Final = frozenset(
    {int(Code.FAILED_TO_SATISFY_READ_PREFERENCE), int(Code.MAX_TIME_MS_EXPIRED)}
)
_ANY_MEMBER: Final[Document] = {
    "$readPreference": {"mode": "primaryPreferred"},
    "maxTimeMS": _NO_PRIMARY_TIMEOUT_MS,
}


class Target:
    """Where the commands on a collection that is not sharded go.

    Attributes:
        shard: The name of its shard: the database's primary one, unless it was moved.
        channel: The way there.
        routed: What requests rely on; None where nothing is checked.
        exists: The database is there.
        is_foreign: The shard is another engine.
        moved: The one chunk of a collection that was moved as a whole, None for others.

    """

    __slots__ = ("channel", "exists", "is_foreign", "moved", "routed", "shard")

    def __init__(
        self,
        shard: str,
        channel: Shard,
        routed: Routed | None,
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


def on_primary_shard(placement: Target | ChunkMap) -> TypeGuard[Target]:
    """Tell whether a collection is the business of its database's primary shard alone."""
    return isinstance(placement, Target) and placement.moved is None


class RoutingTable:
    """Shards by name, databases and collections by name.

    Args:
        config: The way to the config server.
        connect: Makes a channel of a shard's `host`.
        foreign: Makes the channel of a database on another engine: of its row, that engine, and
            the way there.

    Attributes:
        engines: The shards that are another engine, by name: what it is, and the way there.
        away: The databases on those, with their shards.
        returned: Those that were there, with the token from which on this cluster has their events.

    """

    def __init__(
        self,
        config: Shard,
        connect: Callable[[str], Shard],
        foreign: Callable[[Document, Document, Shard], Shard],
    ) -> None:
        self._foreign = foreign
        self.engines: dict[str, tuple[Document, Shard]] = {}
        self.foreign_databases: dict[str, str] = {}
        self.returned_databases: dict[str, str] = {}
        self.config = config
        self._channels = Connectors(connect)
        self._config_target = Target("config", config, None)
        self._shards: dict[str, tuple[str, Shard]] = {}
        self._databases: dict[str, Target] = {}
        self._known: dict[str, Target | ChunkMap] = {}
        self.sharded_views: dict[str, bool] = {}
        self._last_maps: dict[str, ChunkMap] = {}
        self.events_lost_up_to = ""

    # -- shards --------------------------------------------------------------------------------

    async def close(self) -> None:
        """Close the ways to the shards and to the config server."""
        for channel in self._channels.all():
            await channel.close()
        await self.config.close()

    async def refresh_shards(self) -> None:
        """Read the shards from the config server."""
        self._shards = {
            row["_id"]: (row["host"], self._channels.to(row["host"]))
            for row in await self.shard_rows()
            if "engine" not in row
        }

    async def shard_rows(self) -> list[Document]:
        """Return the rows of `config.shards`, from a secondary while there is no primary."""
        command: Document = {"_configsvrGetShards": 1}
        limit = (
            _NO_PRIMARY_TIMEOUT_MS if self.config.lacks_primary() else _PRIMARY_TIMEOUT_MS
        )  # it may be lost unnoticed
        try:
            reply = await self.config.command("admin", {**command, "maxTimeMS": limit})
        except MongoError as error:
            if error.code not in _NO_PRIMARY_CODES:
                raise
            reply = await self.config.command("admin", {**command, **_ANY_MEMBER})
        rows: list[Document] = reply["shards"]
        self.events_lost_up_to = reply.get("lostUpTo", "")
        foreign: Document = reply.get("foreign", {})
        self.foreign_databases, self.returned_databases = (
            foreign.get("away", {}),
            foreign.get("returned", {}),
        )
        self.engines = {
            row["_id"]: (row["engine"], self._channels.to(foreign["hosts"][row["_id"]]))
            for row in rows
            if "engine" in row
        }
        return rows

    async def shards(self) -> list[tuple[str, Shard]]:
        """Return PSDB's own shards as (name, channel), in order of name.

        While the config servers have no primary, those that were known before will do.
        """
        if not self._shards or not self.config.lacks_primary():
            await self.refresh_shards()
        return [(name, self._shards[name][1]) for name in sorted(self._shards)]

    def name_of(self, channel: Shard) -> str:
        """Return the name of the shard that a channel leads to, "" for one that is gone."""
        return next((name for name, row in self._shards.items() if row[1] is channel), "")

    def pools(self) -> list[ConnectionPool]:
        """Return the connection pools of the config server and of the shards known so far."""
        channels = [self.config, *(self._shards[name][1] for name in sorted(self._shards))]
        return [pool for channel in channels for pool in channel.pools()]

    async def broadcast(self, db: str, command: Document) -> list[tuple[str, Document]]:
        """Run a command on every shard; return the replies by name, or raise the first error."""
        shards = await self.shards()
        if not shards:
            raise MongoError(Code.SHARD_NOT_FOUND, "No shards found")
        replies = await asyncio.gather(*(channel.command(db, command) for _name, channel in shards))
        return [(name, reply) for (name, _), reply in zip(shards, replies, strict=True)]

    async def endpoints(
        self, chunk_map: ChunkMap, shards: list[str]
    ) -> list[tuple[Shard, Routed | None]]:
        """Return the channel of each shard, with the shard version to attach to requests."""
        return [(await self.shard(name), chunk_map.routed(name)) for name in shards]

    async def shard(self, name: str) -> Shard:
        """Return the way to a shard by name."""
        if name not in self._shards:
            await self.refresh_shards()
        if name in self.engines:
            return self.engines[name][1]
        if name not in self._shards:
            raise MongoError(Code.SHARD_NOT_FOUND, f"Shard {name} not found")
        return self._shards[name][1]

    def host_of(self, shard: str) -> str:
        """Return a shard's connection string as it is known."""
        if shard not in self._shards:
            return shard
        host, channel = self._shards[shard]
        return channel.follow() or host

    # -- databases and collections -------------------------------------------------------------

    def known(self, db: str, name: str) -> Target | ChunkMap | None:
        """Return where a collection is when that is known already."""
        if db in CONFIG_DATABASES:
            return self._config_target
        return self._known.get(f"{db}.{name}")

    async def find(self, db: str, name: str, *, create: bool = False) -> Target | ChunkMap:
        """Return where a collection is, or a database's primary shard for no name.

        A database that does not exist is created when `create` is set; otherwise any shard will
        do, as each of them answers as for an empty database.
        """
        known = self.known(db, name)
        if known is not None:
            return known
        ns = f"{db}.{name}"
        if not name:
            return await self.primary_target(db, create=create)
        command: Document = {"_configsvrGetRouting": 1, "ns": ns}
        old = self._last_maps.get(ns)
        if old is not None:
            command |= {"timestamp": old.row["timestamp"], "since": old.version}
        reply = await self._fetch_routing(command)
        row = reply["collection"]
        if len(self._known) > _KNOWN_MAX:
            self._known.clear()
        if row is None:
            self._last_maps.pop(ns, None)
            self._note_database(db, reply["database"])
            if reply["database"] is not None:
                await self._cache_primary(reply["database"])
            target = await self.primary_target(db, create=create)
            if target.exists:
                self._known[ns] = target
            return target
        if reply["full"] or old is None:
            found = ChunkMap(row, reply["chunks"])
        else:
            found = old.updated(row, reply["chunks"])
        for shard in found.owners:
            await self.shard(shard)
        if row.get("unsplittable"):
            (shard,) = found.owners
            target = Target(shard, await self.shard(shard), found.routed(shard), moved=found)
            self._known[ns] = target
            return target
        if len(self._last_maps) > _LAST_MAPS_MAX:
            self._last_maps.clear()
        self._last_maps[ns] = self._known[ns] = found
        return found

    async def _fetch_routing(self, command: Document) -> Document:
        """Ask where a collection is.

        While the config servers have no primary a secondary may say where something is, as the
        shards check that; that something is not there only a primary can say.
        """
        if self.config.lacks_primary():
            old = {"_configsvrReadRouting": 1, **command, **_ANY_MEMBER}
            del old["_configsvrGetRouting"]
            with contextlib.suppress(MongoError):
                reply = await self.config.command("admin", old)
                if reply["database"] is not None:
                    return reply
        return await self.config.command("admin", command)

    def _note_database(self, db: str, row: Document | None) -> None:
        known = self._databases.get(db)
        if row is None:
            self.forget(db)
        elif known is not None and known.routed is not None:
            if known.routed.database != row["version"]:
                self.forget(db)

    async def primary_target(self, db: str, *, create: bool) -> Target:
        """Return a database's primary shard."""
        if db in CONFIG_DATABASES:
            return self._config_target
        known = self._databases.get(db)
        if known is not None:
            return known
        reply = await self.config.command(
            "admin", {"_configsvrGetDatabase": 1, "database": db, "create": create}
        )
        row: Document | None = reply["database"]
        if row is None:
            name, channel = await self._any_shard()
            return Target(name, channel, None, exists=False)
        return await self._cache_primary(row)

    async def _cache_primary(self, row: Document) -> Target:
        """Remember a database's primary shard."""
        channel = await self.shard(row["primary"])
        known = self._databases.get(row["_id"])
        if known is not None and known.routed and known.routed.database == row["version"]:
            if known.is_foreign:
                return known  # with its lease
        target = Target(row["primary"], channel, Routed(UNSHARDED, row["version"]))
        if row["primary"] in self.engines:
            target.channel = self._foreign(row, *self.engines[row["primary"]])
            target.is_foreign = True
        if len(self._databases) > _KNOWN_MAX:
            self._databases.clear()
        self._databases[row["_id"]] = target
        return target

    async def primary(self, db: str) -> str | None:
        """Return the name of a database's primary shard, None when it does not exist."""
        target = await self.primary_target(db, create=False)
        return target.shard if target.exists and target.routed is not None else None

    async def _any_shard(self) -> tuple[str, Shard]:
        if not self._shards:
            await self.refresh_shards()
        if not self._shards:
            raise MongoError(Code.SHARD_NOT_FOUND, "No shards found")
        name = min(self._shards)
        return name, self._shards[name][1]

    # -- forgetting ----------------------------------------------------------------------------

    def forget(self, db: str) -> None:
        """Forget where a database and its unsharded collections are."""
        self._databases.pop(db, None)
        prefix = f"{db}."
        for ns in [ns for ns in self._known if ns.startswith(prefix)]:
            del self._known[ns]

    def forget_collection(self, ns: str) -> None:
        """Forget where a collection is; its chunks are asked for from the last version on."""
        self._known.pop(ns, None)

    def forget_dropped(self, name: str) -> None:
        """Forget all about a collection, or a database with all in it, that is no more."""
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
        """Forget everything but the shards."""
        self._databases.clear()
        self._known.clear()
        self._last_maps.clear()

    def note_sharded_view(self, ns: str) -> None:
        """Remember that a view stands on sharded collections: what joins it runs here."""
        if len(self.sharded_views) >= _KNOWN_MAX:
            self.sharded_views.clear()
        self.sharded_views[ns] = True

    def invalidate_for(self, error: Document | MongoError, ns: str) -> bool:
        """Take note of what a shard's error says is not so (any more); False for any other."""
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
