"""The shell's commands.

Each takes the session and the rest of the input line, and yields output lines. Its docstring is the
text that `help` prints.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Any, Final

from bson import json_util
from bson.errors import InvalidId
from bson.int64 import Int64
from bson.objectid import ObjectId
from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.errors import BulkWriteError, CollectionInvalid, ConnectionFailure, OperationFailure

from psdb import status
from psdb.notation.parser import NotationError, parse
from psdb.shell.connection import Connection
from psdb.shell.lambdas import compile_filter
from psdb.shell.tokens import skip_space
from psdb.terminal.columns import columns
from psdb.terminal.errors import UsageError
from psdb_base.documents.values import Document

RESULTS_MAX: Final = 20
_JAVASCRIPT_HELP: Final = """\
Type JavaScript, with the common part of mongosh's API. Tab lists the methods.
  db.NAME       db.cars.find({price: {$lt: 20}}).sort({name: 1}).forEach(printjson)
  db            db.createUser(…), db.runCommand(…), db.getMongo().startSession()
  rs, sh        rs.status(), sh.status()
  values        ObjectId, ISODate, Long, Decimal128, UUID, BinData, Timestamp, EJSON
  functions     print, printjson, load, sleep, quit, connect, passwordPrompt, process.env, fs"""


class Notice(str):
    """A line that is no result. A script prints it to stderr, where `jq` does not meet it."""

    __slots__ = ()


class Exit(BaseException):
    """A request to leave the shell, which a script cannot catch."""

    def __init__(self, code: int | None = None) -> None:
        self.code = code


@dataclass
class Session:
    """The state of a shell.

    Attributes:
        connections: The first is that of the command line, and scripts may open more.
        current: The index of the connection that the commands and `db` use.
        collection: The current collection's name, or "" if none is selected.
        bare_name: The argument of the latest `use`, if the commands took it for a collection.
    """

    connections: list[Connection]
    db: str = "test"
    collection: str = ""
    bare_name: str = ""
    current: int = 0
    is_interactive: bool = False

    @property
    def client(self) -> MongoClient[Document]:
        """The client for names. It is `primary` once that is in use, so as to see its writes."""
        connection = self.connections[self.current]
        return connection.set_client or connection.client

    @property
    def primary(self) -> MongoClient[Document]:
        """The client of the commands on documents, which work through any member's address."""
        return self.connections[self.current].primary_client()

    @property
    def script_db(self) -> str:
        """The database that `db` stands for. After `use NAME` it is NAME, as in mongosh."""
        return self.bare_name or self.db

    def collection_names(self, db: str = "") -> list[str]:
        return sorted(
            self.client[db or self.script_db].list_collection_names(authorizedCollections=True)
        )

    @property
    def documents(self) -> Collection[Document]:
        """The current collection."""
        if not self.collection:
            raise UsageError("choose a collection first: use NAME")
        return self.primary[self.db][self.collection]

    def select(self, text: str) -> None:
        self.collection = ""  # after a failure, `clear` must not reach the previous one
        if not text or " " in text:
            raise UsageError("expected one name: COLLECTION, or DATABASE.COLLECTION")
        db, dot, collection = text.partition(".")
        if dot:
            self.db, self.collection, self.bare_name = db, collection, ""
        else:
            self.collection = text

    def format(self, value: Any) -> str:
        """Format a command's result. In a script it is valid JSON, for programs such as `jq`."""
        return format_value(value) if self.is_interactive else format_json(value)

    def confirm(self, question: str) -> bool:
        """Ask a yes-or-no question. In a script, the answer is always yes."""
        answer = input(f"{question} [y/N] ") if self.is_interactive else "yes"
        return answer.strip().lower() in ("y", "yes")

    def close(self) -> None:
        for connection in self.connections:
            connection.close()


Command = Callable[[Session, str], Iterator[str]]


def create(session: Session, text: str) -> Iterator[str]:
    """Create a collection unless it exists, and switch to it."""
    session.select(text)
    try:
        session.primary[session.db].create_collection(session.collection)
    except CollectionInvalid:
        yield Notice(f"{session.db}.{session.collection} already exists")
    else:
        yield f"created {session.db}.{session.collection}"


def use(session: Session, text: str) -> Iterator[str]:
    """Set db, and choose the collection or existing database that the commands below use."""
    session.select(f"{text}." if _names_database(session, text) else text)
    session.bare_name = "" if "." in text or text == session.db else text
    namespace = f"{session.db}.{session.collection}"
    if not session.collection:
        yield Notice(f"using the database {session.db}; choose a collection with: use NAME")
    elif session.bare_name and session.is_interactive:
        yield f"switched to db {text}; the commands insert, query and so on use {namespace}"
    else:
        yield Notice(f"using {namespace}")
        if session.bare_name and _has_collection(session, text):
            yield Notice(
                f"warning: db is now the database {text}, as in mongosh; "
                f"for db to reach the collection {namespace}, write `use {namespace}`"
            )
        if session.bare_name and text in session.client.list_database_names():
            sys.stderr.write(f"{text} is also a database; to switch to it, type `use {text}.`\n")


def _has_collection(session: Session, name: str) -> bool:
    try:
        return name in session.collection_names(session.db)
    except OperationFailure:  # the user may have no access to the previous database
        return False


def _names_database(session: Session, name: str) -> bool:
    """Return whether a name is that of a database, and not of a collection in the current one."""
    if not name or "." in name or (name == session.db and not session.collection):
        return False  # after `use shop`, a second one selects the collection shop.shop
    try:
        exists = name in session.client.list_database_names()
        return exists and name not in session.collection_names(session.db)
    except ConnectionFailure, OperationFailure:  # as before a login or `rs.initiate()`
        return True


def list_(session: Session, _text: str) -> Iterator[str]:
    """List all collections."""
    rows = []
    for db in session.client.list_database_names():
        if db not in ("admin", "config", "local"):
            names = session.client[db].list_collection_names(
                filter={"name": {"$not": {"$regex": r"^system\."}}}
            )
            rows += [
                (f"{db}.{name}", session.client[db][name].estimated_document_count())
                for name in sorted(names)
            ]
    yield from columns(("collection", "documents"), rows) if rows else ("no collections",)


def show(session: Session, text: str) -> Iterator[str]:
    """List the databases (show dbs), or the current one's collections, users or roles."""
    if text in ("databases", "dbs"):
        rows = [(row["name"], int(row["sizeOnDisk"])) for row in session.client.list_databases()]
        yield from columns(("database", "bytes"), rows)
    elif text in ("collections", "tables"):
        yield from map(_printable, session.collection_names())
    elif text in ("roles", "users"):
        options = {"showBuiltinRoles": True} if text == "roles" else {}
        reply = session.client[session.script_db].command({f"{text}Info": 1, **options})
        yield from map(session.format, reply[text])
    else:
        raise UsageError("expected show dbs, show collections, show users or show roles")


def it(session: Session, _text: str) -> Iterator[str]:
    """Show more results of the latest find() or aggregate()."""
    if session.is_interactive:  # the JavaScript engine shows any that remain
        yield "there are no more results"


def insert(session: Session, text: str) -> Iterator[str]:
    """Insert a document or an array of documents."""
    value = parse(text)
    rows = value if isinstance(value, list) else [value]
    if not rows or not all(isinstance(row, dict) for row in rows):
        raise UsageError('expected a document: insert {name: "lamp", price: 12}')
    try:
        keys = session.documents.insert_many(rows).inserted_ids
    except BulkWriteError as error:  # its own message names no cause
        cause = (error.details["writeErrors"] or error.details["writeConcernErrors"])[0]
        inserted = f"{error.details['nInserted']} of {len(rows)} documents were inserted"
        raise OperationFailure(f"{cause['errmsg']}; {inserted}", cause["code"]) from None
    for key in keys:
        yield f"inserted {session.format(key)}"


def read(session: Session, text: str) -> Iterator[str]:
    """Show the document with the given _id."""
    _key, document = _by_id(session, text)
    yield session.format(document)


def query(session: Session, text: str) -> Iterator[str]:
    """Show the documents that match a filter or lambda (default: all)."""
    query_filter = compile_filter(text) if text.startswith("lambda") else parse(text or "{}")
    if not isinstance(query_filter, dict):
        raise UsageError('expected a lambda or a filter: query lambda d: d["price"] < 20')
    rows = session.documents.find(query_filter)
    yield from map(session.format, islice(rows, RESULTS_MAX if session.is_interactive else None))
    if next(rows, None) is not None:
        yield Notice(f"… {session.documents.count_documents(query_filter) - RESULTS_MAX} more")


def update(session: Session, text: str) -> Iterator[str]:
    """Update fields of the document with the given _id."""
    key, brace, rest = text.partition("{")
    changes = parse(brace + rest) if brace else None
    if not isinstance(changes, dict) or not changes:
        raise UsageError("expected an _id and fields: update 5 {price: 10}")
    document_id, _document = _by_id(session, key.strip())
    changed = changes if next(iter(changes)).startswith("$") else {"$set": changes}
    session.documents.update_one({"_id": document_id}, changed)
    yield session.format(session.documents.find_one({"_id": document_id}))


def delete_doc(session: Session, text: str) -> Iterator[str]:
    """Delete the document with the given _id."""
    key, _document = _by_id(session, text)
    session.documents.delete_one({"_id": key})
    yield f"deleted {session.format(key)}"


def clear(session: Session, text: str) -> Iterator[str]:
    """Delete all documents in the current collection."""
    if skip_space(text, 0) < len(text):
        advice = "clear empties the current collection, which `use NAME` selects"
        raise UsageError(f"expected no argument: {advice}")
    count = session.documents.estimated_document_count()
    if session.confirm(f"delete all {count} documents of {session.documents.full_name}?"):
        yield f"deleted {session.documents.delete_many({}).deleted_count}"


def workers(session: Session, _text: str) -> Iterator[str]:
    """Show the servers with their roles, replication lag and chunk counts."""
    report = status.report.try_collect(session.connections[session.current].target)
    if report is None:
        raise ConnectionFailure("no server responded")
    yield status.rendering.render(report)


def help_(_session: Session, _text: str) -> Iterator[str]:
    """Show this help."""
    yield _JAVASCRIPT_HELP
    yield "\nThe shell also has these commands:"
    width = max(map(len, COMMANDS))
    for name, command in COMMANDS.items():
        yield f"{name:<{width}}  {(command.__doc__ or '').strip()}"
    yield 'A lambda is compiled to a filter, never executed: query lambda d: d["price"] < 20'


def exit_(_session: Session, text: str) -> Iterator[str]:
    """Leave the shell, with an optional exit code."""
    if text and not (text.isdecimal() and int(text) < 256):
        raise UsageError("expected an exit code from 0 to 255")
    raise Exit(int(text) if text else None)


COMMANDS: Final[dict[str, Command]] = {
    "create": create,
    "use": use,
    "list": list_,
    "show": show,
    "it": it,
    "insert": insert,
    "read": read,
    "query": query,
    "update": update,
    "delete_doc": delete_doc,
    "clear": clear,
    "workers": workers,
    "help": help_,
    "exit": exit_,
    "quit": exit_,
}


def _by_id(session: Session, text: str) -> tuple[Any, Document]:
    """Find a document by `_id`, trying the text as a value, an ObjectId and a plain string."""
    if not text:
        raise UsageError("expected an _id")
    keys: list[Any] = []
    for read_as in (parse, ObjectId, str):
        with suppress(InvalidId, NotationError):
            keys.append(read_as(text))
    for key in keys:
        if (document := session.documents.find_one({"_id": key})) is not None:
            return key, document
    raise UsageError(f"{session.documents.full_name} has no document with the _id {text}")


def format_value(value: Any) -> str:
    """Format a value for a terminal, from which it can be pasted into a statement.

    The text is relaxed Extended JSON, except that a 64-bit integer keeps its type: `Long("5")`.
    """
    if isinstance(value, Mapping):
        items = [f"{format_value(name)}: {format_value(one)}" for name, one in value.items()]
        return "{" + ", ".join(items) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(format_value, value))}]"
    return f'Long("{int(value)}")' if isinstance(value, Int64) else format_json(value)


def format_json(value: Any, indent: int | None = None) -> str:
    options = json_util.RELAXED_JSON_OPTIONS
    text = json_util.dumps(value, json_options=options, ensure_ascii=False, indent=indent)
    return "\n".join(line if line.isprintable() else _printable(line) for line in text.split("\n"))


def _printable(text: str) -> str:
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)
