"""The words of the shell: a table, each a function of the session and what was typed behind it."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

from bson import json_util
from bson.errors import InvalidId
from bson.objectid import ObjectId
from pymongo import MongoClient
from pymongo.collection import Collection
from pymongo.errors import CollectionInvalid

from psdb.cli.columns import columns
from psdb.shell.lambdas import compiled
from psdb.tools import status
from psdb.tools.notation import NotationError, parse
from psdb_base.values import Document

SHOWN_MAX: Final = 20


class WordError(ValueError):
    """What was typed cannot be done; the message says why."""


@dataclass
class Session:
    """Where a user is.

    Attributes:
        client: The cluster.
        addresses: Its servers, for `workers`.
        db: The name of the database.
        collection: The name of the collection, "" before one is used.
        sure: Asks the user a question.

    """

    client: MongoClient[Document]
    addresses: list[str]
    db: str = "test"
    collection: str = ""
    sure: Callable[[str], bool] = field(default=lambda _question: True)

    @property
    def documents(self) -> Collection[Document]:
        """The collection in use."""
        if not self.collection:
            raise WordError("choose a collection first: use NAME")
        return self.client[self.db][self.collection]


Word = Callable[[Session, str], Iterator[str]]


def _named(session: Session, text: str) -> None:
    if not text or " " in text:
        raise WordError("one name is needed: COLLECTION, or DATABASE.COLLECTION")
    db, dot, collection = text.partition(".")
    session.db, session.collection = (db, collection) if dot else (session.db, text)


def create(session: Session, text: str) -> Iterator[str]:
    """Make a collection and use it."""
    _named(session, text)
    try:
        session.client[session.db].create_collection(session.collection)
    except CollectionInvalid:
        raise WordError(f"{session.db}.{session.collection} is there already") from None
    yield f"made {session.db}.{session.collection}"


def use(session: Session, text: str) -> Iterator[str]:
    """Use a collection; an empty one comes to be with its first document."""
    _named(session, text)
    yield f"using {session.db}.{session.collection}"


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


def insert(session: Session, text: str) -> Iterator[str]:
    """Insert a document, or a list of them."""
    value = _value(text)
    rows = value if isinstance(value, list) else [value]
    if not rows or not all(isinstance(row, dict) for row in rows):
        raise WordError('a document is needed: insert {name: "lamp", price: 12}')
    for one in session.documents.insert_many(rows).inserted_ids:
        yield f"inserted {_shown(one)}"


def read(session: Session, text: str) -> Iterator[str]:
    """Show the document of an `_id`."""
    _key, found = _by_id(session, text)
    yield _shown(found)


def query(session: Session, text: str) -> Iterator[str]:
    """Show the documents that a lambda, or a filter, chooses; all without one."""
    chosen = compiled(text) if text.startswith("lambda") else _value(text) if text else {}
    if not isinstance(chosen, dict):
        raise WordError('a lambda or a filter is needed: query lambda d: d["price"] < 20')
    rows = session.documents.find(chosen)
    yield from map(_shown, islice(rows, SHOWN_MAX))
    if next(rows, None) is not None:
        yield f"… {session.documents.count_documents(chosen) - SHOWN_MAX} more"


def update(session: Session, text: str) -> Iterator[str]:
    """Change fields of the document of an `_id`."""
    key, brace, rest = text.partition("{")
    changes = _value(brace + rest) if brace else None
    if not isinstance(changes, dict) or not changes:
        raise WordError("an _id and fields are needed: update 5 {price: 10}")
    known, _document = _by_id(session, key.strip())
    changed = changes if next(iter(changes)).startswith("$") else {"$set": changes}
    session.documents.update_one({"_id": known}, changed)
    yield _shown(session.documents.find_one({"_id": known}))


def delete_doc(session: Session, text: str) -> Iterator[str]:
    """Delete the document of an `_id`."""
    key, _document = _by_id(session, text)
    session.documents.delete_one({"_id": key})
    yield f"deleted {_shown(key)}"


def clear(session: Session, _text: str) -> Iterator[str]:
    """Delete all documents of the collection in use."""
    count = session.documents.estimated_document_count()
    if session.sure(f"delete all {count} documents of {session.documents.full_name}?"):
        yield f"deleted {session.documents.delete_many({}).deleted_count}"


def workers(session: Session, _text: str) -> Iterator[str]:
    """Show the servers: roles, lag, and how many chunks each shard has."""
    found = status.collect_from_first(session.addresses)
    yield status.render(found) if found is not None else "no server answers"


def help_(_session: Session, _text: str) -> Iterator[str]:
    """Show this."""
    width = max(map(len, WORDS))
    for name, word in WORDS.items():
        yield f"{name:<{width}}  {(word.__doc__ or '').strip()}"
    yield 'A lambda is compiled to a filter, never executed: query lambda d: d["price"] < 20'


WORDS: Final[dict[str, Word]] = {
    "create": create,
    "use": use,
    "list": list_,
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
        raise WordError(str(error)) from None


def _by_id(session: Session, text: str) -> tuple[Any, Document]:
    """Return the `_id` that a text stands for, as a value or as bare text, and its document."""
    if not text:
        raise WordError("an _id is needed")
    keys: list[Any] = []
    for read_as in (parse, ObjectId, str):
        try:
            keys.append(read_as(text))
        except (InvalidId, NotationError):
            continue
    for key in keys:
        found = session.documents.find_one({"_id": key})
        if found is not None:
            return key, found
    raise WordError(f"{session.documents.full_name} has no document with the _id {text}")


def _shown(value: Any) -> str:
    text = json_util.dumps(value, json_options=json_util.RELAXED_JSON_OPTIONS, ensure_ascii=False)
    return "".join(one if one.isprintable() else f"\\u{ord(one):04x}" for one in text)
