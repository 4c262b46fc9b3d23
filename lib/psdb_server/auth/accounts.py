"""Accounts: what a user's document and the roles in it come to.

`admin.system.users` and `admin.system.roles` hold them in MongoDB's form. A role gives its own
privileges and those of all roles that it has in turn.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple, Protocol, TypeAlias

from msgspec import Struct

from psdb_base.errors import Code, MongoError
from psdb_base.session_id import digest_of
from psdb_base.values import Document
from psdb_server.auth.builtin_roles import builtin_role
from psdb_server.auth.resources import Privileges, merge
from psdb_server.auth.role_documents import read_privileges

EXTERNAL: str = "$external"
"""The database of users that others vouch for: they have no password here."""


class Name(NamedTuple):
    """A user or a role, and the database that it is of."""

    db: str
    name: str

    @property
    def identifier(self) -> str:
        """The `_id` of its document."""
        return f"{self.db}.{self.name}"

    def __str__(self) -> str:
        return f"{self.name}@{self.db}"


Lookup: TypeAlias = Callable[[Name], Document | None]
"""Gives the document of a role that somebody made."""


def read_name(value: Any, field: str, db: str) -> Name:
    """Read a user's or role's name: text for one of this database, or a document."""
    if type(value) is str:
        return Name(db, value)
    if type(value) is dict and set(value) == {field, "db"}:
        name, where = value[field], value["db"]
        if type(name) is str and type(where) is str:
            return Name(where, name)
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
    """Return names of roles as documents hold them."""
    return [{"role": name, "db": db} for db, name in names]


def names_in(document: Document) -> list[Name]:
    """Return the roles that a user's or role's document has."""
    return [Name(row["db"], row["role"]) for row in document.get("roles", ())]


class EffectiveRoles(NamedTuple):
    """What roles come to: all of them, what they allow, from where one may log in."""

    roles: list[Name]
    privileges: Privileges
    restrictions: list[Any]


def effective_roles(roles: Iterable[Name], lookup: Lookup) -> EffectiveRoles:
    """Follow roles to all that they have; those that do not exist give nothing."""
    found: dict[Name, None] = {}
    parts: list[Privileges] = []
    restrictions: list[Any] = []
    left = list(roles)
    while left:
        role = left.pop()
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
            left += names_in(document)
    return EffectiveRoles(sorted(found), merge(parts), restrictions)


class Account(Struct, frozen=True):
    """A user as a connection that has logged in knows it.

    Attributes:
        name: Who.
        roles: Those that the user's document names.
        effective: Those roles with all that they inherit.
        user_id: The `userId`, which distinguishes the user from an earlier one of the same name.
        basis: What this rests on, for whoever made it.

    """

    name: Name
    roles: list[Name]
    effective: EffectiveRoles
    user_id: Any = None
    basis: Any = None

    @property
    def digest(self) -> bytes:
        """What stands for the user in the ids of sessions."""
        return digest_of(self.name.name, self.name.db)

    @property
    def user_document(self) -> Document:
        """The user as rows of operations show it."""
        return {"user": self.name.name, "db": self.name.db}


class Accounts(Protocol):
    """Where a node finds users."""

    async def document(self, name: Name) -> Document | None:
        """Return a user's document with the credentials."""
        ...

    async def account(self, name: Name) -> Account | None:
        """Return what a user may do now, None where there is no such user any more."""
        ...

    def is_current(self, account: Account) -> bool:
        """Tell whether nothing has changed that an account rests on."""
        ...

    def changed(self) -> None:
        """Look up anew what is known."""
        ...

    async def is_empty(self) -> bool:
        """Tell whether there is no user at all."""
        ...
