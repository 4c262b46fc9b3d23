"""Key generation for a batch of documents, one indexed field at a time.

It produces the same keys as `keys.make_plain`, which remains the definition, but with one pass over
the batch for each path component instead of several function calls for each document.
"""

from __future__ import annotations

from itertools import repeat
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.paths import array_index
from psdb_base.documents.values import UNDEFINED, Document
from psdb_base.sharding.shard_hash import hashed_keys
from psdb_store.indexes.keys import MultikeyPaths, is_descending

_NO_FIELDS: Final[Document] = {}
_ONLY_OBJECTS: Final[set[type]] = {dict}


def batch_entries(
    pattern: dict[str, Any],
    collation: order.Collation | None,
    docs: list[Document],
    suffixes: list[bytes],
) -> tuple[list[bytes], MultikeyPaths | None] | None:
    """Return the distinct keys of a non-sparse index, each followed by its document's suffix.

    Also return the multikey paths of the whole batch. The result is None if the rules for arrays
    are needed in full: for arrays in several fields or in a hashed one, or with array positions.
    """
    columns: list[list[bytes]] = []
    masks: list[int] = []
    owners: list[int] = []
    for path, direction in pattern.items():
        parts = path.split(".")
        values, positions, mask = _values_along(docs, parts)
        if mask:
            if owners or direction == "hashed" or any(array_index(p) is not None for p in parts):
                return None
            owners = positions
        columns.append(_components(values, direction, collation))
        masks.append(mask)
    if not owners:
        return list(map(b"".join, zip(*columns, suffixes, strict=True))), None
    expanded = [
        column if mask else [column[at] for at in owners]
        for column, mask in zip([*columns, suffixes], [*masks, 0], strict=True)
    ]
    return list(dict.fromkeys(map(b"".join, zip(*expanded, strict=True)))), tuple(masks)


def _values_along(docs: list[Document], parts: list[str]) -> tuple[list[Any], list[int], int]:
    """Return the values at a path, with arrays expanded and None for a missing field.

    If there are arrays, also return each value's position in `docs` and the mask of the path
    components that hold them.
    """
    values: list[Any] = docs
    owners: list[int] = []
    mask, kinds = 0, _ONLY_OBJECTS
    for depth, part in enumerate(parts):
        if kinds != _ONLY_OBJECTS:
            values = [value if type(value) is dict else _NO_FIELDS for value in values]
        values = list(map(dict.get, values, repeat(part)))
        if list in (kinds := set(map(type, values))):
            mask |= 1 << depth
            empty = [UNDEFINED if depth == len(parts) - 1 else None]
            arrays = [(value or empty) if type(value) is list else (value,) for value in values]
            pairs = zip(owners or range(len(docs)), arrays, strict=True)
            owners = [owner for owner, array in pairs for _ in array]
            values = [element for array in arrays for element in array]
    return values, owners, mask


def _components(
    values: list[Any], direction: Any, collation: order.Collation | None
) -> list[bytes]:
    if direction == "hashed":
        return hashed_keys(values if collation is None else order.keys(values, collation))
    keys = order.keys(values, collation)
    return list(map(order.descending, keys)) if is_descending(direction) else keys
