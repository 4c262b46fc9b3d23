"""The values at the paths of BSON documents, which are compared and replaced as bytes.

An object is compared field by field, so its own value only says that it is an object. The document
itself has the empty path. An array is one value, and so are all fields with one repeated name.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final

from psdb_base.encoding import bson_codec

type Path = tuple[str, ...]
type Differences = dict[Path, tuple[bytes, bytes]]
"""The old and the new value of some paths. A value is `ABSENT`, `OBJECT`, or a BSON element."""
ABSENT: Final = b""
OBJECT: Final = b"{}"
ROOT: Final[Path] = ()
_OBJECT_TYPE: Final = 3
_ARRAY_TYPE: Final = b"\x04"


def prefixes(path: Path) -> Iterator[Path]:
    """Yield the root, the paths of the objects that contain a field, and the field's own."""
    return (path[:length] for length in range(len(path) + 1))


def is_array(value: bytes) -> bool:
    return value.startswith(_ARRAY_TYPE)


def differences(old: bytes | None, new: bytes | None) -> Differences:
    """Return every path whose value differs, including those within an object that one lacks."""
    found: Differences = {}
    if (old is None) != (new is None):
        found[ROOT] = (ABSENT, OBJECT) if old is None else (OBJECT, ABSENT)
    _compare(old, new, ROOT, found)
    return found


def _compare(old: bytes | None, new: bytes | None, parent: Path, found: Differences) -> None:
    olds, news = _elements(old), _elements(new)
    for name in olds | news:
        was, now = olds.get(name, ABSENT), news.get(name, ABSENT)
        if was != now:
            path, inner_was, inner_now = (*parent, name), _object_in(was), _object_in(now)
            if not (inner_was and inner_now):
                found[path] = OBJECT if inner_was else was, OBJECT if inner_now else now
            if inner_was or inner_now:
                _compare(inner_was, inner_now, path, found)


def with_values(raw: bytes | None, values: Mapping[Path, bytes], model: bytes | None) -> bytes:
    """Return a document with some paths set. A field returns behind its predecessor in `model`."""
    present, earlier = _elements(raw), _elements(model)
    by_name: defaultdict[str, dict[Path, bytes]] = defaultdict(dict)
    for path, value in values.items():
        if path:
            by_name[path[0]][path[1:]] = value
    result = dict(present)
    for name, inner in by_name.items():
        body = _object_in(present.get(name, ABSENT))
        value = inner.get(ROOT, OBJECT if body else present.get(name, ABSENT))
        if value == OBJECT:
            body = with_values(body, inner, _object_in(earlier.get(name, ABSENT)))
            value = _element(name, _OBJECT_TYPE, body)
        result[name] = value
    followers: defaultdict[str | None, list[str]] = defaultdict(list)
    predecessor = None
    for name in earlier:
        if name in present:
            predecessor = name
        elif name in result:
            followers[predecessor].append(name)
    names = [*followers[None], *(one for name in present for one in (name, *followers[name]))]
    content = b"".join(result[name] for name in dict.fromkeys([*names, *result]))
    return (len(content) + 5).to_bytes(4, "little") + content + b"\0"


def _elements(raw: bytes | None) -> dict[str, bytes]:
    found: dict[str, bytes] = {}
    for name, kind, value in bson_codec.fields(raw) if raw else ():
        found[name] = found.get(name, ABSENT) + _element(name, kind, value)
    return found


def _element(name: str, kind: int, value: bytes) -> bytes:
    return b"%c%b\0%b" % (kind, name.encode(), value)


def _object_in(element: bytes) -> bytes | None:
    """Return the value of an element if that is one object."""
    if not element or element[0] != _OBJECT_TYPE:
        return None
    body = element[element.index(0) + 1 :]
    return body if len(body) == int.from_bytes(body[:4], "little") else None
