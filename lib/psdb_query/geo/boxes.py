"""Axis-aligned bounding boxes in three dimensions, and a bounding volume hierarchy over them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from psdb_base.scheduling.pausing import CHUNK, chunks
from psdb_query.geo.sphere import TOLERANCE, Vector

type Bounds = tuple[float, float, float, float, float, float]
"""The minimum `x`, `y` and `z`, followed by the maximum `x`, `y` and `z`."""

EVERYWHERE: Final[Bounds] = (-2.0, -2.0, -2.0, 2.0, 2.0, 2.0)
MARGIN: Final = 4 * TOLERANCE
"""The minimum padding of a box: touching counts as a match, and the predicates round."""

_LEAF_BOXES: Final = 8


def around(points: Sequence[Vector], padding: float = MARGIN) -> Bounds:
    """Return the padded bounding box of one or more points."""
    if len(points) > CHUNK:  # the corners of the boxes around its parts
        boxes = [around(part, 0.0) for part in chunks(points)]
        points = [corner for box in boxes for corner in (box[:3], box[3:])]
    xs, ys, zs = zip(*points, strict=True)
    return padded((min(xs), min(ys), min(zs), max(xs), max(ys), max(zs)), padding)


def padded(box: Bounds, padding: float) -> Bounds:
    x0, y0, z0, x1, y1, z1 = box
    return x0 - padding, y0 - padding, z0 - padding, x1 + padding, y1 + padding, z1 + padding


def overlap(a: Bounds, b: Bounds) -> bool:
    return (
        a[0] <= b[3] and b[0] <= a[3]
        and a[1] <= b[4] and b[1] <= a[4]
        and a[2] <= b[5] and b[2] <= a[5]
    )  # fmt: skip


class BoxTree:
    """A static index of boxes. Each node splits its boxes at the median of its longest axis."""

    __slots__ = ("_bounds", "_boxes", "_children", "_positions")

    def __init__(self, boxes: Sequence[Bounds], positions: list[int] | None = None) -> None:
        self._boxes = boxes
        self._positions = list(range(len(boxes))) if positions is None else positions
        self._children: tuple[BoxTree, ...] = ()
        self._bounds = EVERYWHERE
        if len(self._positions) > _LEAF_BOXES:
            self._split()

    def _split(self) -> None:
        boxes = self._boxes
        x0, y0, z0, x1, y1, z1 = zip(*[boxes[at] for at in self._positions], strict=True)
        self._bounds = min(x0), min(y0), min(z0), max(x1), max(y1), max(z1)
        axis = max(range(3), key=lambda axis: self._bounds[axis + 3] - self._bounds[axis])
        ordered = sorted(self._positions, key=lambda at: boxes[at][axis] + boxes[at][axis + 3])
        half = len(ordered) // 2
        self._children = BoxTree(boxes, ordered[:half]), BoxTree(boxes, ordered[half:])
        self._positions = []

    def search(self, box: Bounds) -> list[int]:
        """Return the positions of the boxes that overlap `box`, in ascending order."""
        if not self._children:
            return sorted(at for at in self._positions if overlap(self._boxes[at], box))
        if not overlap(self._bounds, box):
            return []
        return sorted(at for child in self._children for at in child.search(box))
