"""The calls of scripts that reach a server, over PyMongo.

Documents pass through as raw BSON, so only the JavaScript codec decides their types. A script
refers to a connection, a session or a cursor by a number, its handle. A `target` has the handles of
a connection and a session, a database name and a read preference.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from itertools import count
from typing import Any, Final

from bson.codec_options import CodecOptions, DatetimeConversion
from bson.raw_bson import RawBSONDocument
from pymongo import read_preferences
from pymongo.client_session import ClientSession
from pymongo.command_cursor import CommandCursor
from pymongo.database import Database
from pymongo.errors import InvalidOperation
from pymongo.read_concern import ReadConcern
from pymongo.write_concern import WriteConcern

from psdb.client.target import Target
from psdb.shell import bulk_writes
from psdb.shell.connection import Connection
from psdb.shell.errors import UnsupportedError
from psdb_base.documents.values import Document

type Fields = Mapping[str, Any]
type Batch = tuple[int, list[RawBSONDocument]]
"""The handle of a cursor, which is 0 at its end, and its next documents."""

RAW: Final = CodecOptions(RawBSONDocument, datetime_conversion=DatetimeConversion.DATETIME_AUTO)
_FIRST_BATCH_DOCUMENTS: Final = 101
_BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 1024 * 1024
"""With `_BATCH_DOCUMENTS`, this bounds the memory that iterating over a cursor takes."""
_ONLY_IN_MONGOSH: Final = re.compile(
    r"(?<=[?&])(?:autoSelectFamily\w*|bsonRegExp|checkKeys|enableUtf8Validation"
    r"|family|forceServerObjectId|ignoreUndefined|j|keepAliveInitialDelay|monitorCommands|noDelay"
    r"|promote\w+|proxy\w+|raw|serializeFunctions|useBigInt64|useNewUrlParser|useUnifiedTopology"
    r"|dbName|minHeartbeatFrequencyMS|rejectUnauthorized|servername|wtimeout)=",
    re.IGNORECASE,
)
"""The scheme and the options that only Node's driver has. Other faults of an address fail there."""


class Driver:
    """The connection with the handle 0 is the shell's own."""

    def __init__(self, connections: list[Connection]) -> None:
        self._connections = connections
        self._sessions: list[ClientSession] = []
        self._cursors: dict[int, tuple[CommandCursor[Any], int]] = {}
        self._cursor_handles = count(1)

    def calls(self) -> dict[str, Callable[..., Any]]:
        """Return the methods that scripts may call, which are the public ones."""
        return {name: getattr(self, name) for name in vars(Driver) if not name.startswith("_")}

    # -- connections -----------------------------------------------------------------------------

    def connect(self, address: str | None) -> tuple[int, str]:
        """Return a new connection and its database. A bare name is that of a database."""
        if not address or not (address == "localhost" or set(address) & set(":/.")):
            # The script may mean either the default server or the shell's, so they must be one.
            if self._connections[0].target.hosts not in (
                ("127.0.0.1:27017",),
                ("localhost:27017",),
            ):
                raise UnsupportedError("give the address of the server, or use db.getMongo()")
            address = f"127.0.0.1/{address or ''}"
        if found := _ONLY_IN_MONGOSH.search(address):
            raise UnsupportedError(f"psdb shell does not support {found[0]} in an address")
        self._connections.append(Connection(target := Target.parse(address)))
        return len(self._connections) - 1, target.database or "test"

    def disconnect(self, connection: int) -> None:
        self._connections[connection].close()

    def address_of(self, connection: int) -> str:
        return f"mongodb://{','.join(self._connections[connection].target.hosts)}/"

    def log_in(self, connection: int, login: Fields) -> None:
        self._connections[connection].log_in(dict(login))

    # -- commands --------------------------------------------------------------------------------

    def run_command(self, target: Fields, command: Fields, concern: str | None) -> Any:
        db, session = self._resolve(target)
        is_read = concern == "readConcern" or (concern is None and target["readPreference"])
        return db.command(
            _with_concern(db, session, command, concern),
            read_preference=db.read_preference if is_read else None,
            codec_options=RAW,
            session=session,
        )

    def bulk_write(self, target: Fields, command: Fields) -> Document:
        return bulk_writes.execute(*self._resolve(target), command)

    def _resolve(self, target: Fields) -> tuple[Database[Any], ClientSession | None]:
        session = None if target["session"] is None else self._sessions[target["session"]]
        preference = None
        if session is not None and session.in_transaction:
            preference = read_preferences.Primary()
        elif target["readPreference"]:
            preference = _read_preference(target["readPreference"])
        client = self._connections[target["connection"]].client
        return client.get_database(target["db"], RAW, preference), session

    # -- cursors ---------------------------------------------------------------------------------

    def open_cursor(self, target: Fields, command: Fields) -> Batch:
        db, session = self._resolve(target)
        stages = [stage for stage in command.get("pipeline", ()) if isinstance(stage, Mapping)]
        writes = any("$out" in stage or "$merge" in stage for stage in stages)
        if "find" in command or "pipeline" in command:
            command = _with_concern(db, session, command, "readConcern")
        cursor = db.cursor_command(
            _with_concern(db, session, command, "writeConcern" if writes else None),
            read_preference=None if writes else db.read_preference,
            codec_options=RAW,
            session=session,
        )
        # If the server rejects the command, that is an ordinary error.
        if command.get("tailable") or any("$changeStream" in stage for stage in stages):
            cursor.close()
            raise UnsupportedError("psdb shell does not support tailable cursors; try mongosh")
        size = int(command.get("cursor", command).get("batchSize", 0))
        handle = next(self._cursor_handles)
        cursor.batch_size(size or _BATCH_DOCUMENTS)
        self._cursors[handle] = cursor, size or _BATCH_DOCUMENTS
        return self.next_batch(handle, size or _FIRST_BATCH_DOCUMENTS)

    def next_batch(self, handle: int, limit: int = 0) -> Batch:
        # A cursor that fails is not put back, because it would continue after a gap.
        if handle not in self._cursors:
            raise InvalidOperation("the cursor has failed or was interrupted")
        cursor, batch_size = self._cursors.pop(handle)
        documents, size = [], 0
        for document in cursor:
            documents.append(document)
            size += len(document.raw)
            if cursor.alive and (len(documents) >= (limit or batch_size) or size >= _BATCH_BYTES):
                self._cursors[handle] = cursor, batch_size
                return handle, documents
        return 0, documents

    def close_cursor(self, handle: int) -> None:
        if handle in self._cursors:
            self._cursors.pop(handle)[0].close()

    # -- sessions --------------------------------------------------------------------------------

    def start_session(
        self, connection: int, is_causal: bool | None, snapshot: bool | None
    ) -> tuple[int, Fields]:
        client = self._connections[connection].client
        self._sessions.append(client.start_session(is_causal, snapshot=snapshot))
        return len(self._sessions) - 1, self._sessions[-1].session_id

    def end_session(self, session: int) -> None:
        self._sessions[session].end_session()

    def start_transaction(self, session: int, options: Fields) -> None:
        self._sessions[session].start_transaction(
            ReadConcern(**options["readConcern"]) if "readConcern" in options else None,
            WriteConcern(**options["writeConcern"]) if "writeConcern" in options else None,
            read_preferences.Primary(),
            options.get("maxCommitTimeMS"),
        )

    def in_transaction(self, session: int) -> bool:
        return self._sessions[session].in_transaction

    def commit_transaction(self, session: int) -> None:
        self._sessions[session].commit_transaction()

    def abort_transaction(self, session: int) -> None:
        self._sessions[session].abort_transaction()


def _read_preference(fields: Fields) -> Any:
    try:
        mode = read_preferences.read_pref_mode_from_name(fields["mode"])
    except ValueError:
        raise ValueError(f"invalid read preference: {fields['mode']}") from None
    tags = [dict(one) for one in fields.get("tags") or ()]
    return read_preferences.make_read_preference(mode, tags or None)


def _with_concern(
    db: Database[Any], session: ClientSession | None, command: Fields, concern: str | None
) -> Document:
    """Add the connection's read or write concern, which PyMongo omits from generic commands."""
    result = dict(command)
    if concern is None or (session is not None and session.in_transaction):
        return result
    is_read = concern == "readConcern"
    fields = dict(result.pop(concern, (db.read_concern if is_read else db.write_concern).document))
    if is_read and session and session.options.causal_consistency and session.operation_time:
        fields["afterClusterTime"] = session.operation_time
    return result | {concern: fields} if fields else result
