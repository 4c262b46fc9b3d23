"""Shard key validation for time-series collections.

PSDB has no buckets, so chunks are ranges over the fields of the measurements themselves.
"""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_query.describe import text_of

_TIME_HASHED: Final = 880031
_TIME_NOT_LAST: Final = 5914000
_MEASURED: Final = 5914001


def check_key(pattern: KeyPattern, options: Document | None) -> None:
    """Raise if the shard key is not allowed with these `timeseries` options."""
    if options is None:
        return
    for name in pattern.names:
        if name != options.get("timeField"):
            if name.partition(".")[0] != options.get("metaField"):
                raise MongoError(
                    _MEASURED, "only the time field or meta field can be part of shard key pattern"
                )
        elif name != pattern.names[-1]:
            raise MongoError(
                _TIME_NOT_LAST,
                f"the time field '{name}' can be only at the end of the shard key pattern",
            )
        elif name == pattern.hashed:
            raise MongoError(
                _TIME_HASHED,
                f"Invalid shard key for time-series collection: {text_of(pattern.spec)}. Shard "
                "keys on the time field must be ascending or descending (numbers only).",
            )


def check_same(requested: Document | None, existing: Document | None) -> None:
    """Raise InvalidOptions (72) if the given `timeseries` options differ from the collection's."""
    if requested and any((existing or {}).get(name) != value for name, value in requested.items()):
        raise MongoError(
            Code.INVALID_OPTIONS,
            "The `timeseries` options provided must match the ones of the existing collection. "
            f"Requested {text_of(requested)} but found {text_of(existing or {})}",
        )
