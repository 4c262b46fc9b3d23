"""The digest of a GridFS file, for `filemd5` on both shards and routers."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator
from typing import Any, Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import is_number
from psdb_server.arguments.namespaces import check_collection_name

CHUNK_ORDER: Final = {"files_id": 1, "n": 1}


def chunks_collection(db: str, args: Document) -> str:
    """Check the options of `filemd5`, and return the name of the collection that it reads."""
    if args.get("partialOk") and not isinstance(args.get("md5state", b""), bytes):
        raise MongoError(50847, "The field 'md5state' is not binary data")
    if args.get("partialOk") or "md5state" in args:
        raise MongoError(
            Code.NOT_IMPLEMENTED, "filemd5 with partialOk is not supported by PSDB yet"
        )
    root = args.get("root", "fs")
    if type(root) is not str:
        raise MongoError(Code.INVALID_NAMESPACE, "'root' must be of type String")
    return check_collection_name(db, f"{root}.chunks")


async def digest_of(batches: AsyncIterator[list[Document]]) -> Document:
    """Return the reply of `filemd5`, given the file's chunks in `CHUNK_ORDER`."""
    digest, count = hashlib.md5(usedforsecurity=False), 0
    async for batch in batches:
        for chunk in batch:
            digest.update(_data(chunk, count))
            count += 1
    return {"numChunks": count, "md5": digest.hexdigest()}


def _data(chunk: Document, number: int) -> bytes:
    """Return a chunk's data. Raises if the chunk is out of sequence."""
    found = chunk.get("n")
    if not is_number(found) or found != number:
        raise MongoError(
            Code.OPERATION_FAILED, f"chunks out of order: should have chunk: {number} have:{found}"
        )
    if "data" not in chunk:
        raise MongoError(50848, f"The element 'data' of chunk {number} is missing")
    data: Any = chunk["data"]
    if type(data) is not Binary and type(data) is not bytes:
        raise MongoError(50849, f"The element 'data' of chunk {number} is not binary data")
    return bytes(data)
