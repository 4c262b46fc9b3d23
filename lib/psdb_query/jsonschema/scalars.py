"""The `$jsonSchema` keywords for types, numbers, strings and enumerations."""

from __future__ import annotations

from decimal import Decimal
from fractions import Fraction
from typing import Any, Final

from bson.decimal128 import Decimal128

from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_query.describe import type_name
from psdb_query.filters.predicates import NUMBERS, comparison, is_nan
from psdb_query.filters.tree import CompareOp
from psdb_query.filters.types import NUMBER_CODES, TYPE_CODES, type_code
from psdb_query.jsonschema import operands
from psdb_query.jsonschema.rules import Rule, simple_rule
from psdb_query.regex.engine import compile_regex

_JSON_TYPES: Final[dict[str, tuple[int, ...]]] = {
    "array": (4,),
    "boolean": (8,),
    "null": (10,),
    "number": NUMBER_CODES,
    "object": (3,),
    "string": (2,),
}
"""The JSON Schema type names, for the keyword `type`."""

_BSON_TYPES: Final[dict[str, tuple[int, ...]]] = {
    **{name: (code,) for name, code in TYPE_CODES.items()},
    "number": NUMBER_CODES,
}


def first_declared_type(spec: Document) -> int | None:
    """Return the first type code that a schema declares, or None."""
    for keyword in ("type", "bsonType"):
        if keyword in spec:
            names = spec[keyword]
            return _type_codes(keyword, names[0] if names.__class__ is list else names)[0]
    return None


def only_declared_type(spec: Document) -> int | None:
    """Return the first type code of a schema that declares exactly one type, or None."""
    names = spec.get("type", spec.get("bsonType"))
    return None if names.__class__ is list and len(names) != 1 else first_declared_type(spec)


def named_types(spec: Document, keyword: str) -> frozenset[int]:
    """Return the type codes that `type` or `bsonType` names."""
    value = spec[keyword]
    names = value if value.__class__ is list else [value]
    codes: set[int] = set()
    for name in names:
        if name.__class__ is not str:
            operands.mismatch(keyword, "must be either a string or an array of strings")
        codes.update(_type_codes(keyword, name))
        if names.count(name) > 1:
            operands.invalid(keyword, f"has duplicate value: {name}")
    return frozenset(codes)


def type_rule(spec: Document, keyword: str) -> Rule:
    """Compile `type` or `bsonType`."""
    if not (wanted := named_types(spec, keyword)):
        operands.invalid(keyword, "must name at least one type")

    def explain(value: Any) -> Document:
        return {
            "specifiedAs": {keyword: spec[keyword]},
            "reason": "type did not match",
            "consideredValue": value,
            "consideredType": type_name(value),
        }

    return Rule(keyword, lambda value: type_code(value) in wanted, explain)


def _type_codes(keyword: str, name: str) -> tuple[int, ...]:
    if name == "integer":
        message = f"$jsonSchema type '{name}' is not currently supported."
        raise MongoError(Code.FAILED_TO_PARSE, message)
    found = (_JSON_TYPES if keyword == "type" else _BSON_TYPES).get(name)
    if found is None:
        raise MongoError(Code.BAD_VALUE, f"Unknown type name alias: {name}")
    return found


def limit_rule(spec: Document, keyword: str) -> Rule:
    """Compile `minimum` or `maximum`, together with its `exclusive` flag."""
    limit = operands.number(spec, keyword)
    exclusive_name = "exclusive" + keyword.capitalize()
    exclusive = exclusive_name in spec and operands.boolean(spec, exclusive_name)
    op: CompareOp = (
        ("$gt" if exclusive else "$gte")
        if keyword == "minimum"
        else ("$lt" if exclusive else "$lte")
    )
    test = comparison(op, limit)
    specified = {keyword: limit}
    if exclusive:
        specified[exclusive_name] = exclusive

    def check(value: Any) -> bool:
        return value.__class__ not in NUMBERS or test(value)

    return simple_rule(keyword, specified, check, "comparison failed")


def exclusive_check(spec: Document, keyword: str) -> None:
    """Reject `exclusiveMinimum` without `minimum`, or `exclusiveMaximum` without `maximum`."""
    operands.boolean(spec, keyword)
    partner = "minimum" if keyword == "exclusiveMinimum" else "maximum"
    if partner not in spec:
        message = f"$jsonSchema keyword '{partner}' must be a present if {keyword} is present"
        raise MongoError(Code.FAILED_TO_PARSE, message)


def multiple_rule(spec: Document, keyword: str) -> Rule:
    """Compile `multipleOf`."""
    divisor = operands.number(spec, keyword)
    step = _fraction(divisor)
    if step is None or step <= 0:
        operands.invalid(keyword, "must have a positive value")

    def check(value: Any) -> bool:
        if value.__class__ not in NUMBERS:
            return True
        number = _fraction(value)
        return number is not None and number % step == 0

    reason = "considered value is not a multiple of the specified value"
    return simple_rule(keyword, {keyword: divisor}, check, reason)


def _fraction(value: Any) -> Fraction | None:
    """Return a finite number as a fraction, rounding a double to 15 significant digits."""
    if is_nan(value):
        return None
    if value.__class__ is Decimal128:
        decimal: Decimal = value.to_decimal()
        return Fraction(decimal) if decimal.is_finite() else None
    if value.__class__ is float:
        return Fraction(f"{value:.15g}") if abs(value) != float("inf") else None
    return Fraction(int(value))


def length_rule(spec: Document, keyword: str) -> Rule:
    """Compile `minLength` or `maxLength`, counted in code points."""
    limit = operands.count(spec, keyword)
    least = keyword == "minLength"

    def check(value: Any) -> bool:
        if value.__class__ is not str:
            return True
        return len(value) >= limit if least else len(value) <= limit

    reason = "specified string length was not satisfied"
    return simple_rule(keyword, {keyword: spec[keyword]}, check, reason)


def pattern_rule(spec: Document, keyword: str) -> Rule:
    found = compile_regex(operands.string(spec, keyword)).test

    def check(value: Any) -> bool:
        return value.__class__ is not str or found(value)

    reason = "regular expression did not match"
    return simple_rule(keyword, {keyword: spec[keyword]}, check, reason)


def enum_rule(spec: Document, keyword: str) -> Rule:
    """Compile `enum`. Objects are compared regardless of field order."""
    values = spec[keyword]
    if values.__class__ is not list:
        operands.mismatch(
            keyword, f"must be an array, but found an element of type {type_name(values)}"
        )
    if not values:
        operands.invalid(keyword, "cannot be an empty array")
    keys = frozenset(operands.unordered_key(value) for value in values)
    if len(keys) != len(values):
        operands.invalid(keyword, "array cannot contain duplicate values.")

    def check(value: Any) -> bool:
        return value is not MISSING and operands.unordered_key(value) in keys

    return simple_rule(keyword, {keyword: values}, check, "value was not found in enum")
