"""The `timeseries` option of `create`, `collMod` and `$out`: its fields and their defaults."""

from __future__ import annotations

from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import Field
from psdb_server.arguments.kinds import choice, struct, within

SPAN_SECONDS_MAX: Final = 31_536_000
GRANULARITIES: Final = {"hours": 2_592_000, "minutes": 86_400, "seconds": 3_600}
"""The span of MongoDB's buckets in seconds, by granularity."""
_BUCKETING: Final = (
    Field("granularity", choice(*GRANULARITIES)),
    Field("bucketMaxSpanSeconds", within(1, SPAN_SECONDS_MAX)),
    Field("bucketRoundingSeconds", within(1, SPAN_SECONDS_MAX)),
)
TIME_SERIES: Final = struct(
    Field("timeField", "string", required=True), Field("metaField", "string"), *_BUCKETING
)
TIME_SERIES_CHANGE: Final = struct(*_BUCKETING)


def time_series_options(spec: Document) -> Document:
    """Return a parsed `timeseries` option with its defaults filled in.

    Raises InvalidOptions (72) for conflicting values, and InvalidOptions, CannotCreateIndex (67)
    or BadValue (2) for an illegal field name.
    """
    options: Document = {"timeField": spec["timeField"]}
    if "metaField" in spec:
        options["metaField"] = spec["metaField"]
    _check_names(options)
    return options | bucketing(spec)


def _check_names(options: Document) -> None:
    time_field, meta_field = options["timeField"], options.get("metaField")
    for name, value in options.items():
        if "\0" in value:
            raise MongoError(
                Code.BAD_VALUE,
                "The 'timeField' or the 'metaField' cannot contain embedded null bytes",
            )
        if "." in value:
            raise MongoError(
                Code.INVALID_OPTIONS, f"'{name}' must be a top-level field and not contain a '.'"
            )
    if meta_field in ("_id", time_field):
        raise MongoError(
            Code.INVALID_OPTIONS, "The 'metaField' cannot be \"_id\" or the same as the 'timeField'"
        )
    if meta_field is not None and (not time_field or time_field.startswith("$")):
        raise MongoError(
            Code.CANNOT_CREATE_INDEX, f"Index keys cannot contain the field '{time_field}'"
        )


def bucketing(spec: Document) -> Document:
    """Return the granularity and bucket span. PSDB has no buckets and only reports these values."""
    granularity = spec.get("granularity")
    spans = [spec.get("bucketMaxSpanSeconds"), spec.get("bucketRoundingSeconds")]
    if spans == [None, None]:
        name = granularity or "seconds"
        return {"granularity": name, "bucketMaxSpanSeconds": GRANULARITIES[name]}
    if granularity is not None and spans[1] is None and spans[0] == GRANULARITIES[granularity]:
        return {"granularity": granularity, "bucketMaxSpanSeconds": spans[0]}
    if granularity is not None:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Timeseries 'bucketMaxSpanSeconds' and 'bucketRoundingSeconds' cannot be set with "
            "'granularity'",
        )
    if spans[0] != spans[1]:
        raise MongoError(
            Code.INVALID_OPTIONS,
            "Time-series 'bucketRoundingSeconds' must be equal to 'bucketMaxSpanSeconds'",
        )
    return {"bucketMaxSpanSeconds": spans[0], "bucketRoundingSeconds": spans[0]}
