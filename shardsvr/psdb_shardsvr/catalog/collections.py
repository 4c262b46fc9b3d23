"""Errors and checks shared by the code that opens collections."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.filters import Filter
from psdb_server.dispatch.operations import Operation
from psdb_server.query_contexts import parse_collation
from psdb_store.records.collection import Collection
from psdb_store.transactions.transaction import Transaction

VIEW_DEPTH_MAX: Final = 20
PROFILE: Final = "system.profile"
VIEWS: Final = "system.views"


def not_on_view(collection: Collection) -> MongoError:
    """Return the error for a command that does not work on views."""
    return MongoError(
        Code.COMMAND_NOT_SUPPORTED_ON_VIEW, f"Namespace {collection.ns} is a view, not a collection"
    )


def dropped(collection: Collection) -> MongoError:
    """Return the error for a cursor whose collection was dropped."""
    return MongoError(
        Code.QUERY_PLAN_KILLED, f"collection dropped. UUID {collection.uuid.as_uuid()}"
    )


def check_no_text(chosen: Filter, ns: str) -> None:
    """Raise IndexNotFound (27) for `$text` on a collection that does not exist."""
    if chosen.text:
        raise MongoError(
            Code.INDEX_NOT_FOUND, f"text index required for $text query (no such collection '{ns}')"
        )


def view_collation_error(view: Collection) -> MongoError:
    """Return the error for a pipeline whose collation differs from that of a view it reads."""
    return MongoError(
        Code.OPTION_NOT_SUPPORTED_ON_VIEW, f"Cannot override a view's default collation: {view.ns}"
    )


def check_writable_name(db: str, name: str) -> None:
    """Raise InvalidNamespace (73) for a collection that only the server may write."""
    if name in (PROFILE, VIEWS):
        raise MongoError(Code.INVALID_NAMESPACE, f"cannot write to '{db}.{name}'")


def private_collection(op: Operation, db: str, name: str) -> Collection:
    """Return the transaction's private collection of this name, creating it if necessary."""
    transaction: Transaction | None = op.snapshot
    assert transaction is not None
    return transaction.made.get(f"{db}.{name}") or transaction.make(db, name, {})


def full_collation(spec: Document) -> Document:
    """Return a collation with all its fields, as the catalog stores and reports it."""
    collation: Any = parse_collation(spec)
    return {"locale": "simple"} if collation is None else collation.document()
