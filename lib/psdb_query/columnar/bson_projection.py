"""Inclusion and exclusion projections that copy byte ranges instead of decoding documents."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import pairwise
from typing import TypeAlias

from psdb_base.numpy_import import np
from psdb_query.columnar.bson_reader import BSON_ARRAY, BSON_OBJECT, BsonValues, Buffer
from psdb_query.columnar.fallback import require
from psdb_query.columnar.segments import Ints, offsets_of
from psdb_query.projection import Projection
from psdb_query.projections import tree

Selection: TypeAlias = Mapping[str, "Selection | None"]
"""Field names, each with the selection of its own fields or None for its whole value."""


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


def project(raws: list[bytes], selection: Selection, *, including: bool = True) -> list[bytes]:
    """Keep or drop the selected fields of encoded documents.

    Raises UnsupportedError if a dotted path crosses an array.
    """
    documents = BsonValues.of_documents(raws)
    copier = _Copier(including=including)
    sizes = copier.add_objects(documents, selection)
    output = copier.copy(documents.buffer)
    return [output[start:end] for start, end in pairwise(offsets_of(sizes).tolist())]


class _Copier:
    """Collects the byte ranges of the output, which keep the order that they have in the input."""

    def __init__(self, *, including: bool) -> None:
        self._including = including
        self._starts: list[Ints] = []
        self._lengths: list[Ints] = []
        self._headers: list[tuple[Ints, Ints]] = []

    def _add(self, starts: Ints, ends: Ints) -> Ints:
        self._starts.append(starts)
        self._lengths.append(ends - starts)
        return self._lengths[-1]

    def add_objects(self, objects: BsonValues, selection: Selection) -> Ints:
        """Add the projection of some objects, and return their new sizes."""
        buffer, starts = objects.buffer, objects.offsets
        ends = starts + buffer.int32[starts]
        sizes = self._add(starts, starts + 4) + self._add(ends - 1, ends)
        unseen = len(objects) * len(selection)
        for step in objects.walk(BSON_OBJECT):
            whole = np.full(len(step.rows), not self._including)
            for name, inner in selection.items():
                at = step.named(name.encode(), buffer)
                if not len(at):
                    continue
                unseen -= len(at)
                if inner is None:
                    whole[at] = self._including
                    continue
                require(not (step.types[at] == BSON_ARRAY).any())
                at = at[step.types[at] == BSON_OBJECT]
                whole[at] = False
                nested = BsonValues(buffer, step.types[at], step.values[at])
                header = self._add(step.starts[at], step.values[at])
                sizes[step.rows[at]] += header + self.add_objects(nested, inner)
            if whole.any():
                rows = slice(None) if whole.all() else whole
                sizes[step.rows[rows]] += self._add(step.starts[rows], step.ends[rows])
            if self._including and not unseen:
                break
        self._headers.append((starts, sizes))
        return sizes

    def copy(self, source: Buffer) -> bytes:
        """Copy the ranges, and write the new size at the start of each object."""
        starts, lengths = np.concatenate(self._starts), np.concatenate(self._lengths)
        order = np.argsort(starts, kind="stable")
        starts, lengths = starts[order], lengths[order]
        output = source.copied(starts, lengths)
        int32 = np.ndarray(len(output) - 3, "<i4", output, strides=(1,))
        offsets = offsets_of(lengths)
        for objects, sizes in self._headers:
            int32[offsets[np.searchsorted(starts, objects)]] = sizes
        return output.tobytes()
