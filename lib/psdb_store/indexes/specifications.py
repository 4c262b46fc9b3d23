"""Index specifications: validation, normalization, and detection of duplicates and conflicts.

Error codes and messages are MongoDB's. The normalized form is the one that `listIndexes` shows:
`v`, `key`, `name`, then the given options.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any, Final

from bson.decimal128 import Decimal128
from bson.int64 import Int64

from psdb_base.documents import order
from psdb_base.documents.repeated_names import keep_first, repeated_name
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.index_options import IDENTIFYING, INDEX_OPTIONS
from psdb_base.limits import INDEX_FIELDS_MAX, INDEXES_PER_COLLECTION_MAX
from psdb_query.describe import text_of, type_name
from psdb_query.numeric import as_integer
from psdb_store.indexes import text_geo_specifications
from psdb_store.indexes.collations import full_collation
from psdb_store.indexes.wildcard_specifications import check_wildcard

if TYPE_CHECKING:
    from psdb_store.records.collection import Collection

_NUMBERS: Final = (int, float, Int64, Decimal128)
_TTL_SECONDS_MAX: Final = (1 << 31) - 1
_TOO_MANY_FIELDS: Final = 13103
_UNIQUE_HASHED: Final = 16764
_HASHED_TWICE: Final = 31303

PLUGINS: Final[dict[str, str]] = {
    "2d": "2d",
    "2dsphere": "2dsphere",
    "hashed": "hashed",
    "text": "text",
}
"""Maps the strings allowed as key pattern values to index types."""


_TYPES: Final[dict[str, tuple[str, tuple[type, ...]]]] = {
    "bool": ("bool", (bool, *_NUMBERS)),
    "boolean": ("boolean", (bool,)),
    "number": ("number", _NUMBERS),
    "object": ("object", (dict,)),
    "string": ("string", (str,)),
    "weights": ("object", (dict, list, str)),
}
"""For each type of option, its name in error messages and the classes of its values."""

_NO_ENGINE: Final[Document] = {"wiredTiger": {}}
_NOT_CLUSTERED: Final = 6492800
_ID_OPTIONS: Final = frozenset(("clustered", "collation", "key", "name", "ns", "v"))
_NOT_KEPT_FOR_ID: Final = frozenset(("clustered", "unique"))


def _error(message: str, code: int = Code.CANNOT_CREATE_INDEX) -> MongoError:
    return MongoError(code, message)


def check(
    spec: Document,
    collection_collation: Document | None = None,
    *,
    ignore_unknown: bool = False,
    time_series: bool = False,
) -> Document:
    """Validate an index specification and return its normalized form. Idempotent.

    Args:
        spec: The specification as the client sent it, with `key` and `name`.
        collection_collation: The collection's default, inherited if the index has no collation.
        ignore_unknown: Drop unknown options instead of rejecting them.
        time_series: The collection has no `_id_` index, so an index on `_id` keeps its name.

    Raises:
        MongoError: FailedToParse (9), TypeMismatch (14), CannotCreateIndex (67),
            InvalidIndexSpecificationOption (197) and others, as MongoDB does.
    """
    spec = keep_first(spec)
    if ignore_unknown:
        spec = {name: value for name, value in spec.items() if name in INDEX_OPTIONS}
    for name in spec:
        if name not in INDEX_OPTIONS:
            raise _error(
                f"The field '{name}' is not valid for an index specification. "
                f"Specification: {text_of(spec)}",
                Code.INVALID_INDEX_SPECIFICATION_OPTION,
            )
    for name in ("key", "name"):
        if name not in spec:
            raise _error(
                f"The '{name}' field is a required property of an index specification",
                Code.FAILED_TO_PARSE,
            )
    _check_options(spec)
    key = spec["key"]
    if not key:
        raise _error("Index keys cannot be empty.")
    if (repeated := repeated_name(key)) is not None:
        raise _error(
            f"The field '{repeated}' appears twice in the index key pattern {text_of(key)}",
            Code.BAD_VALUE,
        )
    kind = index_kind(key)
    _check_kind(spec, kind)
    if is_id_pattern(key):
        _check_id(spec)
    else:
        _check_key(key, spec)
    _check_name(spec["name"])
    _check_combinations(spec, kind)
    result: Document = {"v": 2, "key": dict(key), "name": spec["name"]}
    if is_id_pattern(key) and not time_series:
        result["name"] = "_id_"
    for name, value in spec.items():
        option = INDEX_OPTIONS[name]
        if name in result or not option.is_stored or option.index_kind not in (None, kind):
            continue
        if name in _NOT_KEPT_FOR_ID and is_id_pattern(key):
            continue
        if option.is_flag:
            if is_true(value) or name == "sparse":  # MongoDB lists only this flag when it is false
                result[name] = is_true(value)
            continue
        result[name] = value
    _normalize_collation(result, collection_collation, kind, spec.get("v"))
    return text_geo_specifications.normalize(result, kind)


def _normalize_collation(
    result: Document, collection_collation: Document | None, kind: str, version: Any
) -> None:
    requested = result.pop("collation", None)
    if version == 1 and not is_id_pattern(result["key"]):  # that version predates collations
        if requested is not None:
            raise _error("cannot create an index with the 'collation' option and v=1")
    elif requested is None and kind not in ("2d", "text"):
        requested = collection_collation
    full = full_collation(requested) if requested else None
    if full is not None:
        result["collation"] = full


def is_true(value: Any) -> bool:
    """Return the truth value of a flag given as a bool or a number."""
    return bool(value != 0) if type(value) is not Decimal128 else value.to_decimal() != 0


def is_id_pattern(key: Any) -> bool:
    """Return whether a key pattern is `{_id: 1}`."""
    return list(key) == ["_id"] and type(key["_id"]) in _NUMBERS and order.equal(key["_id"], 1)


def index_kind(key: Document) -> str:
    """Return the index type of a key pattern, as a key of `kinds.KINDS`."""
    kind = "btree"
    for name, value in key.items():
        if name == "$**" or name.endswith(".$**"):
            kind = "wildcard" if value != "text" else "text"
        elif type(value) is str and value in PLUGINS:
            kind = PLUGINS[value]
            break
    return kind


def _check_options(spec: Document) -> None:
    for name, value in spec.items():
        if (declared := INDEX_OPTIONS[name].type) == "any":
            continue
        expected, classes = _TYPES[declared]
        if type(value) not in classes:
            raise _error(
                f"The field '{name}' has value {name}: {text_of(value)}, which is not convertible "
                "to bool"
                if expected == "bool"
                else f"The field '{name}' must be {_article(expected)}, but got {type_name(value)}",
                Code.TYPE_MISMATCH,
            )
    if spec.get("collation") == {}:
        raise _error("The field 'collation' cannot be an empty object.", Code.BAD_VALUE)
    _check_engine(spec.get("storageEngine", _NO_ENGINE))
    if "clustered" in spec and "unique" not in spec:
        if not is_true(spec["clustered"]):
            raise _error("Value 'false' for field 'clustered' is invalid", _NOT_CLUSTERED)
        raise _error("The 'unique' field is required when 'clustered' is specified")
    version = spec.get("v", 2)
    if type(version) in (float, Decimal128) and as_integer(version) is None:
        raise _error(
            f"Index version must be representable as a 32-bit integer, but got {text_of(version)}",
            Code.BAD_VALUE,
        )
    if version not in (1, 2) or type(version) is bool:
        raise _error(
            f"Invalid index specification {text_of(spec)}; cannot create an index with "
            f"v={text_of(version)}"
        )


def _check_engine(options: Any) -> None:
    if type(options) is not dict:
        raise _error('"storageEngine" options must be a document if present')
    if not options:
        raise _error(
            'Empty "storageEngine" options are invalid. Please remove the field or include valid '
            "options."
        )
    for name, value in options.items():
        if type(value) is not dict:
            raise _error(f"'storageEngine.{name}' has to be an embedded document.", Code.BAD_VALUE)


def _check_kind(spec: Document, kind: str) -> None:
    """Reject mixed index types, and options that belong to a different type."""
    wild = [name for name in spec["key"] if name == "$**" or name.endswith(".$**")]
    if kind == "text" and any(spec["key"][name] != "text" for name in wild):
        raise _error("Can't use more than one index plugin for a single index.")
    if kind == "text" and any(name != "$**" for name in wild):
        raise _error("Index key contains an illegal field name: field name starts with '$'.")
    if kind == "wildcard" and spec.get("v") == 1:
        raise _error("Index type 'wildcard' is not allowed with index version v: 1")
    weights = spec.get("weights")
    if weights is not None and (kind != "text" or (type(weights) is not dict and weights != "$**")):
        raise _error(
            f"Invalid index specification {text_of(spec)}; the field 'weights' can only be "
            "specified with text indexes, and is a document"
        )
    if "wildcardProjection" not in spec:
        return
    if kind != "wildcard":
        raise _error(
            "The field 'wildcardProjection' is only allowed in 'wildcard' indexes", Code.BAD_VALUE
        )
    if type(spec["wildcardProjection"]) is not dict:
        raise _error(
            "The field 'wildcardProjection' must be a non-empty object, but got "
            f"{type_name(spec['wildcardProjection'])}",
            Code.TYPE_MISMATCH,
        )


def _article(words: str) -> str:
    return f"an {words}" if words[0] in "aeiou" else f"a {words}"


def _check_id(spec: Document) -> None:
    allowed = _ID_OPTIONS | {name for name, row in INDEX_OPTIONS.items() if not row.is_stored}
    if spec.get("clustered"):  # listIndexes shows a clustered index as unique
        allowed |= {"unique"}
    for name in spec:
        if name not in allowed:
            raise _error(
                f"The field '{name}' is not valid for an _id index specification. "
                f"Specification: {text_of({**spec, 'v': spec.get('v', 2)})}",
                Code.INVALID_INDEX_SPECIFICATION_OPTION,
            )


def _check_key(key: Document, spec: Document) -> None:
    if len(key) > INDEX_FIELDS_MAX:
        raise _error("too many fields in compound index", _TOO_MANY_FIELDS)
    if spec["name"] == "_id_" or (list(key) == ["_id"] and _is_minus_one(key["_id"])):
        raise _error(
            "The field 'key' for an _id index must be {_id: 1}, but got " + text_of(key),
            Code.BAD_VALUE,
        )
    for name, value in key.items():
        if value == "wildcard" and not name.endswith("$**"):
            raise _error("No wildcard index field is specified for the wildcard index", 7246202)
        _check_direction(value)
        _check_field_name(name)


def _is_minus_one(value: Any) -> bool:
    """Return whether a direction is -1, which is not allowed for an index on `_id` alone."""
    return type(value) in _NUMBERS and order.equal(value, -1)


def _check_direction(value: Any) -> None:
    if type(value) in _NUMBERS:
        number = float(value.to_decimal()) if type(value) is Decimal128 else float(value)
        if math.isnan(number):
            raise _error("Values in the index key pattern cannot be NaN.")
        if number == 0:
            raise _error("Values in the index key pattern cannot be 0.")
    elif type(value) is str:
        if value not in PLUGINS:
            raise _error(f"Unknown index plugin '{value}'")
    else:
        raise _error(
            f"Values in v:2 index key pattern cannot be of type {type_name(value)}. "
            "Only numbers > 0, numbers < 0, and strings are allowed."
        )


def _check_field_name(name: str) -> None:
    if not name:
        raise _error("Index keys cannot be an empty field.")
    parts = name.split(".")
    for at, part in enumerate(parts):
        if not part:
            raise _error("Index keys cannot contain an empty field.")
        if part == "$**" and at == len(parts) - 1:
            continue
        if part[0] == "$" and not (at > 0 and part in ("$id", "$ref", "$db")):
            raise _error("Index key contains an illegal field name: field name starts with '$'.")


def _check_name(name: str) -> None:
    if not name:
        raise _error("index name cannot be empty")
    if name == "*":
        raise _error("The index name '*' is not valid.", Code.BAD_VALUE)
    if "\0" in name:
        raise _error("index name cannot contain an embedded null byte")


def _check_combinations(spec: Document, kind: str) -> None:
    key = spec["key"]
    if "partialFilterExpression" in spec and is_true(spec.get("sparse", False)):
        raise _error('cannot mix "partialFilterExpression" and "sparse" options')
    hashed = [name for name, value in key.items() if value == "hashed"]
    if len(hashed) > 1:
        raise _error(
            "A maximum of one index field is allowed to be hashed but found "
            f"{len(hashed)} for 'key' {text_of(key)}",
            _HASHED_TWICE,
        )
    if hashed and is_true(spec.get("unique", False)):
        raise _error(
            "Currently hashed indexes cannot guarantee uniqueness. Use a regular index.",
            _UNIQUE_HASHED,
        )
    if kind == "wildcard":
        _check_wildcard(spec)
    elif "wildcardProjection" in spec:
        raise _error(
            "The field 'wildcardProjection' is only allowed when 'key' is {\"$**\": ±1}",
            Code.BAD_VALUE,
        )
    if "expireAfterSeconds" in spec:
        _check_expiry(spec)


def _check_wildcard(spec: Document) -> None:
    for option in ("sparse", "unique", "expireAfterSeconds"):
        if option in spec and (option == "expireAfterSeconds" or is_true(spec[option])):
            raise _error(f"Index type 'wildcard' does not support the {option} option")
    check_wildcard(spec["key"], spec.get("wildcardProjection"))


def _check_expiry(spec: Document) -> None:
    seconds = spec["expireAfterSeconds"]
    if type(seconds) not in _NUMBERS:
        raise _error(
            "TTL index 'expireAfterSeconds' option must be numeric, but received a type of "
            f"'{type_name(seconds)}'. Index spec: {text_of(spec)}"
        )
    number = float(seconds.to_decimal()) if type(seconds) is Decimal128 else float(seconds)
    if len(spec["key"]) - ("_fts" in spec["key"]) > 1:  # `_fts` and `_ftsx` count as one field
        raise _error(
            "TTL indexes are single-field indexes, compound indexes do not support TTL. "
            f"Index spec: {text_of(spec)}"
        )
    if math.isnan(number) or number > _TTL_SECONDS_MAX:
        raise _error(
            "TTL index 'expireAfterSeconds' option must be within an acceptable range, try a "
            f"different number. Index spec: {text_of(spec)}"
        )
    if number < 0:
        raise _error(
            "TTL index 'expireAfterSeconds' option cannot be less than 0. "
            f"Index spec: {text_of(spec)}"
        )


# -- duplicates and conflicts
# ------------------------------------------------------------------------


def exists(c: Collection, spec: Document) -> bool:
    """Return whether a collection already has the index with this normalized specification.

    Raises like `same_or_conflict`.
    """
    return same_or_conflict([index.spec for index in c.indexes.values()], spec) is not None


def same_or_conflict(existing: Iterable[Document], spec: Document) -> str | None:
    """Return the name of the existing index identical to `spec`, or None if `spec` is new.

    All specifications must be normalized.

    Raises:
        MongoError: IndexOptionsConflict (85), IndexKeySpecsConflict (86), or CannotCreateIndex (67)
            if the collection has too many indexes.
    """
    present = list(existing)
    for other in present:
        if other["name"] == spec["name"]:
            return _same_name(other, spec)
    for other in present:
        if other["key"].keys() == spec["key"].keys() and _signature(other) == _signature(spec):
            if is_id_pattern(spec["key"]):
                return str(other["name"])
            if _options(other) == _options(spec):
                raise _error(
                    f"Index already exists with a different name: {other['name']}",
                    Code.INDEX_OPTIONS_CONFLICT,
                )
            raise _error(
                "An equivalent index already exists with a different name and options. "
                f"Requested index: {text_of(spec)}, existing index: {text_of(other)}",
                Code.INDEX_OPTIONS_CONFLICT,
            )
    if index_kind(spec["key"]) == "text" and any(index_kind(o["key"]) == "text" for o in present):
        raise _error("only one text index per collection allowed")
    if len(present) >= INDEXES_PER_COLLECTION_MAX:
        raise _error(
            f"add index fails, too many indexes for the collection, key: {text_of(spec['key'])}"
        )
    return None


def _same_name(other: Document, spec: Document) -> str:
    if _signature(other) != _signature(spec):
        raise _error(
            "An existing index has the same name as the requested index. When index names are "
            "not specified, they are auto generated and can cause conflicts. Please refer to our "
            f"documentation. Requested index: {text_of(spec)}, existing index: {text_of(other)}",
            Code.INDEX_KEY_SPECS_CONFLICT,
        )
    if _options(other) != _options(spec):
        raise _error(
            "An equivalent index already exists with the same name but different options. "
            f"Requested index: {text_of(spec)}, existing index: {text_of(other)}",
            Code.INDEX_OPTIONS_CONFLICT,
        )
    return str(other["name"])


def _signature(spec: Document) -> bytes:
    """Return a comparison key of the properties, other than its name, that identify an index."""
    return order.key(
        {
            "key": [{name: value} for name, value in spec["key"].items()],
            "unique": spec.get("unique", False),
            "sparse": spec.get("sparse", False),
            **{name: spec[name] for name in IDENTIFYING if name in spec},
            "partialFilterExpression": _conditions(spec.get("partialFilterExpression", {})),
        }
    )


def _conditions(expression: Document) -> list[Any]:
    """Return the conditions of a partial filter in canonical form and order."""
    found: list[Any] = []
    for name, value in expression.items():
        if name == "$and":
            found += [condition for part in value for condition in _conditions(part)]
        elif name == "$or":
            found.append({name: sorted(map(_conditions, value), key=order.key)})
        elif type(value) is dict and next(iter(value), "").startswith("$"):
            found += [{name: {operator: operand}} for operator, operand in value.items()]
        else:
            found.append({name: {"$eq": value}})
    return sorted(found, key=order.key)


def _options(spec: Document) -> bytes:
    """Return a comparison key of the remaining options that must match."""
    ignored = ("v", "key", "name", "background", "unique", "sparse", *IDENTIFYING)
    rest = {name: spec[name] for name in sorted(spec) if name not in ignored}
    rest.pop("textIndexVersion", None)
    if rest.get("2dsphereIndexVersion") == 4:  # the default was 3 before MongoDB 8.3
        rest["2dsphereIndexVersion"] = 3
    return order.key(rest)
