"""The statements of `api/writes.js`, as a bulk write that PyMongo divides and retries."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import nullcontext
from typing import Any, Final

import pymongo
from pymongo.client_session import ClientSession
from pymongo.database import Database
from pymongo.errors import BulkWriteError

from psdb_base.documents.values import Document

_OPERATIONS: Final[dict[str, Any]] = {
    "deleteMany": pymongo.DeleteMany,
    "deleteOne": pymongo.DeleteOne,
    "replaceOne": pymongo.ReplaceOne,
    "updateMany": pymongo.UpdateMany,
    "updateOne": pymongo.UpdateOne,
}
_OPTIONS: Final = {"arrayFilters": "array_filters"} | {
    name: name for name in ("collation", "hint", "sort", "upsert")
}
_NO_REPLY: Final[Document] = {"upserted": [], "writeConcernErrors": [], "writeErrors": []}


def execute(
    db: Database[Any], session: ClientSession | None, request: Mapping[str, Any]
) -> Document:
    """Return the combined reply, which includes any write errors."""
    concern = pymongo.WriteConcern(**request["writeConcern"]) if "writeConcern" in request else None
    collection = db.get_collection(request["collection"], write_concern=concern)
    operations = [_operation(*pair) for pair in request["statements"]]
    seconds = request.get("maxTimeMS", 0) / 1000
    try:
        with pymongo.timeout(seconds) if seconds else nullcontext():
            result = collection.bulk_write(
                operations,
                ordered=request.get("ordered", True),
                bypass_document_validation=request.get("bypassDocumentValidation"),
                session=session,
                comment=request.get("comment"),
                let=request.get("let"),
            )
    except BulkWriteError as error:
        return {**error.details, "acknowledged": True}
    return _NO_REPLY | result.bulk_api_result | {"acknowledged": result.acknowledged}


def _operation(kind: str, statement: Any) -> Any:
    if kind == "insertOne":
        return pymongo.InsertOne(statement)
    options = {
        _OPTIONS[name]: dict(value) if isinstance(value, Mapping) else value
        for name, value in statement.items()
        if name in _OPTIONS
    }
    return _OPERATIONS[kind](*(statement[name] for name in "qu" if name in statement), **options)
