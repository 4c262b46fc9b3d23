"""The buffers in which the values of new documents collect until they become a segment.

A hash table costs over 100 bytes per term, so the terms of a column are sorted and packed whenever
a *run* of them has accumulated. Sealing the column merges its runs.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, Final

from msgspec import msgpack

from psdb_base.numpy_import import np
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import pace, paced
from psdb_query.search.arrays import Array, narrowed
from psdb_query.search.segments import columns
from psdb_query.search.segments.columns import (
    Column,
    KeywordColumn,
    NumberColumn,
    Postings,
    SparseColumn,
    TextColumn,
    VectorColumn,
    keyword_column,
    text_column,
)
from psdb_query.search.segments.paged import packed, paged
from psdb_query.search.segments.segment import Columns, Nesting, Segment, segment_of
from psdb_query.search.segments.terms import Terms, terms_of
from psdb_query.search.slices import pace_elements

type Row = tuple[Any, ...]
"""An entry of a `SparseColumn`: the arguments of its builder's `add_row`."""

_SPARSE_BYTES: Final = 4096
_RUN_BYTES: Final = 3 * 1024 * 1024
_TERM_BYTES: Final = 120
_COLUMN_BYTES: Final = 1000
_MEASURED_ELEMENTS: Final = 1 << 16
_CONVERTED_CODES: Final = 4096
_COUNTING: Final = array("I", range(4096))
_VALUE_GAP: Final = 100
"""The positions skipped between the elements of an array, so that no phrase spans two."""


def _view(values: array[Any]) -> Array:
    return np.frombuffer(values, values.typecode)


def _is_small(builder: ColumnBuilder | _Run) -> bool:
    """Return whether the values fit a `SparseColumn`. Sealing so few counts no steps."""
    return builder.size_bytes <= _SPARSE_BYTES


def _count_nothing(_elements: int) -> None:
    pass


class _Run(dict[Any, int]):
    """A sequence of strings or byte strings. The dictionary numbers the distinct ones."""

    def __init__(self) -> None:
        self.codes: list[int] = []
        self._term_bytes = 0

    def __missing__(self, term: str | bytes) -> int:
        self._term_bytes += _TERM_BYTES + len(term)
        code = self[term] = len(self)
        return code

    @property
    def size_bytes(self) -> int:
        return self._term_bytes + 16 * len(self.codes)

    def sequence(self) -> list[Any]:
        return list(map(list(self).__getitem__, self.codes))

    def sort(self, encode: Callable[[Any], bytes]) -> tuple[Terms, Array]:
        """Return the distinct terms, and the ordinal of each element of the sequence."""
        is_small = _is_small(self)
        counted: Callable[[Any], Any] = iter if is_small else paced
        ascending = sorted(self) if is_small else paced_sorted(self)
        ordinals = np.empty(len(self), np.min_scalar_type(len(self)))
        ordinals[list(map(self.__getitem__, counted(ascending)))] = np.arange(len(self))
        terms = terms_of(list(map(encode, counted(ascending))))
        codes = array("I")
        for start in range(0, len(self.codes), _CONVERTED_CODES):
            codes.fromlist(self.codes[start : start + _CONVERTED_CODES])
            if not is_small:
                pace_elements(_CONVERTED_CODES)
        return terms, ordinals[_view(codes)]


class NumberBuilder:
    """Collects doubles."""

    typecode = "d"

    def __init__(self) -> None:
        self._docs = array("I")
        self._values: array[Any] = array(self.typecode)

    @property
    def size_bytes(self) -> int:
        return 12 * len(self._docs)

    def add(self, doc: int, value: float) -> None:
        self._docs.append(doc)
        self._values.append(value)

    add_row = add

    def rows(self) -> list[Row]:
        return list(zip(self._docs, self._values, strict=True))

    def seal(self) -> NumberColumn:
        if not _is_small(self):
            pace_elements(len(self._docs) // 4)
        return NumberColumn(packed(_view(self._docs)), paged(_view(self._values)))


class IntegerBuilder(NumberBuilder):
    """Collects 64-bit integers or dates."""

    typecode = "q"


class KeywordBuilder:
    def __init__(self) -> None:
        self._docs = array("I")
        self._run = _Run()
        self._sorted: list[tuple[Terms, Array]] = []
        self._sorted_bytes = 0

    @property
    def size_bytes(self) -> int:
        return self._sorted_bytes + self._run.size_bytes

    def add(self, doc: int, value: bytes) -> None:
        if self._run.size_bytes >= _RUN_BYTES:
            self._end_run()
        self._docs.append(doc)
        self._run.codes.append(self._run[value])

    add_row = add

    def rows(self) -> list[Row] | None:
        return None if self._sorted else list(zip(self._docs, self._run.sequence(), strict=True))

    def _end_run(self) -> None:
        terms, ordinals = self._run.sort(bytes)
        self._sorted.append((terms, ordinals))
        self._sorted_bytes += len(terms.text) + 8 * len(terms) + 6 * len(ordinals)
        self._run = _Run()

    def seal(self) -> KeywordColumn:
        self._end_run()
        return keyword_column(_view(self._docs), self._sorted)


class TextBuilder:
    def __init__(self) -> None:
        self._docs, self._lengths, self._totals = array("I"), array("I"), array("I")
        self._run, self._occurrences, self._positions = _Run(), array("I"), array("I")
        self._sorted: list[Postings] = []
        self._sorted_bytes = self._origin = self._last = 0
        self._has_positions = False

    @property
    def size_bytes(self) -> int:
        return 12 * len(self._docs) + self._sorted_bytes + self._run.size_bytes

    def begin_value(self, doc: int, *, has_positions: bool) -> None:
        self._has_positions |= has_positions
        if self._docs and self._docs[-1] == doc:
            self._origin = max(self._origin, self._last + 1) + _VALUE_GAP
            return
        self._docs.append(doc)
        self._lengths.append(0)
        self._totals.append(0)
        self._origin, self._last = 0, -1

    def add(self, terms: Sequence[str], positions: Sequence[int] | None, total: int) -> None:
        """Add terms to the current value.

        Args:
            positions: Their ascending positions in the value, or None for 0, 1, 2 and so on.
            total: The number of tokens that they stand for.
        """
        if not terms:
            return
        if self._run.size_bytes >= _RUN_BYTES:
            self._end_run()
        origin = self._origin
        if positions is None:
            end = origin + len(terms)
            # Copying an array is much faster than converting integers.
            fits = end <= len(_COUNTING)
            self._positions.extend(_COUNTING[origin:end] if fits else range(origin, end))
            self._lengths[-1] += len(terms)
        else:
            self._positions.extend([origin + position for position in positions])
            self._lengths[-1] += len(set(positions)) - (origin + positions[0] == self._last)
        self._last = self._positions[-1]
        self._totals[-1] += total
        self._run.codes += map(self._run.__getitem__, terms)
        self._occurrences += self._docs[-1:] * len(terms)

    def add_row(
        self, doc: int, total: int, terms: list[str], positions: list[int], has_positions: bool
    ) -> None:
        self.begin_value(doc, has_positions=has_positions)
        self.add(terms, positions, total)

    def rows(self) -> list[Row] | None:
        if self._sorted:
            return None
        terms, positions = self._run.sequence(), self._positions.tolist()
        rows: list[Row] = []
        start = 0
        for doc, total in zip(self._docs, self._totals, strict=True):
            stop = bisect_right(self._occurrences, doc)
            rows.append((doc, total, terms[start:stop], positions[start:stop], self._has_positions))
            start = stop
        return rows

    def _end_run(self) -> None:
        terms, ordinals = self._run.sort(str.encode)
        order = ordinals.argsort(kind="stable")
        if not _is_small(self._run):
            pace_elements(len(order))
        counts = np.bincount(ordinals, minlength=len(terms)).astype(np.int32)
        positions = narrowed(_view(self._positions)[order]) if self._has_positions else None
        docs = narrowed(_view(self._occurrences)[order])
        self._sorted.append(Postings(terms, counts, docs, positions))
        self._sorted_bytes += len(terms.text) + 12 * len(terms) + 4 * len(docs)
        self._run, self._occurrences, self._positions = _Run(), array("I"), array("I")

    def seal(self) -> TextColumn:
        count_work = _count_nothing if _is_small(self) else pace_elements
        self._end_run()
        entries = _view(self._docs), _view(self._lengths), _view(self._totals)
        return text_column(entries, self._sorted, count_work)


class VectorBuilder:
    """Collects vectors of one length and type, and drops those that are not finite."""

    def __init__(self) -> None:
        self._docs = array("I")
        self._elements = bytearray()
        self._dtype: np.dtype[Any] | None = None
        self._may_be_zero = True

    @property
    def size_bytes(self) -> int:
        return 8 * len(self._docs) + len(self._elements)

    def add(self, doc: int, vector: Array, *, may_be_zero: bool) -> None:
        self._docs.append(doc)
        self._elements += vector.data
        self._dtype, self._may_be_zero = vector.dtype, may_be_zero

    def rows(self) -> None:
        return None

    def seal(self) -> VectorColumn:
        docs = _view(self._docs)
        vectors = np.frombuffer(self._elements, self._dtype).reshape(len(docs), -1)
        rows, norms = max(1, _MEASURED_ELEMENTS // vectors.shape[1]), np.empty(len(docs))
        for start in range(0, len(docs), rows):
            with np.errstate(invalid="ignore"):
                wide = vectors[start : start + rows].astype(np.float64)
                norms[start : start + rows] = np.sqrt(np.einsum("ij,ij->i", wide, wide))
            pace_elements(wide.size // 8)
        usable = np.isfinite(norms) & ((norms > 0) | self._may_be_zero)
        if not usable.all():
            docs, vectors, norms = docs[usable], vectors[usable], norms[usable]
        norms = np.minimum(norms, 1e38).astype(np.float32)
        return VectorColumn(packed(docs), paged(vectors, columns.VECTOR_PAGE_BYTES), paged(norms))


type ColumnBuilder = NumberBuilder | KeywordBuilder | TextBuilder | VectorBuilder
ROW_BUILDERS: Final[dict[str, Any]] = {
    kind.__name__: kind for kind in (NumberBuilder, IntegerBuilder, KeywordBuilder, TextBuilder)
}


def column_of(builder: ColumnBuilder) -> Column | None:
    """Return a builder's column, which is sparse if it is small, or None if it is empty."""
    if _is_small(builder) and (rows := builder.rows()) is not None:
        pace(len(rows))
        return SparseColumn(type(builder).__name__, msgpack.encode(rows)) if rows else None
    pace(200)
    column = builder.seal()
    return column if len(column.docs) else None


def arrays_of(column: Column) -> Any:
    """Return a column in the form that searches read."""
    return _expanded(column) if type(column) is SparseColumn else column


@lru_cache(maxsize=256)
def _expanded(column: SparseColumn) -> Column:
    builder = ROW_BUILDERS[column.builder]()
    for row in msgpack.decode(column.rows):
        builder.add_row(*row)
    # No steps are counted, or the pauses of a search would depend on the cache. See `_is_small`.
    expanded: Column = builder.seal()
    return expanded


class SegmentBuilder:
    """The documents of a future segment. Their keys must be distinct."""

    def __init__(self) -> None:
        self._keys, self._fingerprints = array("q"), array("Q")
        self._nestings: dict[int, tuple[int, array[int], array[int]]] = {}
        self._columns: dict[tuple[int, str, str], Any] = {}

    def __len__(self) -> int:
        return len(self._keys)

    @property
    def size_bytes(self) -> int:
        nested = sum(len(parents) for _, parents, _ in self._nestings.values())
        values: int = sum(_COLUMN_BYTES + column.size_bytes for column in self._columns.values())
        return 16 * len(self._keys) + 8 * nested + values

    def add_root(self, key: int, fingerprint: int) -> int:
        """Begin a document, and return its number."""
        self._keys.append(key)
        self._fingerprints.append(fingerprint)
        return len(self._keys) - 1

    def add_child(self, level: int, parent_level: int, parent: int) -> int:
        """Begin an embedded document within the last root document, and return its number."""
        if level not in self._nestings:
            self._nestings[level] = parent_level, array("I"), array("I")
        _, parents, roots = self._nestings[level]
        parents.append(parent)
        roots.append(len(self._keys) - 1)
        return len(parents) - 1

    def column[B: ColumnBuilder](self, level: int, path: str, kind: str, create: type[B]) -> B:
        column: B | None = self._columns.get((level, path, kind))
        if column is None:
            column = self._columns[level, path, kind] = create()
        return column

    def seal(self) -> Segment:
        """Return the segment. The builder cannot be used afterward."""
        sealed: Columns = {}
        for name in list(self._columns):
            level, path, kind = name
            if (column := column_of(self._columns.pop(name))) is not None:
                sealed.setdefault(level, {}).setdefault(path, {})[kind] = column
            pace(10)
        nestings = {
            level: Nesting(parent_level, packed(_view(parents)), packed(_view(roots)))
            for level, (parent_level, parents, roots) in self._nestings.items()
        }
        return segment_of(_view(self._keys), _view(self._fingerprints), nestings, sealed)
