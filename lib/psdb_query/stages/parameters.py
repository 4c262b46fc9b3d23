"""The parameterization of stages: constants in their expressions become variables.

A constant is replaced only where that cannot change a result or an error, which rules out every
expression that the compiler could fold or reorder.
"""

from __future__ import annotations

from typing import Any, Final

from psdb_base.documents.values import SCALAR_TYPES
from psdb_query.context import Env

_ASSOCIATIVE: Final = frozenset(("$add", "$concat", "$max", "$min", "$multiply"))
_ORDERED: Final = frozenset(
    ("$cmp", "$divide", "$eq", "$gt", "$gte", "$lt", "$lte", "$ne", "$subtract")
)
"""The operators whose first operand can be a parameter too."""
_BINARY: Final = _ASSOCIATIVE | _ORDERED | {"$ifNull"}
_SETTING: Final = ("$addFields", "$set")
_COMPUTING: Final = ("$group", "$project", "$replaceRoot", "$replaceWith")


class _Parameters(dict[str, Any]):
    prefix = "parameter_"


def parameterize_stages(specs: list[Any], source: bytes) -> tuple[list[Any], Env]:
    """Return equivalent stages, which need not be valid, and the values of their new variables.

    `source` is BSON that contains the stages.
    """
    values = _Parameters()
    while values.prefix.encode() in source:  # the client's variables must have other names
        values.prefix *= 2
    return [_stage(stage, values) for stage in specs], dict(values)


def _stage(stage: Any, values: _Parameters) -> Any:
    if type(stage) is not dict or len(stage) != 1:
        return stage
    ((name, spec),) = stage.items()
    if name in _SETTING and type(spec) is dict:
        return {name: {path: _operand(value, values) for path, value in spec.items()}}
    return {name: _expression(spec, values)} if name in _COMPUTING else stage


def _operand(spec: Any, values: _Parameters) -> Any:
    """Parameterize an expression that may itself be replaced, if it is a constant."""
    if type(spec) is dict and len(spec) == 1 and "$literal" in spec:
        value = spec["$literal"]
    elif type(spec) in SCALAR_TYPES and not (type(spec) is str and spec.startswith("$")):
        value = spec
    else:
        return _expression(spec, values)
    values[name := f"{values.prefix}{len(values)}"] = value
    return f"$${name}"


def _expression(spec: Any, values: _Parameters) -> Any:
    if type(spec) is list:
        return [_expression(item, values) for item in spec]
    if type(spec) is not dict or "$literal" in spec or "$const" in spec:
        return spec
    name, operands = _operation(spec)
    if name in _ASSOCIATIVE and any(type(each) is dict and name in each for each in operands):
        return spec  # the compiler merges them, and combines their constants
    if name in _BINARY and len(operands) == 2:
        left, right = operands
        if _reads_field(left):
            return {name: [_expression(left, values), _operand(right, values)]}
        if name in _ORDERED and _reads_field(right):
            return {name: [_operand(left, values), _expression(right, values)]}
    return {field: _expression(value, values) for field, value in spec.items()}


def _operation(spec: Any) -> tuple[str, list[Any]]:
    """Return an operator with its list of operands, or no name for any other expression."""
    if type(spec) is dict and len(spec) == 1:
        ((name, operands),) = spec.items()
        if type(operands) is list:
            return name, operands
    return "", []


def _reads_field(spec: Any) -> bool:
    """Return whether an expression is certain to depend on the document."""
    name, operands = _operation(spec)
    while name in _BINARY and operands:
        name, operands = _operation(spec := operands[0])
    return type(spec) is str and spec.startswith("$") and not spec.startswith("$$")
