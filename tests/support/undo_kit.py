"""Deployments of each kind for the tests of `psdb undo`, and the command itself."""

import re
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from itertools import count

from bson import json_util
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient

import psdb
from e2e.cluster.up import Cluster
from psdb_base.encoding import bson_codec
from support.backup_kit import good
from support.backup_kit import psdb as tool
from support.servers import Server
from support.waiting import wait_until

_FLAGS = {
    "one process": (),
    "replica set": ("--replset", "rs0", "--replicas", "3"),
    "two shards": ("--shards", "2"),
}
_DATABASES = count()
_ROW = re.compile(r"\d|--since")


class Deployment:
    def __init__(self, path, topology="", client=None, uri=None):
        self.path, self.topology, self.client, self.uri = path, topology, client, uri
        self.out = path.parent / "out"

    def new_database(self):
        return self.client[f"shop{next(_DATABASES)}"]

    def rows(self, db, *flags):
        """Return the listed operations of a database, each as a list of its columns."""
        listing = good("undo", "--dbpath", str(self.path), "--namespace", db.name, *flags)
        return [line.split() for line in listing.splitlines() if _ROW.match(line)]

    def last(self, db):
        return self.rows(db, "--minDocuments", "1")[-1][0]

    def undo(self, name, *flags):
        """Return the exit code and the output."""
        return tool("undo", f"--dbpath={self.path}", f"--out={self.out}", "--yes", name, *flags)

    def undone(self, name, *flags):
        code, said = self.undo(name, *flags)
        assert code == 0, said
        return said

    def undone_but(self, shortfall, name, *flags):
        """Undo something that cannot return entirely."""
        code, said = self.undo(name, *flags)
        assert (code, shortfall in said) == (1, True), said
        return said

    def reported(self, name):
        """Return the earlier versions that an undo has written to its files."""
        lines = [
            one for path in self.out.glob(f"*{name}*") for one in path.read_text().splitlines()
        ]
        return [json_util.loads(line) for line in lines]


@contextmanager
def deployed(path, topology, *flags, **login):
    if topology == "psdb.open":
        with psdb.open(path) as client:
            yield Deployment(path, topology, client)
        return
    if topology == "standalone":
        server = Server(["shardsvr", "--dbpath", str(path), *flags], path)
    else:
        server = Cluster(path, *_FLAGS[topology], *flags)
    with server, MongoClient(server.uri, **login) as client:
        if topology == "two shards":
            client.admin.command("balancerStop")
        yield Deployment(path, topology, client, server.uri)


def moment():
    """Return a wall time after all earlier writes, and before all later ones."""
    limit = datetime.now(UTC) + timedelta(milliseconds=1)
    wait_until(lambda: datetime.now(UTC) > limit + timedelta(milliseconds=1), "the clock advances")
    return limit.isoformat(timespec="milliseconds")


def interrupt(monkeypatch, module, name, calls):
    """Make a function act as if the user pressed Ctrl-C after some of its calls."""
    original, left = getattr(module, name), iter(range(calls - 1))

    def interrupting(*arguments):
        result = original(*arguments)
        if next(left, None) is None:
            monkeypatch.undo()
            raise KeyboardInterrupt
        return result

    monkeypatch.setattr(module, name, interrupting)


def trim(site, *members):
    """Write until some members have trimmed all that their journals have now."""
    newest = [max(member.glob("journal/*.jsonl")) for member in members or [site.path]]
    while any(path.exists() for path in newest):
        site.client.filler.o.insert_one({"text": "x" * 4_200_000})
        site.client.admin.command("fsync")


def move_primary(db):
    """Move a database to the other one of two shards."""
    primary = db.client.config.databases.find_one(db.name)["primary"]
    db.client.admin.command(
        "movePrimary", db.name, to="shard1" if primary == "shard0" else "shard0"
    )


def stored(collection):
    """Return the documents as BSON, in natural order."""
    return [raw for batch in collection.find_raw_batches() for raw in bson_codec.split(batch)]


def insert_exactly(collection, *documents):
    raws = [RawBSONDocument(bson_codec.encode(document)) for document in documents]
    reply = collection.database.command(
        "insert", collection.name, documents=raws, bypassEmptyTsReplacement=True
    )
    assert reply["n"] == len(raws), reply


def move(collection, key, **options):
    """Move the chunk of a shard key to the other one of two shards."""
    client, ns = collection.database.client, collection.full_name
    (row,) = collection.find(key).explain()["queryPlanner"]["winningPlan"]["shards"]
    other = "shard1" if row["shardName"] == "shard0" else "shard0"
    client.admin.command("moveChunk", ns, find=key, to=other, **options)


def spread(collection, field, middle):
    """Shard a collection, and put the keys from `middle` on the other shard."""
    admin = collection.database.client.admin
    collection.create_index(field)
    admin.command("shardCollection", collection.full_name, key={field: 1})
    admin.command("split", collection.full_name, middle={field: middle})
    move(collection, {field: middle})
