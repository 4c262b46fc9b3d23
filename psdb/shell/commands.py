"""The shell's commands.

Each takes the session and the rest of the input line, and yields output lines. Its docstring is the
text that `help` prints.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import chain, islice
from textwrap import wrap
from typing import Any, Final

from bson import json_util
from bson.errors import InvalidId
from bson.objectid import ObjectId
from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.errors import CollectionInvalid, OperationFailure

from psdb.cli.columns import columns
from psdb.shell.lambdas import compile_filter
from psdb.shell.methods import CURSOR_METHODS, METHOD_NAMES, UsageError
from psdb.tools import status
from psdb.tools.notation import NotationError, parse
from psdb_base.documents.values import Document

RESULTS_MAX: Final = 20


@dataclass
class Session:
    """The state of a shell.

    Attributes:
        addresses: The seed list, used by `workers`.
        collection: The current collection's name, or "" if none is selected.
        confirm: Asks a yes-or-no question. In a script, the answer is always yes.
        pending: The results of the latest cursor that have not been shown.
        bare_name: The argument of the latest `use`, if the commands took it for a collection.
    """

    client: MongoClient[Document]
    addresses: list[str]
    db: str = "test"
    collection: str = ""
    confirm: Callable[[str], bool] = field(default=lambda _question: True)
    pending: Iterator[str] | None = None
    bare_name: str = ""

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
        return self.client[self.db][self.collection]


Command = Callable[[Session, str], Iterator[str]]


def _select(session: Session, text: str) -> None:
    if not text or " " in text:
        raise UsageError("expected one name: COLLECTION, or DATABASE.COLLECTION")
    db, dot, collection = text.partition(".")
    if dot:
        session.bare_name = ""
    session.db, session.collection = (db, collection) if dot else (session.db, text)


def create(session: Session, text: str) -> Iterator[str]:
    """Create a collection and switch to it."""
    _select(session, text)
    try:
        session.client[session.db].create_collection(session.collection)
    except CollectionInvalid:
        raise UsageError(f"{session.db}.{session.collection} already exists") from None
    yield f"created {session.db}.{session.collection}"


def use(session: Session, text: str) -> Iterator[str]:
    """Switch to a collection or an existing database. The first insert creates a collection."""
    if _names_database(session, text):
        text += "."
    _select(session, text)
    if session.collection:
        yield f"using {session.db}.{session.collection}"
        session.bare_name = "" if "." in text or text == session.db else text
        if session.bare_name and text in session.client.list_database_names():
            sys.stderr.write(f"{text} is also a database; to switch to it, type `use {text}.`\n")
    else:
        yield f"using the database {session.db}; choose a collection with: use NAME"


def _names_database(session: Session, name: str) -> bool:
    """Return whether a name is that of a database, and not of a collection in the current one."""
    if "." in name or (name == session.db and not session.collection):
        return False  # after `use shop`, a second one selects the collection shop.shop
    if name not in session.client.list_database_names():
        return False
    try:
        return name not in session.collection_names(session.db)
    except OperationFailure:  # the user has no access to the current database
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
        yield from map(format_value, reply[text])
    else:
        raise UsageError("expected show dbs, show collections, show users or show roles")


def it(session: Session, _text: str) -> Iterator[str]:
    """Show more results of the latest find() or aggregate()."""
    lines, session.pending = session.pending, None
    if lines is None:
        raise UsageError("there are no more results")
    yield from islice(lines, RESULTS_MAX)
    if (following := next(lines, None)) is not None:
        session.pending = chain([following], lines)
        yield "Type `it` for more, or add .toArray() for all"


def insert(session: Session, text: str) -> Iterator[str]:
    """Insert a document or an array of documents."""
    value = _value(text)
    rows = value if isinstance(value, list) else [value]
    if not rows or not all(isinstance(row, dict) for row in rows):
        raise UsageError('expected a document: insert {name: "lamp", price: 12}')
    for key in session.documents.insert_many(rows).inserted_ids:
        yield f"inserted {format_value(key)}"


def read(session: Session, text: str) -> Iterator[str]:
    """Show the document with the given _id."""
    _key, document = _by_id(session, text)
    yield format_value(document)


def query(session: Session, text: str) -> Iterator[str]:
    """Show the documents that match a filter or lambda (default: all)."""
    query_filter = (
        compile_filter(text) if text.startswith("lambda") else _value(text) if text else {}
    )
    if not isinstance(query_filter, dict):
        raise UsageError('expected a lambda or a filter: query lambda d: d["price"] < 20')
    rows = session.documents.find(query_filter)
    yield from map(format_value, islice(rows, RESULTS_MAX))
    if next(rows, None) is not None:
        yield f"… {session.documents.count_documents(query_filter) - RESULTS_MAX} more"


def update(session: Session, text: str) -> Iterator[str]:
    """Update fields of the document with the given _id."""
    key, brace, rest = text.partition("{")
    changes = _value(brace + rest) if brace else None
    if not isinstance(changes, dict) or not changes:
        raise UsageError("expected an _id and fields: update 5 {price: 10}")
    document_id, _document = _by_id(session, key.strip())
    changed = changes if next(iter(changes)).startswith("$") else {"$set": changes}
    session.documents.update_one({"_id": document_id}, changed)
    yield format_value(session.documents.find_one({"_id": document_id}))


def delete_doc(session: Session, text: str) -> Iterator[str]:
    """Delete the document with the given _id."""
    key, _document = _by_id(session, text)
    session.documents.delete_one({"_id": key})
    yield f"deleted {format_value(key)}"


def clear(session: Session, _text: str) -> Iterator[str]:
    """Delete all documents in the current collection."""
    count = session.documents.estimated_document_count()
    if session.confirm(f"delete all {count} documents of {session.documents.full_name}?"):
        yield f"deleted {session.documents.delete_many({}).deleted_count}"


def workers(session: Session, _text: str) -> Iterator[str]:
    """Show the servers with their roles, replication lag and chunk counts."""
    report = status.try_collect(session.addresses)
    yield status.render(report) if report is not None else "no server responded"


def help_(_session: Session, _text: str) -> Iterator[str]:
    """Show this help."""
    width = max(map(len, COMMANDS))
    for name, command in COMMANDS.items():
        yield f"{name:<{width}}  {(command.__doc__ or '').strip()}"
    yield "As in mongosh, but without JavaScript: db.runCommand(…), and db.NAME.method(…) with"
    yield from wrap(f"{', '.join(METHOD_NAMES)}. A cursor has {', '.join(CURSOR_METHODS)}.", 80)
    yield 'A lambda is compiled to a filter, never executed: query lambda d: d["price"] < 20'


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
}


def _value(text: str) -> Any:
    try:
        return parse(text)
    except NotationError as error:
        raise UsageError(str(error)) from None


def _by_id(session: Session, text: str) -> tuple[Any, Document]:
    """Find a document by `_id`, trying the text as a value, an ObjectId and a plain string."""
    if not text:
        raise UsageError("expected an _id")
    keys: list[Any] = []
    for read_as in (parse, ObjectId, str):
        try:
            keys.append(read_as(text))
        except (InvalidId, NotationError):
            continue
    for key in keys:
        document = session.documents.find_one({"_id": key})
        if document is not None:
            return key, document
    raise UsageError(f"{session.documents.full_name} has no document with the _id {text}")


def format_value(value: Any, indent: int | None = None) -> str:
    options = json_util.RELAXED_JSON_OPTIONS
    text = json_util.dumps(value, json_options=options, ensure_ascii=False, indent=indent)
    return "\n".join(map(_printable, text.split("\n")))


def _printable(text: str) -> str:
    return "".join(char if char.isprintable() else f"\\u{ord(char):04x}" for char in text)
