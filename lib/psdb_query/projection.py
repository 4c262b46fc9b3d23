"""Compiled projections for `find`, `$project`, `$addFields` and `$unset`.

`Projection.apply` never modifies its input, but its result may share values with it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext, Env
from psdb_query.dependencies import Dependencies
from psdb_query.describe import type_name
from psdb_query.expressions.core import split_path
from psdb_query.filters import Filter
from psdb_query.filters.restricted import reject_special
from psdb_query.projections import tree
from psdb_query.projections.execute import Apply, compile_parsed
from psdb_query.projections.parse import add_at, parse_additions, parse_projection
from psdb_query.sizes import check_expanded, may_multiply


class Projection:
    """A compiled projection.

    Attributes:
        apply: A function of a document and an environment that returns the projected document.
        kind: `inclusion`, `exclusion` or `addition`.
        paths: The dotted paths that it reads, or None if it needs the whole document.
        dependencies: What its expressions read, other than `paths`.
        needs_meta: The names of the metadata that it reads with `$meta`, such as `textScore`.
        needs_position: Whether it uses the positional operator `$`, which reevaluates the filter.
        is_identity: Whether it leaves every document unchanged.
        leaves: The leaves of its syntax tree, with their dotted paths.
        added: The dotted paths that expressions compute.
        removed: The dotted paths that it excludes.
        spec: The specification as the client sent it.
    """

    __slots__ = (
        "added",
        "apply",
        "dependencies",
        "is_identity",
        "kind",
        "leaves",
        "needs_meta",
        "needs_position",
        "paths",
        "removed",
        "spec",
        "tree",
    )

    def __init__(
        self, spec: Document, parsed: tree.Parsed, ctx: CompileContext, filter_: Filter | None
    ) -> None:
        self.tree = parsed.root
        self.spec = spec
        self.kind = parsed.kind
        self.leaves = leaves = _leaves(parsed.root, "")
        self.is_identity = parsed.kind == "exclusion" and not leaves
        self.needs_position = False
        added, removed, names = [], [], []
        for path, leaf in paced(leaves):
            if isinstance(leaf, tree.Compute):
                added.append(path)
                names.append(leaf.expression.variables)
            elif isinstance(leaf, tree.Drop):
                removed.append(path)
            elif isinstance(leaf, tree.Positional):
                self.needs_position = True
        self.added, self.removed = frozenset(added), frozenset(removed)
        self.dependencies = Dependencies.of(names)
        self.needs_meta = self.dependencies.metadata
        self.paths = _paths_read(parsed.kind, leaves, filter_ if self.needs_position else None)
        locate = None if filter_ is None else filter_.match_position
        self.apply: Apply = compile_parsed(parsed, ctx, locate)


def _checked(apply: Apply) -> Apply:
    """Return a projection that refuses a result whose shared values are huge when encoded."""

    def apply_and_check(document: Document, env: Env) -> Document:
        result = apply(document, env)
        check_expanded(result, "The projection")
        return result

    return apply_and_check


def compile_projection(
    spec: Document, ctx: CompileContext, filter_: Filter | None = None
) -> Projection:
    """Compile the projection of a `find`, which may use `$slice`, `$elemMatch` and `$`.

    Raises MongoError with MongoDB's code if the projection is invalid, for example if it mixes
    inclusion and exclusion (31253, 31254) or its paths collide (31249, 31250).
    """
    parsed = parse_projection(spec, ctx, find=True, has_filter=filter_ is not None)
    projection = Projection(spec, parsed, ctx, filter_)
    if projection.added and may_multiply([{"$project": spec}]):
        projection.apply = _checked(projection.apply)
    if projection.needs_position and filter_ is not None:
        reject_special(filter_.tree)
    return projection


def compile_project(spec: Any, ctx: CompileContext, stage: str = "$project") -> Projection:
    """Compile `$project`. Error messages are prefixed with the stage name, as in MongoDB."""
    if spec.__class__ is not dict:
        raise MongoError(15969, f"{stage} specification must be an object")

    def build() -> Projection:
        if not spec:
            raise MongoError(51272, "projection specification must have at least one field")
        return Projection(
            spec, parse_projection(spec, ctx, find=False, has_filter=False), ctx, None
        )

    return _prefixed(stage, build)


def compile_add_fields(spec: Any, ctx: CompileContext, stage: str = "$addFields") -> Projection:
    """Compile `$addFields` or `$set`."""
    if spec.__class__ is not dict:
        message = f"{stage} specification stage must be an object, got {type_name(spec)}"
        raise MongoError(40272, message)
    return _prefixed(stage, lambda: Projection(spec, parse_additions(spec, ctx), ctx, None))


def compile_unset(spec: Any, ctx: CompileContext, stage: str = "$unset") -> Projection:
    """Compile `$unset`, whose argument is a path or an array of paths."""
    names = spec if spec.__class__ is list else [spec]
    if spec.__class__ not in (str, list):
        raise MongoError(31002, f"{stage} specification must be a string or an array")
    if not names:
        message = f"{stage} specification must be a string or an array with at least one field"
        raise MongoError(31119, message)
    if any(name.__class__ is not str for name in paced(names)):
        message = (
            f"{stage} specification must be a string or an array containing only string values"
        )
        raise MongoError(31120, message)

    def build() -> Projection:
        root = tree.Fields()
        for name in paced(names, 5):
            add_at(root, split_path(name), tree.Drop())
        return Projection(dict.fromkeys(names, 0), tree.Parsed(root, "exclusion"), ctx, None)

    return _prefixed(stage, build)


def _prefixed(stage: str, build: Callable[[], Projection]) -> Projection:
    """Call `build`, prefixing any error message with `Invalid $stage :: caused by ::`."""
    try:
        return build()
    except MongoError as error:
        message = f"Invalid {stage} :: caused by :: {error.message}"
        raise MongoError(error.code, message) from None


def _leaves(fields: tree.Fields, prefix: str) -> list[tuple[str, tree.Leaf]]:
    found: list[tuple[str, tree.Leaf]] = []
    for name, child in paced(fields.children.items()):
        if isinstance(child, tree.Fields):
            found += _leaves(child, prefix + name + ".")
        else:
            found.append((prefix + name, child))
    return found


def _paths_read(
    kind: tree.Kind, leaves: list[tuple[str, tree.Leaf]], filter_: Filter | None
) -> frozenset[str] | None:
    if kind != "inclusion":
        return None
    paths: set[str] = set()
    for path, leaf in paced(leaves):
        if isinstance(leaf, tree.Compute):
            paths.update(leaf.expression.paths)
            # A nested field is set in each element of an array, so the array is needed too.
            if "." in path:
                paths.add(path)
        elif not isinstance(leaf, tree.Drop):
            paths.add(path)
    if filter_ is not None:
        paths.update(filter_.paths)
    return None if "" in paths else frozenset(paths)
