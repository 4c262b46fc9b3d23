"""Values that a target cannot hold, found before the copy begins.

The target is tried with one document of each rare kind. Only where it refuses one are the source's
documents read for it, so a copy to PSDB or MongoDB costs nothing more.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

from bson import Code, Decimal128, MaxKey, MinKey
from pymongo.errors import PyMongoError

from psdb.sync.failures import is_transient
from psdb.sync.transfer import Transfer

_SCRATCH: Final = "psdb_sync_probe"
_SAMPLES: Final[dict[str, Any]] = {
    "a decimal": Decimal128("1"),
    "a field whose name begins with $": {"$a": 1},
    "a field whose name has a dot": {"a.b": 1},
    "an array in an array": [[1]],
    "an infinite number": math.inf,
    "JavaScript": Code("1"),
    "MinKey or MaxKey": MinKey(),
    "NaN": math.nan,
}
_BY_TYPE: Final = {
    Code: "JavaScript",
    Decimal128: "a decimal",
    MaxKey: "MinKey or MaxKey",
    MinKey: "MinKey or MaxKey",
}


def refused_kinds(transfer: Transfer, db: str) -> set[str]:
    """Return the kinds of values that a database of the target does not take."""
    scratch, refused = transfer.target[db][_SCRATCH], set()
    for kind, value in _SAMPLES.items():
        for last in (False, True):  # some engines refuse by closing the connection
            scratch.insert_one({})
            try:
                scratch.insert_one({"value": value})
                break
            except PyMongoError as error:
                if last or not is_transient(error):
                    refused.add(kind)
                    break
    scratch.drop()
    return refused


def first_refused(transfer: Transfer, ns: str, refused: set[str]) -> str | None:
    """Say which document of a collection has a value of a refused kind, if any has."""
    rewrite = transfer.choice.rewriter(ns)
    with transfer.raw(transfer.source, ns).find() as documents:
        for one in documents:
            if found := refused.intersection(_kinds(rewrite(one) if rewrite else one)):
                return f"the document {one.get('_id')!r} holds {min(found)}"
    return None


def _kinds(value: Any) -> Iterator[str]:
    if isinstance(value, Mapping):
        for name, inner in value.items():
            if name.startswith("$"):
                yield "a field whose name begins with $"
            if "." in name:
                yield "a field whose name has a dot"
            yield from _kinds(inner)
    elif isinstance(value, list):
        for inner in value:
            if isinstance(inner, list):
                yield "an array in an array"
            yield from _kinds(inner)
    elif isinstance(value, float) and not math.isfinite(value):
        yield "NaN" if math.isnan(value) else "an infinite number"
    elif type(value) in _BY_TYPE:
        yield _BY_TYPE[type(value)]
