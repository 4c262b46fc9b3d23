"""The connection to one side of a sync.

The result of a sync must not depend on its connection strings, which are often copied from an
application. Options that select members, relax consistency, limit time or convert values are
therefore ignored: a sync reads majority-committed data from the primary, writes with a majority
write concern, and handles documents as raw BSON.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final, Self

from bson import Timestamp
from bson.codec_options import CodecOptions, DatetimeConversion
from bson.raw_bson import RawBSONDocument
from pymongo import MongoClient
from pymongo.database import Database
from pymongo.errors import OperationFailure

from psdb.sync.errors import SyncError
from psdb_base.collection_definitions import durable
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

RAW_CODEC: Final[CodecOptions[RawBSONDocument]] = CodecOptions(
    document_class=RawBSONDocument, datetime_conversion=DatetimeConversion.DATETIME_AUTO
)
_IGNORED_OPTIONS: Final = frozenset(
    {
        "fsync",
        "journal",
        "maxstalenessseconds",
        "readconcernlevel",
        "readpreference",
        "readpreferencetags",
        "sockettimeoutms",
        "timeoutms",
        "tz_aware",
        "unicode_decode_error_handler",
        "uuidrepresentation",
        "w",
        "wtimeout",
        "wtimeoutms",
    }
)


class Deployment:
    """The source or the target.

    Attributes:
        read_after: A cluster time that every read must include. A new primary's majority snapshot
            can be older than a change event that the previous primary delivered.
    """

    def __init__(self, uri: str) -> None:
        try:
            self.client: MongoClient[Document] = MongoClient(
                _without_ignored_options(uri),
                serverSelectionTimeoutMS=10_000,
                datetime_conversion="DATETIME_AUTO",
            )
        except ValueError as error:
            raise SyncError(f"invalid connection string: {error}") from None
        self.read_after: Timestamp | None = None
        self._is_router: bool | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()

    @property
    def is_router(self) -> bool:
        if self._is_router is None:
            self._is_router = self.admin("hello").get("msg") == "isdbgrid"
        return self._is_router

    def check_primary(self) -> None:
        """Raise SyncError if `directConnection` has pinned the client to a secondary."""
        hello = self.admin("hello")
        is_direct = self.client.topology_description.topology_type_name == "Single"
        if is_direct and hello.get("secondary"):
            raise SyncError(
                f"{hello.get('me')} is a secondary: name the primary, or remove directConnection"
            )

    def admin(self, command: str | Document, **fields: Any) -> Document:
        return self.client.admin.command(command, **fields)  # type: ignore[no-any-return]

    def cursor(self, db: str, command: Document) -> Iterator[RawBSONDocument]:
        """Run a command that returns a cursor, and yield its documents."""
        database: Database[Any] = self.client.get_database(db, RAW_CODEC)
        with database.cursor_command(command, codec_options=RAW_CODEC) as cursor:
            yield from cursor

    def find(self, ns: str, **arguments: Any) -> Iterator[RawBSONDocument]:
        """Yield documents. `arguments` are fields of the `find` command."""
        db, _, name = ns.partition(".")
        return self.cursor(db, {"find": name, **arguments, "readConcern": self._read_concern()})

    def count(self, ns: str) -> int:
        """Return the exact number of documents in a collection."""
        db, _, name = ns.partition(".")
        pipeline = [{"$group": {"_id": 1, "n": {"$sum": 1}}}]
        command = {"aggregate": name, "pipeline": pipeline, "cursor": {}}
        rows = self.cursor(db, {**command, "readConcern": self._read_concern()})
        return sum(row["n"] for row in rows)

    def write(self, db: str, command: Document) -> list[Document]:
        """Run a write or DDL command, wait until it is durable, and return its write errors."""
        encoded = {name: _encode_documents(value) for name, value in command.items()}
        reply = self.client[db].command(durable(encoded))
        if error := reply.get("writeConcernError"):
            raise write_failure(error)
        return list(reply.get("writeErrors", []))

    def _read_concern(self) -> Document:
        after = {"afterClusterTime": self.read_after} if self.read_after else {}
        return {"level": "majority", **after}


def write_failure(error: Document) -> OperationFailure:
    """Return the exception for a write error or write concern error."""
    return OperationFailure(error["errmsg"], error["code"], error)


def _encode_documents(value: Any) -> Any:
    """Encode embedded documents with PSDB's codec, which also handles the deprecated BSON types."""
    if isinstance(value, list):
        return [_encode_documents(element) for element in value]
    if not isinstance(value, dict) or any(isinstance(v, RawBSONDocument) for v in value.values()):
        return value
    return RawBSONDocument(bson_codec.encode(value))


def _without_ignored_options(uri: str) -> str:
    address, _, query = uri.partition("?")
    kept = [
        option
        for option in re.split("[&;]", query)
        if option and option.partition("=")[0].lower() not in _IGNORED_OPTIONS
    ]
    return f"{address}?{'&'.join(kept)}" if kept else address
