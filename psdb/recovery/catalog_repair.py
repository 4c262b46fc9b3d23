"""Making the catalog of a cluster agree with its shards, after one of them has lost data.

Each shard stores the ranges and databases that it owns, with the catalog's version of them. The
newer side wins. Everything here changes salvaged states in memory only.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Final

from bson.binary import UUID_SUBTYPE, Binary
from bson.datetime_ms import DatetimeMS
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_configsvr.catalog.sharding_catalog import INTERNAL_DATABASES
from psdb_configsvr.catalog.store import index_specifications
from psdb_configsvr.shard_keys.key_indexes import default_collation
from psdb_shardsvr.core.shard_identity import SHARD_IDENTITY, VERSION_COLLECTION
from psdb_shardsvr.sharding import documents as cached
from psdb_shardsvr.sharding.ownership import Ownership
from psdb_store.records.collection import Collection
from psdb_store.repair.salvage import Salvage
from psdb_world.hybrid_clock import int_to_timestamp
from psdb_world.ports import Random

_SHARED_FIELDS: Final = ("uuid", "key", "unique", "unsplittable")
_IDENTITY: Final = f"admin.{VERSION_COLLECTION}"
_OWNED_COLLECTIONS: Final = f"config.{cached.COLLECTIONS}"
_OWNED_DATABASES: Final = f"config.{cached.DATABASES}"


class CatalogRepair:
    """Reconciles a config server with its shards, which are given by name."""

    def __init__(self, config: Salvage, shards: dict[str, Salvage], random: Random) -> None:
        self._config, self._shards, self._random = config, shards, random
        config.at = max(member.at for member in (config, *shards.values()))
        self._now = int_to_timestamp(config.at)

    def register(self, hosts: dict[str, str], config_host: str) -> None:
        """Restore both sides of each shard's registration, given the shards' addresses."""
        for name, shard in self._shards.items():
            is_listed = self._config.find("config.shards", name) is not None
            has_identity = shard.find(_IDENTITY, SHARD_IDENTITY) is not None
            if has_identity and not is_listed:
                joined = Timestamp(1, 1)  # unknown, so change streams must read its whole log
                row = {"_id": name, "host": hosts[name], "state": 1, "topologyTime": joined}
                self._config.put("config.shards", row)
            elif is_listed and not has_identity:
                identity = {"shardName": name, "configsvrConnectionString": config_host}
                shard.put(_IDENTITY, {"_id": SHARD_IDENTITY, **identity})

    def run(self) -> None:
        """Reconcile the collections, and then the databases that hold the unsharded ones."""
        self._recover_cluster_id()
        claims: dict[str, dict[str, Ownership]] = {}
        for name, shard in self._shards.items():
            for row in shard.documents(_OWNED_COLLECTIONS):
                if bytes(row["uuid"]) in shard.catalog.by_uuid:
                    claims.setdefault(row["_id"], {})[name] = Ownership(row)
        listed = [row["_id"] for row in self._config.documents("config.collections")]
        for ns in sorted({*claims, *listed}):
            self._reconcile_collection(ns, claims.get(ns, {}))
        databases = {db for shard in self._shards.values() for db in shard.catalog.by_name}
        for db in sorted(databases.difference(INTERNAL_DATABASES)):
            self._reconcile_database(db)

    def _recover_cluster_id(self) -> None:
        """Give a config server without an id that of its shards, which would refuse a new one."""
        for shard in self._shards.values():
            identity = shard.find(_IDENTITY, SHARD_IDENTITY) or {}
            if "clusterId" in identity and self._config.find("config.version", 1) is None:
                self._config.put("config.version", {"_id": 1, "clusterId": identity["clusterId"]})

    # -- collections -------------------------------------------------------------------------------

    def _chunks(self, row: Document) -> list[Document]:
        chunks = self._config.documents("config.chunks")
        return [chunk for chunk in chunks if chunk["uuid"] == row["uuid"]]

    def _holders(self, uuid: bytes) -> dict[str, Collection]:
        found = {name: shard.catalog.by_uuid.get(uuid) for name, shard in self._shards.items()}
        return {name: c for name, c in found.items() if c is not None}

    def _reconcile_collection(self, ns: str, claims: dict[str, Ownership]) -> None:
        row = self._config.find("config.collections", ns)
        newest = max(claims.values(), key=lambda claim: claim.age, default=None)
        if row is not None and not self._is_current(row, newest):
            for chunk in self._chunks(row):
                self._config.remove("config.chunks", chunk["_id"])
            self._config.remove("config.collections", ns)
            row = None
        if row is None and newest is not None:
            row = self._list_collection(newest, claims)
            self._config.findings.append(f"{ns}: its chunks were rebuilt from the shards")
        if row is not None:
            for name in self._shards:
                self._align_shard(name, row, claims.get(name))

    def _is_current(self, row: Document, newest: Ownership | None) -> bool:
        """Return whether the catalog has all chunks of a collection, and no shard knows better."""
        chunks, pattern = self._chunks(row), KeyPattern(row["key"])
        whole = pattern.bound_key(pattern.lowest), pattern.bound_key(pattern.highest)
        if not pattern.ranges(chunks).covers(*whole):
            return False
        age = row["timestamp"], max(chunk["lastmod"] for chunk in chunks)
        is_elsewhere = any(chunk["shard"] not in self._shards for chunk in chunks)
        exists = is_elsewhere or bool(self._holders(bytes(row["uuid"])))
        return exists and (newest is None or age >= newest.age)

    def _list_collection(self, newest: Ownership, claims: dict[str, Ownership]) -> Document:
        """Write the catalog documents of a collection from what its shards own."""
        claim, holders = newest.row, self._holders(bytes(newest.row["uuid"]))
        options = next(iter(holders.values())).options
        row: Document = {
            "_id": newest.ns,
            "lastmodEpoch": claim["epoch"],
            "lastmod": DatetimeMS(self._now.time * 1000),
            "timestamp": claim["timestamp"],
            **{name: claim[name] for name in _SHARED_FIELDS if name in claim},
            **default_collation({"options": options}),
            "noBalance": False,
        }
        if "timeseries" in options:
            row["timeseriesFields"] = options["timeseries"]
        self._config.put("config.collections", row)
        current = {name: one for name, one in claims.items() if one.age[0] == newest.age[0]}
        # A shard that has the collection but no record of its ranges is the likely owner of a gap.
        spare = min(holders, key=lambda name: name in current)
        major = newest.age[1].time + 1  # above every version that a shard or router has seen
        for minor, (low, high, owner) in enumerate(_divide(newest.pattern, current, spare)):
            chunk = {
                "_id": self._random.object_id(),
                "lastmod": Timestamp(major, minor),
                "uuid": claim["uuid"],
                "min": low,
                "max": high,
                "shard": owner,
                "onCurrentShardSince": self._now,
                "history": [{"validAfter": self._now, "shard": owner}],
            }
            self._config.put("config.chunks", chunk, index_specifications("chunks"))
        return row

    def _align_shard(self, name: str, row: Document, claim: Ownership | None) -> None:
        """Give a shard its part of a collection, without the documents that have moved away."""
        shard, ns, uuid = self._shards[name], row["_id"], bytes(row["uuid"])
        pattern = KeyPattern(row["key"])
        owned = pattern.ranges(one for one in self._chunks(row) if one["shard"] == name)
        holders = self._holders(uuid)
        if name not in holders:
            if owned and holders:
                shard.add_like(next(iter(holders.values())), ns)
                shard.findings.append(f"{ns}: the documents of {name} are lost")
        elif holders[name].ns != ns:
            shard.rename(holders[name], ns)
        elif claim is not None and claim.age[0] == row["timestamp"] and claim.ranges.minus(owned):
            moved = claim.ranges.minus(owned)
            count = shard.remove_where(ns, lambda document: moved.contains(pattern.key(document)))
            shard.findings.append(f"{ns}: {count} documents of {name} belong to another shard now")
            shard.remove(_OWNED_COLLECTIONS, ns)

    # -- databases ---------------------------------------------------------------------------------

    def _reconcile_database(self, db: str) -> None:
        listed = self._config.find("config.databases", db)
        rows = [listed, *(shard.find(_OWNED_DATABASES, db) for shard in self._shards.values())]
        row = max(filter(None, rows), key=lambda row: row["version"]["timestamp"], default=None)
        if row is None:
            uuid = Binary(self._random.uuid(), UUID_SUBTYPE)
            version = {"uuid": uuid, "timestamp": self._now, "lastMod": 1}
            primary = max(self._shards, key=lambda name: self._collection_count(name, db))
            row = {"_id": db, "primary": primary, "version": version}
        if row is not listed:
            self._config.put("config.databases", row)

    def _collection_count(self, shard: str, db: str) -> int:
        return len(self._shards[shard].catalog.by_name.get(db, ()))


def _divide(
    pattern: KeyPattern, claims: dict[str, Ownership], spare: str
) -> list[tuple[Document, Document, str]]:
    """Return bounds and owners that cover the key space. The newest claim on a range wins."""
    parts = [part for claim in claims.values() for part in claim.row["ranges"]]
    ends = [part[end] for part in parts for end in ("min", "max")]
    bounds = {pattern.bound_key(end): end for end in (pattern.lowest, pattern.highest, *ends)}
    newest_first = sorted(claims, key=lambda name: claims[name].age, reverse=True)

    def owner(low: bytes, high: bytes) -> str:
        return next((one for one in newest_first if claims[one].ranges.covers(low, high)), spare)

    return [(bounds[low], bounds[high], owner(low, high)) for low, high in pairwise(sorted(bounds))]
