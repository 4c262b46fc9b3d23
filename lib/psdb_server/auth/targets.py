"""The namespaces that a request writes, as its privilege rule derives them.

`request.db` and `request.target` do not show what `$out`, `bulkWrite` or `renameCollection` writes.
The rule does, so it is evaluated for a user who has every privilege, also without authentication.
"""

from __future__ import annotations

from typing import Final

from psdb_server.auth.accounts import Account, EffectiveRoles, Name
from psdb_server.auth.resources import Resource
from psdb_server.auth.rules import INTERNAL, Check
from psdb_server.dispatch.command import Request

_WRITE_ACTIONS: Final = frozenset(
    {
        "analyze", "collMod", "convertToCapped", "createCollection", "createIndex",
        "createSearchIndexes", "dropCollection", "dropDatabase", "dropIndex", "dropSearchIndex",
        "insert", "reIndex", "remove", "renameCollectionSameDB", "update", "updateSearchIndex",
    }
)  # fmt: skip
_ANONYMOUS: Final = Account(Name("", ""), [], EffectiveRoles([], {}, []))


class _Unrestricted(Check):
    def has(self, resource: Resource, *actions: str) -> bool:  # noqa: ARG002
        return True

    def require(self, resource: Resource, *actions: str) -> None:
        self.grants.required += [(resource, action) for action in actions]


def written_namespaces(request: Request) -> list[Resource]:
    """Return the collections and databases whose documents or definitions a client changes."""
    rule, check = request.command.rule, _Unrestricted(request, _ANONYMOUS)
    if rule is not INTERNAL:
        rule.requires(request, check)
    return [resource for resource, action in check.grants.required if action in _WRITE_ACTIONS]
