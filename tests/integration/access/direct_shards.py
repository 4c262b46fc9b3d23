"""Which commands MongoDB refuses to a shard's user who lacks only `directShardOperations`.

To record `direct_shards.txt`, start a router of MongoDB 8.3 without shards, and two replica sets
for `--shardsvr`. The router and the first set need the user `root` with the password `p`:

    PYTHONPATH=tests python -m integration.access.direct_shards ROUTER_PORT a/HOST:PORT b/HOST:PORT
"""

from __future__ import annotations

import sys
from pathlib import Path

from integration.access.matrix import Row, connect, read_rows

FILE = Path(__file__).with_name("direct_shards.txt")
HEADER = """\
# Recorded from MongoDB {version} by direct_shards.py: the commands that a shard refuses, each after
# the least number of shards with which it does.
"""
ROLES = [
    "backup", "clusterAdmin", "dbAdminAnyDatabase", "readWriteAnyDatabase", "restore",
    "userAdminAnyDatabase",
]  # fmt: skip
FURTHER = (
    'x {"insert":"implicit","documents":[{}]}',
    'x {"collMod":"system.js"}',
    'admin {"create":"own"}',
    'admin {"listDatabases":1,"filter":{"name":"admin"}}',
    *(f'config {{"find":"{name}"}}' for name in ("chunks", "shards", "transactions", "version")),
)


def refusals(router, shards):
    """Add two shards in turn, and return the lines of the recording."""
    skipped = {"getLog", "logout"}  # the log quotes earlier refusals
    rows = [row for row in read_rows() if row.member and skipped.isdisjoint(row.command)]
    rows += [Row(text, None, None) for text in FURTHER]
    port, found = int(shards[0].rpartition(":")[2]), {}
    with connect(port, "root", "admin") as root, connect(port, "direct", "admin") as user:
        root.admin.command("createUser", "direct", pwd="p", roles=ROLES)
        for count, shard in enumerate(shards, 1):
            router.admin.command("addShard", shard)
            router.x.c.insert_one({"a": 1})
            for row in rows:
                if "via a router (mongos)" in str(user[row.db].command(row.command, check=False)):
                    found.setdefault(row.text, count)
    return [f"{count} {text}" for text, count in found.items()]


if __name__ == "__main__":
    with connect(int(sys.argv[1]), "root", "admin") as client:
        lines = "\n".join(refusals(client, sys.argv[2:]))
        FILE.write_text(f"{HEADER.format(**client.server_info())}{lines}\n", encoding="utf-8")
