"""The `$fill` stage, which expands to `$setWindowFields` and `$addFields`."""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.describe import type_name
from psdb_query.expressions.core import split_path
from psdb_query.stages.model import Stage, StageContext
from psdb_query.stages.series.set_window_fields import PARSERS as WINDOWS
from psdb_query.stages.specs import check_strings, read_object
from psdb_query.stages.streaming.projection import PARSERS as PROJECTIONS

_METHODS: Final = {"linear": "$linearFill", "locf": "$locf"}


def parse_spec(spec: Any) -> tuple[Document, Document]:
    """Return the outputs of a `$fill` as window functions and as plain expressions."""
    if type(spec) is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"The $fill stage specification must be an object, found {type_name(spec)}",
        )
    spec = read_object(
        "$fill",
        spec,
        {
            "output": ("object",),
            "partitionBy": ("object", "string"),
            "partitionByFields": ("array",),
            "sortBy": ("object",),
        },
        ("output",),
    )
    output = spec["output"]
    if not output:
        raise MongoError(
            6050203, "The output field in '$fill' must contain an object with at least one element"
        )
    windows: Document = {}
    values: Document = {}
    for field, options in paced(output.items(), 5):
        _parse_output(field, options, windows, values)
    return windows, values


def _parse_fill(spec: Any, context: StageContext) -> list[Stage]:
    windows, values = parse_spec(spec)
    window: Document = {"output": windows}
    if "sortBy" in spec:
        window["sortBy"] = spec["sortBy"]
    partition = _partition(spec)
    if partition is not None:
        window["partitionBy"] = partition
    stages: list[Stage] = []
    if windows:
        stages += WINDOWS["$setWindowFields"](window, context)
    if values:
        stages += PROJECTIONS["$addFields"](values, context)
    return stages


def _parse_output(field: str, options: Any, windows: Document, values: Document) -> None:
    if type(options) is not dict:
        raise MongoError(
            6050200, "Each fill output specification must be an object with exactly one field"
        )
    options = read_object("$fill", options, {"method": ("string",), "value": ()})
    if "method" in options:
        if "value" in options:
            raise MongoError(
                6050201,
                "Each fill output specification must have exactly one of 'method' or 'value' "
                "fields, not both",
            )
        if options["method"] not in _METHODS:
            raise MongoError(6050202, "Method must be either locf or linear")
        windows[field] = {_METHODS[options["method"]]: f"${field}"}
    elif "value" in options:
        values[field] = {"$ifNull": [f"${field}", options["value"]]}


def _partition(spec: Document) -> Any:
    if "partitionBy" in spec:
        if "partitionByFields" in spec:
            raise MongoError(
                6050204,
                "Maximum one of 'partitionBy' and 'partitionByFields can be specified in '$fill'",
            )
        return spec["partitionBy"]
    if "partitionByFields" not in spec:
        return None
    names = check_strings("$fill.partitionByFields", spec["partitionByFields"])
    for name in paced(names, 2):
        split_path(name)
    return {str(at): f"${name}" for at, name in enumerate(names)}


PARSERS: Final = {"$fill": _parse_fill}
