"""Key generation for ascending, descending and hashed indexes.

A key is a byte string that sorts in index order. It concatenates one component per field of the key
pattern: the value's `order.key`, inverted for a descending field. A missing field is indexed as
null. An array anywhere on a path produces one key per element (multikey), and an empty array at the
end of a path is indexed as undefined. All fields that traverse an array must traverse the same one.

Documents without arrays take a flat loop. The first array switches to `_Expansion`, which follows
MongoDB's documented rules, including those for numeric path components.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import repeat
from typing import Any, Final

from psdb_base.documents.order import Collation, descending, key
from psdb_base.documents.paths import array_index
from psdb_base.documents.values import MISSING, UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import CHUNK, declare_pure, paced
from psdb_base.sharding.shard_hash import hashed_key

declare_pure(__name__)

type MultikeyPaths = tuple[int, ...]
"""One bit mask per indexed field: bit n is set if component n of its path is an array."""

type KeyMaker = Callable[[Document], tuple[list[bytes], MultikeyPaths | None]]
"""Maps a document to its distinct keys, and its multikey paths if it has any."""

NULL_KEY: Final = key(None)
_NO_POSITION: Final = (MISSING, ())
_AMBIGUOUS: Final = 16746
_HASHED_ARRAY: Final = 16766


def component(value: Any, direction: Any, collation: Collation | None) -> bytes:
    """Encode one field's value as a key component.

    Args:
        value: The field's value; `MISSING` is encoded as null.
        direction: The value in the key pattern: a number (negative is descending) or `"hashed"`.
    """
    if value is MISSING:
        value = None
    if direction == "hashed":
        if collation is not None:
            value = key(value, collation)
        return hashed_key(value)
    encoded = key(value, collation)
    return descending(encoded) if direction < 0 else encoded


def sign_of(direction: Any) -> int:
    """Return 1 or -1 for a key pattern value of any numeric type."""
    return -1 if float(str(direction)) < 0 else 1


def is_descending(direction: Any) -> bool:
    return type(direction) is not str and sign_of(direction) < 0


def make_plain(pattern: dict[str, Any], collation: Collation | None, *, sparse: bool) -> KeyMaker:
    """Return the key generator for a pattern of ascending, descending and hashed fields."""
    names = list(pattern)
    directions = list(pattern.values())
    if len(names) == 1 and "." not in names[0] and directions[0] != "hashed":
        return _single(names[0], directions[0], collation, sparse)
    paths = [tuple(name.split(".")) for name in names]
    fields = list(zip(paths, directions, strict=True))
    expansion = _Expansion(names, paths, directions, collation, sparse=sparse)
    if not sparse and "hashed" not in directions and "." not in "".join(names):
        return _compound(pattern, collation, expansion)

    def keys(doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
        pieces = []
        found = False
        for parts, direction in fields:
            value: Any = doc
            for part in parts:
                if type(value) is dict:
                    value = value.get(part, MISSING)
                elif type(value) is list:
                    return expansion.run(doc)
                else:
                    value = MISSING
                    break
            if type(value) is list:
                return expansion.run(doc)
            if value is MISSING:
                pieces.append(component(None, direction, collation))
            else:
                found = True
                pieces.append(component(value, direction, collation))
        if sparse and not found:
            return [], None
        return [b"".join(pieces)], None

    return keys


def _single(name: str, direction: Any, collation: Collation | None, sparse: bool) -> KeyMaker:
    """Return the key generator for a single top-level field, by far the most common case."""
    is_reversed = direction < 0

    def keys(doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
        value = doc.get(name, MISSING)
        if type(value) is list:
            elements = paced(value) if len(value) > CHUNK else value or [UNDEFINED]
            encoded = [key(element, collation) for element in elements]
            ordered = paced(encoded) if len(encoded) > CHUNK else encoded
            return list(dict.fromkeys(map(descending, ordered) if is_reversed else ordered)), (1,)
        if value is MISSING:
            if sparse:
                return [], None
            value = None
        component_key = key(value, collation)
        return [descending(component_key) if is_reversed else component_key], None

    return keys


def _compound(pattern: dict[str, Any], collation: Collation | None, arrays: _Expansion) -> KeyMaker:
    """Return the key generator for several ordered top-level fields."""
    names, collations, inverted = list(pattern), repeat(collation), descending(bytes(range(256)))
    tables = [inverted if direction < 0 else None for direction in pattern.values()]

    def keys(doc: Document) -> tuple[list[bytes], MultikeyPaths | None]:
        values = [*map(doc.get, names)]
        if list in map(type, values):
            return arrays.run(doc)
        return [b"".join(map(bytes.translate, map(key, values, collations), tables))], None

    return keys


class _Expansion:
    """Key generation for documents that have arrays on indexed paths."""

    def __init__(
        self,
        names: list[str],
        paths: list[tuple[str, ...]],
        directions: list[Any],
        collation: Collation | None,
        *,
        sparse: bool,
    ) -> None:
        self._names = names
        self._paths = paths
        self._directions = directions
        self._collation = collation
        self._sparse = sparse

    def run(self, doc: Document) -> tuple[list[bytes], MultikeyPaths]:
        """Return the distinct keys and the multikey paths."""
        count = len(self._paths)
        masks = [0] * count
        keys: dict[bytes, None] = {}
        no_positions: list[tuple[Any, tuple[str, ...]]] = [_NO_POSITION] * count
        fixed, found = [MISSING] * count, [False] * count
        self._expand(doc, list(self._paths), fixed, found, no_positions, masks, keys)
        return list(keys), tuple(masks)

    def _expand(
        self,
        obj: Any,
        rest: list[tuple[str, ...]],
        fixed: list[Any],
        found: list[bool],
        positions: list[tuple[Any, tuple[str, ...]]],
        masks: list[int],
        keys: dict[bytes, None],
    ) -> None:
        """Resolve the remaining paths in `obj`, then recurse over the array found, if any.

        Args:
            obj: A document. Any other value resolves no path.
            rest: For each field, the remaining path; () once its value is known.
            fixed: For each field, the value extracted so far.
            found: For each field, whether a value was present.
            positions: For each field, the array element selected by a numeric path component, and
                the path after that component.
            masks: Output: the multikey paths.
            keys: Output: the keys.
        """
        rest, fixed, found = list(rest), list(fixed), list(found)
        array: list[Any] | None = None
        fields: list[int] = []
        for at, parts in enumerate(rest):
            if not parts:
                continue
            value, left, by_position = self._next(obj, parts, positions[at], at)
            rest[at] = left
            if value is MISSING:
                continue
            if type(value) is not list:
                fixed[at], found[at] = value, True
                continue
            if by_position and not left:
                fixed[at], found[at] = value or UNDEFINED, True  # a nested array is a single value
                continue
            if array is not None and value is not array:
                first, second = self._array_name(fields[0], rest), self._array_name(at, rest)
                raise MongoError(
                    Code.CANNOT_INDEX_PARALLEL_ARRAYS,
                    f"cannot index parallel arrays [{second}] [{first}]",
                )
            if self._directions[at] == "hashed":
                raise MongoError(
                    _HASHED_ARRAY,
                    "hashed indexes do not currently support array values. Found array at path: "
                    f"{self._names[at]}",
                )
            array = value
            found[at] = True
            fields.append(at)
            masks[at] |= 1 << (len(self._paths[at]) - len(left) - 1)
        if array is None:
            self._emit(fixed, found, keys)
        else:
            self._fan_out(array, fields, rest, fixed, found, masks, keys)

    def _array_name(self, at: int, rest: list[tuple[str, ...]]) -> str:
        """Return the path component at which an array was found."""
        return self._paths[at][len(self._paths[at]) - len(rest[at]) - 1]

    def _fan_out(
        self,
        array: list[Any],
        fields: list[int],
        rest: list[tuple[str, ...]],
        fixed: list[Any],
        found: list[bool],
        masks: list[int],
        keys: dict[bytes, None],
    ) -> None:
        if not array:
            for at in fields:
                if not rest[at]:
                    fixed[at] = UNDEFINED
                else:
                    found[at] = False
            self._expand(None, rest, fixed, found, [_NO_POSITION] * len(rest), masks, keys)
            return
        positions = [
            self._position(array, parts) if at in fields else _NO_POSITION
            for at, parts in enumerate(rest)
        ]
        for element in paced(array, 5):
            branch, branch_found = list(fixed), list(found)
            for at in fields:
                if rest[at]:
                    branch_found[at] = False
                else:
                    branch[at] = element
            self._expand(element, rest, branch, branch_found, positions, masks, keys)

    def _position(self, array: list[Any], parts: tuple[str, ...]) -> tuple[Any, tuple[str, ...]]:
        """Resolve a numeric first path component as an index into the array."""
        position = array_index(parts[0]) if parts else None
        if position is None or position >= len(array):
            return _NO_POSITION
        return array[position], parts[1:]

    def _next(
        self, obj: Any, parts: tuple[str, ...], position: tuple[Any, tuple[str, ...]], at: int
    ) -> tuple[Any, tuple[str, ...], bool]:
        """Return the value, the remaining path, and whether an array index selected the value."""
        has_field = type(obj) is dict and parts[0] in obj
        value, left = position
        if value is not MISSING:
            if has_field:
                raise MongoError(
                    _AMBIGUOUS,
                    "Ambiguous field name found in array (do not use numeric field names in "
                    f"embedded elements in an array), field: '{parts[0]}' for array: "
                    f"{self._names[at]}",
                )
            by_position = True
        elif has_field:
            value, left, by_position = obj, parts, False
        else:
            return MISSING, (), False
        while left:
            if type(value) is list:
                return value, left, False
            if type(value) is not dict:
                return MISSING, (), False
            value = value.get(left[0], MISSING)
            left = left[1:]
            by_position = False
        return value, (), by_position

    def _emit(self, fixed: list[Any], found: list[bool], keys: dict[bytes, None]) -> None:
        if self._sparse and not any(found):
            return
        pieces = [
            component(value, direction, self._collation)
            for value, direction in zip(fixed, self._directions, strict=True)
        ]
        keys[b"".join(pieces)] = None


class WildcardPaths(tuple[int, ...]):  # noqa: SLOT001 -- a tuple cannot have nonempty slots
    """The multikey paths of a wildcard index, whose key pattern does not name the arrays."""

    arrays: frozenset[str]

    def __eq__(self, other: object) -> bool:
        return type(other) is WildcardPaths and (*self, self.arrays) == (*other, other.arrays)

    def __hash__(self) -> int:
        return hash((*self, self.arrays))

    @classmethod
    def of(cls, masks: MultikeyPaths, arrays: set[str]) -> WildcardPaths:
        paths = cls(masks)
        paths.arrays = frozenset(arrays)
        return paths
