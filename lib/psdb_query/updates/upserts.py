"""Upserts: building the initial document from the filter, and generating and validating `_id`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.documents.repeated_names import SECOND_ID
from psdb_base.documents.values import SCALAR_TYPES, UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import paced
from psdb_query.context import CompileContext
from psdb_query.describe import type_name
from psdb_query.filters import compile_filter, tree
from psdb_query.filters.filter import walk
from psdb_query.filters.normalization import fold_constants, normalize_filter
from psdb_query.updates.nodes import Path


def initial_document(
    filter_: Document | tree.Node, ctx: CompileContext, *, id_only: bool
) -> Document:
    """Build a document from the equality conditions of a filter.

    Args:
        filter_: A filter document or a syntax tree.
        ctx: The context for compiling a filter document.
        id_only: Whether to use only `_id`, because a replacement provides the other fields.

    Raises:
        MongoError: NotSingleValueField (54) if a path occurs twice or is a prefix of another.
    """
    if isinstance(filter_, dict) and len(filter_) == 1:
        if type(filter_.get("_id")) in SCALAR_TYPES:
            return dict(filter_)
    found: dict[str, Any] = {}
    for path, value in paced(equalities(filter_, ctx), 2):
        if id_only and path != "_id":
            continue
        if path in found:
            raise _not_single(f"path '{path}' is matched twice")
        found[path] = value
    paths = sorted(found)
    parts = [tuple(path.split(".")) for path in paced(paths)]
    _check_no_prefixes(paths, parts)
    doc: Document = {}
    for path, names in zip(paced(paths, 3), parts, strict=True):
        _put(doc, names, found[path])
    return doc


def check_filter(root: tree.Node) -> None:
    """Raise QueryFeatureNotAllowed (224) if the filter of an upsert contains `$expr`."""
    if any(isinstance(node, tree.ExprNode) for node in walk(root)):
        raise MongoError(
            Code.QUERY_FEATURE_NOT_ALLOWED,
            "$expr is not allowed in the query predicate for an upsert",
        )


def check_id_fully_specified(filter_: Document | tree.Node, ctx: CompileContext) -> None:
    """Raise NotExactValueField (111) if the filter of a replacement has a path inside `_id`."""
    for path, _value in equalities(filter_, ctx):
        if path.startswith("_id."):
            raise MongoError(
                Code.NOT_EXACT_VALUE_FIELD,
                f"field at '_id' must be exactly specified, field at sub-path '{path}'found",
            )


def equalities(filter_: Document | tree.Node, ctx: CompileContext) -> Iterator[tuple[str, Any]]:
    """Yield `(path, value)` for each equality that every matching document satisfies."""
    if isinstance(filter_, dict) and SCALAR_TYPES.issuperset(map(type, filter_.values())):
        if not any(path.startswith("$") for path in filter_):
            return zip(map(str, filter_), filter_.values(), strict=True)
    node = compile_filter(filter_, ctx).tree if isinstance(filter_, dict) else filter_
    return _equalities(normalize_filter(fold_constants(node, ctx.version)), ctx)


def _equalities(node: tree.Node, ctx: CompileContext) -> Iterator[tuple[str, Any]]:
    if isinstance(node, tree.And):
        for child in node.children:
            yield from _equalities(child, ctx)
    elif isinstance(node, tree.Compare):
        if node.op == "$eq":
            yield node.path, node.value
    elif isinstance(node, tree.In) and node.values and not node.regexes:
        # For 7.0, the parser appends undefined to an equality with null.
        first, *others = node.values[:-1] if node.values[-1] is UNDEFINED else node.values
        if all(order.equal(first, other, ctx.collation) for other in others):
            yield node.path, first


def _not_single(reason: str) -> MongoError:
    return MongoError(Code.NOT_SINGLE_VALUE_FIELD, f"cannot infer query fields to set, {reason}")


def _check_no_prefixes(paths: list[str], parts: list[Path]) -> None:
    """Reject a path that is a prefix of another one."""
    known = dict(zip(parts, paths, strict=True))
    for names, path in zip(paced(parts, 2), paths, strict=True):
        for end in range(1, len(names)):
            outer = known.get(names[:end])
            if outer is not None:
                raise _not_single(f"both paths '{outer}' and '{path}' are matched")


def _put(doc: Document, names: Path, value: Any) -> None:
    for name in names[:-1]:
        doc = doc.setdefault(name, {})
    doc[names[-1]] = value


def with_id_first(doc: Document, new_id: Callable[[], ObjectId]) -> Document:
    """Return the document with a validated or generated `_id` as its first field."""
    if "_id" not in doc:
        return {"_id": new_id(), **doc}
    check_id(doc["_id"])
    if next(iter(doc)) == "_id":
        return doc
    return {"_id": doc["_id"], **doc}


def check_single_id(doc: Document) -> None:
    """Raise BadValue (2) if a new document or a replacement repeats `_id`."""
    if SECOND_ID in doc:
        raise MongoError(Code.BAD_VALUE, "can't have multiple _id fields in one document")


def check_id(value: Any) -> None:
    """Validate the `_id` of an updated document.

    Raises InvalidIdField (53) for a forbidden type and DollarPrefixedFieldName (52) for a `$`
    field. DBRef fields are allowed, but raise InvalidDBRef (55) if they are incomplete or out of
    order.
    """
    if type(value) in SCALAR_TYPES:
        return
    kind = type_name(value)
    if kind in ("array", "regex", "undefined"):
        raise MongoError(Code.INVALID_ID_FIELD, f"The '_id' value cannot be of type {kind}")
    if type(value) is not dict:
        return
    names = list(value)
    for at, name in enumerate(names):
        if name.startswith("$"):
            _check_reference(value, names, at)


def _check_reference(value: Document, names: list[str], at: int) -> None:
    """Check that a `$`-prefixed field is a DBRef field in its correct position."""
    name = names[at]
    if name == "$db":
        _check_string(value, name)
        at -= 1
        if at < 0 or names[at] != "$id":
            raise _bad_reference("Found $db field without a $id before it, which is invalid.")
    if names[at] == "$id":
        at -= 1
        if at < 0 or names[at] != "$ref":
            raise _bad_reference("Found $id field without a $ref before it, which is invalid.")
    if names[at] != "$ref":
        raise dollar_error(name, f"_id.{name}")
    _check_string(value, "$ref")
    if names[at + 1 : at + 2] != ["$id"]:
        raise _bad_reference("The DBRef $ref field must be followed by a $id field")


def _check_string(value: Document, name: str) -> None:
    if type(value[name]) is not str:
        raise _bad_reference(
            f"The DBRef {name} field must be a String, not a {type_name(value[name])}"
        )


def _bad_reference(message: str) -> MongoError:
    return MongoError(Code.INVALID_DB_REF, message)


def dollar_error(name: str, path: str) -> MongoError:
    """Return the DollarPrefixedFieldName (52) error for a field that an update may not write."""
    return MongoError(
        Code.DOLLAR_PREFIXED_FIELD_NAME,
        f"The dollar ($) prefixed field '{name}' in '{path}' is not allowed in the context of an "
        "update's replacement document. Consider using an aggregation pipeline with "
        "$replaceWith.",
    )
