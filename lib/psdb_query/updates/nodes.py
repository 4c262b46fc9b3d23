"""The update tree: the compiled form of an operator-style update, applied by copy-on-write.

The tree mirrors the document. An `ObjectNode` has one child per field name, applied in MongoDB's
order: numeric names by value and others lexicographically. An `ArrayNode` has the children for
`$[]` and `$[identifier]`. A `Leaf` is one update operator at the end of a path.

`apply(old, state, path)` takes the current value, or MISSING, and returns the new one. It returns
the same object if nothing changed and `REMOVED` to delete the field. A container is copied at the
first change below it, so inputs are never modified and unchanged values are shared.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import compress, repeat
from operator import itemgetter
from typing import Any, Final

from psdb_base.documents.diff import (
    POSITION,
    Appended,
    EachElement,
    Rewritten,
    Written,
    WrittenPaths,
)
from psdb_base.documents.paths import updated_index
from psdb_base.documents.values import MISSING
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.paced_sort import paced_sorted
from psdb_base.scheduling.pausing import paced
from psdb_query.context import Env
from psdb_query.updates.state import REMOVED, UpdateState, dotted, element_text

type Path = tuple[str, ...]
type ElementTest = Callable[[Any, Env], bool]

PADDING_MAX: Final = 1_500_000
"""The maximum number of nulls with which an update may pad an array to reach an index."""
_POSITION_CACHE_MAX: Final = 64
_FEW_CHILDREN: Final = 8
"""So few that `paced` would not count them."""


class Leaf:
    """Base class of the update operators, each of which applies at the end of one path.

    Attributes:
        creates: Whether it creates a missing field.
        tolerant: Whether it ignores a path that a scalar or an array blocks, instead of failing.
        logged: How a diff shows the write, unless that is the new value if it differs.
    """

    __slots__ = ()
    creates = True
    tolerant = False
    logged: Appended | Rewritten | None = None

    def apply(self, old: Any, state: UpdateState, path: Path) -> Any:
        if old is MISSING:
            return self.create(state, path)
        return self.change(old, state, path)

    def change(self, old: Any, state: UpdateState, path: Path) -> Any:
        """Return the new value of an existing field, or `old` itself if it is unchanged."""
        raise NotImplementedError

    def create(self, _state: UpdateState, _path: Path) -> Any:
        """Return the value for a missing field, or MISSING to leave it absent."""
        return MISSING

    def block(self, value: Any, state: UpdateState, path: Path, rest: Path) -> None:
        """Handle a `value` at `path` that cannot contain the remaining components `rest`.

        Raises PathNotViable (28) unless the operator is tolerant.
        """
        if self.tolerant:
            return
        self._refuse(value, path, rest, state)

    def _refuse(self, value: Any, path: Path, rest: Path, _state: UpdateState) -> None:
        element = element_text(path[-1], value)
        if self.creates:
            message = f"Cannot create field '{rest[0]}' in element {{{element}}}"
        else:
            message = (
                f"Cannot use the part ({rest[0]}) of ({dotted(path + rest)}) "
                f"to traverse the element ({{{element}}})"
            )
        raise MongoError(Code.PATH_NOT_VIABLE, message)


class ObjectNode:
    """Updates to the fields of an object, or to array elements by index.

    `children` maps names to nodes. `positional` is the child for `$`, whose index is known only
    after the filter has matched.
    """

    __slots__ = ("_cache", "_items", "children", "positional")

    def __init__(self) -> None:
        self.children: dict[str, Node] = {}
        self.positional: Node | None = None
        self._items: Iterable[tuple[str, Node]] | None = None
        self._cache: dict[str, tuple[tuple[str, Node], ...]] = {}

    def keep_order(self) -> None:
        """Declare that the children are already in the order of application."""
        self._items = self.children.items()

    def items(self, state: UpdateState, path: Path) -> Iterable[tuple[str, Node]]:
        """Return (name, node) pairs in application order, with `$` resolved."""
        items = self._items
        if items is None:
            if len(self.children) > 1:
                self.children = dict(paced(in_order(self.children)))
            items = self._items = self.children.items()
        if self.positional is None:
            return items
        position = state.position
        if position is None:
            raise MongoError(
                Code.BAD_VALUE,
                "The positional operator did not find the match needed from the query.",
            )
        found = self._cache.get(position)
        if found is None:
            children = dict(self.children)
            existing = children.get(position)
            children[position] = (
                self.positional
                if existing is None
                else merge(existing, self.positional, (*path, position))
            )
            found = in_order(children)
            if len(self._cache) < _POSITION_CACHE_MAX:
                self._cache[position] = found
        return found

    def apply(self, old: Any, state: UpdateState, path: Path) -> Any:
        """Apply the children to the fields or elements of `old`."""
        kind = old.__class__
        if kind is dict:
            return self.apply_fields(old, state, path)
        if kind is list:
            return self._apply_elements(old, state, path)
        if old is MISSING:
            return self.apply_fields({}, state, path) or MISSING
        self.block(old, state, path, ())
        return old

    def apply_fields(self, old: dict[str, Any], state: UpdateState, path: Path) -> dict[str, Any]:
        """Apply the children to the fields of a document."""
        new: dict[str, Any] | None = None
        items = self.items(state, path)
        for name, node in items if len(self.children) <= _FEW_CHILDREN else paced(items, 3):
            before = old.get(name, MISSING)
            after = node.apply(before, state, (*path, name))
            if after is before:
                continue
            if new is None:
                new = old.copy()
            if after is REMOVED:
                del new[name]
            else:
                new[name] = after
        return old if new is None else new

    def _apply_elements(self, old: list[Any], state: UpdateState, path: Path) -> list[Any]:
        new: list[Any] | None = None
        for name, node in paced(self.items(state, path), 3):
            index = updated_index(name)
            if index is None:
                node.block(old, state, path, (name,))
                continue
            # "05" precedes "3", so an earlier path may have written or padded this position.
            current = old if new is None else new
            size = len(current)
            before = current[index] if index < size else MISSING
            after = node.apply(before, state, (*path, name))
            if after is before:
                continue
            if after is REMOVED:
                after = None
            if new is None:
                new = old.copy()
            if index < size:
                new[index] = after
            else:
                _pad(new, index)
                state.padded[path] = index
                new.append(after)
        return old if new is None else new

    def block(self, value: Any, state: UpdateState, path: Path, rest: Path) -> None:
        """Notify all descendant leaves, in order, that `value` blocks their paths."""
        for name, node in self.items(state, path + rest):
            node.block(value, state, path, (*rest, name))


class ArrayNode:
    """Updates to the array elements that `$[]` and `$[identifier]` select.

    `children` maps identifiers to nodes, with `""` for `$[]`. `tests` maps them to array filters.
    """

    __slots__ = ("_items", "_merged", "children", "tests")

    def __init__(self, tests: dict[str, ElementTest]) -> None:
        self.children: dict[str, Node] = {}
        self.tests = tests
        self._items: list[tuple[str, Node]] | None = None
        self._merged: dict[tuple[str, ...], Node] = {}

    def apply(self, old: Any, state: UpdateState, path: Path) -> Any:
        """Apply the children to the selected elements. Raises BadValue (2) for a non-array."""
        if old is MISSING:
            self.block(old, state, path, ())
        if old.__class__ is not list:
            raise MongoError(
                Code.BAD_VALUE,
                f"Cannot apply array updates to non-array element {element_text(path[-1], old)}",
            )
        new: list[Any] | None = None
        only = next(iter(self.children.values())) if len(self.children) == 1 else None
        for index in paced(self.selected(old), 3):
            before = old[index]
            node = only or self._node_for(before, state.env, path, index)
            after = node.apply(before, state, (*path, str(index)))
            if after is not before:
                if new is None:
                    new = old.copy()
                new[index] = None if after is REMOVED else after
                state.elements += 1
        return old if new is None else new

    def selected(self, array: list[Any]) -> Sequence[int]:
        """Return the positions to which any child applies. An array filter reads no variables."""
        if "" in self.children:
            return range(len(array))
        positions: set[int] = set()
        for name in self.children:
            verdicts = map(self.tests[name], paced(array, 2), repeat({}))
            positions.update(compress(range(len(array)), verdicts))
        return paced_sorted(positions)

    def _node_for(self, element: Any, env: Env, path: Path, index: int) -> Node:
        """Return the combination of the children that apply to a selected element."""
        items = self._items
        if items is None:
            items = self._items = paced_sorted(self.children.items(), key=itemgetter(0))
        tests = self.tests
        chosen = tuple(name for name, _ in paced(items, 5) if not name or tests[name](element, env))
        if len(chosen) == 1:
            return self.children[chosen[0]]
        merged = self._merged.get(chosen)
        if merged is None:
            here = (*path, str(index))
            merged = self.children[chosen[0]]
            for name in paced(chosen[1:], 5):
                merged = merge(merged, self.children[name], here)
            self._merged[chosen] = merged
        return merged

    def block(self, _value: Any, _state: UpdateState, path: Path, rest: Path) -> None:
        """Raise BadValue (2), because an array update requires the array to exist."""
        raise MongoError(
            Code.BAD_VALUE,
            f"The path '{dotted(path + rest)}' must exist in the document "
            "in order to apply array updates.",
        )


type Node = Leaf | ObjectNode | ArrayNode


def in_order(children: dict[str, Node]) -> tuple[tuple[str, Node], ...]:
    """Sort children in MongoDB's order: numeric names by value, others lexicographically."""
    return tuple(paced_sorted(children.items(), key=_name_key))


def _name_key(item: tuple[str, Node]) -> tuple[int, int, bytes]:
    """Return a name's sort key. Numbers without leading zeros compare by length first."""
    name = item[0].encode("utf-8", "surrogatepass")
    if b"1" <= name[:1] <= b"9":
        return (1, len(name), name)
    return (0 if name < b"1" else 2, 0, name)


def _pad(array: list[Any], index: int) -> None:
    missing = index - len(array)
    if missing > PADDING_MAX:
        raise MongoError(
            Code.CANNOT_BACKFILL_ARRAY, f"can't backfill more than {PADDING_MAX} elements"
        )
    array.extend([None] * missing)


def merge(left: Node, right: Node, path: Path) -> Node:
    """Merge two subtrees. Raises ConflictingUpdateOperators (40) if their paths overlap."""
    if isinstance(left, ObjectNode) and isinstance(right, ObjectNode):
        both = ObjectNode()
        both.children = _merge_children(left.children, right.children, path)
        positionals = [n.positional for n in (left, right) if n.positional is not None]
        if positionals:
            both.positional = positionals[0]
            for other in positionals[1:]:
                both.positional = merge(both.positional, other, (*path, "$"))
        return both
    if isinstance(left, ArrayNode) and isinstance(right, ArrayNode):
        array = ArrayNode(left.tests)
        array.children = _merge_children(left.children, right.children, path)
        return array
    raise MongoError(
        Code.CONFLICTING_UPDATE_OPERATORS, f"Update created a conflict at '{dotted(path)}'"
    )


def _merge_children(left: dict[str, Node], right: dict[str, Node], path: Path) -> dict[str, Node]:
    children = dict(left)
    for name, node in right.items():
        existing = children.get(name)
        children[name] = node if existing is None else merge(existing, node, (*path, name))
    return children


def has_positional(node: Node) -> bool:
    """Return whether the positional operator `$` occurs in the tree."""
    if isinstance(node, Leaf):
        return False
    if isinstance(node, ObjectNode) and node.positional is not None:
        return True
    return any(map(has_positional, node.children.values()))


def places(node: ObjectNode) -> WrittenPaths:
    """Return the tree of paths that the update writes."""
    positional = {} if node.positional is None else {POSITION: node.positional}
    return {
        name: _places_below(child) for name, child in paced((node.children | positional).items())
    }


def _places_below(node: Node) -> Written:
    if isinstance(node, ObjectNode):
        return places(node)
    if isinstance(node, Leaf):
        return node.logged
    below = [_places_below(child) for child in paced(node.children.values())]
    objects = [paths for paths in below if type(paths) is dict]
    if len(objects) < len(below):
        return EachElement(below[0] if len(below) == 1 else None, node.selected)
    merged = {name: inner for paths in objects for name, inner in paths.items()}
    return EachElement(merged, node.selected)
