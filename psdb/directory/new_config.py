"""The configuration with which a restored replica set is initiated.

It is built from lists of the fields that may be carried over. A field that is not listed, such as
one that a later version adds, therefore cannot lead the copy's clients or members to the original.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from psdb_base.documents.values import Document
from psdb_shardsvr.replication.config import ReplSetConfig

_SET_FIELDS: Final = ("_id", "configsvr")
_SETTINGS: Final = (
    "catchUpTakeoverDelayMillis",
    "catchUpTimeoutMillis",
    "chainingAllowed",
    "electionTimeoutMillis",
    "getLastErrorModes",
    "heartbeatIntervalMillis",
    "heartbeatTimeoutSecs",
)
_ROLES: Final = ("_id", "arbiterOnly", "hidden", "priority", "secondaryDelaySecs", "tags", "votes")
_ADDRESSES: Final = ("horizons", "host")
"""These are kept only by a set that takes the place of the original."""


def initial_config(
    stored: Document, hosts: list[str] | None, report: Callable[[str], None]
) -> Document:
    """Return a set's configuration for `replSetInitiate`, and report what it discards.

    The members keep their roles by position, unless their number changes. Raises
    InvalidReplicaSetConfig (93) if the new `hosts` cannot form a set.
    """
    old = ReplSetConfig.parse(stored).document()
    rows, settings = old["members"], _only(old["settings"], _SETTINGS)
    if hosts is None or hosts == [row["host"] for row in rows]:
        members = [_only(row, _ROLES + _ADDRESSES) for row in rows]
    elif len(hosts) == len(rows):
        members = [_only(row, _ROLES) | {"host": at} for row, at in zip(rows, hosts, strict=True)]
    else:
        members = [{"_id": number, "host": host} for number, host in enumerate(hosts)]
        report(f"{old['_id']} has another number of members, so they get the default settings")
        if settings.pop("getLastErrorModes"):
            report(f"the getLastErrorModes of {old['_id']} are discarded with the members' tags")
    if "horizons" in rows[0] and "horizons" not in members[0]:
        report(f"the horizons of {old['_id']} are discarded, because they lead to the original")
    config = _only(old, _SET_FIELDS) | {"members": members, "settings": settings}
    return ReplSetConfig.parse(config).document()


def seed_of(config: Document) -> int:
    """Return the position of the member that gets the data: the first that can be elected."""
    return next(number for number, row in enumerate(config["members"]) if row["priority"])


def _only(document: Document, names: tuple[str, ...]) -> Document:
    return {name: document[name] for name in names if name in document}
