"""The fields of objects whose names vary, handled as byte ranges of their BSON."""

from __future__ import annotations

from functools import cached_property
from typing import Any

from msgspec import Struct

from psdb_base.encoding import bson_codec
from psdb_base.numpy_import import np
from psdb_query.columnar.bson_reader import BSON_OBJECT, BsonValues, Buffer, read_texts
from psdb_query.columnar.bson_writer import Containers, encoded
from psdb_query.columnar.column import IN_HEAP, NULLISH, OBJECT, STRING, Column, Heap, Names
from psdb_query.columnar.fallback import require
from psdb_query.columnar.segments import Ints, factorize


class BsonHeap(Heap):
    """Objects and arrays that were computed as BSON."""

    is_encoded = True

    def __init__(self, values: BsonValues) -> None:
        self.size = len(values)
        self._values = values
        self._fields: dict[str, Column] = {}

    def field(self, name: str) -> Column:
        if name not in self._fields:
            self._fields[name] = column_of(self._values.field(name))
        return self._fields[name]

    def elements(self) -> tuple[Ints, Column]:
        return self._elements

    @cached_property
    def _elements(self) -> tuple[Ints, Column]:
        lengths, elements = self._values.elements()
        return lengths, column_of(elements)

    def values(self, slots: Ints, names: Names = None) -> list[Any]:  # noqa: ARG002
        slots, repeats = np.unique(slots, return_inverse=True)
        raw, values = self._values.buffer.raw, self._values.take(slots)
        ends = values.offsets + values.buffer.int32[values.offsets]
        spans = zip(values.types.tolist(), values.offsets.tolist(), ends.tolist(), strict=True)
        raws = [bson_codec.with_size(b"%c\0%b\0" % (kind, raw[at:end])) for kind, at, end in spans]
        found = bson_codec.decode_all(raws)
        return [found[at][""] for at in repeats.tolist()]

    def located(self, slots: Ints, bytes_max: int) -> BsonValues:  # noqa: ARG002
        return self._values.take(slots)


def column_of(values: BsonValues) -> Column:
    scalars = values.scalars()
    slots = np.where(scalars.has(IN_HEAP), np.arange(len(values)), scalars.data)
    return Column(scalars.tags, slots, scalars.strings, BsonHeap(values))


class Members(Struct, frozen=True):
    """The fields of a column of objects, ordered by row and then by position.

    Attributes:
        rows: The row of each field.
        starts, ends: The offsets of its element in the buffer of `values`.
    """

    rows: Ints
    names: Column
    values: BsonValues
    starts: Ints
    ends: Ints

    @staticmethod
    def of(objects: Column) -> Members:
        """Locate the fields. A nullish row has none, and repeated names are unsupported."""
        require(objects.kinds <= NULLISH | {OBJECT})
        source = encoded(objects)
        steps, buffer = list(source.walk(BSON_OBJECT)), source.buffer
        require(steps)
        parts = zip(*[(s.rows, s.types, s.starts, s.values, s.ends) for s in steps], strict=True)
        joined = list(map(np.concatenate, parts))
        order = np.argsort(joined[0], kind="stable")
        rows, types, starts, offsets, ends = (part[order] for part in joined)
        codes, texts = read_texts(buffer, starts + 1, offsets - starts - 2)
        require(len(factorize([rows, codes], len(rows))[1]) == len(rows))
        names = Column.uniform(STRING, codes, texts)
        return Members(rows, names, BsonValues(buffer, types, offsets), starts, ends)


def merged(*operands: Column) -> Column:
    """Merge the objects of each row. A name keeps its first position and its last value."""
    each = [Members.of(operand) for operand in operands if not operand.kinds <= NULLISH]
    require(each)
    buffer = Buffer([members.values.buffer.raw for members in each])
    shifts = np.repeat(buffer.starts, [len(members.rows) for members in each])
    rows, starts, ends = map(
        np.concatenate, zip(*[(m.rows, m.starts, m.ends) for m in each], strict=True)
    )
    names = Column.concat([members.names for members in each]).deduplicated()
    groups, first = factorize([rows, names.data], len(rows))
    last = first.copy()
    np.maximum.at(last, groups, np.arange(len(rows)))
    objects = Containers(len(operands[0]))
    objects.add(rows[last], buffer, (starts + shifts)[last], (ends + shifts)[last])
    return column_of(objects.finish(BSON_OBJECT))
