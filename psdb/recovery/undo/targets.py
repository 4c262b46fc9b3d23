"""The collections that an undo writes to, as the server defines them now."""

from __future__ import annotations

import time
from typing import Any, NamedTuple

from bson.datetime_ms import DatetimeMS
from msgspec import Struct
from pymongo import MongoClient

from psdb.recovery.undo.lineage import is_staging
from psdb.recovery.undo.reversal import Reversal
from psdb.terminal.errors import CommandError
from psdb_base import collection_definitions
from psdb_base.collection_definitions import Definition
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_query.filters.filter import Filter
from psdb_store.indexes.collations import compile_collation
from psdb_store.indexes.kinds import compile_partial


class Lifetime(NamedTuple):
    """The rule of a TTL index, or of a clustered collection with `expireAfterSeconds`."""

    path: str
    seconds: float
    partial: Filter | None = None

    @classmethod
    def of(cls, spec: Document) -> Lifetime:
        lifetime = cls(next(iter(spec["key"])), float(spec["expireAfterSeconds"]))
        if "partialFilterExpression" not in spec:
            return lifetime
        collation = compile_collation(spec.get("collation"))
        return lifetime._replace(partial=compile_partial(spec, collation))

    def has_ended(self, document: Document) -> bool:
        if self.partial is not None and not self.partial.matches(document, {}):
            return False
        horizon_ms = (time.time() - self.seconds) * 1000
        return any(int(date) <= horizon_ms for date in _dates(document, self.path.split(".")))


class Target(Struct, frozen=True):
    """A collection that receives earlier versions.

    Attributes:
        skips_validation: It has a validator, which the user may bypass for an exact version.
        has_unique_keys: The order of its writes matters.
        is_staging: An undo is rebuilding it, and no one else writes to it.
        obstacle: Why it cannot receive any.
    """

    ns: str
    skips_validation: bool = False
    lifetimes: tuple[Lifetime, ...] = ()
    has_unique_keys: bool = False
    is_staging: bool = False
    is_capped: bool = False
    obstacle: str = ""

    @property
    def db(self) -> str:
        return self.ns.partition(".")[0]

    @property
    def name(self) -> str:
        return self.ns.partition(".")[2]

    def checked(self, reversal: Reversal) -> Reversal:
        """Return a reversal, or its refusal if the collection would not keep the result."""
        if self.obstacle:
            return reversal.refused(self.obstacle)
        if self.is_capped and reversal.writes:
            return reversal.refused("a capped collection would lose its order")
        present, target = reversal.present, reversal.target
        if self.lifetimes and target and self._has_expired(target):
            if not (present and self._has_expired(present)):
                return reversal.refused("a TTL index would delete the earlier version")
        return reversal

    def _has_expired(self, raw: bytes) -> bool:
        document = bson_codec.decode(raw)
        return any(lifetime.has_ended(document) for lifetime in self.lifetimes)


def _dates(value: Any, path: list[str]) -> list[DatetimeMS]:
    if type(value) is list:
        return [date for item in value for date in _dates(item, path)]
    if path:
        return _dates(value.get(path[0]), path[1:]) if type(value) is dict else []
    return [value] if type(value) is DatetimeMS else []


def look_up(client: MongoClient[Any], ns: str) -> Definition | None:
    """Return the definition of a collection or view, if it exists."""
    db, _, name = ns.partition(".")
    database = client.get_database(db, bson_codec.OPTIONS)
    for row in database.list_collections(filter={"name": name}):
        indexes: list[Document] = []
        if row["type"] != "view":
            listing = database.command("listIndexes", name, codec_options=bson_codec.OPTIONS)
            indexes = listing["cursor"]["firstBatch"]  # a collection has at most 64
        return collection_definitions.from_listing(dict(row), indexes)
    return None


def existing(client: MongoClient[Any], ns: str) -> Target:
    """Return the target for writes to a collection. Raises CommandError if an undo refuses them."""
    found = None if is_staging(ns) else look_up(client, ns)
    if found is None or found.is_view:
        return Target(ns, obstacle="the collection was dropped since; undo that first")
    if found.is_capped:
        raise CommandError(f"writes to the capped collection {ns} cannot be undone")
    specs = [found.options | {"key": {"_id": 1}}, *found.indexes.values()]
    lifetimes = tuple(Lifetime.of(spec) for spec in specs if "expireAfterSeconds" in spec)
    skips_validation = bool(found.options.get("validator")) and may_skip_validation(client, ns)
    is_unique = any("unique" in one or "prepareUnique" in one for one in found.indexes.values())
    return Target(ns, skips_validation, lifetimes, is_unique)


def may_skip_validation(client: MongoClient[Any], ns: str) -> bool:
    """Return whether the user has that privilege, which the role `readWrite` lacks."""
    db, _, name = ns.partition(".")
    login = client.admin.command("connectionStatus", showPrivileges=True)["authInfo"]
    return not login["authenticatedUsers"] or any(
        {"anyAction", "bypassDocumentValidation"} & set(row["actions"])
        for row in login["authenticatedUserPrivileges"]
        if row["resource"].get("db", "") in ("", db)
        if row["resource"].get("collection", "") in ("", name)
    )
