"""Passes exact BSON through PyMongo, whose codec would alter or reject some types."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from bson.codec_options import CodecOptions
from bson.raw_bson import RawBSONDocument
from pymongo.collection import Collection
from pymongo.errors import OperationFailure

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code

RAW_OPTIONS: Final[CodecOptions[Any]] = bson_codec.OPTIONS.with_options(
    document_class=RawBSONDocument
)
_BATCH_DOCUMENTS: Final = 5000


def raw_document(raw: bytes) -> RawBSONDocument:
    """Wrap BSON for a command. PyMongo inspects it, which must not fail on a date out of range."""
    return RawBSONDocument(raw, RAW_OPTIONS)


def encode_document(document: Document) -> RawBSONDocument:
    return raw_document(bson_codec.encode(document))


def read_raw(collection: Collection[Any], query: Document, limit: int = 0) -> Iterator[bytes]:
    with collection.find_raw_batches(
        encode_document(query), limit=limit, batch_size=_BATCH_DOCUMENTS
    ) as cursor:
        for batch in cursor:
            yield from bson_codec.split(batch)


def collection_uuid(collection: Collection[Any]) -> str | None:
    """Return None for a view, a missing collection, or a user who may not list collections."""
    database = collection.database.with_options(codec_options=bson_codec.OPTIONS)
    try:
        entries = list(database.list_collections(filter={"name": collection.name}))
    except OperationFailure as error:
        if error.code != Code.UNAUTHORIZED:
            raise
        return None
    uuid = entries[0].get("info", {}).get("uuid") if entries else None
    return uuid and uuid.hex()
