"""The answers of MongoDB 7.0 and 8.0, where their query language differs from that of 8.3.

Features that a version lacks are declared in their tables instead, as `since`. Several of these
answers are bugs, which a test must meet as production does.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from bson.int64 import Int64

from psdb_base.documents.values import MISSING, UNDEFINED
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.mongodb_versions import Version
from psdb_base.version_errors import unavailable
from psdb_query.context import CompileContext
from psdb_query.describe import type_name
from psdb_query.numeric import as_int32

Function = Callable[..., Any]
V8_0, V8_3 = Version.V8_0, Version.V8_3

NEWER_OPERANDS: Final[dict[str, tuple[int, dict[str, Version]]]] = {
    "$convert": (Code.FAILED_TO_PARSE, {"base": V8_3, "byteOrder": V8_3, "format": V8_0}),
    "$filter": (28647, {"arrayIndexAs": V8_3}),
    "$map": (16879, {"arrayIndexAs": V8_3}),
    "$reduce": (40076, {"arrayIndexAs": V8_3, "as": V8_3, "valueAs": V8_3}),
}
"""For each operator, its error code for an unknown operand, and the operands that it gained."""
STABLE_SINCE: Final = dict.fromkeys(
    ("$bitAnd", "$bitNot", "$bitOr", "$bitXor", "$median", "$percentile"), V8_0
)
"""The operators and window functions that joined the Stable API after their first version."""
_SCALARS: Final = frozenset(
    ("bool", "date", "decimal", "double", "int", "long", "objectId", "string")
)
_FORMER_CODES: Final = {5166307: 5439012, 10503902: 51744, 10503903: 51745, 10503904: 51746}


class Option(NamedTuple):
    """An option of a stage that older versions reject with `code`, or only some of its `types`."""

    since: Version
    code: int
    name: str
    types: tuple[str, ...] = ()

    def describe(self, stage: str) -> str:
        feature = f"{stage} with {self.name}"
        return f"{feature}: <{' or '.join(self.types)}>" if self.types else feature


NEWER_OPTIONS: Final = {
    "$collStats": [Option(V8_3, 40415, "targetAllNodes")],
    "$geoNear": [
        Option(V8_0, Code.TYPE_MISMATCH, name, ("object", "string"))
        for name in ("maxDistance", "minDistance")
    ],
    "$listLocalSessions": [Option(V8_0, 10065, "users", ("null",))],
    "$lookup": [
        Option(V8_3, Code.FAILED_TO_PARSE, name, ("null",))
        for name in ("foreignField", "let", "localField")
    ],
    "$planCacheStats": [Option(V8_0, Code.FAILED_TO_PARSE, "allHosts")],
}


def check_options(stage: str, spec: Any, ctx: CompileContext) -> None:
    """Reject an option of a stage that the client's version lacks."""
    for row in NEWER_OPTIONS.get(stage, ()) if type(spec) is dict else ():
        if row.name in spec and (not row.types or type_name(spec[row.name]) in row.types):
            ctx.require(row.since, row.describe(stage), row.code)


def check_stable_api(name: str, ctx: CompileContext) -> None:
    """Raise APIStrictError (323) for an operator that the version's Stable API lacks."""
    if ctx.api_strict and ctx.version < (since := STABLE_SINCE.get(name, ctx.version)):
        raise unavailable(Code.API_STRICT_ERROR, f"{name} with apiStrict", since, ctx.version)


def source_collection(collection: str, pipeline: Any, ctx: CompileContext) -> str:
    """Return the collection that a sub-pipeline reads, or "" if its `$documents` replaces it."""
    match pipeline:
        case [{"$documents": _}, *_] if Former.DOCUMENTS_REPLACE_SOURCE.applies(ctx.version):
            return ""
    return collection


def check_argument(name: str, argument: Any, ctx: CompileContext) -> None:
    """Reject a form of an operator's argument that the client's version lacks."""
    check_stable_api(name, ctx)
    if name == "$meta" and argument in ("score", "scoreDetails"):
        code = 17308 if ctx.version < V8_0 else Code.FAILED_TO_PARSE
        ctx.require(V8_3, f"$meta '{argument}'", code)
    if name == "$getField":
        field = argument.get("field", argument) if type(argument) is dict else argument
        if type(field) is str and field.startswith("$"):
            ctx.require(V8_0, "$getField with a computed name", 5654600)
        elif type(field) is dict and not field.keys() <= {"$const", "$literal", "input"}:
            ctx.require(V8_0, "$getField with a computed name", 5654601)
    if name in NEWER_OPERANDS and type(argument) is dict:
        code, operands = NEWER_OPERANDS[name]
        for operand in filter(operands.__contains__, argument):
            ctx.require(operands[operand], f"{name} with '{operand}'", code)


def check_conversion(version: Version, source: str, target: str) -> None:
    """Raise ConversionFailure (241), which `onError` catches, for a conversion that came later."""
    if not {source, target} <= _SCALARS and target != "date":
        since = V8_0 if {source, target} <= {"binData", "string"} else V8_3
        if version < since:
            feature = f"A conversion from {source} to {target}"
            raise unavailable(Code.CONVERSION_FAILURE, feature, since, version)


def date_error_ms(version: Version, start_ms: int, unit: str) -> int:
    """Return the error in a sum of a date and a duration: before 1970, a second can be lost."""
    is_affected = Former.LOST_SECOND.applies(version) and unit != "millisecond"
    return -1000 if is_affected and start_ms < 0 and start_ms % 1000 else 0


def function_of(name: str, function: Function, version: Version) -> Function:
    """Return the function of its operands' values that an operator has in a version."""
    changed_in, former = _FORMER_FUNCTIONS.get(name, (version, _with_former_codes))
    return function if version >= changed_in else partial(former, function, version)


def _with_former_codes(function: Function, _version: Version, *values: Any) -> Any:
    try:
        return function(*values)
    except MongoError as error:
        if error.code not in _FORMER_CODES:
            raise
        raise MongoError(_FORMER_CODES[error.code], error.message) from None


def _replace(function: Function, version: Version, text: Any, sought: Any, new: Any) -> Any:
    if type_name(sought) == "regex" and (type(text) is str or text in (None, MISSING, UNDEFINED)):
        raise unavailable(
            51745, "A regular expression in $replaceOne or $replaceAll", V8_3, version
        )
    return _with_former_codes(function, version, text, sought, new)


def _split(function: Function, version: Version, text: Any, separator: Any) -> Any:
    if type(text) is str and type_name(separator) == "regex":
        raise unavailable(40086, "A regular expression in $split", V8_3, version)
    return function(text, separator)


def _mod(function: Function, _version: Version, dividend: Any, divisor: Any) -> Any:
    """A divisor that is a whole double does not make the remainder of an integer a double."""
    if type(dividend) in (int, Int64) and type(divisor) is float:
        divisor = as_int32(divisor) or divisor
    return function(dividend, divisor)


_FORMER_FUNCTIONS: Final[dict[str, tuple[Version, Function]]] = {
    "$dateTrunc": (V8_3, _with_former_codes),
    "$mod": (Former.INTEGER_REMAINDER.changed_in, _mod),
    "$replaceAll": (V8_3, _replace),
    "$replaceOne": (V8_3, _replace),
    "$split": (V8_3, _split),
}
"""For each operator, the version that changed it, and how it behaved before."""
