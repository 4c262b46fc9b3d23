"""Key generation for 2dsphere and 2d indexes: one entry per cell that a geometry touches.

A geospatial field's key component is the sort key of the cell id, so its index bounds are ordinary
integer intervals. Null stands for a missing geometry. In a 2dsphere index a few points map to
their leaf cells, and other shapes to a covering with larger cells. A 2d index holds only points.

The other fields of a compound index contribute their usual components in every combination;
parallel arrays are allowed. A document with no geometry (null and `[]` count as none) has no
entries.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import product
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents import paths
from psdb_base.documents.order import Collation, integer_key
from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import declare_pure, paced
from psdb_query.describe import text_of
from psdb_query.geo.cells import LEVEL_MAX, children_of, coarsened, leaf_of, number_of
from psdb_query.geo.cover import cover_geometry
from psdb_query.geo.geojson import is_number, number, read_stored, shape_error, usual_point
from psdb_query.geo.grid import Grid
from psdb_store.indexes.keys import NULL_KEY, KeyMaker, MultikeyPaths, make_plain, sign_of

declare_pure(__name__)

STORED_CELLS_MAX: Final = 8
"""Maximum number of cells in the covering of a stored shape's lines and polygons."""
_POINT_CELLS_MAX: Final = 64
"""The same for its points. A compound index multiplies the keys of its fields."""

type Cells = Callable[[Any, Document], list[int]]
"""Maps (value at the indexed path, document) to cell ids."""

_EMPTY: Final[tuple[Any, ...]] = [], {}
_NO_GEO_KEYS: Final = 16755
_NOT_A_PAIR: Final = 13026
_OUT_OF_GRID: Final = 13027
_ONE_NUMBER: Final = 13068
_INVALID_LOCATION: Final = 16804


def make_sphere(spec: Document, collation: Collation | None) -> KeyMaker:
    """Return the key generator of a 2dsphere index."""
    return _make(spec, collation, "2dsphere", _sphere_cells)


def make_flat(spec: Document, collation: Collation | None) -> KeyMaker:
    """Return the key generator of a 2d index."""
    grid = grid_of(spec)
    return _make(spec, collation, "2d", lambda value, doc: _flat_cells(grid, value, doc))


def grid_of(spec: Document) -> Grid:
    """Return the grid defined by a 2d index specification."""
    return Grid(
        int(number(spec.get("bits", 26))),
        number(spec.get("min", -180.0)),
        number(spec.get("max", 180.0)),
    )


def _make(spec: Document, collation: Collation | None, kind: str, cells: Cells) -> KeyMaker:
    plain: list[KeyMaker | None] = []
    field_paths: list[tuple[str, ...]] = []
    for name, direction in spec["key"].items():
        field_paths.append(paths.split(name))
        maker = None
        if direction != kind:
            maker = make_plain({name: sign_of(direction)}, collation, sparse=False)
        plain.append(maker)
    is_dense = spec.get("2dsphereIndexVersion") == 1

    def keys(doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
        parts: list[list[bytes]] = []
        masks: list[int] = []
        is_indexed = is_dense
        for parts_of_path, maker in zip(field_paths, plain, strict=True):
            if maker is not None:
                found, multikey = maker(doc)
                parts.append(found)
                masks.append(multikey[0] if multikey else 0)
                continue
            numbers, mask = _cells_along(doc, parts_of_path, cells)
            is_indexed = is_indexed or bool(numbers)
            parts.append(list(map(integer_key, numbers)) or [NULL_KEY])
            masks.append(mask)
        if not is_indexed:
            return [], None
        result = list(map(b"".join, product(*parts)))
        return result, (tuple(masks) if len(result) > 1 or any(masks) else None)

    return keys


def _cells_along(doc: Document, parts: tuple[str, ...], cells: Cells) -> tuple[Iterable[int], int]:
    """Return the cell ids at a path, and a bit mask of the path components that are arrays."""
    numbers: dict[int, None] = {}
    mask = 0
    for value in paced(paths.values_along(doc, parts, expand_leaf=False), 20):
        if value is MISSING or value is None or value is UNDEFINED or value in _EMPTY:
            continue
        if type(value) is list and not is_number(value[0]):
            mask |= 1 << (len(parts) - 1)
            for element in paced(value, 20):
                numbers.update(dict.fromkeys(cells(element, doc)))
        else:
            numbers.update(dict.fromkeys(cells(value, doc)))
    if len(parts) > 1:
        mask |= _intermediate_arrays(doc, parts)
    return numbers, mask


def _intermediate_arrays(doc: Document, parts: tuple[str, ...]) -> int:
    mask = 0
    for at in range(1, len(parts)):
        values = paths.values_along(doc, parts[:at], expand_leaf=False)
        if any(type(value) is list for value in values):
            mask |= 1 << (at - 1)
    return mask


def _sphere_cells(value: Any, doc: Document) -> list[int]:
    if point := usual_point(value):
        return [number_of(leaf_of(point))]
    try:
        geometry = read_stored(value)
        if geometry.strict:
            raise shape_error(f"can't index geometry with strict winding order: {text_of(value)}")
    except MongoError as error:
        message = f"Can't extract geo keys: {text_of(doc)}  {error.message}"
        raise MongoError(_NO_GEO_KEYS, message) from None
    covering = coarsened(list(map(leaf_of, paced(geometry.points, 3))), _POINT_CELLS_MAX)
    if geometry.lines or geometry.polygons:
        covering += cover_geometry(replace(geometry, points=()), STORED_CELLS_MAX, is_rough=True)
    if len(covering) == 1 and covering[0][1] < LEVEL_MAX:
        # A search may then assume that an index has only leaf cells, unless it is multikey.
        covering = list(children_of(covering[0]))
    return list(map(number_of, covering))


def _flat_cells(grid: Grid, value: Any, _doc: Document) -> list[int]:
    if type(value) is not dict and type(value) is not list:
        return []
    items = list(value.values()) if type(value) is dict else value
    if not items:
        return []
    if not is_number(items[0]):
        if type(items[0]) is dict or type(items[0]) is list:
            return [cell for item in paced(items, 10) for cell in _flat_cells(grid, item, _doc)]
        raise MongoError(
            _INVALID_LOCATION, "location object expected, location array not in correct format"
        )
    if len(items) < 2:
        raise MongoError(_ONE_NUMBER, "geo field only has 1 element")
    if not is_number(items[1]):
        raise MongoError(_NOT_A_PAIR, "geo values must be 'legacy coordinate pairs' for 2d indexes")
    point = number(items[0]), number(items[1])
    check_in_grid(_OUT_OF_GRID, grid, point, items)
    return [grid.number(point)]


def check_in_grid(code: int, grid: Grid, point: tuple[float, float], shown: Any) -> None:
    """Raise `code` if a point is outside the bounds of a 2d index."""
    if not grid.contains(point):
        raise MongoError(
            code,
            f"point not in interval of [ {grid.low:g}, {grid.high:g} ] :: caused by :: "
            f"{text_of(dict(zip(('0', '1'), shown[:2], strict=True)))}",
        )
