"""The index and collation requirements of a shard key."""

from __future__ import annotations

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.index_options import plain_directions
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_query.describe import text_of


def check_unique_indexes(ns: str, pattern: KeyPattern, part: Document) -> None:
    """Raise InvalidOptions (72) if shards could not enforce an index, even an unfinished one."""
    for spec in (*part["indexes"], *part.get("buildingIndexes", ())):
        collation = spec.get("collation", {})
        is_unique = spec.get("unique") or spec.get("prepareUnique")
        if is_unique and not pattern.permits_unique_index(spec["key"], collation):
            raise MongoError(
                Code.INVALID_OPTIONS,
                f"can't shard collection '{ns}' with unique index on "
                f"{text_of(spec['key'])}, proposed shard key {text_of(pattern.spec)} and "
                f"collation {text_of(collation)}. Uniqueness can't be maintained unless shard key "
                "is a prefix and has simple collation",
            )


def usable_index(ns: str, pattern: KeyPattern, part: Document, *, unique: bool) -> bool:
    """Return whether an index supports the shard key. Raises like `check_unique_indexes`."""
    check_unique_indexes(ns, pattern, part)
    found = False
    for spec in part["indexes"]:
        good = pattern.is_supported_by(spec) and spec["name"] not in part["multikey"]
        if unique:
            exact = list(spec["key"]) == list(pattern.names)
            good = good and exact and (bool(spec.get("unique")) or spec["name"] == "_id_")
        found = found or good
    return found


def index_for(pattern: KeyPattern, part: Document, *, unique: bool = False) -> Document:
    """Return the specification of the index to create for a shard key."""
    spec: Document = {
        "key": pattern.spec,
        "name": "_".join(f"{n}_{v}" for n, v in plain_directions(pattern.spec).items()),
    }
    if unique:
        spec["unique"] = True
    if "collation" in part["options"]:
        spec["collation"] = {"locale": "simple"}
    return spec


def default_collation(part: Document) -> Document:
    """Return the `config.collections` field from which routers learn a collection's collation."""
    collation = part["options"].get("collation")
    return {"defaultCollation": collation} if collation else {}


def check_collation(command: str, collation: Document | None) -> None:
    """Raise BadValue (2) unless the collation is simple, since chunk bounds use binary order."""
    if collation is not None and collation != {"locale": "simple"}:
        raise MongoError(
            Code.BAD_VALUE,
            f"The collation for {command} must be {{locale: 'simple'}}, but found: "
            f"{text_of(collation)}",
        )
