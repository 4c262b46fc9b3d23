"""The reply to `getShardMap`, which routers and config servers give."""

from __future__ import annotations

from psdb_base.documents.values import Document


def shard_map_reply(config_host: str, shards: dict[str, str]) -> Document:
    """Return the hosts of each shard and the shard of each host, given their host strings."""
    hosts = {"config": config_host} | shards
    by_host = {
        member: name
        for name, host in hosts.items()
        for member in host.rpartition("/")[2].split(",")
    }
    return {"map": hosts, "hosts": by_host, "connStrings": {h: n for n, h in hosts.items()}}
