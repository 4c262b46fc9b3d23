"""Updates of encoded documents that decode and encode only the parts that change.

`decode_excerpt` decodes the values on some paths. `patched` compares two versions of a document or
of such an excerpt by object identity, and copies the bytes of everything that they share.

Invariant: an excerpt omits fields only from the objects that `patched` never encodes whole, which
are the large ones with few selected fields. The documents must be plain.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from itertools import compress
from operator import is_not
from typing import Any, Final

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.raw_fields import Spans, locate
from psdb_base.errors import MongoError, is_interruption
from psdb_base.limits import NESTING_STORED_MAX
from psdb_base.scheduling.pausing import pace

PATCHED_BYTES_MIN: Final = 1024
"""A smaller object or array is decoded and encoded whole."""
_CHANGES_MAX: Final = 32
"""An object or array with more changed values is encoded whole."""
_ELEMENTS_MAX: Final = 100_000
"""A longer one is too, because comparing its versions cannot pause."""
_EXCERPT_LEVELS: Final = 8
"""Fewer than the levels of a diff, which contains a deeper value whole."""
_SEARCHED_BYTES_PER_STEP: Final = 512
_OBJECT: Final = 0x03
_size_at: Final = struct.Struct("<i").unpack_from


def decode_excerpt(raw: bytes, selection: Mapping[str, Any]) -> Document | None:
    """Decode some fields of a document, or return None if it should be decoded whole.

    A `dict` in `selection` selects fields of a nested object. Any other value selects it whole.
    """
    if len(raw) < PATCHED_BYTES_MIN or len(selection) > _CHANGES_MAX:
        return None
    return bson_codec.decode_plain(_excerpt(raw, 0, selection, _EXCERPT_LEVELS))


def _excerpt(raw: bytes, start: int, selection: Mapping[str, Any], levels: int) -> bytes:
    end = start + _size_at(raw, start)[0]
    elements = []
    for name, inner in selection.items():
        encoded = name.encode() + b"\0"
        span = None if "\0" in name else locate(raw, encoded, start + 4, end)
        pace((end - start) // _SEARCHED_BYTES_PER_STEP)
        if span is None:
            continue
        first, last = span
        value = first + 1 + len(encoded)
        is_large = raw[first] == _OBJECT and last - value >= PATCHED_BYTES_MIN
        if is_large and levels and type(inner) is dict and len(inner) <= _CHANGES_MAX:
            elements.append((first, raw[first:value] + _excerpt(raw, value, inner, levels - 1)))
        else:
            elements.append((first, raw[first:last]))
    return bson_codec.with_size(b"".join([element for _, element in sorted(elements)]) + b"\0")


def patched(raw: bytes, old: Document, new: Document, spans: Spans | None = None) -> bytes | None:
    """Return the BSON of `new`, given that of `old`, or None if it should be encoded whole.

    That includes a result with a value that cannot be encoded, or is nested too deeply.

    Args:
        spans: Those of the fields of `old`, if the caller has located them.
    """
    known = {} if spans is None else dict(zip(old, spans, strict=True))
    parts: list[bytes | memoryview] = []
    try:
        return (
            b"".join(parts) if _patch(raw, 0, old, new, NESTING_STORED_MAX, parts, known) else None
        )
    except MongoError as error:
        if is_interruption(error):
            raise
        return None


def _patch(
    raw: bytes,
    start: int,
    old: Any,
    new: Any,
    levels: int,
    parts: list[bytes | memoryview],
    known: Mapping[str, tuple[int, int]],
) -> int:
    """Append the new version of the container at `start` and return its size, or else return 0."""
    if type(old) is not type(new) or type(old) not in (dict, list):
        return 0
    if max(len(old), len(new)) > _ELEMENTS_MAX:
        return 0
    size: int = _size_at(raw, start)[0]
    pace(len(old) // 8 + size // _SEARCHED_BYTES_PER_STEP)
    changes = _changes(old, new) if size >= PATCHED_BYTES_MIN else None
    if changes is None:
        return 0
    view, header, at, end = memoryview(raw), len(parts), start + 4, start + size
    parts.append(b"")
    changed, added = changes
    for name, before, after in changed:
        encoded = name.encode() + b"\0"
        span = known.get(name) or locate(raw, encoded, at, end)
        assert span is not None
        first, last = span
        value = first + 1 + len(encoded)
        parts.append(view[at:value])
        if inner := _patch(raw, value, before, after, levels - 1, parts, {}):
            size += inner - (last - value)
        else:
            element = b"" if after is MISSING else _elements({name: after}, levels)
            parts[-1:] = view[at:first], element
            size += len(element) - (last - first)
        at = last
    appended = _elements(added, levels) if added else b""
    parts += view[at : end - 1], appended, b"\0"
    size += len(appended)
    parts[header] = size.to_bytes(4, "little")
    return size


def _changes(old: Any, new: Any) -> tuple[list[tuple[str, Any, Any]], Document] | None:
    """Return the name and both versions of each changed value, in order, and the appended values.

    The result is None if there are many changes, or if values have moved.
    """
    if type(old) is list:
        positions = list(compress(range(len(old)), map(is_not, old, new)))
        if len(new) < len(old) or max(len(positions), len(new) - len(old)) > _CHANGES_MAX:
            return None
        added = {str(at): new[at] for at in range(len(old), len(new))}
        return [(str(at), old[at], new[at]) for at in positions], added
    names, kept = list(new), list(old)
    if names[: len(kept)] == kept:
        changed = list(compress(old, map(is_not, old.values(), new.values())))
    else:
        kept = list(filter(new.__contains__, old))
        changed = [name for name, value in old.items() if new.get(name, MISSING) is not value]
    if names[: len(kept)] != kept or max(len(changed), len(names) - len(kept)) > _CHANGES_MAX:
        return None
    added = {name: new[name] for name in names[len(kept) :]}
    return [(name, old[name], new.get(name, MISSING)) for name in changed], added


def _elements(fields: Document, levels: int) -> bytes:
    """Encode the elements of a container that may have `levels` levels, including its own."""
    raw = bson_codec.encode(fields)
    bson_codec.check_depth(raw, levels)
    return raw[4:-1]
