"""Normalization of the measurements of time-series collections."""

from __future__ import annotations

from typing import Any

from psdb_base.documents.values import Document


def with_sorted_metadata(measurement: Document, options: Document) -> Document:
    """Sort the fields of a measurement's metadata by name, at every level, as MongoDB does.

    One source then has one metadata value, in whatever order its fields arrive. `options` is the
    collection's `timeseries` option. Scalar metadata returns the measurement itself.
    """
    name = options.get("metaField")
    if name is None or type(measurement.get(name)) not in (dict, list):
        return measurement
    return {**measurement, name: _with_sorted_fields(measurement[name])}


def _with_sorted_fields(value: Any) -> Any:
    if type(value) is dict:
        return {name: _with_sorted_fields(value[name]) for name in sorted(value)}
    if type(value) is list:
        return [_with_sorted_fields(element) for element in value]
    return value
