"""User accounts and role resolution.

`admin.system.users` and `admin.system.roles` store users and roles in MongoDB's format. A role
grants its own privileges and, transitively, those of the roles it inherits.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, Protocol

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import digest_of
from psdb_server.auth.builtin_roles import builtin_role
from psdb_server.auth.resources import Privileges, merge
from psdb_server.auth.role_documents import read_privileges

EXTERNAL: str = "$external"
"""The database of externally authenticated users, who have no stored password."""


class Name(NamedTuple):
    """The name of a user or role, qualified by its database."""

    db: str
    name: str

    @property
    def identifier(self) -> str:
        """The `_id` of the user or role document."""
        return f"{self.db}.{self.name}"

    def __str__(self) -> str:
        return f"{self.name}@{self.db}"


type RoleFinder = Callable[[Name], Document | None]
"""Returns the document of a user-defined role, or None."""


def read_name(value: Any, field: str, db: str) -> Name:
    """Parse a user or role name: a string, which refers to `db`, or a document."""
    if type(value) is str:
        return Name(db, value)
    if type(value) is dict and value.keys() >= {field, "db"}:
        name, database = value[field], value["db"]
        if type(name) is str and type(database) is str:
            return Name(database, name)
    raise MongoError(
        Code.BAD_VALUE,
        f"{field.capitalize()} names must be either strings or objects of the form "
        f"{{{field}: <name>, db: <database>}}",
    )


def requested_names(target: Any, field: str, db: str) -> list[Name] | None:
    """Return the names that `usersInfo` or `rolesInfo` asks for, or None for all.

    None stands for all databases if `target` is a document, and for `db` otherwise.
    """
    if type(target) is list:
        return [read_name(item, field, db) for item in target]
    if type(target) is str or (type(target) is dict and "forAllDBs" not in target):
        return [read_name(target, field, db)]
    return None


def role_documents(names: Iterable[Name]) -> list[Document]:
    """Return role names in their stored form, `{role, db}`."""
    return [{"role": name, "db": db} for db, name in names]


def names_in(document: Document) -> list[Name]:
    """Return the roles listed in a user or role document."""
    return [Name(row["db"], row["role"]) for row in document.get("roles", ())]


class EffectiveRoles(NamedTuple):
    """A transitive closure of roles, with its privileges and authentication restrictions."""

    roles: list[Name]
    privileges: Privileges
    restrictions: list[Any]


def effective_roles(roles: Iterable[Name], lookup: RoleFinder) -> EffectiveRoles:
    """Resolve role inheritance. Roles that do not exist are skipped."""
    found: dict[Name, None] = {}
    parts: list[Privileges] = []
    restrictions: list[Any] = []
    pending = list(roles)
    while pending:
        role = pending.pop()
        if role in found:
            continue
        builtin = builtin_role(*role)
        document = None if builtin is not None else lookup(role)
        if builtin is None and document is None:
            continue
        found[role] = None
        if builtin is not None:
            parts.append(builtin)
        if document is not None:
            parts.append(read_privileges(document.get("privileges", [])))
            restrictions.append(document.get("authenticationRestrictions") or [])
            pending += names_in(document)
    return EffectiveRoles(sorted(found), merge(parts), restrictions)


class Account(Struct, frozen=True):
    """An authenticated user, as cached on a connection.

    Attributes:
        roles: The roles listed in the user document.
        effective: Those roles and all roles they inherit.
        user_id: The `userId`, which distinguishes the user from an earlier one of the same name.
        basis: An opaque version that `Accounts.is_current` uses to detect a stale account.
    """

    name: Name
    roles: list[Name]
    effective: EffectiveRoles
    user_id: Any = None
    basis: Any = None

    @property
    def digest(self) -> bytes:
        """The digest that identifies the user in session ids."""
        return digest_of(self.name.name, self.name.db)

    @property
    def user_document(self) -> Document:
        """The user as `currentOp` reports it."""
        return {"user": self.name.name, "db": self.name.db}


class Accounts(Protocol):
    """A node's source of user accounts."""

    async def document(self, name: Name) -> Document | None:
        """Return a user's document, including credentials."""
        ...

    async def account(self, name: Name) -> Account | None:
        """Return a user's current account, or None if the user does not exist."""
        ...

    async def cached_account(self, name: Name) -> Account | None:
        """Like `account`, but the result may come from a cache while it `is_current`."""
        ...

    def is_current(self, account: Account) -> bool:
        """Return whether a cached account is still valid."""
        ...

    def changed(self) -> None:
        """Invalidate all cached accounts."""
        ...

    async def is_empty(self) -> bool:
        """Return whether no user exists."""
        ...
