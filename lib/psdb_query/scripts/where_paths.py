"""Projection pushdown for `$where` and `map`: a script receives only the fields that it names.

The analysis is lexical and conservative. Every mention of the document, even in a string or in a
nested function, must begin a chain of plain property names. Otherwise the script gets all fields.
A name that is called may be a method, which can read any field of the object before it.
"""

from __future__ import annotations

import re
from typing import Any, Final

from bson.code import Code as JavaScript

from psdb_base.documents.values import MISSING, Document

type Selection = dict[str, Selection] | None
"""The names that a script reads from an object, or None if it may read anything."""

_SOURCE_CHARACTERS_MAX: Final = 4096
_DEPTH_MAX: Final = 20
_NAME: Final = re.compile(r"[\w$]+")
_MENTION: Final = re.compile(r"\b(?:this|obj)\b((?:\.[A-Za-z_$][\w$]*)*)", re.ASCII)
_CALL: Final = re.compile(r"[\s)]*(?:[(`]|\?\.|/[*/]|<!--|-->)")
"""What follows a name that is called, or a comment that could hide that."""
_REFLECTION: Final = re.compile(r"eval|Function|constructor|globalThis|prototype|__|\\u|[^\0-~]")
"""Ways to reach the document without a mention, and names that `_MENTION` would cut short."""


def selection_of(script: str, stored: Document | None = None) -> Selection:
    """Return the paths that a script may read from `this` or `obj`.

    `stored` has the variables of `system.js`, whose functions can also read `obj`.
    """
    source = _with_callees(script, dict(stored or {}))
    if source is None or _REFLECTION.search(source):
        return None
    root: dict[str, Any] = {}
    for mention in _MENTION.finditer(source):
        parent, name = root, ""
        names = mention[1].split(".")[1:_DEPTH_MAX]
        for following in names[:-1] if _CALL.match(source, mention.end()) else names:
            if (parent := parent.setdefault(name, {})) is None:
                break
            name = following
        else:
            parent[name] = None
    selection: Selection = root.get("", {})
    return selection


def _with_callees(source: str, unnamed: Document) -> str | None:
    """Append the stored functions that a source names, directly or through each other."""
    while len(source) <= _SOURCE_CHARACTERS_MAX:
        names = unnamed.keys() & _NAME.findall(source)
        if not names:
            return source
        for value in map(unnamed.pop, sorted(names)):
            if type(value) in (dict, list):  # it may contain functions
                return None
            if type(value) is JavaScript:
                source += f"\n{value}"
    return None


def selected(document: Document, selection: Selection) -> Document:
    """Return the part of an object that a selection reads."""
    if selection is None:
        return document
    result = {}
    for name, inner in selection.items():
        value = document.get(name, MISSING)
        if type(value) is JavaScript:  # its source can read any field through `obj`
            return document
        if value is not MISSING:
            result[name] = selected(value, inner) if type(value) is dict else value
    return result
