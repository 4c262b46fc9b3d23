"""`dbHash`, which hashes the documents of a database's collections at one commit point.

Members with equal data produce equal hashes, because documents are hashed in `_id` order, or in
natural order if the collection is capped. As in MongoDB the hash is MD5, so it detects divergence
but not tampering (manual: "dbHash").
"""

from __future__ import annotations

import hashlib
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.limits import YIELD_BYTES, YIELD_DOCUMENTS
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import pausable
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.catalog.collections import PROFILE
from psdb_shardsvr.member import Member
from psdb_store.records.collection import Collection
from psdb_store.records.read_view import ReadView
from psdb_store.records.record import peek_all

_OF_ONE_MEMBER: Final = (PROFILE,)
"""Collections that MongoDB does not replicate, and therefore does not hash."""


def _new_digest() -> Any:
    return hashlib.md5(usedforsecurity=False)


@pausable
async def _digest_of(op: Operation, view: ReadView, c: Collection) -> str:
    """Hash a collection's documents as of a read view."""
    found: list[tuple[bytes, bytes]] = []
    after: int | None = None
    while records := view.scan(c, after, YIELD_DOCUMENTS):
        after = records[-1].rid
        if c.is_capped:
            found += [(b"", record.raw) for record in records]
        else:
            pairs = zip(peek_all(records, ["_id"]), records, strict=True)
            found += [(c.key_of(doc, record.rid), record.raw) for doc, record in pairs]
        await op.yield_point(len(records))
    if not c.is_capped:
        found = paced_sorted(found, _first)
    digest, size = _new_digest(), 0
    for _key, raw in found:
        digest.update(raw)
        size += len(raw)
        if size > YIELD_BYTES:
            await op.yield_point()
            size = 0
    return str(digest.hexdigest())


def _first(pair: tuple[bytes, bytes]) -> bytes:
    return pair[0]


def _chosen(request: Request[Member]) -> list[Collection]:
    """Return the collections to hash, sorted by name."""
    given = request.args.get("collections")
    wanted = given if type(given) is list else []
    if any(type(name) is not str for name in wanted):
        raise MongoError(Code.BAD_VALUE, "collections entries have to be strings")
    return [
        c
        for c in request.node.collections.of_database(request.op, request.db)
        if not c.is_view and c.name not in _OF_ONE_MEMBER and (not wanted or c.name in wanted)
    ]


async def db_hash(request: Request[Member]) -> Reply:
    """Hash all collections of a database, or those named in `collections`."""
    if request.target == "":
        raise MongoError(Code.INVALID_NAMESPACE, "Cannot pass empty string for 'dbHash' field")
    member = request.node
    chosen = _chosen(request)
    whole, digests = _new_digest(), {}
    with member.engine.view(member.engine.versions.committed_time) as view:
        for c in chosen:
            digest = await _digest_of(request.op, view, c)
            digests[c.name] = digest
            whole.update(digest.encode())
    reply: Document = {
        "host": member.host,
        "collections": digests,
        "capped": [c.name for c in chosen if c.is_capped],
        "uuids": {c.name: c.uuid for c in chosen},
        "md5": whole.hexdigest(),
        "timeMillis": request.op.elapsed_ms(),
    }
    return reply


COMMANDS = (bind("dbHash", db_hash),)
