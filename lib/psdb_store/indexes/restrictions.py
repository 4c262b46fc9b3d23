"""Extra restrictions that special indexes, and those of a time series, place on documents.

They reject arrays in certain fields and some invalid polygons, even though keys could be generated.
The checks apply to writes and index builds, never when stored data is loaded or migrates.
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

_HASHED_ARRAY: Final = 16766
_TEXT_ARRAY: Final = 201
_WILDCARD_ARRAY: Final = 7246301
_MEASUREMENT_ARRAY: Final = 5930501
_NO_GEO_KEYS: Final = 16755
_INVALID_LOCATION: Final = 16804
_ONLY_MULTIKEY: Final = frozenset(("2dsphere", "hashed", "wildcard"))
"""These kinds reject only multikey documents. A polygon is one, because it covers several cells."""


def restriction_error(
    index: Index, doc: Document, arrays: MultikeyPaths | None
) -> MongoError | None:
    """Return the error with which an index rejects a document, or None if it accepts it.

    Args:
        arrays: The multikey paths that `Index.keys_and_paths` found in the document.
    """
    if index.measurements and _has_array_at(doc, index.measurements):
        return MongoError(_MEASUREMENT_ARRAY, "Indexed measurement field contains an array value")
    if index.kind not in _KINDS:
        return None
    is_version_1 = index.spec.get("2dsphereIndexVersion") == 1
    if arrays is None and index.kind in _ONLY_MULTIKEY and not is_version_1:
        return None
    if index.partial is not None and not index.partial.matches(doc, {}):
        return None
    check = _check_2dsphere_1 if is_version_1 else _KINDS[index.kind]
    masks = arrays or (0,) * len(index.key_pattern)
    for (name, direction), mask in zip(index.key_pattern.items(), masks, strict=True):
        error = check(doc, name, direction, mask)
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


def _check_hashed(doc: Document, name: str, direction: Any, _mask: int) -> MongoError | None:
    """Reject an array in one of the other fields. Key generation has checked the hashed one."""
    if direction == "hashed" or not _has_array_at(doc, (name,)):
        return None
    return MongoError(
        _HASHED_ARRAY,
        f"hashed indexes do not currently support array values. Found array at path: {name}",
    )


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
                geo.geojson.check_new_shape(value)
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


def _check_2dsphere_1(doc: Document, name: str, direction: Any, mask: int) -> MongoError | None:
    """Also reject empty values and collections of shapes, which index version 1 cannot hold."""
    if direction != "2dsphere":
        return None
    for value in paths.values_along(doc, paths.split(name), expand_leaf=False):
        shape = str(value.get("type")) if type(value) is dict else ""
        if value in (None, [], {}) or shape.startswith(("Multi", "GeometryCollection")):
            return MongoError(
                _NO_GEO_KEYS,
                f"Can't extract geo keys: {text_of(doc)}  given geometry can't be indexed in the "
                "old index format",
            )
    return _check_2dsphere(doc, name, direction, mask)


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
    value: Any = doc
    for part in paths.split(name):
        if type(value) is not list:
            value = value.get(part) if type(value) is dict else None
        elif (position := paths.array_index(part)) is not None:
            value = value[position] if position < len(value) else None
        else:
            break
    if type(value) is not list:
        return None
    return MongoError(
        _TEXT_ARRAY, f"Field '{name}' of text index contains an array in document: {text_of(doc)}"
    )


_KINDS: Final = {
    "2d": _check_2d,
    "2dsphere": _check_2dsphere,
    "hashed": _check_hashed,
    "text": _check_text,
    "wildcard": _check_wildcard,
}
