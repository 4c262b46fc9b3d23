"""The `logComponentVerbosity` parameter: a log level for each node of MongoDB's component tree.

A level of -1 inherits from the parent component. The root's level is `logLevel`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_server.arguments.numbers import coerced, is_number

if TYPE_CHECKING:
    from psdb_world.log import Logger

_TREE: Final[Document] = {
    "accessControl": {},
    "assert": {},
    "command": {},
    "control": {},
    "executor": {},
    "geo": {},
    "globalIndex": {},
    "index": {},
    "network": {"asio": {}, "bridge": {}, "connectionPool": {}},
    "processHealth": {},
    "query": {"optimizer": {}, "ce": {}, "rejected": {}},
    "queryStats": {},
    "replication": {"election": {}, "heartbeats": {}, "initialSync": {}, "rollback": {}},
    "sharding": {
        "rangeDeleter": {},
        "shardingCatalogRefresh": {},
        "migration": {},
        "reshard": {},
        "migrationPerf": {},
    },
    "storage": {
        "recovery": {},
        "journal": {},
        "wt": {
            "wtBackup": {},
            "wtCheckpoint": {},
            "wtCompact": {},
            "wtEviction": {},
            "wtHS": {},
            "wtRecovery": {},
            "wtRTS": {},
            "wtSalvage": {},
            "wtTiered": {},
            "wtTimestamp": {},
            "wtTransaction": {},
            "wtVerify": {},
            "wtWriteLog": {},
        },
        "magicRestore": {},
    },
    "write": {},
    "ftdc": {},
    "transaction": {},
    "tenantMigration": {},
    "test": {},
    "resourceConsumption": {},
    "streams": {},
}
_IN_LOG: Final = {
    "command": "COMMAND",
    "control": "CONTROL",
    "index": "INDEX",
    "network": "NETWORK",
    "replication": "REPL",
    "replication.heartbeats": "REPL_HB",
    "sharding": "SHARDING",
    "storage": "STORAGE",
    "storage.recovery": "RECOVERY",
}
"""The components that PSDB logs under, and their names in the log."""
VERBOSITY_MAX: Final = 5
FIELD: Final = "verbosity"


def _default_levels(tree: Document, level: int) -> Document:
    return {FIELD: level, **{name: _default_levels(inner, -1) for name, inner in tree.items()}}


DEFAULTS: Final = _default_levels(_TREE, 0)


def merged(settings: Document, spec: Document, path: str = "") -> Document:
    """Return `settings` with `spec` applied. Raises BadValue (2) for an invalid name or level."""
    out = dict(settings)
    for name, value in spec.items():
        where = f"{path or 'default'}.{name}"
        if name == FIELD:
            out[FIELD] = _level(value, where) if path else max(0, _level(value, where))
        elif name not in settings:
            raise MongoError(Code.BAD_VALUE, f"Invalid component name {where}")
        elif type(value) is dict:
            out[name] = merged(settings[name], value, f"{path}.{name}" if path else name)
        elif not is_number(value) and type(value) is not bool:
            raise MongoError(
                Code.BAD_VALUE, f"Invalid type {type_name(value)}for component {where}"
            )
        else:
            out[name] = {**settings[name], FIELD: _level(value, where)}
    return out


def _level(value: Any, where: str) -> int:
    try:
        level = coerced(value, 32)
    except ValueError as error:
        raise MongoError(
            Code.BAD_VALUE, f"Expected {where} to be safely cast to integer, but could not: {error}"
        ) from None
    if level < -1:
        raise MongoError(
            Code.BAD_VALUE, f"Expected {where} to be greater than or equal to -1, but found {level}"
        )
    return min(level, VERBOSITY_MAX)


def apply(settings: Document, log: Logger) -> None:
    """Apply the settings to the process's logger."""
    log.set_verbosity("", settings[FIELD])
    for path, level in _levels(settings, settings[FIELD], ""):
        if path in _IN_LOG:
            log.set_verbosity(_IN_LOG[path], level)


def _levels(settings: Document, inherited: int, path: str) -> Iterator[tuple[str, int]]:
    """Yield each component's effective level."""
    for name, inner in settings.items():
        if name != FIELD:
            level = inner[FIELD] if inner[FIELD] >= 0 else inherited
            yield path + name, level
            yield from _levels(inner, level, f"{path}{name}.")
