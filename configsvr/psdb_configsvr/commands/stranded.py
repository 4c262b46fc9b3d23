"""`psdbRecoverStranded`, which moves stranded documents to the shards that own their keys.

`psdb_shardsvr.migration.stranded` defines them. Each batch is inserted as a client would insert it,
so that change streams report it, and is only then deleted at its source. A document that its owner
already has is not inserted again, so an interrupted recovery can be repeated.

No document is overwritten. One whose `_id` or unique key is taken is set aside in the unsharded
collection `<name>.stranded.<shard>`.
"""

from __future__ import annotations

from typing import Any

from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_configsvr.catalog import chunks
from psdb_configsvr.catalog.context import ClusterContext
from psdb_configsvr.ddl.alter_collection import send
from psdb_configsvr.member import ConfigMember
from psdb_configsvr.shards.participants import command_on, shard_row
from psdb_server.arguments.namespaces import split_namespace
from psdb_server.auth.grants import exempt_from_write_block
from psdb_server.dispatch.command import Reply, Request, bind


class _Recovery:
    """The recovery of one collection, under the DDL locks that keep its chunks in place."""

    def __init__(self, cluster: ClusterContext, ns: str, *, restores: bool) -> None:
        self._cluster, self._restores = cluster, restores
        self._map = chunks.map_of(cluster.store, ns)
        self._db, self._name = split_namespace(ns)
        self.result: Document = {"restored": 0, "identical": 0, "setAside": 0, "setAsideIn": []}

    async def move_batch(self, shard: str) -> bool:
        """Recover some of a shard's stranded documents. Return False if it has none."""
        ns = self._map.ns
        batch = await command_on(self._cluster, shard, {"_shardsvrReadStranded": 1, "ns": ns})
        if not batch["rids"]:
            return False
        documents = list(map(bson_codec.decode, bson_codec.split(bytes(batch["documents"]))))
        if shard in map(self._owner, documents):
            raise MongoError(
                Code.CONFLICTING_OPERATION_IN_PROGRESS,
                f"shard {shard} has outdated metadata of {ns}: query the collection, and repeat",
            )
        if rejected := await self._restore(documents):
            await self._set_aside(shard, rejected)
        fields = {name: batch[name] for name in ("rids", "documents")}
        await command_on(self._cluster, shard, {"_shardsvrReleaseStranded": 1, "ns": ns, **fields})
        return True

    def _owner(self, document: Document) -> str:
        return str(self._map.at(self._map.pattern.bound(document))["shard"])

    async def _restore(self, documents: list[Document]) -> list[Document]:
        """Insert documents on their owners, and return those that must be set aside."""
        current: dict[bytes, Document] = {}
        for shard in self._map.owners:  # a document's shard key may have changed since
            found = await self._with_same_ids(shard, self._name, documents)
            current |= {key: one for key, one in found.items() if self._owner(one) == shard}
        rejected: list[Document] = []
        missing: dict[str, list[Document]] = {}
        for document in documents:
            other = current.get(_id_key(document))
            if order.identical(other, document):
                self.result["identical"] += 1
            elif other is None and self._restores:
                missing.setdefault(self._owner(document), []).append(document)
            else:
                rejected.append(document)
        for shard, part in missing.items():
            reply = await send(self._cluster, self._map, shard, _insert(self._name, part))
            rejected += [part[at] for at in _failures(reply, Code.DUPLICATE_KEY)]
            self.result["restored"] += reply["n"]
        return rejected

    async def _set_aside(self, shard: str, documents: list[Document]) -> None:
        name, store = f"{self._name}.stranded.{shard}", self._cluster.store
        ns, database = f"{self._db}.{name}", store.find("databases", self._db)
        if database is None or store.find("collections", ns) is not None:
            raise MongoError(Code.ILLEGAL_OPERATION, f"{ns} was sharded or moved: rename it")
        saved = await self._with_same_ids(database["primary"], name, documents)
        if new := [one for one in documents if not order.identical(saved.get(_id_key(one)), one)]:
            _failures(await self._run(database["primary"], _insert(name, new)))
        self.result["setAside"] += len(documents)
        self.result["setAsideIn"] = sorted({*self.result["setAsideIn"], ns})

    async def _with_same_ids(
        self, shard: str, name: str, documents: list[Document]
    ) -> dict[bytes, Document]:
        """Return a shard's documents with the same `_id`s. One reply may not hold them all."""
        wanted: dict[bytes, Any] = {_id_key(one): one["_id"] for one in documents if "_id" in one}
        found: dict[bytes, Document] = {}
        while ids := [value for key, value in wanted.items() if key not in found]:
            query = {"filter": {"_id": {"$in": ids}}, "batchSize": len(ids), "singleBatch": True}
            reply, known = await self._run(shard, {"find": name, **query}), len(found)
            found |= {_id_key(one): one for one in reply["cursor"]["firstBatch"]}
            if len(found) == known:
                break
        return found

    async def _run(self, shard: str, command: Document) -> Document:
        peer = self._cluster.peers.peer(shard_row(self._cluster.store, shard)["host"])
        return await peer.command(self._db, exempt_from_write_block(command))


def _id_key(document: Document) -> bytes:
    return order.key(document.get("_id"))


def _insert(name: str, documents: list[Document]) -> Document:
    return {
        "insert": name,
        "documents": documents,
        "ordered": False,
        "bypassDocumentValidation": True,
        "bypassEmptyTsReplacement": True,
        "writeConcern": {"w": "majority"},
    }


def _failures(reply: Document, *tolerated: int) -> list[int]:
    """Return the positions of an insert's tolerated errors, and raise any other."""
    errors = reply.get("writeErrors", [])
    for error in filter(None, [*errors, reply.get("writeConcernError")]):
        if error["code"] not in tolerated:
            raise MongoError(error["code"], error["errmsg"])
    return [error["index"] for error in errors]


async def recover(request: Request[ConfigMember]) -> Reply:
    cluster, ns = request.node.cluster, str(request.target)
    async with cluster.coordinators.lock(split_namespace(ns)[0]), cluster.coordinators.lock(ns):
        recovery = _Recovery(cluster, ns, restores=request.args.get("restore", True))
        for shard in [row["_id"] for row in cluster.store.shards()]:
            while await recovery.move_batch(shard):
                request.op.check()
    return recovery.result


COMMANDS = (bind("psdbRecoverStranded", recover),)
