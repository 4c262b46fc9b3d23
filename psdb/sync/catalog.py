"""Catalog access of a sync: reading definitions from one side and applying them to the other.

The rules themselves are in `psdb_base.collection_definitions`. This module adds sharding, which is
placement and not part of a definition: a collection is sharded on the target like on the source
when both are clusters, and an index that exists only for a shard key is not a difference.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace
from pymongo.errors import OperationFailure

from psdb.sync.deployment import Deployment
from psdb.sync.errors import CreationError, rejection
from psdb_base import collection_definitions
from psdb_base.collection_definitions import INTERNAL_DATABASES, Definition
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code


def namespaces(deployment: Deployment) -> dict[str, bool]:
    """Return the user namespaces, views last, each with whether it is a view."""
    found = {ns: row.get("type") == "view" for ns, row in _listing(deployment).items()}
    return dict(sorted(found.items(), key=lambda item: item[1]))


def uuids(deployment: Deployment) -> dict[str, Any]:
    """Return the UUID of each user namespace, or None for one that has none, such as a view."""
    return {ns: row.get("info", {}).get("uuid") for ns, row in _listing(deployment).items()}


def uuid(deployment: Deployment, ns: str) -> Any:
    """Return the UUID of a namespace, or None if it has none or does not exist."""
    db, _, name = ns.partition(".")
    rows = list(_rows(deployment, db, {"listCollections": 1, "filter": {"name": name}}))
    return rows[0].get("info", {}).get("uuid") if rows else None


def _listing(deployment: Deployment) -> dict[str, Document]:
    return {
        f"{db}.{row['name']}": row
        for database in deployment.admin("listDatabases", nameOnly=True)["databases"]
        if (db := database["name"]) not in INTERNAL_DATABASES
        for row in _rows(deployment, db, {"listCollections": 1})
        if collection_definitions.is_copied(row)
    }


def read(deployment: Deployment, ns: str) -> Definition | None:
    """Return a definition, or None if the namespace does not exist or is not user data."""
    db, _, name = ns.partition(".")
    rows = list(_rows(deployment, db, {"listCollections": 1, "filter": {"name": name}}))
    if not rows or not collection_definitions.is_copied(rows[0]):
        return None
    try:
        is_view = rows[0].get("type") == "view"
        specs = [] if is_view else list(_rows(deployment, db, {"listIndexes": name}))
    except OperationFailure as error:
        if error.code not in (Code.NAMESPACE_NOT_FOUND, Code.COMMAND_NOT_SUPPORTED_ON_VIEW):
            raise
        return None  # dropped since it was listed
    definition = collection_definitions.from_listing(rows[0], specs)
    if command := collection_definitions.list_search_command(definition):
        try:
            listed = _rows(deployment, db, command)
            return collection_definitions.with_search_indexes(definition, listed)
        except OperationFailure as error:
            if error.code not in collection_definitions.NO_SEARCH_CODES:
                raise
    return definition


def drop(deployment: Deployment, ns: str) -> None:
    """Drop a collection or view if it exists."""
    db, _, name = ns.partition(".")
    try:
        deployment.write(db, {"drop": name})
    except OperationFailure as error:
        if error.code != Code.NAMESPACE_NOT_FOUND:
            raise


def alter(source: Deployment, target: Deployment, ns: str, wanted: Definition) -> list[str]:
    """Give a namespace of the target a definition, creating it if necessary.

    Returns the remaining differences, preceded by the target's reasons for rejecting any change.
    Raises CreationError if the target rejects the creation of a collection.
    """
    db = ns.partition(".")[0]
    reasons = []

    def attempt(database: str, command: Document) -> None:
        try:
            target.write(database, command)
        except OperationFailure as error:
            reasons.append(rejection(error))

    present = read(target, ns)
    if present is None:
        attempt(db, collection_definitions.create_command(wanted))
        if reasons and not wanted.is_view:
            raise CreationError(ns, reasons[0])
        present = read(target, ns)
    if present is not None and collection_definitions.can_alter(wanted, present):
        present = _without_shard_key_index(target, ns, present, wanted)
        for command in collection_definitions.alter_commands(wanted, present):
            attempt(db, command)
    if target.is_router and (sharding := _sharding(source, ns)) and not _sharding(target, ns):
        simple = {"collation": {"locale": "simple"}} if "collation" in wanted.options else {}
        target.write("admin", {"shardCollection": ns, **sharding, **simple})
    remaining = differences(source, target, ns, wanted)
    return reasons + remaining if remaining else []


def differences(source: Deployment, target: Deployment, ns: str, wanted: Definition) -> list[str]:
    """Describe how the target's definition of a namespace differs from `wanted`."""
    present = read(target, ns)
    if present is None:
        return ["it is missing on the target"]
    present = _without_shard_key_index(target, ns, present, wanted)
    if not target.is_router:  # such a target may not support hashed indexes, and needs none
        wanted = _without_shard_key_index(source, ns, wanted, present, only_hashed=True)
    return collection_definitions.differences(wanted, present)


def _without_shard_key_index(
    deployment: Deployment,
    ns: str,
    definition: Definition,
    other: Definition,
    *,
    only_hashed: bool = False,
) -> Definition:
    """Remove the index on the shard key from a definition, unless the other side has it too."""
    sharding = _sharding(deployment, ns)
    if sharding is None or (only_hashed and "hashed" not in sharding["key"].values()):
        return definition
    indexes = {
        name: spec
        for name, spec in definition.indexes.items()
        if name in other.indexes or spec["key"] != sharding["key"]
    }
    return replace(definition, indexes=indexes)


def _sharding(deployment: Deployment, ns: str) -> Document | None:
    """Return the arguments of `shardCollection`, or None if the collection is not sharded."""
    if not deployment.is_router:
        return None
    row = deployment.client.config.collections.find_one({"_id": ns})
    if not row or row.get("dropped") or row.get("unsplittable"):
        return None
    return {"key": row["key"], "unique": bool(row.get("unique"))}


def _rows(deployment: Deployment, db: str, command: Document) -> Iterator[Document]:
    return (bson_codec.decode(bytes(row.raw)) for row in deployment.cursor(db, command))
