"""The table of all command declarations, for code that has a name but no `Request`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.documents.values import Document
from psdb_server.auth.rules import INTERNAL
from psdb_server.declarations import (
    accounts,
    config_protocol,
    connections,
    definitions,
    diagnostics,
    maintenance,
    reads,
    replication,
    sessions,
    settings,
    shard_protocol,
    sharding,
    writes,
)
from psdb_server.declarations.model import Declaration, Kind, control

FAMILIES: Final = (
    accounts,
    config_protocol,
    connections,
    definitions,
    diagnostics,
    maintenance,
    reads,
    replication,
    sessions,
    settings,
    shard_protocol,
    sharding,
    writes,
)
DECLARATIONS: Final[dict[str, Declaration]] = {
    row.name: row for family in FAMILIES for row in family.COMMANDS
}
ALIASES: Final = {name.lower(): name for name, row in DECLARATIONS.items() if row.lowercase}
"""The lowercase spellings that some drivers and shells send."""
_UNKNOWN: Final = control("", "", rule=INTERNAL)


def declared(name: str) -> Declaration:
    """Return a command's declaration. An unknown name has the defaults of a control command."""
    return DECLARATIONS.get(name, _UNKNOWN)


def declaration_of(body: Document) -> Declaration:
    """Return the declaration of the command in a body, which need not be valid."""
    return DECLARATIONS.get(next(iter(body), ""), _UNKNOWN)


def names_where(condition: Callable[[Declaration], object]) -> frozenset[str]:
    """Return the names of the commands with a property, for a test that every request makes."""
    return frozenset(row.name for row in filter(condition, DECLARATIONS.values()))


WRITES: Final = names_where(lambda row: row.kind is Kind.WRITE)
