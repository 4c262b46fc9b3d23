"""Conversion of the JSON documents in log and data files back to BSON.

A document is *plain* if ordinary Extended JSON reproduces its BSON byte for byte. Other documents
are stored in the *exact* form, which is marked by a `$psdbExact` field.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from io import BytesIO
from itertools import repeat
from typing import Any, Final

import orjson

from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode, encode_plain
from psdb_base.encoding.extjson import (
    EXACT,
    LINE_SEPARATOR,
    TYPE_TAGS,
    from_json,
    joined_lines,
    raw_from_line,
    read_value,
)
from psdb_base.scheduling.pausing import CHUNK, declare_pure, paced

declare_pure(__name__)

_TAG_START: Final = b'{"$'


def read_document(value: dict[str, Any], tag_count: int = -1) -> tuple[bytes, Document, bool]:
    """Return the BSON, the decoded document, and whether the document is plain.

    Args:
        value: The parsed JSON. It becomes the document, unless `tag_count` is negative.
        tag_count: At least the number of type tags (`{"$`) in the JSON text; negative if unknown.
    """
    if tag_count and EXACT in value:
        raw = raw_from_line(value)
        return raw, decode(raw), False
    doc = read_plain(value, tag_count)
    return encode(doc), doc, True


def read_plain(value: dict[str, Any], tag_count: int = -1) -> Document:
    """Return the document for a plain JSON value. Arguments are as for `read_document`."""
    if tag_count > 0:
        _replace_tags(value, tag_count)
    return from_json(value) if tag_count < 0 else value


def read_plain_batch(
    values: list[dict[str, Any]], text: bytes, read: Callable[[Any], Any] = read_value
) -> list[Document]:
    """Turn plain JSON values into their documents. Each line of `text` has the JSON of one."""
    if b"$" not in text:
        return values
    if len(values) > 1 and (names := _common_tags(values, text.count(_TAG_START))):
        for name in names:
            for value in paced(values):
                value[name] = read(value[name])
        return values
    return list(map(read_plain, values, map(bytes.count, BytesIO(text), repeat(_TAG_START))))


def raws_of_plain(values: list[dict[str, Any]], text: bytes) -> list[bytes]:
    """Like `read_plain_batch`, but return BSON."""
    return encode_plain(read_plain_batch(values, text, _read_for_encoding))


def _read_for_encoding(tag: dict[str, Any]) -> Any:
    # A `datetime` is made ten times as fast as a `DatetimeMS`, and encoded faster without a zone.
    text = tag.get("$date")
    return datetime.fromisoformat(text[:-1]) if type(text) is str else read_value(tag)


def _common_tags(values: list[dict[str, Any]], tag_count: int) -> list[str]:
    """Return the top-level fields that hold a type tag in each value, if there are no other tags.

    That is the usual case, and it saves the search of each document.
    """
    if tag_count % len(values) or len(values[0]) > CHUNK:
        return []
    names = [name for name, item in values[0].items() if type(item) is dict and _are_tags([item])]
    if tag_count != len(names) * len(values):
        return []
    are_common = all(_are_tags(list(map(dict.get, values, repeat(name)))) for name in names)
    return names if are_common else []


def _are_tags(items: list[Any]) -> bool:
    return set(map(type, items)) == {dict} and not any(map(TYPE_TAGS.isdisjoint, items))


def _replace_tags(container: Any, left: int) -> int:
    """Replace the type tags in a container until `left` are found; return how many still are."""
    inner: list[Any] = []
    places = container if type(container) is dict else range(len(container))
    for place in places if len(places) <= CHUNK else paced(places):
        if type(item := container[place]) is list:
            inner.append(item)
        elif type(item) is dict:
            if not next(iter(item), "").startswith("$"):
                inner.append(item)
                continue
            container[place], left = read_value(item), left - 1
            if not left:
                return 0
    for item in inner:  # last, because most tags are at the top level
        if not (left := _replace_tags(item, left)):
            break
    return left


def read_all_plain(values: list[dict[str, Any]]) -> tuple[list[Document], list[bytes]] | None:
    """Return the documents and their JSON text, or None if any is not plain."""
    try:
        text = joined_lines(values)
    except orjson.JSONEncodeError:  # nested too deeply for orjson
        return None
    if _TAG_START in text and EXACT.encode() in text:
        return None
    lines = text.split(LINE_SEPARATOR)
    if _TAG_START in text:
        # Tags are replaced in place, so they are read from a copy: a prepared transaction encodes
        # its effects again, for its commit entry and for the manifest.
        values = list(map(orjson.loads, paced(lines)))
    return read_plain_batch(values, text), lines
