"""API calls that insert, replace and delete single documents.

The page identifies a document by an opaque key, the BSON of its `_id`. Replacing uses optimistic
concurrency control, so that an edit never overwrites a change made since the editor was opened.
"""

from __future__ import annotations

import base64
import hashlib
from typing import Any, Final

from pymongo.collection import Collection
from pymongo.errors import BulkWriteError

from psdb.dashboard import changes
from psdb.dashboard.data.cell_text import read_like
from psdb.dashboard.data.document_text import (
    editable_text,
    editable_value,
    format_value,
    parse_any,
    parse_documents,
)
from psdb.dashboard.data.queries import QUERY_MS, collection_of, raw_collection
from psdb.dashboard.errors import BadRequestError
from psdb.dashboard.sessions import Session
from psdb.transfer.importing.rejections import describe_rejection
from psdb.transfer.raw_documents import encode_document, raw_document
from psdb.transfer.tables.field_paths import value_at
from psdb_base.documents.repeated_names import has_repeated_names
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec

EDITABLE_BYTES_MAX: Final = 400_000
_CONFLICT: Final = "the document has changed since you opened it; copy your edits and reopen it"


def document_key(document: Document) -> str | None:
    """Return the key of a document, or None if it has no `_id`."""
    if "_id" not in document:
        return None
    return base64.b64encode(bson_codec.encode({"_id": document["_id"]})).decode()


def load(session: Session, request: Document) -> Document:
    """Return a document as editable text, with the version that `replace` requires."""
    raw = _stored(collection_of(session, request), request)
    text = editable_text(raw) if len(raw) <= EDITABLE_BYTES_MAX else None
    if text is None or len(text.encode()) > EDITABLE_BYTES_MAX:
        raise BadRequestError("this document is too large for the editor; use an update command")
    return {"text": text, "version": _version(raw)}


def insert(session: Session, request: Document) -> Document:
    """Insert a document or an array of documents."""
    documents = parse_documents(str(request["text"]))
    try:
        raw_collection(collection_of(session, request)).insert_many(map(raw_document, documents))
    except BulkWriteError as error:
        failure = (error.details["writeErrors"] or error.details["writeConcernErrors"])[0]
        reason, inserted = describe_rejection(failure), error.details["nInserted"]
        if changes.leaves_outcome_open(error):
            raise changes.incomplete(reason, changes.UNKNOWN_OUTCOME) from None
        if not inserted:
            raise BadRequestError(reason) from None
        made = f"{inserted} of {len(documents)} documents were inserted; the editor has the others."
        rest = ",\n".join(map(editable_text, documents[inserted:]))
        raise changes.incomplete(reason, made, remainingText=f"[{rest}]") from None
    return {"inserted": len(documents)}


def replace(session: Session, request: Document) -> Document:
    """Replace a document if it still has the given version."""
    collection, text = collection_of(session, request), str(request["text"])
    if text.lstrip().startswith("["):
        raise BadRequestError("expected one document, { … }")
    (replacement,) = parse_documents(text)
    stored = _stored(collection, request)
    if _version(stored) != request["version"]:
        raise BadRequestError(_CONFLICT)
    return _replace(collection, request, stored, replacement)


def load_value(session: Session, request: Document) -> Document:
    """Return the value at `path` as editable text, with the version that `set_value` requires."""
    document = bson_codec.decode(_stored(collection_of(session, request), request))
    parent, name = _locate(document, request)
    if len(format_value(parent[name]).encode()) > EDITABLE_BYTES_MAX:
        raise BadRequestError("this value is too large for the editor; use an update command")
    text = editable_value(parent[name])
    return {"text": text, "version": _version(bson_codec.encode({"": parent[name]}))}


def set_value(session: Session, request: Document) -> Document:
    """Replace one value if it still has the given version. Other fields may have changed.

    The value keeps its type, unless the request has `changeType`.
    """
    collection, text = collection_of(session, request), str(request["text"])
    stored = _stored(collection, request)
    document = bson_codec.decode(stored)
    if has_repeated_names(document) or bson_codec.encode(document) != stored:
        raise BadRequestError("this document repeats a field name; use an update command")
    parent, name = _locate(document, request)
    if _version(bson_codec.encode({"": parent[name]})) != request["version"]:
        raise BadRequestError(_CONFLICT)
    parent[name] = parse_any(text) if request.get("changeType") else read_like(parent[name], text)
    return _replace(collection, request, stored, bson_codec.encode(document))


def _locate(document: Document, request: Document) -> tuple[Any, str | int]:
    """Return the container and the key of the request's `path`, a list of names and indexes."""
    path = tuple(request["path"])
    if not path or value_at(document, path) is MISSING:
        raise BadRequestError("the stored document has no such field")
    return value_at(document, path[:-1]), path[-1]


def _replace(
    collection: Collection[Document], request: Document, stored: bytes, replacement: bytes
) -> Document:
    unchanged = {"$expr": {"$eq": ["$$ROOT", {"$literal": bson_codec.decode(stored)}]}}
    condition = encode_document(_id_filter(request) | unchanged)
    if not collection.replace_one(condition, raw_document(replacement)).matched_count:
        raise BadRequestError(_CONFLICT)
    return {}


def delete(session: Session, request: Document) -> Document:
    collection = collection_of(session, request)
    _stored(collection, request)
    result = collection.delete_one(encode_document(_id_filter(request)))
    return {"deleted": result.deleted_count}


def id_of(request: Document) -> Any:
    """Return the `_id` that the request's `key` stands for."""
    return bson_codec.decode(base64.b64decode(str(request["key"]), validate=True))["_id"]


def _id_filter(request: Document) -> Document:
    return {"_id": {"$eq": id_of(request)}}


def _stored(collection: Collection[Document], request: Document) -> bytes:
    """Return the BSON of the one document that has the request's key."""
    condition = encode_document(_id_filter(request))
    rows = list(raw_collection(collection).find(condition, limit=2, max_time_ms=QUERY_MS))
    if not rows:
        raise BadRequestError("the document no longer exists")
    if len(rows) > 1:  # possible across shards, and in a time series collection
        raise BadRequestError("several documents have this _id; change them with a command")
    return bytes(rows[0].raw)


def _version(raw: bytes) -> str:
    return hashlib.sha256(raw).hexdigest()
