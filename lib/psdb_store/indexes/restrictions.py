"""Extra restrictions that text, geospatial, wildcard and time series indexes place on documents.

They reject arrays in certain fields and invalid polygon holes, even though keys could be generated.
The checks apply to writes and index builds, never when stored data is loaded.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents import paths
from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import declare_pure, paced
from psdb_query import geo
from psdb_query.describe import text_of, type_name
from psdb_store.indexes.index import Index
from psdb_store.indexes.keys import MultikeyPaths

declare_pure(__name__)

_TEXT_ARRAY: Final = 201
_WILDCARD_ARRAY: Final = 7246301
_MEASUREMENT_ARRAY: Final = 5930501
_NO_GEO_KEYS: Final = 16755
_INVALID_LOCATION: Final = 16804


def restriction_error(
    index: Index, doc: Document, arrays: MultikeyPaths | None
) -> MongoError | None:
    """Return the error with which an index rejects a document, or None if it accepts it.

    Args:
        arrays: The multikey paths that `Index.keys_and_paths` found in the document.
    """
    if index.measurements and _has_array_at(doc, index.measurements):
        return MongoError(_MEASUREMENT_ARRAY, "Indexed measurement field contains an array value")
    if index.kind not in _KINDS or (arrays is None and index.kind == "wildcard"):
        return None
    masks = arrays or (0,) * len(index.key_pattern)
    for (name, direction), mask in zip(index.key_pattern.items(), masks, strict=True):
        error = _KINDS[index.kind](doc, name, direction, mask)
        if error is not None:
            return error
    return None


def _has_array_at(doc: Document, names: tuple[str, ...]) -> bool:
    for name in names:
        value: Any = doc
        for part in paths.split(name):
            value = value.get(part) if type(value) is dict else None
            if type(value) is list:
                return True
    return False


def _check_wildcard(_doc: Document, name: str, _direction: Any, mask: int) -> MongoError | None:
    if not mask or name.endswith("$**"):
        return None
    return MongoError(_WILDCARD_ARRAY, f"field {name} cannot be indexed as an array (multikey)")


def _check_2dsphere(doc: Document, name: str, direction: Any, mask: int) -> MongoError | None:
    if direction != "2dsphere":
        return None
    parts = paths.split(name)
    values = list(paths.values_along(doc, parts, expand_leaf=False))
    if not mask >> (len(parts) - 1) & 1:
        try:
            for value in paced(values):
                geo.geojson.check_holes(value)
        except MongoError as error:
            message = f"Can't extract geo keys: {text_of(doc)}  {error.message}"
            return MongoError(_NO_GEO_KEYS, message)
        return None
    first = next(value[0] for value in values if type(value) is list and value)
    return MongoError(
        _NO_GEO_KEYS,
        f"Can't extract geo keys: {text_of(doc)}  Point must only contain numeric elements, "
        f"instead got type {type_name(first)}",
    )


def _check_2d(doc: Document, name: str, direction: Any, _mask: int) -> MongoError | None:
    values = (
        () if direction != "2d" else paths.values_along(doc, paths.split(name), expand_leaf=False)
    )
    for value in values:
        if (
            type(value) is list
            and value
            and type(value[0]) in (dict, list)
            and any(type(item) not in (dict, list) for item in paced(value))
        ):
            return MongoError(
                _INVALID_LOCATION, "location object expected, location array not in correct format"
            )
    return None


def _check_text(doc: Document, name: str, _direction: Any, _mask: int) -> MongoError | None:
    if name in ("_fts", "_ftsx"):
        return None
    values = paths.values_along(doc, paths.split(name), expand_leaf=False)
    if not any(type(value) is list for value in values):
        return None
    return MongoError(
        _TEXT_ARRAY, f"Field '{name}' of text index contains an array in document: {text_of(doc)}"
    )


_KINDS: Final = {
    "2d": _check_2d,
    "2dsphere": _check_2dsphere,
    "text": _check_text,
    "wildcard": _check_wildcard,
}
