"""Validation of the key pattern and `wildcardProjection` of a wildcard index.

In a compound index a regular field must not be covered by the wildcard, unless the projection
excludes it (see "Wildcard Index Restrictions" in MongoDB's manual). The error codes are MongoDB's.
"""

from __future__ import annotations

from typing import Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents.paths import PathSet
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import DEFAULT_CONTEXT
from psdb_query.projection import compile_projection

_FIELD_UNDER_WILDCARD: Final = 7246204
_FIELD_INCLUDED: Final = 7246208
_FIELD_NOT_EXCLUDED: Final = 7246209
_EXCLUDED_ONLY_BEFORE: Final = 7246210
_TWO_WILDCARDS: Final = 7246201
_PATHS_OVERLAP: Final = 7246200
_MIXED: Final = 7246211
_COMPUTED: Final = 51271
_PLAIN: Final = (bool, int, float, Int64, Decimal128)


def check_wildcard(key: Document, projection: Document | None) -> None:
    """Validate the key pattern and projection of a wildcard index.

    Raises:
        MongoError: FailedToParse (9), CannotCreateIndex (67), an error from compiling the
            projection, or one of the location codes defined in this module.
    """
    wild = [name for name in key if name == "$**" or name.endswith(".$**")]
    if len(wild) > 1:
        raise MongoError(_TWO_WILDCARDS, "Index Key can contain only one wildcard index field")
    regular = [name for name in key if name != wild[0]]
    if projection is None:
        _check_regular(regular, wild[0])
        return
    if wild[0] != "$**":
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "The field 'wildcardProjection' is only allowed when 'key' contains '$**'",
        )
    if not projection:
        raise MongoError(
            Code.FAILED_TO_PARSE, "The 'wildcardProjection' field can't be an empty object"
        )
    if regular:
        _check_excluded(regular, projection)
    _check_projection(projection)


def _check_regular(regular: list[str], wild: str) -> None:
    if wild == "$**":
        if regular:
            raise MongoError(
                Code.CANNOT_CREATE_INDEX,
                "Compound wildcard indexes on all fields must also specify 'wildcardProjection' "
                "option",
            )
        return
    root = wild.removesuffix(".$**")
    for name in regular:
        if _is_within(name, root):
            raise MongoError(
                _FIELD_UNDER_WILDCARD,
                "A wildcard index field should not overlap with and index key fields if wildcard "
                f"projection is empty, however '{name}' is overlapping with the wildcard index "
                "field.",
            )


def _check_projection(projection: Document) -> None:
    try:
        _check_values(projection)
        compile_projection(projection, DEFAULT_CONTEXT)
    except MongoError as error:
        raise MongoError(
            error.code,
            f"Failed to parse projection: wildcardProjection :: caused by :: {error.message}",
        ) from None


def _check_values(projection: Document) -> None:
    for name, value in projection.items():
        if type(value) is dict and value and not next(iter(value)).startswith("$"):
            _check_values(value)
        elif type(value) not in _PLAIN:
            raise MongoError(
                _COMPUTED,
                "Bad projection specification, cannot use computed fields when parsing a spec in "
                f"inclusion mode: field '{name}'",
            )


def _check_excluded(regular: list[str], projection: Document) -> None:
    """Raise if the projection leaves a regular field of a compound index under the wildcard.

    A nested document in the projection counts as an included path, whatever it contains.
    """
    paths = {name: type(value) is dict or bool(value) for name, value in projection.items()}
    with_id = paths.pop("_id", None)
    if len(set(paths.values())) > 1:
        raise MongoError(
            _MIXED,
            "The wildcardProjection cannot combine inclusion and exclusion statements, with the "
            "exception that _id may be excluded for inclusion projections and included for "
            "exclusion projections",
        )
    _check_overlap(list(paths))
    if not paths and with_id is not None:
        paths["_id"] = with_id
    for name in sorted(regular):
        for path in [path for path, is_included in paths.items() if is_included]:
            if _is_within(name, path):
                raise MongoError(
                    _FIELD_INCLUDED,
                    "Index Key and Wildcard Projection cannot contain overlapping fields, however "
                    f"'{name}' index field is overlapping with '{path}' wildcardProjection path",
                )
        excluded = [path for path, is_included in paths.items() if not is_included]
        if excluded and not any(_is_within(name, path) for path in excluded):
            raise MongoError(
                _FIELD_NOT_EXCLUDED if max(excluded) > name else _EXCLUDED_ONLY_BEFORE,
                "wildcardProjection paths must exclude all regular index fields, however "
                f"'{name}' is not excluded",
            )


def _check_overlap(paths: list[str]) -> None:
    outermost = PathSet(paths)
    for path in paced(paths):
        other = outermost.containing(path)
        if other != path:
            raise MongoError(
                _PATHS_OVERLAP,
                "Fields in Wildcard Projection cannot overlap, however "
                f"'{other}' is overlapped with '{path}'",
            )


def _is_within(path: str, root: Any) -> bool:
    return path == root or path.startswith(f"{root}.")
