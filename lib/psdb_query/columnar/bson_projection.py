"""Inclusion and exclusion projections that copy byte ranges instead of decoding documents."""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from psdb_base.numpy_import import np
from psdb_query.columnar.bson_reader import BSON_ARRAY, BSON_OBJECT, BsonValues, Buffer, Step
from psdb_query.columnar.fallback import count_kernel, require
from psdb_query.columnar.segments import Array, Ints, Mask, offsets_of, segment_sums
from psdb_query.projection import Projection
from psdb_query.projections import tree

type Selection = Mapping[str, "Selection | None"]
"""Field names, each with the selection of its own fields or None for its whole value."""
_SLICED_BYTES_MIN: Final = 512
"""Ranges of this mean length are copied faster one by one than in vectorized blocks."""


def selection_of(projection: Projection) -> Selection | None:
    """Return the fields that a projection keeps or drops, or None if it does anything else."""
    named = tree.Keep if projection.kind == "inclusion" else tree.Drop

    def select(fields: tree.Fields) -> Selection | None:
        selection: dict[str, Selection | None] = {}
        for name, child in fields.children.items():
            if isinstance(child, tree.Fields):
                selection[name] = select(child)
                if selection[name] is None:
                    return None
            elif isinstance(child, named):
                selection[name] = None
            elif not isinstance(child, (tree.Keep, tree.Drop)):
                return None
        return selection

    return select(projection.tree)


def project(
    raws: list[bytes], selection: Selection, *, including: bool = True, is_plain: bool = True
) -> list[bytes]:
    """Keep or drop the selected fields of encoded documents.

    Raises UnsupportedError if that removes an element of an array, whose keys would then change.
    Unless the documents are plain, only top-level fields may be selected, and duplicates remain.
    """
    documents = BsonValues.of_documents(raws, is_writable=True, is_plain=is_plain)
    cutter = _Cutter(documents.buffer, including=including)
    cutter.cut(documents, selection)
    return cutter.documents(sum(map(len, raws)))


class _Cutter:
    """Collects the byte ranges to remove, and reduces the sizes of their containers in place.

    A size changes only after the walks over the container and over its parent have ended.
    """

    def __init__(self, buffer: Buffer, *, including: bool) -> None:
        self._including = including
        self._buffer = buffer
        self._starts: list[Ints] = []
        self._ends: list[Ints] = []

    def cut(self, values: BsonValues, selection: Selection) -> Ints:
        """Project the objects among some values, also within arrays. Return the bytes removed."""
        types = values.types.tobytes()
        removed = np.zeros(len(values), np.int64)
        if BSON_OBJECT in types:
            self._cut_objects(values, selection, removed)
        if BSON_ARRAY in types:
            lengths, elements = values.elements()
            require(not self._including or _are_containers(elements.types).all())
            removed += segment_sums(self.cut(elements, selection), lengths)
        is_smaller = slice(None) if removed.all() else removed > 0
        self._buffer.int32[values.offsets[is_smaller]] -= removed[is_smaller]
        return removed

    def _cut_objects(self, values: BsonValues, selection: Selection, removed: Ints) -> None:
        buffer = values.buffer
        unseen = int(np.count_nonzero(values.types == BSON_OBJECT)) * len(selection)
        names = {name.encode() + b"\0": name for name in selection}
        nested: dict[str, list[tuple[Ints, Array, Ints]]] = {}
        for step in _coalesced(values.walk(BSON_OBJECT), names):
            is_cut = np.full(len(step.rows), self._including)
            for name, at in _named(step, names, buffer):
                rows, types = step.rows[at], step.types[at]
                unseen -= len(rows)
                if selection[name] is None:
                    is_cut[at] = not self._including
                    continue
                if self._including:
                    is_cut[at] = ~_are_containers(types)
                nested.setdefault(name, []).append((rows, types, step.values[at]))
            if is_cut.any():
                at = slice(None) if is_cut.all() else is_cut
                self._remove(step.rows[at], step.starts[at], step.ends[at], removed)
            if not unseen and buffer.is_plain:
                if self._including:
                    starts = values.offsets[step.rows]
                    self._remove(step.rows, step.ends, starts + buffer.int32[starts] - 1, removed)
                break
        for name, parts in nested.items():
            rows, types, offsets = map(np.concatenate, zip(*parts, strict=True))
            removed[rows] += self.cut(BsonValues(buffer, types, offsets), selection[name] or {})

    def _remove(self, rows: Ints, starts: Ints, ends: Ints, removed: Ints) -> None:
        lengths = ends - starts
        if not lengths.any():
            return
        removed[rows] += lengths
        if self._ends and np.array_equal(self._ends[-1], starts):  # consecutive fields
            self._ends[-1] = ends
        else:
            self._starts.append(starts)
            self._ends.append(ends)

    def documents(self, size: int) -> list[bytes]:
        """Return the buffer's documents, which have `size` bytes, without the removed ranges."""
        buffer = self._buffer
        # The ranges are disjoint, so their starts and their ends sort in the same order.
        starts = np.sort(np.concatenate([buffer.starts, *self._ends]), kind="stable")
        ends = np.sort(np.concatenate([*self._starts, buffer.starts[1:], [size]]), kind="stable")
        if (lengths := ends - starts).sum() < len(starts) * _SLICED_BYTES_MIN:
            output = buffer.copied(starts, lengths).tobytes()
            edges = offsets_of(buffer.int32[buffer.starts]).tolist()
            return [output[start:end] for start, end in pairwise(edges)]
        view, spans = buffer.bytes.data, zip(starts.tolist(), ends.tolist(), strict=True)
        parts = [view[start:end] for start, end in spans]
        firsts = [*np.searchsorted(starts, buffer.starts).tolist(), len(parts)]
        return [b"".join(parts[first:end]) for first, end in pairwise(firsts)]


def _coalesced(steps: Iterator[Step], names: Container[bytes]) -> Iterator[Step]:
    """Join each run of steps that have the same rows and no selected name into one step."""
    run: Step | None = None
    for step in steps:
        count_kernel(len(step.rows))
        is_unselected = step.name is not None and step.name not in names
        if run is not None and is_unselected and step.rows is run.rows:
            run = replace(run, ends=step.ends)
            continue
        if run is not None:
            yield run
        run = step if is_unselected else None
        if run is None:
            yield step
    if run is not None:
        yield run


def _named(step: Step, names: dict[bytes, str], buffer: Buffer) -> list[tuple[str, Array | slice]]:
    """Return the selected names that occur in a step, with their positions."""
    if step.name is not None:
        return [(names[step.name], slice(None))] if step.name in names else []
    count_kernel(len(names) * len(step.rows))
    found = [(name, step.named(encoded[:-1], buffer)) for encoded, name in names.items()]
    return [(name, at) for name, at in found if len(at)]


def _are_containers(types: Array) -> Mask:
    found: Mask = (types == BSON_OBJECT) | (types == BSON_ARRAY)
    return found
