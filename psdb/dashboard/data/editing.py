"""API calls that insert, replace and delete single documents.

The page identifies a document by an opaque key, the BSON of its `_id`. An edit or a deletion
names the version that it is based on, so it never destroys a change that the user has not seen.
"""

from __future__ import annotations

import base64
from functools import partial
from typing import Any, Final

from pymongo.collection import Collection
from pymongo.errors import BulkWriteError

from psdb.dashboard import changes
from psdb.dashboard.data.availability import read_part
from psdb.dashboard.data.cell_text import read_like, read_typed
from psdb.dashboard.data.display import display_text
from psdb.dashboard.data.document_text import (
    editable_text,
    editable_value,
    format_value,
    parse_documents,
)
from psdb.dashboard.data.queries import QUERY_MS, collection_of, raw_collection
from psdb.dashboard.errors import BadRequestError, OutdatedError
from psdb.dashboard.sessions import Session
from psdb.dashboard.versions import version_of
from psdb.transfer.importing.rejections import describe_rejection
from psdb.transfer.raw_documents import encode_document, raw_document
from psdb.transfer.tables.field_paths import value_at
from psdb_base.documents.repeated_names import has_repeated_names
from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_query.describe import type_name

EDITABLE_BYTES_MAX: Final = 400_000
_COLUMN_SAMPLE: Final = 100
_CHANGED: Final = "Another client has changed the document, so it was not deleted. Check it again."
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
    return {"text": text, "version": version_of(raw)}


def load_for_display(session: Session, request: Document) -> Document:
    """Return a whole document as the page displays it, with the version that `delete` requires."""
    raw = _stored(collection_of(session, request), request)
    return {"document": display_text(bson_codec.decode(raw)), "version": version_of(raw)}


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
    if version_of(stored) != request["version"]:
        raise BadRequestError(_CONFLICT)
    return _replace(collection, request, stored, replacement)


def load_value(session: Session, request: Document) -> Document:
    """Return the value at `path` as editable text, with the version that `set_value` requires."""
    document = bson_codec.decode(_stored(collection_of(session, request), request))
    parent, name = _locate(document, request)
    if len(format_value(parent[name]).encode()) > EDITABLE_BYTES_MAX:
        raise BadRequestError("this value is too large for the editor; use an update command")
    text = editable_value(parent[name])
    return {"text": text, "version": version_of(bson_codec.encode({"": parent[name]}))}


def set_value(session: Session, request: Document) -> Document:
    """Replace one value if it still has the given version. Other fields may have changed.

    The reply has the stored value and its type. See `cell_text` for how that is chosen.
    """
    collection, text = collection_of(session, request), str(request["text"])
    stored = _stored(collection, request)
    document = bson_codec.decode(stored)
    if has_repeated_names(document) or bson_codec.encode(document) != stored:
        raise BadRequestError("this document repeats a field name; use an update command")
    parent, name = _locate(document, request)
    if version_of(bson_codec.encode({"": parent[name]})) != request["version"]:
        raise BadRequestError(_CONFLICT)
    column = partial(_column_values, collection, tuple(request["path"]))
    value = read_typed(text) if request.get("changeType") else read_like(parent[name], text, column)
    parent[name] = value
    _replace(collection, request, stored, bson_codec.encode(document))
    return {"text": format_value(value), "type": type_name(value)}


def _column_values(
    collection: Collection[Document], path: tuple[str | int, ...], types: list[str] | None
) -> list[Any]:
    """Return some values that other documents have at a path: of these types, or any but null."""
    condition = {".".join(map(str, path)): {"$type": types} if types else {"$ne": None}}
    find = partial(raw_collection(collection).find, condition, [str(path[0])], limit=_COLUMN_SAMPLE)
    rows = read_part(lambda: {"rows": list(find())}).get("rows", ())
    values = (value_at(bson_codec.decode(bytes(row.raw)), path) for row in rows)
    return [value for value in values if value is not MISSING and value is not None]


def _locate(document: Document, request: Document) -> tuple[Any, str | int]:
    """Return the container and the key of the request's `path`, a list of names and indexes."""
    path = tuple(request["path"])
    if not path or value_at(document, path) is MISSING:
        raise BadRequestError("the stored document has no such field")
    return value_at(document, path[:-1]), path[-1]


def _replace(
    collection: Collection[Document], request: Document, stored: bytes, replacement: bytes
) -> Document:
    if not collection.replace_one(
        _if_unchanged(request, stored), raw_document(replacement)
    ).matched_count:
        raise BadRequestError(_CONFLICT)
    return {}


def delete(session: Session, request: Document) -> Document:
    """Delete a document if it still has the given version."""
    collection = collection_of(session, request)
    stored = _stored(collection, request)
    is_same = version_of(stored) == request["version"]
    if not (is_same and collection.delete_one(_if_unchanged(request, stored)).deleted_count):
        raise OutdatedError(_CHANGED)
    return {"deleted": 1}


def _if_unchanged(request: Document, stored: bytes) -> Any:
    unchanged = {"$expr": {"$eq": ["$$ROOT", {"$literal": bson_codec.decode(stored)}]}}
    return encode_document(_id_filter(request) | unchanged)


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
