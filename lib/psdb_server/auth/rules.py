"""The form of a privilege rule: how a command derives the privileges it requires from a request."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any, Final, NoReturn, Protocol

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of
from psdb_server.arguments.namespaces import check_collection_name
from psdb_server.auth.accounts import Account
from psdb_server.auth.grants import Grants
from psdb_server.auth.resources import CLUSTER, Resource, allows
from psdb_server.auth.secrets import without_secrets

_SHOWN_CHARACTERS_MAX: Final = 2000


class Subject(Protocol):
    """The fields of a `Request` that this module reads. `Command` is built on this module."""

    db: str
    target: Any
    body: Document


class Check:
    """The authorization of one request: the only place where privileges are demanded of a user."""

    __slots__ = ("_request", "account", "grants")

    def __init__(self, request: Subject, account: Account) -> None:
        self._request = request
        self.account = account
        self.grants = Grants(account.name, account.effective.roles, [])

    def has(self, resource: Resource, *actions: str) -> bool:
        """Return whether the user has privileges, for rules that offer alternatives."""
        privileges = self.account.effective.privileges
        return all(allows(privileges, resource, action) for action in actions)

    def require(self, resource: Resource, *actions: str) -> None:
        """Add privileges to the grants. Raises Unauthorized (13) if the user lacks one."""
        for action in actions:
            if not allows(self.account.effective.privileges, resource, action):
                self.deny()
            self.grants.required.append((resource, action))

    def deny(self) -> NoReturn:
        raise not_authorized(self._request)


type Requires = Callable[[Any, Check], None]


class Rule(Struct, frozen=True):
    """The privileges that a command requires.

    Attributes:
        requires: Demands them. It reads the validated `Request.target` and `Request.args`, never
            the raw body, and raises an error for a request whose targets it cannot determine.
        opens_cursor: The reply may hold a cursor, whose `getMore` requires the same privileges.

    """

    requires: Requires
    opens_cursor: bool = False


PUBLIC: Final = Rule(lambda _request, _check: None)
"""The command needs no authentication."""
AUTHENTICATED: Final = Rule(lambda _request, _check: None)
"""Every authenticated user may run the command."""
INTERNAL: Final = Rule(lambda _request, check: check.deny())
"""Only servers of the cluster may send the command, with or without `--auth`."""


def on_resource(resource: Resource, *actions: str) -> Rule:
    return Rule(lambda _request, check: check.require(resource, *actions))


def on_cluster(*actions: str) -> Rule:
    return on_resource(CLUSTER, *actions)


def on_database(action: str) -> Rule:
    return Rule(lambda request, check: check.require((request.db, ""), action))


def on_collection(action: str, *, opens_cursor: bool = False) -> Rule:
    return Rule(lambda request, check: check.require(collection_of(request), action), opens_cursor)


def on_namespace(*actions: str) -> Rule:
    """Return the rule of a command whose first field is `db.collection`."""
    return Rule(lambda request, check: check.require(namespace_of(request.target), *actions))


def on_named_database(action: str) -> Rule:
    """Return the rule of a command whose first field is the name of a database."""
    return Rule(lambda request, check: check.require((request.target, ""), action))


def on_database_or_namespace(action: str) -> Rule:
    """Return the rule of a command whose first field is `db` or `db.collection`."""

    def requires(request: Subject, check: Check) -> None:
        name = request.target
        is_database = type(name) is str and name and "." not in name
        check.require((name, "") if is_database else namespace_of(name), action)

    return Rule(requires)


def derived(module: str, function: str, *, opens_cursor: bool = False) -> Rule:
    """Return a rule that depends on the arguments, given as a function in this package.

    The function is named, not imported, because it reads a `Request`, which is built on the
    declarations. A server without authentication may never need its module.
    """
    loaded: Requires | None = None

    def requires(request: Subject, check: Check) -> None:
        nonlocal loaded
        if loaded is None:
            loaded = getattr(import_module(f"{__package__}.{module}"), function)
        loaded(request, check)

    return Rule(requires, opens_cursor)


def collection_of(request: Subject) -> Resource:
    """Return the collection that the first field names. Raises InvalidNamespace (73)."""
    return request.db, check_collection_name(request.db, request.target)


def namespace_of(text: object) -> Resource:
    """Return the collection named `db.collection`. Raises InvalidNamespace (73)."""
    db, _, name = text.partition(".") if type(text) is str else ("", "", "")
    if not db or not name:
        raise MongoError(Code.INVALID_NAMESPACE, f"Invalid namespace specified '{text}'")
    return db, name


def not_authorized(request: Subject) -> MongoError:
    """Return Unauthorized (13) with MongoDB's message, which shows the command without secrets."""
    shown = text_of(without_secrets(request.body))[:_SHOWN_CHARACTERS_MAX]
    return MongoError(
        Code.UNAUTHORIZED, f"not authorized on {request.db} to execute command {shown}"
    )
