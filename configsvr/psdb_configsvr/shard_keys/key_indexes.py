"""What a shard key needs of a collection's indexes and collation."""

from __future__ import annotations

from psdb_base.errors import Code, MongoError
from psdb_base.shard_keys import KeyPattern
from psdb_base.values import Document
from psdb_query.describe import text_of


def usable_index(ns: str, pattern: KeyPattern, part: Document, *, unique: bool) -> bool:
    """Tell whether an index serves the key.

    Raises:
        MongoError: 72 InvalidOptions for a unique index that does not begin with the key.

    """
    found = False
    for spec in part["indexes"]:
        prefix = pattern.is_prefix_of(spec["key"])
        if spec.get("unique") and spec["name"] != "_id_" and not prefix:
            raise MongoError(
                Code.INVALID_OPTIONS,
                f"can't shard collection '{ns}' with unique index on "
                f"{text_of(spec['key'])} and proposed shard key {text_of(pattern.spec)}. "
                "Uniqueness can't be maintained unless shard key is a prefix",
            )
        simple = spec.get("collation", {}).get("locale", "simple") == "simple"
        good = (
            prefix
            and simple
            and not spec.get("sparse")
            and not spec.get("hidden")
            and "partialFilterExpression" not in spec
            and spec["name"] not in part["multikey"]
        )
        if unique:
            exact = list(spec["key"]) == list(pattern.names)
            good = good and exact and (bool(spec.get("unique")) or spec["name"] == "_id_")
        found = found or good
    return found


def index_for(pattern: KeyPattern, part: Document, *, unique: bool = False) -> Document:
    """Return the specification of an index that is made for a key."""
    spec: Document = {
        "key": pattern.spec,
        "name": "_".join(f"{n}_{v}" for n, v in pattern.spec.items()),
    }
    if unique:
        spec["unique"] = True
    if "collation" in part["options"]:
        spec["collation"] = {"locale": "simple"}
    return spec


def check_collation(command: str, collation: Document | None) -> None:
    """Raise 2 for any collation but the binary order, in which chunks are cut."""
    if collation is not None and collation != {"locale": "simple"}:
        raise MongoError(
            Code.BAD_VALUE,
            f"The collation for {command} must be {{locale: 'simple'}}, but found: "
            f"{text_of(collation)}",
        )
