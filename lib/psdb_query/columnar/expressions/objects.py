"""Kernels for operators on objects and on the types of values."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from bson.binary import OLD_BINARY_SUBTYPE

from psdb_base.numpy_import import np
from psdb_query.columnar.bson_reader import BSON_ARRAY, BSON_OBJECT
from psdb_query.columnar.bson_writer import encoded
from psdb_query.columnar.column import (
    BOOL,
    IN_HEAP,
    INT,
    MISSING,
    NULL,
    NULLISH,
    NUMBERS,
    OBJECT,
    OTHER,
    Column,
)
from psdb_query.columnar.expressions.core import ColumnScope, Kernel, evaluate, operands_of, strict
from psdb_query.columnar.fallback import UnsupportedError, require
from psdb_query.columnar.members import Members, column_of, merged
from psdb_query.columnar.nested import arrays, objects, with_fields
from psdb_query.columnar.segments import factorize
from psdb_query.describe import type_name
from psdb_query.expressions.core import FIELD_PATH, OBJECT_LITERAL, Expr

_BSON_STRING, _BSON_BINARY, _BSON_NULL = 0x02, 0x05, 0x0A
_ENCODED_ROWS_MIN: Final = 8
_ENCODED_ROWS_MAX: Final = 2048
_COPIED_BYTES_MAX: Final = 8 * 1024
"""Row code is faster for larger objects, because it shares their values instead of copying them."""

type _Compute = Callable[..., Column]


def _is_number(operand: Column) -> Column:
    require(OTHER not in operand.kinds)
    return Column.uniform(BOOL, operand.has(NUMBERS))


def _type(operand: Column) -> Column:
    require(OTHER not in operand.kinds)
    groups, first = factorize([operand.tags], len(operand))
    return Column.of(list(map(type_name, operand.take(first).values()))).take(groups)


def _in_parts(compute: _Compute, operands: list[Column], rows: int = _ENCODED_ROWS_MAX) -> Column:
    """Apply a function that works on BSON, of which one step may read only `BYTES_MAX`."""
    results = []
    for at in range(0, len(operands[0]), rows):
        part = [operand.take(slice(at, at + rows)) for operand in operands]
        try:
            results.append(compute(*part))
        except UnsupportedError:
            require(len(part[0]) > _ENCODED_ROWS_MIN)
            results.append(_in_parts(compute, part, len(part[0]) // 4))
    return Column.concat(results)


def _copying(compute: _Compute, expr: Expr, scope: ColumnScope) -> Column:
    """Apply a function that copies its operands, unless their first objects are large."""
    operands = operands_of(expr, scope)
    for operand in operands:
        if OBJECT in operand.kinds:
            first = encoded(operand.take(np.flatnonzero(operand.tags == OBJECT)[:1]))
            # A stored object is copied together with the rest of its record.
            record_bytes = len(first.buffer.raw) if operand.heap.is_stored else 0
            require(max(record_bytes, first.buffer.int32[first.offsets[0]]) <= _COPIED_BYTES_MAX)
    return _in_parts(compute, operands)


def _merge_objects(expr: Expr, scope: ColumnScope) -> Column:
    require(len(expr.operands) > 1)
    first, *others = expr.operands
    if any(other.operator != OBJECT_LITERAL for other in others):
        return _copying(merged, expr, scope)
    result = evaluate(first, scope)  # the names are known, so its objects need not be read
    require(result.kinds == {OBJECT})
    for literal in others:
        fields = dict(zip(literal.argument, operands_of(literal, scope), strict=True))
        require(all(values.kinds.isdisjoint({MISSING, *IN_HEAP}) for values in fields.values()))
        result = with_fields(result, fields)
    return result


def _get_field(expr: Expr, scope: ColumnScope) -> Column:
    name, source = expr.operands[0].value, evaluate(expr.operands[1], scope)
    require(type(name) is str and "\0" not in name and OTHER not in source.kinds)
    return source.field(name).blank(source.tags == NULL, NULL)


def _set_field(expr: Expr, scope: ColumnScope) -> Column:
    """The input must be a path, because a literal keeps the position of a missing field."""
    name, (source, value) = expr.argument["field"], operands_of(expr, scope)
    require(type(name) is str and type(expr.argument["input"]) is str)
    require(source.kinds <= NULLISH | {OBJECT})
    return with_fields(source, {name: value}).blank(source.tags != OBJECT, NULL)


def _to_array(operand: Column) -> Column:
    members = Members.of(operand)
    pairs = objects({"k": members.names, "v": column_of(members.values)}, len(members.rows))
    lengths = np.bincount(members.rows, minlength=len(operand))
    return arrays(lengths, pairs).blank(operand.tags != OBJECT, NULL)


def _size(expr: Expr, scope: ColumnScope, *, extra: dict[int, int]) -> Column:
    """A stored field is found without loading it as a column."""
    operand = expr.operands[0]
    if operand.operator == FIELD_PATH and scope.documents.heap.is_stored:
        return _in_parts(partial(_size_at, operand.argument, extra), [scope.documents])
    return _copying(partial(_size_at, (), extra), expr, scope)


def _size_at(path: Iterable[str], extra: dict[int, int], source: Column) -> Column:
    """Read the size with which each encoded value begins. `extra` corrects it by type."""
    values = encoded(source)
    for name in path:
        require(BSON_ARRAY not in values.types)
        values = values.field(name)
    types, buffer = values.types, values.buffer
    require(np.isin(types, (*extra, 0, _BSON_NULL)).all())
    # The old subtype repeats the size within its data.
    require(OLD_BINARY_SUBTYPE not in buffer.bytes[values.offsets[types == _BSON_BINARY] + 4])
    sizes = buffer.int32[values.offsets] + sum(more * (types == at) for at, more in extra.items())
    return Column.uniform(INT, sizes).blank(~np.isin(types, list(extra)), NULL)


KERNELS: Final[dict[str, Kernel]] = {
    "$binarySize": partial(_size, extra={_BSON_BINARY: 0, _BSON_STRING: -1}),
    "$bsonSize": partial(_size, extra={BSON_OBJECT: 0}),
    "$getField": _get_field,
    "$isNumber": strict(_is_number),
    "$mergeObjects": _merge_objects,
    "$objectToArray": partial(_copying, _to_array),
    "$setField": _set_field,
    "$type": strict(_type),
    "$unsetField": _set_field,
}
