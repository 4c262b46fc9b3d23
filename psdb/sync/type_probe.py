"""A preflight check for values that the target cannot store.

One sample of each unusual kind of value is inserted into the target. The source is scanned only if
the target rejects a sample, so the check costs almost nothing when the target is PSDB or MongoDB.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import Any, Final

from bson import Code, Decimal128, MaxKey, MinKey
from bson.raw_bson import RawBSONDocument
from pymongo.errors import PyMongoError

from psdb.sync import catalog
from psdb.sync.deployment import RAW_CODEC, Deployment
from psdb.sync.errors import is_transient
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


def unsupported_kinds(target: Deployment, db: str) -> set[str]:
    """Return the kinds of values that the target rejects, using a scratch collection in `db`."""
    scratch, unsupported = target.client[db][_SCRATCH], set()
    for kind, value in _SAMPLES.items():
        for is_retry in (False, True):  # some engines reject a value by closing the connection
            scratch.insert_one({})
            try:
                scratch.insert_one({"value": value})
                break
            except PyMongoError as error:
                if is_retry or not is_transient(error):
                    unsupported.add(kind)
                    break
    catalog.drop(target, scratch.full_name)
    return unsupported


def find_unsupported(transfer: Transfer, ns: str, kinds: set[str]) -> str | None:
    """Describe the first source document that contains one of these kinds of values, if any."""
    for document in transfer.source.find(ns):
        copy = RawBSONDocument(transfer.selection.rewrite(ns, bytes(document.raw)), RAW_CODEC)
        if found := kinds.intersection(_kinds(copy)):
            return f"the document {document.get('_id')!r} contains {min(found)}"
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
