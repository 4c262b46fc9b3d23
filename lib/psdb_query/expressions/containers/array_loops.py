"""Operators that iterate over arrays: `$map`, `$filter`, `$reduce` and `$zip`."""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import MISSING
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env, Evaluate
from psdb_query.describe import type_name, value_text
from psdb_query.expressions.core import (
    Expr,
    NamedOperands,
    Operator,
    check_user_variable,
    compile_expression,
    constant,
    derive,
    is_nullish,
    mark_slow,
    truthy,
)
from psdb_query.numeric import as_int32
from psdb_query.sizes import check_expanded
from psdb_query.steps import check_weight, counted, weight

_DEFAULT_NAMES: Final = {"arrayIndexAs": "IDX", "as": "this", "valueAs": "value"}
"""The options that name the variables of a loop, with their defaults."""


def _variable_name(operands: dict[str, Any], option: str) -> str:
    if option not in operands:
        return _DEFAULT_NAMES[option]
    name = operands[option]
    if type(name) is not str:
        raise MongoError(9, "empty variable names are not allowed")
    check_user_variable(name)
    return name


def _compile_loop_body(spec: Any, ctx: CompileContext, *names: str) -> Expr:
    """Compile the body of a loop that stores the variables `names` in its copy of the environment.

    A variable named `CURRENT` becomes the document of the body.
    """
    if "CURRENT" not in names:
        return compile_expression(spec, ctx.binding(*names))
    body = compile_expression(spec, ctx.rebinding_current(*names))
    inner = body.evaluate

    def evaluate(doc: Any, scope: Env) -> Any:
        scope.setdefault("ROOT", doc)
        return inner(scope["CURRENT"], scope)

    return replace(body, evaluate=evaluate)


def _without_variables(body: Expr, *names: str) -> Expr:
    """Return the expression with the loop's own variables removed from its dependencies."""
    return replace(body, variables=body.variables.difference(names))


def _loop(evaluate: Evaluate, inputs: tuple[Expr, ...], body: Expr, *names: str) -> Expr:
    """Build the expression of a loop whose body has the variables `names` in scope."""
    loop = derive(evaluate, (*inputs, _without_variables(body, *names)))
    return replace(loop, operands=(*inputs, body))


def _element_and_index(operands: dict[str, Any], conflict_code: int) -> tuple[str, str]:
    """Return the variable names of `$map` or `$filter`."""
    element, index = _variable_name(operands, "as"), _variable_name(operands, "arrayIndexAs")
    if element == index:
        raise MongoError(conflict_code, "'as' and 'arrayIndexAs' cannot have the same name")
    return element, index


_VARIABLE_SIZE_TYPES: Final = frozenset((bytes, dict, list, str))


# $map

_MAP: Final = NamedOperands(
    "$map",
    ("input", "in"),
    ("arrayIndexAs", "as"),
    not_object=(16878, "{name} only supports an object as its argument"),
    unknown=(16879, "Unrecognized parameter to {name}: {field}"),
    missing={
        "in": (16882, "Missing '{field}' parameter to {name}"),
        "input": (16880, "Missing '{field}' parameter to {name}"),
    },
)


def _compile_map(spec: Any, ctx: CompileContext) -> Expr:
    operands = _MAP.check(spec)
    source = compile_expression(operands["input"], ctx)
    element, index = _element_and_index(operands, 9375801)
    body = _compile_loop_body(operands["in"], ctx, element, index)
    read, each = source.evaluate, body.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        array = read(doc, env)
        if is_nullish(array):
            return None
        if type(array) is not list:
            raise MongoError(16883, f"input to $map must be an array not {type_name(array)}")
        scope = dict(env)
        values: list[Any] = []
        size = len(array)
        for scope[index], scope[element] in enumerate(counted(array)):
            value = each(doc, scope)
            values.append(None if value is MISSING else value)
            if value.__class__ in _VARIABLE_SIZE_TYPES:
                size += weight(value)
                check_weight(size, "$map")
        return values

    return mark_slow(_loop(evaluate, (source,), body, element, index), ctx)


# $filter

_FILTER: Final = NamedOperands(
    "$filter",
    ("input", "cond"),
    ("arrayIndexAs", "as", "limit"),
    not_object=(28646, "{name} only supports an object as its argument"),
    unknown=(28647, "Unrecognized parameter to {name}: {field}"),
    missing={
        "cond": (28650, "Missing '{field}' parameter to {name}"),
        "input": (28648, "Missing '{field}' parameter to {name}"),
    },
)


def _compile_filter(spec: Any, ctx: CompileContext) -> Expr:
    operands = _FILTER.check(spec)
    source = compile_expression(operands["input"], ctx)
    element, index = _element_and_index(operands, 9375802)
    body = _compile_loop_body(operands["cond"], ctx, element, index)
    limit = compile_expression(operands.get("limit"), ctx)
    read, read_limit, keeps = source.evaluate, limit.evaluate, body.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        array = read(doc, env)
        if is_nullish(array):
            return None
        if type(array) is not list:
            raise MongoError(28651, f"input to $filter must be an array not {type_name(array)}")
        max_count = _filter_limit(read_limit(doc, env))
        scope = dict(env)
        kept: list[Any] = []
        for scope[index], scope[element] in enumerate(counted(array)):
            verdict = keeps(doc, scope)
            if verdict is True or (verdict is not False and truthy(verdict)):
                kept.append(scope[element])
                if len(kept) == max_count:
                    break
        return kept

    return mark_slow(_loop(evaluate, (source, limit), body, element, index), ctx)


def _filter_limit(value: Any) -> int | None:
    if is_nullish(value):
        return None
    number = as_int32(value)
    if number is None:
        raise MongoError(
            327391,
            f"$filter: limit must be represented as a 32-bit integral value: {value_text(value)}",
        )
    if number < 1:
        raise MongoError(327392, f"$filter: limit must be greater than 0: {number}")
    return number


# $reduce

_REDUCE: Final = NamedOperands(
    "$reduce",
    ("input", "initialValue", "in"),
    ("arrayIndexAs", "as", "valueAs"),
    not_object=(40075, "{name} requires an object as an argument, found: {type}"),
    unknown=(40076, "{name} found an unknown argument: {field}"),
    missing={
        "in": (40079, "{name} requires '{field}' to be specified"),
        "initialValue": (40078, "{name} requires '{field}' to be specified"),
        "input": (40077, "{name} requires '{field}' to be specified"),
    },
)


_SIZE_CHECK_MIN_STEPS: Final = 16
"""Fewer iterations cannot double a small value beyond the size limit."""


def _reduce_names(operands: dict[str, Any]) -> list[str]:
    """Return the names of the element, the accumulated value and the index."""
    options = ("as", "valueAs", "arrayIndexAs")
    names = [_variable_name(operands, option) for option in options]
    given = [operands[option] for option in options if option in operands]
    for name in given:
        if given.count(name) > 1:
            raise MongoError(9298401, f"Cannot define variables with the same name {name}")
    return names


def _compile_reduce(spec: Any, ctx: CompileContext) -> Expr:
    operands = _REDUCE.check(spec)
    element, accumulated, index = names = _reduce_names(operands)
    source = compile_expression(operands["input"], ctx)
    initial = compile_expression(operands["initialValue"], ctx)
    body = _compile_loop_body(operands["in"], ctx, *names)
    read, start, step = source.evaluate, initial.evaluate, body.evaluate

    def evaluate(doc: Any, env: Env) -> Any:
        array = read(doc, env)
        if is_nullish(array):
            return None
        if type(array) is not list:
            raise MongoError(
                40080, f"$reduce requires that 'input' be an array, found: {value_text(array)}"
            )
        scope = dict(env)
        value = start(doc, env)
        for position, item in enumerate(counted(array)):
            scope[element] = item
            scope[accumulated] = value
            scope[index] = position
            value = step(doc, scope)
        if len(array) > _SIZE_CHECK_MIN_STEPS and type(value) in (dict, list):
            check_expanded(value, "$reduce")
        return value

    return mark_slow(_loop(evaluate, (source, initial), body, *names), ctx)


# $zip

_ZIP: Final = NamedOperands(
    "$zip",
    (),
    ("inputs", "defaults", "useLongestLength"),
    not_object=(34460, "{name} only supports an object as an argument, found {type}"),
    unknown=(34464, "{name} found an unknown argument: {field}"),
)


def _check_zip(spec: Any) -> tuple[list[Any], list[Any], bool]:
    operands: dict[str, Any] = {"inputs": [], "defaults": [], "useLongestLength": False}
    for name, value in _ZIP.read(spec):
        if name == "useLongestLength":
            if type(value) is not bool:
                raise MongoError(34463, f"{name} must be a bool, found object")
        elif type(value) is not list:
            code = 34461 if name == "inputs" else 34462
            raise MongoError(
                code, f"{name} must be an array of expressions, found {type_name(value)}"
            )
        operands[name] = value
    inputs, defaults, longest = operands.values()
    if not inputs:
        raise MongoError(34465, "$zip requires at least one input array")
    if defaults and not longest:
        raise MongoError(34466, "cannot specify defaults unless useLongestLength is true")
    if defaults and len(defaults) != len(inputs):
        raise MongoError(34467, "defaults and inputs must have the same length")
    return inputs, defaults, longest


def _compile_zip(spec: Any, ctx: CompileContext) -> Expr:
    input_specs, default_specs, longest = _check_zip(spec)
    inputs = [compile_expression(operand, ctx) for operand in input_specs]
    defaults = [compile_expression(operand, ctx) for operand in default_specs]
    reads = [operand.evaluate for operand in inputs]
    fills = [operand.evaluate for operand in defaults or [constant(None)] * len(inputs)]

    def evaluate(doc: Any, env: Env) -> Any:
        arrays = []
        for read in reads:
            array = read(doc, env)
            if is_nullish(array):
                return None
            if type(array) is not list:
                raise MongoError(
                    34468, f"$zip found a non-array expression in input: {value_text(array)}"
                )
            arrays.append(array)
        if not longest or len(set(map(len, arrays))) == 1:  # the defaults are not evaluated
            return list(map(list, zip(paced(arrays[0], len(arrays)), *arrays[1:], strict=False)))
        padding = [fill(doc, env) for fill in fills]
        return [
            [
                array[index] if index < len(array) else default
                for array, default in zip(arrays, padding, strict=True)
                if index < len(array) or default is not MISSING
            ]
            for index in paced(range(max(map(len, arrays))), len(arrays))
        ]

    return derive(evaluate, (*inputs, *defaults))


OPERATORS: Final[dict[str, Operator]] = {
    "$filter": Operator(_compile_filter),
    "$map": Operator(_compile_map),
    "$reduce": Operator(_compile_reduce),
    "$zip": Operator(_compile_zip),
}
