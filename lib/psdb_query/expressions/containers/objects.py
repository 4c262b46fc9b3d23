"""Object operators: `$mergeObjects`, field access, and conversion to and from key-value pairs."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

from psdb_base.documents.repeated_names import (
    RepeatedName,
    keep_first,
    repeated_name,
    set_every_occurrence,
)
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    compile_args,
    compile_expression,
    compile_named,
    compile_path,
    constant,
    derive,
    is_nullish,
    unary,
)

# $mergeObjects


def _compile_merge(spec: Any, ctx: CompileContext) -> Expr:
    operands = compile_args(spec, ctx, "$mergeObjects")
    evaluates = [operand.evaluate for operand in operands]
    has_single_operand = len(operands) == 1

    def evaluate(doc: Any, env: Env) -> Document:
        result: Document = {}
        values: Iterable[Any] = (read(doc, env) for read in evaluates)
        if has_single_operand:  # it may be an array of the objects to merge
            (only,) = values
            values = paced(only) if type(only) is list else (only,)
        for value in values:
            if type(value) is dict:
                result.update(value)
            elif not is_nullish(value):
                raise MongoError(
                    40400,
                    f"$mergeObjects requires object inputs, but input {value_text(value)} "
                    f"is of type {type_name(value)}",
                )
        return keep_first(result)

    return derive(evaluate, operands)


# $getField

_GET: Final = NamedOperands(
    "$getField",
    ("field", "input"),
    unknown=(3041701, "{name} found an unknown argument: {field}"),
    missing={
        "field": (3041702, "{name} requires '{field}' to be specified"),
        "input": (3041703, "{name} requires '{field}' to be specified"),
    },
)


def _get_field_operands(spec: Any, ctx: CompileContext) -> tuple[Expr, Expr]:
    """Compile the long form `{field, input}`, or the shorthand that reads from `$$CURRENT`."""
    if type(spec) is not dict or next(iter(spec), "").startswith("$"):
        return compile_expression(spec, ctx), compile_path("$$CURRENT", ctx)
    operands = compile_named(spec, ctx, _GET)
    return operands["field"], operands["input"]


def _compile_get_field(spec: Any, ctx: CompileContext) -> Expr:
    field, source = _get_field_operands(spec, ctx)
    read = source.evaluate
    if field.is_constant:
        name = _field_name(field.value)

        def evaluate_constant(doc: Any, env: Env) -> Any:
            return _field_of(read(doc, env), name)

        return derive(evaluate_constant, (field, source))
    read_name = field.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        name = _field_name(read_name(doc, env))
        return _field_of(read(doc, env), name)

    return derive(evaluate, (field, source))


def _field_name(value: Any) -> str:
    if type(value) is not str:
        raise MongoError(
            3041704,
            f"$getField requires 'field' to evaluate to type String, but got {type_name(value)}",
        )
    return value


def _field_of(value: Any, name: str) -> Any:
    if type(value) is dict:
        return value.get(name, MISSING)
    return None if is_nullish(value) and value is not MISSING else MISSING


# $setField and $unsetField

_REMOVALS: Final[dict[str, Document]] = {"$setField": {"value": "$$REMOVE"}, "$unsetField": {}}


def _set_fields(name: str, *required: str) -> NamedOperands:
    return NamedOperands(
        name,
        required,
        not_object=(4161100, "{name} only supports an object as its argument"),
        unknown=(4161101, "{name} found an unknown argument: {field}"),
        missing={
            "field": (4161102, "{name} requires '{field}' to be specified"),
            "input": (4161109, "{name} requires '{field}' to be specified"),
            "value": (4161103, "{name} requires '{field}' to be specified"),
        },
    )


def _check_no_path(spec: Any) -> None:
    if type(spec) is str and spec.startswith("$"):
        reference = spec if spec.startswith("$$") else f"$CURRENT.{spec[1:]}"
        raise MongoError(
            4161108,
            f"'{reference}' is a field path reference which is not allowed in this context. "
            f"Did you mean {{$literal: '{reference}'}}?",
        )


def _constant_name(spec: Any, expr: Expr) -> str:
    """Return the field name, which must be a literal in the specification."""
    _check_no_path(spec)
    is_literal = type(spec) is dict and next(iter(spec), "") in ("$const", "$literal")
    if type(spec) in (dict, list) and not is_literal and spec != {}:
        raise MongoError(
            4161106,
            "$setField requires 'field' to evaluate to a constant, but got a non-constant argument",
        )
    if type(expr.value) is not str:
        raise MongoError(
            4161107,
            "$setField requires 'field' to evaluate to type String, "
            f"but got {type_name(expr.value)}",
        )
    if "\0" in expr.value:
        raise MongoError(9534700, "$setField: 'field' cannot contain an embedded null byte")
    return expr.value


def _before_removal(spec: Any, field: Any) -> Any:
    """Return the input of an expression that only removes a named field, or else `spec`."""
    if type(field) is not str or type(spec) is not dict or len(spec) != 1:
        return spec
    ((name, operands),) = spec.items()
    removal = _REMOVALS.get(name)
    if removal is None or type(operands) is not dict or "input" not in operands:
        return spec
    is_removal = operands == {**removal, "field": field, "input": operands["input"]}
    return operands["input"] if is_removal else spec


def _set_operator(name: str, *required: str) -> Operator:
    fields = _set_fields(name, *required)

    def compile_set(spec: Any, ctx: CompileContext) -> Expr:
        operands = {"value": constant(MISSING)}
        # In MongoDB, a field keeps its position while its value is missing.
        if type(spec) is dict and "input" in spec:
            spec = {**spec, "input": _before_removal(spec["input"], spec.get("field"))}
        for field, operand in fields.read(spec):
            operands[field] = compile_expression(operand, ctx)
        source, value = operands["input"], operands["value"]
        key = _constant_name(spec["field"], operands["field"])
        read, read_value = source.evaluate, value.evaluate
        literal, second = spec["input"], RepeatedName(key)
        keeps_position = type(literal) is dict and key in literal and not key.startswith("$")

        def evaluate(doc: Any, env: Env) -> Any:
            document = read(doc, env)
            if is_nullish(document):
                return None
            if type(document) is not dict:
                raise MongoError(4161105, "$setField requires 'input' to evaluate to type Object")
            new = read_value(doc, env)
            result = dict(document)
            if second in result:
                set_every_occurrence(result, key, new)
            elif new is MISSING:
                result.pop(key, None)
            else:
                result[key] = new
            if keeps_position:
                return {name: result[name] for name in literal if name in result}
            return result

        return derive(evaluate, (source, value))

    return Operator(compile_set)


# $objectToArray and $arrayToObject


def _to_array(value: Any) -> Any:
    if is_nullish(value):
        return None
    if type(value) is not dict:
        raise MongoError(
            40390, f"$objectToArray requires a document input, found: {type_name(value)}"
        )
    if repeated_name(value) is not None:  # MongoDB shows the first value each time
        names = [name for name in map(str, paced(value)) if name in value]
        return [{"k": name, "v": value[name]} for name in paced(names)]
    return [{"k": name, "v": part} for name, part in paced(value.items())]


def _to_object(array: Any) -> Any:
    if is_nullish(array):
        return None
    if type(array) is not list:
        raise MongoError(
            40386, f"$arrayToObject requires an array input, found: {type_name(array)}"
        )
    if not array:
        return {}
    first = type(array[0])
    if first is list:
        return dict(map(_pair_of_array, paced(array)))
    if first is dict:
        return dict(map(_pair_of_object, paced(array)))
    raise MongoError(
        40398, f"Unrecognised input type format for $arrayToObject: {type_name(array[0])}"
    )


def _inconsistent(code: int, detected: str, value: Any) -> MongoError:
    return MongoError(
        code,
        "$arrayToObject requires a consistent input format. Elements mustall be arrays or all "
        f"be objects. {detected} was detected, now found: {type_name(value)}",
    )


def _checked_key(key: str, code: int) -> str:
    if "\0" in key:
        raise MongoError(code, "Key field cannot contain an embedded null byte")
    return key


def _pair_of_array(pair: Any) -> tuple[str, Any]:
    if type(pair) is not list:
        raise _inconsistent(40396, "Array", pair)
    if len(pair) != 2:
        raise MongoError(
            40397,
            f"$arrayToObject requires an array of size 2 arrays,found array of size: {len(pair)}",
        )
    key, value = pair
    if type(key) is not str:
        raise MongoError(
            40395,
            "$arrayToObject requires an array of key-value pairs, where the key must be of type "
            f"string. Found key type: {type_name(key)}",
        )
    return _checked_key(key, 4940400), value


def _pair_of_object(pair: Any) -> tuple[str, Any]:
    if type(pair) is not dict:
        raise _inconsistent(40391, "Object", pair)
    if len(pair) != 2:
        raise MongoError(
            40392,
            "$arrayToObject requires an object keys of 'k' and 'v'. "
            f"Found incorrect number of keys:{len(pair)}",
        )
    if "k" not in pair or "v" not in pair:
        raise MongoError(
            40393,
            "$arrayToObject requires an object with keys 'k' and 'v'. "
            f"Missing either or both keys from: {value_text(pair)}",
        )
    key = pair["k"]
    if type(key) is not str:
        raise MongoError(
            40394,
            "$arrayToObject requires an object with keys 'k' and 'v', where the value of 'k' must "
            f"be of type string. Found type: {type_name(key)}",
        )
    return _checked_key(key, 4940401), pair["v"]


OPERATORS: Final[dict[str, Operator]] = {
    "$arrayToObject": unary("$arrayToObject", _to_object),
    "$getField": Operator(_compile_get_field),
    "$mergeObjects": Operator(_compile_merge),
    "$objectToArray": unary("$objectToArray", _to_array),
    "$setField": _set_operator("$setField", "field", "value", "input"),
    "$unsetField": _set_operator("$unsetField", "field", "input"),
}
