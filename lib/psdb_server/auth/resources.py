"""Resource patterns, and the test whether a set of privileges covers an action on a resource.

A resource is a pair of database and collection, in which an empty name is a wildcard. As in
MongoDB, wildcards do not match the databases `config` and `local` or system collections. A
privilege must name those, so that reading all databases does not expose credentials.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from psdb_server.arguments import namespaces

type Resource = tuple[str, str]
type Privilege = tuple[Resource, str]
"""One action on one resource."""
type Privileges = dict[Resource, frozenset[str]]
"""The permitted actions by resource pattern."""

# The patterns that are not namespaces begin with a character that no database name can contain.
CLUSTER: Final[Resource] = ("\0", "cluster")
ANY_RESOURCE: Final[Resource] = ("\0", "any")
BUCKETS: Final = "\0buckets"
"""Prefix of the database in a `system_buckets` pattern."""
ALL_DATABASES: Final[Resource] = ("", "")
ANY_ACTION: Final = "anyAction"
_INTERNAL_DATABASES: Final = ("config", "local")


def matching_patterns(resource: Resource) -> list[Resource]:
    """Return the patterns whose privileges apply to a resource."""
    db, name = resource
    if db == CLUSTER[0]:
        return [resource, ANY_RESOURCE]
    patterns = []
    if name.startswith(namespaces.BUCKETS):
        series = namespaces.series_name(name)
        patterns = [(BUCKETS + where, what) for where in (db, "") for what in (series, "")]
    elif not (name.startswith("system.") or (db == "local" and name.startswith("replset."))):
        patterns = [(db, "")] if db in _INTERNAL_DATABASES else [(db, ""), ALL_DATABASES]
    if name:
        patterns += (resource, ("", name))
    patterns.append(ANY_RESOURCE)
    return patterns


def allows(privileges: Privileges, resource: Resource, action: str) -> bool:
    for pattern in matching_patterns(resource):
        actions = privileges.get(pattern)
        if actions is not None and (action in actions or ANY_ACTION in actions):
            return True
    return False


def patterns_in_database(privileges: Privileges, db: str) -> list[Resource]:
    """Return the patterns of `privileges` that match some collection of a database."""
    return [
        pattern
        for pattern in privileges
        if pattern == ANY_RESOURCE
        or (
            pattern[0] in (db, "", BUCKETS, BUCKETS + db)
            and not (pattern == ALL_DATABASES and db in _INTERNAL_DATABASES)
        )
    ]


def merge(parts: Iterable[Privileges]) -> Privileges:
    """Return the union of several sets of privileges."""
    union: Privileges = {}
    for part in parts:
        for resource, actions in part.items():
            union[resource] = union.get(resource, frozenset()) | actions
    return union
