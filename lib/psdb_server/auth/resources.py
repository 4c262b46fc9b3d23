"""What privileges are about, and whether some cover a thing that is to be done.

A resource is a pair of database and collection. An empty name stands for all, but neither for
the databases `config` and `local` nor for collections of the system, which a privilege has to name:
reading all databases does not show how users prove who they are.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, TypeAlias

Resource: TypeAlias = tuple[str, str]
"""Database and collection; "" for all."""
Privileges: TypeAlias = dict[Resource, frozenset[str]]
"""Actions by the resource that they may be carried out on."""

CLUSTER: Final[Resource] = ("\0", "cluster")
"""The cluster as a whole."""
ANYTHING: Final[Resource] = ("\0", "any")
"""Every resource there is."""
BUCKETS: Final = "\0buckets"
"""As a database: the buckets of time-series collections, which PSDB has not."""
ANY_ACTION: Final = "anyAction"
_APART: Final = ("config", "local")


def covering(resource: Resource) -> Iterator[Resource]:
    """Return the resources whose privileges hold for one."""
    yield ANYTHING
    yield resource
    db, name = resource
    if resource in (CLUSTER, ANYTHING):
        return
    is_system = name.startswith("system.") or (db == "local" and name.startswith("replset."))
    if not is_system:
        if db not in _APART:
            yield "", ""
        yield db, ""
    yield "", name


def allows(privileges: Privileges, resource: Resource, action: str) -> bool:
    """Tell whether privileges cover an action on a resource."""
    for one in covering(resource):
        actions = privileges.get(one)
        if actions is not None and (action in actions or ANY_ACTION in actions):
            return True
    return False


def merge(parts: Iterable[Privileges]) -> Privileges:
    """Return the privileges that several roles give together."""
    whole: Privileges = {}
    for part in parts:
        for resource, actions in part.items():
            whole[resource] = whole.get(resource, frozenset()) | actions
    return whole
