"""`Column`: a sequence of BSON values as NumPy arrays, and `Heap`, which holds its nested values.

A column is a tagged union. Each row has a type tag and a 64-bit payload:

| Tag | Payload |
|---|---|
| `MISSING`, `NULL` | 0 |
| `INT`, `LONG`, `BOOL`, `DATE` | The value |
| `DOUBLE` | Its bits |
| `STRING` | An index into the dictionary, `strings` |
| `OBJECT_ID` | The same; the entry is its bytes in hexadecimal |
| `OTHER` | The same; the entry is its BSON type and encoded value in hexadecimal |
| `OBJECT`, `ARRAY` | A slot of `heap` |

Selecting rows therefore copies two small arrays and shares everything else. A batch of documents is
a column of objects. Columns and heaps are immutable.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain, repeat
from sys import getsizeof
from types import NoneType
from typing import TYPE_CHECKING, Any, Final

from bson.datetime_ms import DatetimeMS
from bson.decimal128 import Decimal128
from bson.int64 import Int64
from bson.objectid import ObjectId

from psdb_base.documents import values as bson_values
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.limits import NESTING_STORED_MAX
from psdb_base.numpy_import import np
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.keys import numbered
from psdb_query.columnar.fallback import require
from psdb_query.columnar.segments import (
    Array,
    Floats,
    Ints,
    Mask,
    factorize,
    is_uniform,
    offsets_of,
    ranges,
)
from psdb_query.numeric import INT32_MAX, INT32_MIN

if TYPE_CHECKING:
    from psdb_query.columnar.bson_reader import BsonValues

MISSING, NULL, INT, LONG, DOUBLE, STRING, OBJECT, ARRAY, OBJECT_ID, BOOL, DATE, OTHER = range(12)
"""The type tags. Except for `OTHER`, which stands for all rarer types, they are in BSON order."""

NULLISH: Final = frozenset((MISSING, NULL))
INTEGERS: Final = frozenset((INT, LONG))
NUMBERS: Final = INTEGERS | {DOUBLE}
IN_DICTIONARY: Final = frozenset((STRING, OBJECT_ID, OTHER))
IN_HEAP: Final = frozenset((OBJECT, ARRAY))

UNDEFINED_ENTRY: Final = "06"
DECIMAL_PREFIX: Final = "13"
"""The start of a decimal's dictionary entry."""

ELEMENTS_MAX: Final = 1 << 21
"""The most array elements that one vectorized step may expand."""

type Names = frozenset[str] | None
"""The top-level fields that a consumer of documents reads, or None for all."""


class Heap:
    """The objects and arrays of a column, addressed by slot.

    Heaps are lazy: a field or a Python value is computed only when it is requested.

    Attributes:
        size: The number of slots.
        is_stored: Whether the values are those of stored records, and take no memory of their own.
        is_encoded: Whether they were computed as BSON. `located` serves both kinds.
    """

    size = 0
    is_stored = is_encoded = False

    @cached_property
    def depth_max(self) -> float:
        """An upper bound on the nesting levels of the values, which may be infinite."""
        return NESTING_STORED_MAX if self.is_stored else math.inf

    def retained(self) -> Iterable[Column | Heap] | None:
        """Return what the heap keeps in memory, or None if that includes Python values."""
        return None

    def release(self, kept: frozenset[str]) -> None:
        """Free the stored fields that are loaded, except for some paths. They can be loaded again.

        A field is loaded for all slots, however few rows a filter or a limit has left.
        """

    def field(self, name: str) -> Column:  # noqa: ARG002 -- this heap has no objects
        """Return a field of each slot. It is missing if the slot is not an object."""
        return Column.filled(MISSING, self.size)

    def has_loaded(self, name: str) -> bool:  # noqa: ARG002
        """Return False if `field` would have to read stored data."""
        return True

    def elements(self) -> tuple[Ints, Column]:
        """Return the length of each slot, which is 0 unless it is an array, and all elements."""
        return np.zeros(self.size, np.int64), Column.filled(MISSING, 0)

    def values(self, slots: Ints, names: Names = None) -> list[Any]:
        """Return Python values. Objects may lack the fields that are not in `names`."""
        raise NotImplementedError

    def located(self, slots: Ints, bytes_max: int) -> BsonValues:
        """Return the positions of stored values, unless their records have too many bytes."""
        raise NotImplementedError


NO_HEAP: Final = Heap()


class Column:
    """A sequence of BSON values.

    Attributes:
        tags: The type tag of each row, as `uint8`.
        data: The payload of each row, as `int64`.
        strings: The dictionary. It may contain duplicates and unused entries.
        heap: The nested values.
    """

    __slots__ = ("_kinds", "data", "heap", "strings", "tags")

    def __init__(
        self, tags: Array, data: Ints, strings: Sequence[str] = (), heap: Heap = NO_HEAP
    ) -> None:
        self.tags = tags
        self.data = data
        self.strings = strings
        self.heap = heap
        self._kinds: frozenset[int] | None = None

    # -- construction ----------------------------------------------------------------------------

    @staticmethod
    def uniform(tag: int, data: Array, strings: Sequence[str] = (), heap: Heap = NO_HEAP) -> Column:
        """Return a column of one type. `data` holds doubles if that type is `DOUBLE`."""
        payloads = data.view(np.int64) if tag == DOUBLE else data.astype(np.int64, copy=False)
        column = Column(np.full(len(data), tag, np.uint8), payloads, strings, heap)
        column._kinds = frozenset((tag,) if len(data) else ())
        return column

    @staticmethod
    def filled(tag: int, size: int) -> Column:
        """Return a column of `MISSING` or `NULL`."""
        return Column.uniform(tag, np.zeros(size, np.int64))

    @staticmethod
    def over(tag: int, heap: Heap) -> Column:
        """Return the column of all slots of a heap of objects or of arrays."""
        return Column.uniform(tag, np.arange(heap.size), heap=heap)

    @staticmethod
    def constant(value: Any, size: int) -> Column:
        if type(value) is int and INT32_MIN <= value <= INT32_MAX:
            return Column.uniform(INT, np.full(size, value))
        one = Column.of([value])
        return Column(one.tags.repeat(size), one.data.repeat(size), one.strings, one.heap)

    @staticmethod
    def of(values: list[Any]) -> Column:
        """Convert Python values."""
        types = set(map(type, values))
        if len(types) == 1:
            tags = np.full(len(values), _TAGS.get(types.pop(), OTHER), np.uint8)
        else:
            tags = np.fromiter(map(_TAGS.get, map(type, values), repeat(OTHER)), np.uint8)
        codes: dict[str, int] = {}
        column = Column(tags, np.zeros(len(values), np.int64), heap=ListHeap(values))
        for tag in column.kinds - NULLISH:
            rows = np.flatnonzero(tags == tag)
            chosen = values if len(rows) == len(values) else [values[at] for at in rows.tolist()]
            column.data[rows] = rows if tag in IN_HEAP else _payloads(tag, chosen, codes)
        return Column(widened(tags, column.data), column.data, list(codes), column.heap)

    @staticmethod
    def concat(columns: Sequence[Column]) -> Column:
        """Return the rows of several columns, one after another."""
        columns = [column for column in columns if len(column)] or columns[:1]
        if len(columns) == 1:
            return columns[0]
        dictionaries = _Parts(c.strings for c in columns if c.kinds & IN_DICTIONARY)
        heaps = _Parts(c.heap for c in columns if c.kinds & IN_HEAP)
        payloads = []
        for column in columns:
            data = column.data
            if shift := dictionaries.start_of(column.strings):
                data = data + shift * column.has(IN_DICTIONARY)
            if shift := heaps.start_of(column.heap):
                data = data + shift * column.has(IN_HEAP)
            payloads.append(data)
        strings: Sequence[str] = ()
        heap = NO_HEAP
        if parts := dictionaries.parts:
            strings = parts[0] if len(parts) == 1 else list(chain.from_iterable(parts))
        if parts := heaps.parts:
            heap = parts[0] if len(parts) == 1 else ConcatHeap(parts)
        tags = np.concatenate([column.tags for column in columns])
        return Column(tags, np.concatenate(payloads), strings, heap)

    @staticmethod
    def scatter(parts: Sequence[tuple[Ints, Column]], size: int) -> Column:
        """Combine (rows, values) pairs into one column. A later pair overrides an earlier one."""
        sources, start = np.empty(size, np.int64), 0
        for rows, column in parts:
            sources[rows] = np.arange(start, start + len(column))
            start += len(column)
        return Column.concat([column for _, column in parts]).take(sources)

    # -- inspection ------------------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self.tags)

    @property
    def kinds(self) -> frozenset[int]:
        """The tags that occur."""
        if self._kinds is None:
            tags = self.tags
            found = tags[:1] if is_uniform(tags) else np.flatnonzero(np.bincount(tags))
            self._kinds = frozenset(found.tolist())
        return self._kinds

    @property
    def depth_max(self) -> float:
        """See `Heap.depth_max`."""
        if OTHER in self.kinds:  # it includes code with a scope
            return math.inf
        return self.heap.depth_max if self.kinds & IN_HEAP else 0

    def retained_bytes(self) -> float:
        """Estimate the memory of a column and of all that it refers to; infinite if unknown."""
        total, seen = 0, set[Column | Heap]()
        pending: list[Column | Heap] = [self]
        while pending:
            if (part := pending.pop()) in seen:
                continue
            seen.add(part)
            if isinstance(part, Column):
                total += part.tags.nbytes + part.data.nbytes + sum(map(getsizeof, part.strings))
                pending += [part.heap] if part.kinds & IN_HEAP else []
            elif (retained := part.retained()) is None:
                return math.inf
            else:
                pending += retained
        return total

    def has(self, tags: Iterable[int]) -> Mask:
        """Return which rows have one of these tags."""
        present = self.kinds.intersection(tags)
        if present == self.kinds:
            return np.ones(len(self), bool)
        mask = np.zeros(len(self), bool)
        for tag in present:
            mask |= self.tags == tag
        return mask

    def doubles(self) -> Floats:
        """Return the numbers as doubles. The result is meaningless in other rows."""
        as_stored = self.data.view(np.float64)
        if self.kinds == {DOUBLE}:
            return as_stored
        return np.where(self.tags == DOUBLE, as_stored, self.data.astype(np.float64))

    def integers_within(self, bits: int) -> bool:
        """Return whether the magnitude of every int and long is at most `2 ** bits`."""
        if LONG not in self.kinds and bits > 31:
            return True
        integers = self.data if self.kinds <= INTEGERS else self.data[self.has(INTEGERS)]
        return max(-int(integers.min(initial=0)), int(integers.max(initial=0))) <= 1 << bits

    # -- derivation ------------------------------------------------------------------------------

    def take(self, rows: Array | slice) -> Column:
        """Select rows by number, by mask or by slice."""
        column = Column(self.tags[rows], self.data[rows], self.strings, self.heap)
        if self._kinds is not None and len(self._kinds) == 1 and len(column):
            column._kinds = self._kinds
        return column

    def blank(self, mask: Mask, tag: int) -> Column:
        """Replace the masked rows with `MISSING` or `NULL`."""
        if not mask.any():
            return self
        tags = np.where(mask, np.uint8(tag), self.tags)
        return Column(tags, np.where(mask, 0, self.data), self.strings, self.heap)

    def replaced(self, rows: Ints, values: Column) -> Column:
        """Return a copy with other values in some rows, which must be in ascending order."""
        if len(rows) in (0, len(self)):
            return values if len(rows) else self
        return Column.scatter([(np.arange(len(self)), self), (rows, values)], len(self))

    def deduplicated(self) -> Column:
        """Return the same values with a dictionary that has few unused entries, and none twice."""
        if self.kinds.isdisjoint(IN_DICTIONARY):
            return self
        rows = slice(None) if self.kinds <= IN_DICTIONARY else self.has(IN_DICTIONARY)
        strings, codes = used_strings(self.strings, self.data[rows])
        merged, distinct = dictionary_encode(strings)
        data = self.data.copy()
        data[rows] = merged[codes]
        return Column(self.tags, data, distinct, self.heap)

    def null_if_missing(self) -> Column:
        return self.blank(self.tags == MISSING, NULL) if MISSING in self.kinds else self

    def field(self, name: str) -> Column:
        """Return a field of each row. It is missing if the row is not an object."""
        if OBJECT not in self.kinds:
            return Column.filled(MISSING, len(self))
        of_slots = self.heap.field(name)
        if self.kinds == {OBJECT}:
            return of_slots.take(self.data)
        others = self.tags != OBJECT
        return of_slots.take(np.where(others, 0, self.data)).blank(others, MISSING)

    def spans(self) -> tuple[Ints, Ints, Column]:
        """Return the start and the length of each row's array in a column of elements."""
        if ARRAY not in self.kinds:
            nothing = np.zeros(len(self), np.int64)
            return nothing, nothing, Column.filled(MISSING, 0)
        lengths, elements = self.heap.elements()
        is_array = self.tags == ARRAY
        slots = self.data * is_array
        return offsets_of(lengths)[slots], lengths[slots] * is_array, elements

    def elements(self) -> tuple[Ints, Column]:
        """Return the length of each row, which is 0 unless it is an array, and all elements."""
        starts, lengths, elements = self.spans()
        require(lengths.sum() <= ELEMENTS_MAX)
        return lengths, elements.take(ranges(starts, lengths))

    def values(self, names: Names = None) -> list[Any]:
        """Convert to Python values. Objects may lack the fields that are not in `names`."""
        if len(self.kinds) == 1:
            return self._values_of(next(iter(self.kinds)), self.data, names)
        found = np.empty(len(self), object)
        for tag in self.kinds:
            rows = np.flatnonzero(self.tags == tag)
            found[rows] = np.fromiter(self._values_of(tag, self.data[rows], names), object)
        return list(found)

    def _values_of(self, tag: int, data: Ints, names: Names) -> list[Any]:
        if tag in IN_HEAP:
            return self.heap.values(data, names)
        if tag in NULLISH:
            return [None if tag == NULL else bson_values.MISSING] * len(data)
        found: list[Any] = (data.view(np.float64) if tag == DOUBLE else data).tolist()
        if tag == OTHER:
            codes = list(set(found))
            decoded = dict(
                zip(codes, _decode_rare([self.strings[at] for at in codes]), strict=True)
            )
            return list(map(decoded.__getitem__, found))
        if tag in IN_DICTIONARY:
            found = list(map(self.strings.__getitem__, found))
        return list(map(_WRAPPERS[tag], found)) if tag in _WRAPPERS else found


_TAGS: Final[dict[type, int]] = {
    bool: BOOL,
    bson_values.Missing: MISSING,
    DatetimeMS: DATE,
    dict: OBJECT,
    float: DOUBLE,
    int: INT,
    Int64: LONG,
    list: ARRAY,
    NoneType: NULL,
    ObjectId: OBJECT_ID,
    str: STRING,
}
_WRAPPERS: Final[dict[int, Callable[[Any], Any]]] = {
    BOOL: bool,
    DATE: DatetimeMS,
    LONG: Int64,
    OBJECT_ID: ObjectId,
}


def _payloads(tag: int, values: list[Any], codes: dict[str, int]) -> Array | list[int]:
    """Convert scalars of one type, adding strings to the dictionary `codes`."""
    if tag in IN_DICTIONARY:
        texts = values if tag == STRING else map(_encode_rare if tag == OTHER else str, values)
        return list(numbered(texts, codes))
    if tag == DOUBLE:
        return np.array(values, np.float64).view(np.int64)
    return np.array(list(map(int, values)) if tag == DATE else values, np.int64)


def _encode_rare(value: Any) -> str:
    if type(value) is Decimal128:
        return DECIMAL_PREFIX + value.bid.hex()
    raw = bson_codec.encode({"": value})
    return (raw[4:5] + raw[6:-1]).hex()


def _decode_rare(texts: list[str]) -> list[Any]:
    entries = list(map(bytes.fromhex, paced(texts, 2)))
    if all(text.startswith(DECIMAL_PREFIX) for text in texts):
        return [Decimal128.from_bid(typed[1:]) for typed in paced(entries, 2)]
    raws = [bson_codec.with_size(b"%b\0%b\0" % (typed[:1], typed[1:])) for typed in entries]
    return [document[""] for document in bson_codec.decode_all(raws)]


def dictionary_encode(texts: Sequence[str]) -> tuple[Ints, list[str]]:
    """Return the code of each text, and the distinct texts in the order of their codes."""
    codes: dict[str, int] = {}
    return np.fromiter(numbered(texts, codes), np.int64, len(texts)), list(codes)


def used_strings(strings: Sequence[str], codes: Ints) -> tuple[Sequence[str], Ints]:
    """Drop the unused entries of a dictionary if they are many. Return the new codes too."""
    if len(strings) <= len(codes):
        return strings, codes
    numbers, first = factorize([codes], len(codes))
    return list(map(strings.__getitem__, paced(codes[first].tolist()))), numbers


def widened(tags: Array, data: Ints) -> Array:
    """Return the tags with `LONG` in place of an `INT` whose value needs more than 32 bits."""
    is_wide = (tags == INT) & ((data < INT32_MIN) | (data > INT32_MAX))
    return np.where(is_wide, np.uint8(LONG), tags) if is_wide.any() else tags


class _Parts:
    """The distinct dictionaries or heaps of concatenated columns, laid out one after another."""

    def __init__(self, parts: Iterable[Any]) -> None:
        self.parts: list[Any] = []
        self._starts: dict[int, int] = {}
        end = 0
        for part in parts:
            if id(part) not in self._starts:
                self.parts.append(part)
                self._starts[id(part)] = end
                end += part.size if isinstance(part, Heap) else len(part)

    def start_of(self, part: object) -> int:
        return self._starts.get(id(part), 0)


class ListHeap(Heap):
    """A heap of Python values, such as the output of row code."""

    def __init__(self, values: list[Any]) -> None:
        self.size = len(values)
        self._values = values
        self._fields: dict[str, Column] = {}

    def field(self, name: str) -> Column:
        if name not in self._fields:
            absent = bson_values.MISSING
            found = [v.get(name, absent) if type(v) is dict else absent for v in self._values]
            self._fields[name] = Column.of(found)
        return self._fields[name]

    def elements(self) -> tuple[Ints, Column]:
        return self._elements

    @cached_property
    def _elements(self) -> tuple[Ints, Column]:
        arrays = [value if type(value) is list else () for value in self._values]
        lengths = np.fromiter(map(len, arrays), np.int64)
        require(lengths.sum() <= ELEMENTS_MAX)
        return lengths, Column.of(list(chain.from_iterable(arrays)))

    def values(self, slots: Ints, names: Names = None) -> list[Any]:  # noqa: ARG002
        return list(map(self._values.__getitem__, slots.tolist()))


class ConcatHeap(Heap):
    """The slots of several heaps, one after another."""

    def __init__(self, parts: list[Heap]) -> None:
        self._parts = parts
        self._starts = offsets_of(np.array([part.size for part in parts]))
        self._fields: dict[str, Column] = {}
        self.size = int(self._starts[-1])
        self.is_stored = all(part.is_stored for part in parts)

    @cached_property
    def depth_max(self) -> float:
        return max(part.depth_max for part in self._parts)

    def retained(self) -> Iterable[Column | Heap]:
        return *self._parts, *self._fields.values()

    def release(self, kept: frozenset[str]) -> None:
        self._fields = {name: column for name, column in self._fields.items() if name in kept}
        for part in self._parts:
            part.release(kept)

    def field(self, name: str) -> Column:
        if name not in self._fields:
            self._fields[name] = Column.concat([part.field(name) for part in self._parts])
        return self._fields[name]

    def elements(self) -> tuple[Ints, Column]:
        return self._elements

    @cached_property
    def _elements(self) -> tuple[Ints, Column]:
        lengths, elements = zip(*[part.elements() for part in self._parts], strict=True)
        return np.concatenate(lengths), Column.concat(elements)

    def split(self, slots: Ints) -> Iterator[tuple[Ints, Heap, Ints]]:
        """Yield for each part in use: the positions in `slots`, the part, and its own slots."""
        numbers = np.searchsorted(self._starts, slots, side="right") - 1
        for number in np.unique(numbers).tolist():
            rows = np.flatnonzero(numbers == number)
            yield rows, self._parts[number], slots[rows] - self._starts[number]

    def values(self, slots: Ints, names: Names = None) -> list[Any]:
        found = np.empty(len(slots), object)
        for rows, part, own in self.split(slots):
            found[rows] = np.fromiter(part.values(own, names), object)
        return list(found)


def batch_of(documents: list[Document]) -> Column:
    """Wrap the output of row code as a batch, without looking at the documents."""
    return Column.over(OBJECT, ListHeap(documents))
