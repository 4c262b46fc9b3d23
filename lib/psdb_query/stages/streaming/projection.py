"""Projection stages: `$project`, `$addFields`, `$set`, `$unset`, `$replaceRoot`, `$replaceWith`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property, partial
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.accumulators.core import Values, cannot_fail, values_of
from psdb_query.context import SCRIPT, Env, evaluate_each
from psdb_query.describe import text_of, type_name
from psdb_query.expressions.core import OBJECT_LITERAL, Expr, compile_expression
from psdb_query.projection import Projection, compile_add_fields, compile_project, compile_unset
from psdb_query.projections import tree
from psdb_query.projections.execute import assign_field
from psdb_query.projections.placeholders import in_order, with_placeholders
from psdb_query.stages.batch_sizes import builds_values
from psdb_query.stages.model import (
    EVERYTHING,
    NOTHING,
    REPLACED,
    ModifiedPaths,
    Stage,
    StageContext,
    Transform,
)
from psdb_query.stages.ports import Batch

_FIELDS_PER_STEP: Final = 8


class ProjectionStage(Transform):
    """`$project`, `$addFields`, `$set` or `$unset`.

    Attributes:
        appended: The top-level fields that it adds at the end even if the input has them.
    """

    appended: frozenset[str] = NOTHING

    def __init__(self, name: str, spec: Any, projection: Projection) -> None:
        self.name = name
        self.spec = spec
        self.projection = projection
        self.reads_exhaustive = projection.kind == "inclusion"
        leaves = projection.leaves
        if self.reads_exhaustive:
            self.reads = EVERYTHING if projection.paths is None else projection.paths
        else:
            self.reads = frozenset(
                path
                for _, leaf in paced(leaves)
                if isinstance(leaf, tree.Compute)
                for path in leaf.expression.paths
            )
        self._modified: ModifiedPaths | None = None
        self._top_level_projection = _top_level_projection(projection)

    def leave_placeholders(self, placeholders: Mapping[str, Any]) -> None:
        """Set `placeholders`. Only the compiler may call this method."""
        apply = with_placeholders(self.projection, placeholders)
        self.placeholders = placeholders
        self._top_level_projection = partial(evaluate_each, apply)

    @cached_property
    def builds_values(self) -> bool:
        return builds_values(self.spec)

    @property
    def may_expand(self) -> bool:
        """A constant is repeated only if its path leads through an array."""
        return any(
            isinstance(leaf, tree.Compute) and ("." in path or not leaf.expression.is_constant)
            for path, leaf in paced(self.projection.leaves)
        )

    def transform(self, batch: Batch, env: Env) -> Batch:
        for name in self.appended:
            batch = [_without(doc, name) if name in doc else doc for doc in batch]
        if self._top_level_projection is not None:
            return self._top_level_projection(batch, env)
        return evaluate_each(self.projection.apply, batch, env)

    def modified(self) -> ModifiedPaths:
        if self._modified is None:
            self._modified = _modified(self.projection)
        return self._modified

    @property
    def one_to_one(self) -> bool:
        return True

    def serialize(self) -> Document:
        return {self.name: self.spec}

    def wire(self) -> list[Document]:
        """Compute the null placeholders explicitly, since a shard may not see the later stage."""
        children = self.projection.tree.children
        nulls = {
            name: {"$ifNull": [self.spec[name], None]}
            for name, value in self.placeholders.items()
            if value is None and isinstance(children[name], tree.Compute)
        }
        return [{self.name: self.spec | nulls}] if nulls else super().wire()


def _without(document: Document, name: str) -> Document:
    return {other: value for other, value in document.items() if other != name}


def _top_level_projection(projection: Projection) -> Callable[[Batch, Env], Batch] | None:
    """Compile a fast path for a projection of top-level fields only; otherwise return None."""
    kept: set[str] = set()
    dropped: set[str] = set()
    columns: list[tuple[str, Values]] = []
    for path, leaf in paced(projection.leaves):
        if "." in path:
            return None
        if isinstance(leaf, tree.Keep):
            kept.add(path)
        elif isinstance(leaf, tree.Drop):
            dropped.add(path)
        elif isinstance(leaf, tree.Compute):
            columns.append((path, values_of(leaf.expression)))
        else:
            return None

    def project(batch: Batch, env: Env) -> Batch:
        found = [(name, values(batch, env)) for name, values in paced(columns, len(batch))]
        docs = paced(batch, 1 + sum(map(len, batch)) // (_FIELDS_PER_STEP * len(batch) or 1))
        if projection.kind == "inclusion":
            result = [{n: v for n, v in doc.items() if n in kept} for doc in docs]
        elif dropped:
            result = [{n: v for n, v in doc.items() if n not in dropped} for doc in docs]
        else:
            result = list(map(dict, docs))
        for name, values in paced(found, len(batch)):
            assign_field(result, name, values)
        return result

    return project


def _modified(projection: Projection) -> ModifiedPaths:
    renames: dict[str, str] = {}
    changed: set[str] = set()
    kept: set[str] = set()
    for path, leaf in paced(projection.leaves):
        if isinstance(leaf, tree.Compute):
            changed.add(path.partition(".")[0])
            source = leaf.expression.path
            if source is not None and "." not in source and "." not in path:
                renames[path] = source
        elif isinstance(leaf, tree.Keep):
            kept.add(path)
        else:
            changed.add(path)
    if projection.kind == "inclusion":
        # Computing `a.n` turns the scalars in `a` into documents, which affects a kept `a.x` too.
        return ModifiedPaths(
            everything=True, paths=frozenset(changed), kept=frozenset(kept), renames=renames
        )
    return ModifiedPaths(paths=frozenset(changed), renames=renames)


class ReplaceRootStage(Transform):
    """`$replaceRoot` or `$replaceWith`: replaces each document with the value of an expression."""

    reads_exhaustive = True

    def __init__(self, spec: Any, expression: Expr) -> None:
        self.spec = spec
        self.expression = expression
        self.reads = expression.paths
        self.name = "$replaceRoot"

    @cached_property
    def builds_values(self) -> bool:
        return builds_values(self.spec)

    @property
    def may_expand(self) -> bool:
        return self.expression.path is None

    @property
    def may_be_slow(self) -> bool:
        return SCRIPT in self.expression.variables

    def transform(self, batch: Batch, env: Env) -> Batch:
        result = evaluate_each(self.expression.evaluate, batch, env)
        for doc, new_root in zip(batch, result, strict=True):
            if type(new_root) is not dict:
                raise MongoError(
                    40228,
                    "'newRoot' expression  must evaluate to an object, but resulting value was: "
                    f"{_value_text(new_root)}. Type of resulting value: '{type_name(new_root)}'. "
                    f"Input document: {text_of(doc)}",
                )
        if self.placeholders:  # of an object literal
            return [in_order({**self.placeholders, **doc}, self.spec) for doc in result]
        return result

    def modified(self) -> ModifiedPaths:
        """Describe an object literal that cannot fail like the projection that it resembles."""
        expr = self.expression
        if expr.operator != OBJECT_LITERAL or not cannot_fail(expr):
            return REPLACED
        fields = zip(expr.argument, paced(expr.operands), strict=True)
        renames = {name: each.path for name, each in fields if each.path and "." not in each.path}
        return ModifiedPaths(everything=True, paths=frozenset(expr.argument), renames=renames)

    @property
    def one_to_one(self) -> bool:
        return True

    def serialize(self) -> Document:
        return {"$replaceRoot": {"newRoot": self.spec}}


def _value_text(value: Any) -> str:
    return "MISSING" if type_name(value) == "missing" else text_of(value)


_COMPILERS: Final[dict[str, Callable[..., Projection]]] = {
    "$addFields": compile_add_fields,
    "$project": compile_project,
    "$set": compile_add_fields,
    "$unset": compile_unset,
}


def _parse_projection(name: str) -> Callable[[Any, StageContext], list[Stage]]:
    def parse(spec: Any, context: StageContext) -> list[Stage]:
        projection = _COMPILERS[name](spec, context.expressions, name)
        return [ProjectionStage(name, spec, projection)]

    return parse


def _parse_replace_root(spec: Any, context: StageContext) -> list[Stage]:
    if type(spec) is not dict:
        raise MongoError(
            40229,
            f"expected an object as specification for $replaceRoot stage, got {type_name(spec)}",
        )
    for name in spec:
        if name != "newRoot":
            raise MongoError(40415, f"BSON field '$replaceRoot.{name}' is an unknown field.")
    if "newRoot" not in spec:
        raise MongoError(40414, "BSON field '$replaceRoot.newRoot' is missing but a required field")
    return _replace(spec["newRoot"], context)


def _replace(expression: Any, context: StageContext) -> list[Stage]:
    return [ReplaceRootStage(expression, compile_expression(expression, context.expressions))]


PARSERS: Final = {
    "$addFields": _parse_projection("$addFields"),
    "$project": _parse_projection("$project"),
    "$replaceRoot": _parse_replace_root,
    "$replaceWith": _replace,
    "$set": _parse_projection("$set"),
    "$unset": _parse_projection("$unset"),
}
