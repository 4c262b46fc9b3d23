"""Time series collections: validation of their options, measurements, updates and indexes.

Each measurement is stored as its own record, without buckets. Clients see MongoDB's behavior: the
time field is always a date, `_id` need not be unique, and updates may change only the metadata
(manual: "Time Series Collection Limitations").
"""

from __future__ import annotations

from typing import Any, Final

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64

from psdb_base.documents.repeated_names import repeated_name
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_query.describe import text_of
from psdb_query.measurements import with_sorted_metadata
from psdb_query.updates import Update
from psdb_server.arguments.namespaces import BUCKETS
from psdb_server.arguments.time_series import bucketing
from psdb_store.records.collection import Collection


def coarser(was: Document, change: Document) -> Document:
    """Return the `timeseries` option after a `collMod`, which may only make it coarser."""
    if not change:
        return was
    changed = bucketing(change)
    if changed["bucketMaxSpanSeconds"] < was["bucketMaxSpanSeconds"]:
        raise _refused(
            "Invalid transition for timeseries.granularity. Can only transition from 'seconds' to "
            "'minutes' or 'minutes' to 'hours', and to no shorter span."
        )
    return {name: was[name] for name in ("timeField", "metaField") if name in was} | changed


def prepare_measurement(
    collection: Collection, raw: bytes, document: Document
) -> tuple[bytes, Document]:
    """Return a measurement as it is stored, encoded and decoded.

    Raises BadValue (2) if its time field is not a date, and Location12602102 for a repeated name.
    """
    options = collection.options["timeseries"]
    name = options["timeField"]
    if type(document.get(name)) is not DatetimeMS:
        raise MongoError(
            Code.BAD_VALUE, f"'{name}' must be present and contain a valid BSON UTC datetime value"
        )
    if (repeated := repeated_name(document)) is not None:
        raise MongoError(12602102, f"A measurement cannot repeat the field '{repeated}'")
    stored = with_sorted_metadata(document, options)
    return (raw if stored is document else bson_codec.encode(stored)), stored


def check_update(
    collection: Collection, spec: Document, update: Update, *, multi: bool, upsert: bool
) -> None:
    """Raise InvalidOptions (72) unless this is a multi-update that uses only the metadata."""
    if not multi:
        raise _refused("Cannot perform a non-multi update on a time-series collection")
    if upsert:
        raise _refused("Cannot perform an upsert on a time-series collection")
    if update.kind != "operators":
        raise _refused(
            "Cannot perform an update on a time-series collection with a pipeline or replacement"
        )
    meta = collection.options["timeseries"].get("metaField")
    if meta is None:
        raise _refused(
            "Cannot perform an update on a time-series collection that does not have a metaField"
        )
    for path in _paths_of(spec):
        if path.partition(".")[0] != meta:
            raise _refused(
                "Cannot perform an update on a time-series collection when querying on a field "
                f"that is not the metaField '{meta}': {path}"
            )
    for name in sorted(update.names or ()):
        if name != meta:
            raise _refused(
                "Cannot perform an update on a time-series collection which updates a field "
                f"that is not the metaField '{meta}': {name}"
            )


def check_find_and_modify(args: Document, *, retryable: bool) -> None:
    """Raise for a `findAndModify` that is retryable or sorts, as MongoDB does."""
    if retryable:
        code = 7308305 if args.get("remove") else 7314600
        raise MongoError(code, "Retryable findAndModify on a timeseries is not supported")
    if args.get("sort"):
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Cannot perform a findAndModify with a query and sort on a time-series collection.",
        )


def _paths_of(spec: Any) -> list[str]:
    """Return the paths that a filter refers to."""
    found: list[str] = []
    for name, value in spec.items():
        if name in ("$and", "$nor", "$or"):
            for branch in value if type(value) is list else ():
                found += _paths_of(branch)
        elif name == "$jsonSchema" and type(value) is dict:
            found += [*value.get("required", ()), *value.get("properties", ())]
        elif name != "$comment":
            found.append(name)
    return found


def _refused(message: str) -> MongoError:
    return MongoError(Code.INVALID_OPTIONS, message)


def check_index(collection: Collection, spec: Document) -> None:
    """Raise if a time series collection does not support an index."""
    if spec.get("unique"):
        raise _refused("Unique indexes are not supported on time-series collections")
    time_field = collection.options["timeseries"]["timeField"]
    meta_field = collection.options["timeseries"].get("metaField")
    for name, kind in spec["key"].items():
        if kind == "text":
            raise _refused("Text indexes are not supported on time-series collections")
        if name.partition(".")[0] != meta_field:
            _check_measured(spec, name, kind, time_field)
    if "expireAfterSeconds" in spec:
        if list(spec["key"]) != [time_field]:
            raise _refused("TTL indexes on time-series collections have to be on the time field")
        expression = spec.get("partialFilterExpression", {})
        if not expression or any(p.partition(".")[0] != meta_field for p in _paths_of(expression)):
            raise _refused(
                "TTL indexes on time-series collections require a partialFilterExpression on the "
                "metaField"
            )


def _check_measured(spec: Document, name: str, kind: Any, time_field: str) -> None:
    """Validate an index key field that is not part of the metadata."""
    if name.endswith("$**"):
        raise MongoError(7246201, "Index Key can contain only one wildcard index field")
    if type(kind) is str and (name == time_field or kind != "2dsphere"):
        which, also = (
            ("the time field", "")
            if name == time_field
            else ("measurement fields", ", or '2dsphere'")
        )
        raise MongoError(
            Code.CANNOT_CREATE_INDEX,
            f"Invalid index spec for time-series collection: {text_of(spec['key'])}. Indexes on "
            f"{which} must be ascending or descending (numbers only){also}: {name}: "
            f"{text_of(kind)}",
        )
    if spec.get("sparse") and name != time_field:
        raise _refused("Sparse indexes are not supported on time-series measurements")


def first_index(options: Document) -> Document | None:
    """Return the default index of a new collection that has a `metaField`."""
    meta = options["timeseries"].get("metaField")
    if not meta or meta.startswith("$"):  # such a field cannot be indexed
        return None
    time_field = options["timeseries"]["timeField"]
    return {"v": 2, "key": {meta: 1, time_field: 1}, "name": f"{meta}_1_{time_field}_1"}


def describe(collection: Collection) -> Document:
    """Return the `listCollections` entry of the virtual buckets collection."""
    return {
        "name": f"{BUCKETS}{collection.name}",
        "type": "collection",
        "options": {"clusteredIndex": True, **collection.options},
        "info": {"readOnly": False, "uuid": collection.uuid},
    }


def expiry(value: int | str, now_ms: int) -> Int64 | None:
    """Return `expireAfterSeconds` of a collection in seconds, None for "off"."""
    if value == "off":
        return None
    if isinstance(value, str):
        raise _refused(
            f"Invalid string value for the 'clusteredIndex::expireAfterSeconds' option. Got: "
            f"'{value}'. Accepted value is 'off'"
        )
    check_seconds(value, now_ms // 1000)
    return Int64(value)


_ROUNDING_SECONDS: Final = {"hours": 86_400, "minutes": 3_600, "seconds": 60}
"""The interval to which MongoDB rounds down the start of a bucket, by granularity."""


def last_expired_ms(collection: Collection, seconds: float, now_ms: int) -> int:
    """Return the time of the newest measurement that has expired, given `expireAfterSeconds`.

    MongoDB deletes a bucket only after its whole span has expired. A measurement is treated as the
    first one of its bucket, which is the longest that MongoDB would keep it.
    """
    options = collection.options["timeseries"]
    rounding = options.get("bucketRoundingSeconds") or _ROUNDING_SECONDS[options["granularity"]]
    rounding_ms = int(rounding * 1000)
    last_start = now_ms - int((seconds + options["bucketMaxSpanSeconds"]) * 1000)
    return last_start - last_start % rounding_ms + rounding_ms - 1


EXPIRY_SECONDS_MAX: Final = 2**31 - 1


def check_seconds(seconds: float, most: int = EXPIRY_SECONDS_MAX) -> None:
    """Reject an `expireAfterSeconds` out of range. A collection's may reach back only to 1970."""
    if seconds < 0:
        raise _refused("TTL index 'expireAfterSeconds' option cannot be less than 0")
    if seconds > most:
        raise _refused(
            "TTL index 'expireAfterSeconds' option must be within an acceptable range, try a "
            f"different number than {seconds}"
        )
