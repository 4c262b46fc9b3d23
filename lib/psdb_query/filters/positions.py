"""Resolution of the positional operator `$`: the array index at which a filter matched.

MongoDB uses the last condition of a conjunction that searched an array, in normalized order.
Negations and disjunctions provide no index. Within one condition, the outermost searched array
counts; selecting an element by an explicit index in the path is not a search.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from psdb_base.documents.paths import array_index
from psdb_base.documents.values import MISSING
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.filters import tree
from psdb_query.filters.build import (
    compile_match,
    compile_test,
    elem_match_position,
    looks_at_elements,
)
from psdb_query.filters.traverse import Test

type Position = Callable[[Any, Env], "int | bool"]
"""Returns the matching element's index, `NO_INDEX` for a match without one, or False."""

NO_INDEX: Final = -1


def compile_position(node: tree.Node, ctx: CompileContext) -> Position:
    """Compile a node to a predicate that also reports the array index of the match."""
    if isinstance(node, tree.And):
        return _and_position(node, ctx)
    if isinstance(node, (tree.ElemMatchObject, tree.ElemMatchValue)):
        return _elem_match_position(node, ctx)
    if isinstance(node, tree.Text):
        return lambda _document, _env: NO_INDEX
    path = getattr(node, "path", None)
    if path is not None:
        test = compile_test(node, ctx)
        elements = looks_at_elements(node)
        parts = tuple(path.split("."))
        return lambda document, _env: _walk(document, parts, 0, test, elements=elements)
    match = compile_match(node, ctx)
    return lambda document, env: NO_INDEX if match(document, env) else False


def _and_position(node: tree.And, ctx: CompileContext) -> Position:
    positions = [compile_position(child, ctx) for child in node.children]

    def position(document: Any, env: Env) -> int | bool:
        last = NO_INDEX
        for find in positions:
            found = find(document, env)
            if found is False:
                return False
            if found != NO_INDEX:
                last = found
        return last

    return position


def _elem_match_position(
    node: tree.ElemMatchObject | tree.ElemMatchValue, ctx: CompileContext
) -> Position:
    find = elem_match_position(node, ctx)
    parts = tuple(node.path.split("."))
    hit: list[int] = []

    def test(value: Any) -> bool:
        index = find(value)
        if index is None:
            return False
        hit[:] = [index]
        return True

    def position(document: Any, _env: Env) -> int | bool:
        found = _walk(document, parts, 0, test, elements=False)
        return hit[0] if found == NO_INDEX else found

    return position


def _walk(document: Any, parts: tuple[str, ...], at: int, test: Test, *, elements: bool) -> Any:
    """Traverse a document from `parts[at]` by the rules of `traverse`."""
    value = document.get(parts[at], MISSING)
    if at + 1 == len(parts):
        if elements and value.__class__ is list:
            for index, element in enumerate(paced(value)):
                if test(element):
                    return index
        return NO_INDEX if test(value) else False
    if value.__class__ is dict:
        return _walk(value, parts, at + 1, test, elements=elements)
    if value.__class__ is list:
        return _walk_array(value, parts, at + 1, test, elements=elements)
    return NO_INDEX if test(MISSING) else False


def _walk_array(array: Any, parts: tuple[str, ...], at: int, test: Test, *, elements: bool) -> Any:
    position = array_index(parts[at])
    for index, element in enumerate(paced(array)):
        if element.__class__ is dict and (
            _walk(element, parts, at, test, elements=elements) is not False
        ):
            return index
        if index == position:
            found = _walk_element(element, parts, at + 1, test, elements=elements)
            if found is not False:
                return found
    return False


def _walk_element(
    element: Any, parts: tuple[str, ...], at: int, test: Test, *, elements: bool
) -> Any:
    if at == len(parts):
        return NO_INDEX if test(element) else False
    if element.__class__ is dict:
        return _walk(element, parts, at, test, elements=elements)
    if element.__class__ is list:
        return _walk_array(element, parts, at, test, elements=elements)
    return False
