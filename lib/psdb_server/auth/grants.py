"""Grants: the namespaces and actions that one operation was authorized for.

They are the second line of defense. Authorization records every privilege that it required in the
operation's `Grants`, and the member that executes the operation refuses to open any collection that
they do not cover. A privilege rule that overlooks a target thus causes an error, not a leak.

A router sends the grants along with each request that it makes for a user: as an object to a shard
in the same process, and in the `$audit` field to a remote one. An operation without grants belongs
to a server, or runs without authentication, and is not restricted.
"""

from __future__ import annotations

from enum import Enum
from functools import lru_cache
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_query.stages.namespaces import foreign_names
from psdb_server.arguments.namespaces import BUCKETS
from psdb_server.auth.accounts import Name, role_documents
from psdb_server.auth.resources import ANY_RESOURCE, CLUSTER, Privilege, matching_patterns

AUDIT_FIELD: Final = "$audit"
BYPASS_MAX_TIME: Final = CLUSTER, "bypassDefaultMaxTimeMS"
BYPASS_WRITE_BLOCK: Final = CLUSTER, "bypassWriteBlockingMode"
"""These exempt a user from a setting. The grants carry them to the shards that enforce it."""
_CACHED_MAX: Final = 16
"""The encoded field is cached only if it has at most this many privileges."""


class Access(Enum):
    """The purpose for which a collection is opened."""

    METADATA = "metadata"
    READ = "read"
    WRITE = "write"


_ALL_ACCESS: Final = tuple((ANY_RESOURCE, access.value) for access in Access)
_SUFFICIENT: Final = {
    # An update or a delete reads the documents that it selects.
    Access.READ: frozenset({"find", "remove", "update", Access.READ.value}),
    Access.WRITE: frozenset({"insert", "remove", "update", Access.WRITE.value}),
}
"""The actions of which each permits an access. Any action permits access to metadata."""


class Grants(Struct):
    """The user of an operation, and what the operation may do on that user's behalf.

    Attributes:
        roles: All roles of the user, including inherited ones, for `$$USER_ROLES`.
        required: The user's privileges that authorization relied on. They are checked again when
            the operation's cursor is resumed or its transaction commits.
        implied: Access that follows from the command without a privilege of the user, such as
            reading the source of a view.

    """

    user: Name
    roles: list[Name]
    required: list[Privilege]
    implied: tuple[Privilege, ...] = ()

    def imply(self, db: str, name: str, access: Access) -> None:
        """Add an internal grant. An empty name stands for the database as a whole."""
        privilege = (db, name), access.value
        if privilege not in self.implied:
            self.implied += (privilege,)

    def imply_view_sources(self, db: str, view: str, source: str, pipeline: list[Any]) -> None:
        """Grant what a view reads. Its user needs a privilege on the view alone."""
        access = Access.READ if self.covers(db, view, Access.READ) else Access.METADATA
        for other in ((db, source), *foreign_names(pipeline, db)):
            self.imply(*other, access)

    def includes(self, privilege: Privilege) -> bool:
        return privilege in self.implied or privilege in self.required

    def covers(self, db: str, name: str, access: Access) -> bool:
        sufficient = _SUFFICIENT.get(access)
        # A time-series collection and its buckets are one collection here.
        same = (db, name), (db, BUCKETS + name)
        for resource, action in (*self.required, *self.implied):
            if (sufficient is None or action in sufficient) and (
                resource in same or resource in matching_patterns((db, name))
            ):
                return True
        return False

    def audit_field(self) -> Document:
        """Return the field that carries the grants to a remote shard."""
        return bson_codec.decode(bson_codec.with_size(self.audit_element() + b"\0"))

    def audit_element(self) -> bytes:
        """Return `audit_field` as a BSON element."""
        privileges = (*self.required, *self.implied)
        encode = _audit_element if len(privileges) <= _CACHED_MAX else _audit_element.__wrapped__
        return encode(self.user, tuple(self.roles), privileges)


@lru_cache(maxsize=256)
def _audit_element(user: Name, roles: tuple[Name, ...], privileges: tuple[Privilege, ...]) -> bytes:
    audit = {
        "$impersonatedUser": {"user": user.name, "db": user.db},
        "$impersonatedRoles": role_documents(list(roles)),
        "$grants": [[*resource, action] for resource, action in privileges],
    }
    return bson_codec.encode({AUDIT_FIELD: audit})[4:-1]


def exempt_from_write_block(command: Document) -> Document:
    """Mark a server's own command as a step of a change that a router has already admitted."""
    grants = Grants(Name("", ""), [], [*_ALL_ACCESS, BYPASS_WRITE_BLOCK])
    return command | grants.audit_field()


def read_audit_field(audit: Any) -> Grants:
    """Return the grants that a router sent. Raises BadValue (2) for a malformed field."""
    try:
        user = audit.get("$impersonatedUser", {"user": "", "db": ""})
        roles = [Name(row["db"], row["role"]) for row in audit["$impersonatedRoles"]]
        required = [((db, name), action) for db, name, action in audit["$grants"]]
        return Grants(Name(user["db"], user["user"]), roles, required)
    except AttributeError, KeyError, TypeError, ValueError:
        raise MongoError(Code.BAD_VALUE, f"Malformed {AUDIT_FIELD} field") from None
