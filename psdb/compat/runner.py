"""Runs cases on a server, and gives each the collections that it expects."""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from pymongo import MongoClient

from psdb.compat.cases import DATABASE, Answers, Case, Collection, Effect, Topology
from psdb.compat.connection import Connection
from psdb.terminal.errors import CommandError
from psdb_base.documents.values import Document, Symbol
from psdb_server.declarations.model import Kind
from psdb_server.declarations.table import declared
from psdb_server.dispatch.aliases import declared_name

_CONCURRENT_READS: Final = 12


class SetupError(CommandError):
    """The server rejected a command that prepares the collections of a case."""


class Runner:
    """Owns the suite's database on one deployment.

    Creating a collection costs as much as hundreds of queries, so the runner remembers what it
    has loaded and changes only what differs.
    """

    def __init__(self, client: MongoClient[Document], connection: Connection | None = None) -> None:
        self._connection = connection or Connection(client)
        self.topology = self._connection.topology
        self.shards: list[str] = []
        if self.topology is Topology.SHARDED:
            listed = self._require({"listShards": 1}, "admin")["shards"]
            self.shards = sorted(shard["_id"] for shard in listed)
        self._loaded: dict[str, Collection] | None = None
        self._modified: set[str] = set()

    def collection_names(self) -> list[str]:
        """Return the collections and views that exist in the suite's database."""
        listed = self._require({"listCollections": 1, "nameOnly": True})["cursor"]["firstBatch"]
        return [entry["name"] for entry in listed if not entry["name"].startswith("system.")]

    def run(self, collections: Sequence[Collection], case: Case) -> Answers:
        """Return the server's answers to a case. Raises SetupError."""
        loaded = self._load(collections)
        self._loaded = None  # the state is unknown if the connection fails
        answers = self._connection.run(case)
        if case.effect in (Effect.DOCUMENTS, Effect.CATALOG):
            self._modified = {
                name for step in case.steps for name in _collections_written(step.command)
            }
        if case.effect is Effect.CATALOG:
            for name in self.collection_names():
                if name not in loaded:
                    self._require({"drop": name})
        self._loaded = loaded
        return answers

    def run_reads(self, collections: Sequence[Collection], cases: Sequence[Case]) -> list[Answers]:
        """Return the answers to cases of a single read each, which run concurrently."""
        self._loaded = self._load(collections)
        with ThreadPoolExecutor(_CONCURRENT_READS) as pool:
            return list(pool.map(self._connection.read, cases))

    def adopt(self, collection: Collection) -> None:
        """Record that the last case has left a collection in this state, which saves a reload."""
        if self._loaded is not None:
            self._loaded[collection.name] = collection
            self._modified.discard(collection.name)

    def drop_database(self) -> None:
        self._loaded = None
        self._require({"dropDatabase": 1})

    def _load(self, collections: Sequence[Collection]) -> dict[str, Collection]:
        present, self._loaded = self._loaded, None
        if present is None:
            self.drop_database()
            present = {}
            if self.shards:
                self._require({"enableSharding": DATABASE, "primaryShard": self.shards[0]}, "admin")
        wanted = {collection.name: collection for collection in collections}
        for name in present.keys() - wanted.keys():
            self._require({"drop": name})
        for name, collection in wanted.items():
            if present.get(name) is not collection:
                self._replace(present.get(name), collection)
            elif name in self._modified:
                self._delete_documents(collection)
                self._insert_documents(collection)
        self._modified = set()
        return wanted

    def _replace(self, old: Collection | None, new: Collection) -> None:
        missing = new.indexes
        if old is None:
            self._create(new)
        elif old.definition != new.definition:
            self._require({"drop": new.name})
            self._create(new)
        elif "viewOn" in new.options:
            view = {"viewOn": new.options["viewOn"], "pipeline": new.options.get("pipeline", [])}
            self._require({"collMod": new.name, **view})
        else:
            if old.indexes is new.indexes:
                missing = []
            elif old.indexes:
                names = [index["name"] for index in old.indexes]
                self._require({"dropIndexes": new.name, "index": names})
            self._delete_documents(new)
        if missing:
            self._require({"createIndexes": new.name, "indexes": missing})
        self._insert_documents(new)

    def _create(self, collection: Collection) -> None:
        self._require({"create": collection.name, **collection.options})
        if not collection.shard_key:
            return
        namespace = f"{DATABASE}.{collection.name}"
        shard = {"shardCollection": namespace, "key": collection.shard_key}
        if "collation" in collection.options:
            shard["collation"] = {"locale": "simple"}
        self._require(shard, "admin")
        if collection.split:
            self._require({"split": namespace, "middle": collection.split}, "admin")
            move = {"moveChunk": namespace, "find": collection.split, "to": self.shards[1]}
            self._require(move, "admin")

    def _delete_documents(self, collection: Collection) -> None:
        if "viewOn" not in collection.options:
            self._require({"delete": collection.name, "deletes": [{"q": {}, "limit": 0}]})

    def _insert_documents(self, collection: Collection) -> None:
        if collection.documents:
            insert = {"insert": collection.name, "documents": collection.documents}
            # Unordered, so that a router sends one request to each shard.
            self._require(insert | {"ordered": False, "bypassDocumentValidation": True})

    def _require(self, command: Document, database: str = DATABASE) -> Document:
        reply = self._connection.command(command, database)
        failure = reply.get("writeErrors", [None])[0] if reply.get("ok") else reply
        if failure is not None:
            name = next(iter(command))
            raise SetupError(f"{name} failed with {failure.get('code')}: {failure.get('errmsg')}")
        return reply


def _collections_written(command: Document) -> list[str]:
    name, target = next(iter(command.items()))
    if name == "bulkWrite":
        return [entry["ns"].partition(".")[2] for entry in command.get("nsInfo", ())]
    if name == "aggregate":  # the target of $merge
        stages = command.get("pipeline") or [{}]
        merge = stages[-1].get("$merge")
        return [str(merge.get("into") if isinstance(merge, dict) else merge)]
    if isinstance(target, Symbol):
        target = target.name
    return [target] if declared(declared_name(name)).kind is Kind.WRITE else []
