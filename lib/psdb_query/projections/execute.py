"""Compilation of a parsed projection to closures.

As in MongoDB, a projection runs in three steps, which determine the field order of the result:

1. Fields are kept or dropped, in the order of the document.
2. Computed fields are set, in the order of the specification. An existing field keeps its position
   and a new one is appended.
3. `$slice` and the positional operator trim the arrays of the result.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.repeated_names import RepeatedName, set_every_occurrence
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced, with_pause_points
from psdb_query.context import CompileContext, Env
from psdb_query.filters.build import elem_match_position
from psdb_query.projections import tree

type Reshape = Callable[[Document], Document]
"""Step 1: keeps and drops the fields of a document."""
type Setter = Callable[[Document, Document, Env], None]
"""Step 2: `(root document, output, env)` sets the computed fields of the output in place."""
type Trim = Callable[[Document, Document, Env], Document]
"""Step 3: `(root document, output, env)` returns the output with one array trimmed."""
type Locate = Callable[[Document, Env], "str | None"]
"""Returns the array index at which the filter matched a document."""
type Apply = Callable[[Document, Env], Document]


_FEW_ELEMENTS: Final = 32
"""So few that `paced` would not count them."""
_COMPUTED: Final = (tree.Compute, tree.ElemMatch)
_TRIMMING: Final = (tree.Positional, tree.Slice)


class _Compiler(Struct, frozen=True):
    kind: tree.Kind
    ctx: CompileContext

    # Step 1: keep and drop fields.

    def reshape(self, fields: tree.Fields) -> Reshape:
        nested = {
            name: self.reshape_value(child)
            for name, child in paced(fields.children.items(), 10)
            if isinstance(child, tree.Fields)
        }
        if self.kind == "inclusion":
            kept = frozenset(n for n, c in paced(fields.children.items()) if _keeps(c))
            computed = frozenset(
                name
                for name, child in paced(fields.children.items())
                if isinstance(child, tree.Fields) and has_computed(child)
            )
            return _include(kept, nested, computed)
        dropped = frozenset(
            n for n, c in paced(fields.children.items()) if isinstance(c, tree.Drop)
        )
        return _exclude(dropped, nested)

    def reshape_value(self, fields: tree.Fields) -> Callable[[Any], Any]:
        """Compile step 1 for a nested value, which may be a document, an array or a scalar."""
        inner = self.reshape(fields)
        including = self.kind == "inclusion"
        # Step 2 sets computed fields in every element, so dropped elements keep a placeholder.
        placeholders = including and has_computed(fields)

        def reshape(value: Any) -> Any:
            kind = value.__class__
            if kind is dict:
                return inner(value)
            if kind is list:
                if len(value) <= _FEW_ELEMENTS and {dict}.issuperset(map(type, value)):
                    return list(map(inner, value))
                out = [reshape(element) for element in paced(value)]
                if including and not placeholders:
                    out = [element for element in out if element is not MISSING]
                return out
            return MISSING if including else value

        return reshape

    # Step 2: set computed fields.

    def setter(self, fields: tree.Fields) -> Setter | None:
        steps: list[Setter] = []
        for name, child in paced(fields.children.items(), 10):
            if isinstance(child, tree.Fields):
                inner = self.setter(child)
                if inner is not None:
                    steps.append(_set_nested(name, inner))
            elif isinstance(child, tree.Compute):
                steps.append(_set_computed(name, child.expression.evaluate))
            elif isinstance(child, tree.ElemMatch):
                steps.append(self.elem_match(name, child))
        if not steps:
            return None
        if len(steps) == 1:
            return steps[0]
        steps = with_pause_points(steps)

        def set_all(root: Document, out: Document, env: Env) -> None:
            for step in steps:
                step(root, out, env)

        return set_all

    def elem_match(self, name: str, leaf: tree.ElemMatch) -> Setter:
        position = elem_match_position(leaf.node, self.ctx)

        def set_match(root: Document, out: Document, _env: Env) -> None:
            value = root.get(name)
            index = position(value)
            if index is None:
                out.pop(name, None)
            else:
                assert isinstance(value, list)
                out[name] = [value[index]]

        return set_match


def _keeps(child: tree.Fields | tree.Leaf) -> bool:
    return isinstance(child, (tree.Keep, *_TRIMMING))


def _include(
    kept: frozenset[str], nested: dict[str, Callable[[Any], Any]], computed: frozenset[str]
) -> Reshape:
    """Compile an inclusion. A field in `computed` keeps its position until step 2 replaces it."""
    if len(kept) == 1 and not nested:
        (only,) = kept
        return lambda document: {only: document[only]} if only in document else {}
    if not nested:
        return lambda document: {n: v for n, v in document.items() if n in kept}

    def include(document: Document) -> Document:
        out = {}
        for name, value in document.items():
            if name in kept:
                out[name] = value
            elif name in nested:
                inner = nested[name](value)
                if inner is not MISSING or name in computed:
                    out[name] = inner
        return out

    return include


def _exclude(dropped: frozenset[str], nested: dict[str, Callable[[Any], Any]]) -> Reshape:
    if not dropped and not nested:
        return dict

    def exclude(document: Document) -> Document:
        if len(document) < len(dropped) + len(nested):
            out = {name: value for name, value in document.items() if name not in dropped}
            return out | {name: nested[name](out[name]) for name in out if name in nested}
        out = document.copy()
        for name in dropped:
            if name in out:
                del out[name]
        for name, reshape in nested.items():
            if name in out:
                out[name] = reshape(out[name])
        return out

    return exclude


def has_computed(fields: tree.Fields) -> bool:
    """Return whether the subtree contains a computed field."""
    return any(
        has_computed(child) if isinstance(child, tree.Fields) else isinstance(child, _COMPUTED)
        for child in paced(fields.children.values())
    )


def _set_computed(name: str, evaluate: Callable[[Document, Env], Any]) -> Setter:
    second = RepeatedName(name)

    def set_field(root: Document, out: Document, env: Env) -> None:
        value = evaluate(root, env)
        if value is MISSING:
            out.pop(name, None)
        elif name in out and second in out:
            set_every_occurrence(out, name, value)
        else:
            out[name] = value

    return set_field


def assign_field(documents: list[Document], name: str, values: Iterable[Any]) -> None:
    """Set a field of each document in place, or remove it where the value is missing."""
    second = RepeatedName(name)
    for document, value in zip(documents, values, strict=True):
        if value is MISSING:
            document.pop(name, None)
        elif name in document and second in document:
            set_every_occurrence(document, name, value)
        else:
            document[name] = value


def _set_nested(name: str, inner: Setter) -> Setter:
    """Set nested fields in a subdocument, in each element of an array, or in a new document."""

    def set_value(root: Document, value: Any, env: Env) -> Any:
        if value.__class__ is list:
            return [set_value(root, element, env) for element in paced(value)]
        out = dict(value) if value.__class__ is dict else {}
        inner(root, out, env)
        return out

    def set_field(root: Document, out: Document, env: Env) -> None:
        out[name] = set_value(root, out.get(name, MISSING), env)

    return set_field


# Step 3: trim arrays.


def _trims(fields: tree.Fields, prefix: tuple[str, ...], locate: Locate | None) -> list[Trim]:
    out: list[Trim] = []
    for name, child in paced(fields.children.items()):
        path = (*prefix, name)
        if isinstance(child, tree.Fields):
            out.extend(_trims(child, path, locate))
        elif isinstance(child, tree.Slice):
            out.append(_slice_trim(path, child))
        elif isinstance(child, tree.Positional):
            assert locate is not None
            out.append(_positional_trim(path, locate))
    return out


def _slice_trim(path: tuple[str, ...], leaf: tree.Slice) -> Trim:
    def trim(document: Document, at: int) -> Document:
        name = path[at]
        if name not in document:
            return document
        value = document[name]
        last = at + 1 == len(path)
        if value.__class__ is list:
            if last:
                value = slice_array(value, leaf.skip, leaf.limit)
            else:
                value = [trim(e, at + 1) if e.__class__ is dict else e for e in paced(value)]
        elif value.__class__ is dict and not last:
            value = trim(value, at + 1)
        return {**document, name: value}

    return lambda _root, out, _env: trim(out, 0)


def slice_array[Sliced: (list[Any], range)](array: Sliced, skip: int | None, limit: int) -> Sliced:
    """Apply the `$slice` projection operator of `find`."""
    if skip is None:
        return array[:limit] if limit >= 0 else array[limit:]
    start = max(0, len(array) + skip) if skip < 0 else skip
    return array[start : start + limit]


def _positional_trim(path: tuple[str, ...], locate: Locate) -> Trim:
    """Reduce the first array on the path to the element that matched the filter."""

    def trim(root: Document, document: Document, at: int, env: Env) -> Document:
        name = path[at]
        value = document.get(name)
        if value.__class__ is list:
            return {**document, name: [_element(value, locate(root, env))]}
        if value.__class__ is dict and at + 1 < len(path):
            assert isinstance(value, dict)
            return {**document, name: trim(root, value, at + 1, env)}
        return document

    return lambda root, out, env: trim(root, out, 0, env)


def _element(array: list[Any], position: str | None) -> Any:
    if position is None:
        message = "positional operator '.$' couldn't find a matching element in the array"
        raise MongoError(51246, message)
    if int(position) >= len(array):
        raise MongoError(51247, "positional operator '.$' element mismatch")
    return array[int(position)]


def compile_parsed(parsed: tree.Parsed, ctx: CompileContext, locate: Locate | None) -> Apply:
    compiler = _Compiler(parsed.kind, ctx)
    reshape = compiler.reshape(parsed.root)
    setter = compiler.setter(parsed.root)
    trims = with_pause_points(_trims(parsed.root, (), locate))
    if setter is None and not trims:
        return lambda document, _env: reshape(document)

    def apply(document: Document, env: Env) -> Document:
        out = reshape(document)
        if setter is not None:
            setter(document, out, env)
        for trim in trims:
            out = trim(document, out, env)
        return out

    return apply
