"""Document validation errors: the `errInfo` details that MongoDB 5.0 and later return.

Each node class can explain why it failed and, under a negation, why it matched. If a condition
compared several values of an array, up to ten of them are reported.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import MISSING, Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.exact_codec import make_regex
from psdb_base.errors import MongoError
from psdb_query.context import CompileContext, Env
from psdb_query.describe import type_name
from psdb_query.filters import tree
from psdb_query.filters.build import compile_match, looks_at_elements
from psdb_query.filters.traverse import match_path

_BYTES_MAX: Final = 12 * 1024 * 1024
"""If the details exceed this size, the values are omitted from them."""
_VALUES_MAX: Final = 10
"""The maximum length of `consideredValues`."""


class _Subject(Struct, frozen=True):
    """The document being explained, with the context for evaluating conditions on it."""

    document: Document
    env: Env
    ctx: CompileContext

    def holds(self, node: tree.Node) -> bool:
        return compile_match(node, self.ctx)(self.document, self.env)


def explain_failure(node: tree.Node, document: Document, env: Env, ctx: CompileContext) -> Document:
    """Return `{failingDocumentId, details}`. The tree must be parsed with `literal=True`."""
    details = _describe(node, _Subject(document, env, ctx), inverted=False)
    found = {"failingDocumentId": document.get("_id"), "details": details}
    try:
        if len(bson_codec.encode(found)) <= _BYTES_MAX:
            return found
        found = {**found, "details": _without_values(details), "truncated": True}
        if len(bson_codec.encode(found)) <= _BYTES_MAX:
            return found
        reason = "generated error was too large"
    except MongoError:
        reason = "generated error was too deeply nested"
    return {"failingDocumentId": found["failingDocumentId"], "reason": reason, "truncated": True}


_VALUE_FIELDS: Final = frozenset({"consideredValue", "consideredValues", "specifiedAs"})


def _without_values(value: Any) -> Any:
    if isinstance(value, dict):
        return {n: _without_values(v) for n, v in value.items() if n not in _VALUE_FIELDS}
    if isinstance(value, list):
        return [_without_values(item) for item in value]
    return value


def _describe(node: tree.Node, subject: _Subject, *, inverted: bool) -> Document:
    """Explain why a node fails or, if `inverted`, why it matches."""
    writer = _WRITERS.get(type(node))
    if writer is not None:
        return writer(node, subject, inverted)
    return _describe_leaf(node, subject, inverted=inverted)


def _clauses(children: tuple[tree.Node, ...], subject: _Subject, *, wanted: bool) -> list[Document]:
    """Explain the children whose result equals `wanted`, with their indexes."""
    return [
        {"index": index, **_labels(child), "details": _describe(child, subject, inverted=wanted)}
        for index, child in enumerate(children)
        if _outcome(child, subject, wanted=wanted) is wanted
    ]


def _labels(node: tree.Node) -> Document:
    return node.schema.labels() if isinstance(node, tree.JsonSchema) else {}


def _outcome(node: tree.Node, subject: _Subject, *, wanted: bool) -> bool:
    """Evaluate a node. An error counts as `wanted`, so that it appears in the details."""
    try:
        return subject.holds(node)
    except MongoError:
        return wanted


def _write_and(node: tree.And, subject: _Subject, inverted: bool) -> Document:
    if node.all_of is not None:
        return _write_all(*node.all_of, subject, inverted=inverted)
    field = "clausesSatisfied" if inverted else "clausesNotSatisfied"
    return {"operatorName": "$and", field: _clauses(node.children, subject, wanted=inverted)}


def _write_all(path: str, values: list[Any], subject: _Subject, *, inverted: bool) -> Document:
    out: Document = {"operatorName": "$all", "specifiedAs": {path: {"$all": values}}}
    if not values:
        return {**out, "reason": "expression always evaluates to false"}
    found = _values_at(path, subject.document, elements=False)
    if not found:
        return {**out, "reason": "field was missing"}
    not_ = "" if inverted else "not "
    out["reason"] = f"array did {not_}contain all specified values"
    return out | _considered_values(found)


def _write_or(node: tree.Or, subject: _Subject, inverted: bool) -> Document:
    field = "clausesSatisfied" if inverted else "clausesNotSatisfied"
    return {"operatorName": "$or", field: _clauses(node.children, subject, wanted=inverted)}


def _write_nor(node: tree.Nor, subject: _Subject, inverted: bool) -> Document:
    field = "clausesNotSatisfied" if inverted else "clausesSatisfied"
    return {"operatorName": "$nor", field: _clauses(node.children, subject, wanted=not inverted)}


def _write_not(node: tree.Not, subject: _Subject, inverted: bool) -> Document:
    details = _describe(node.child, subject, inverted=not inverted)
    if node.written == "$not":
        return {"operatorName": "$not", "details": details}
    assert isinstance(node.child, (tree.Compare, tree.Exists, tree.In))
    operand = next(iter(_OPERANDS[type(node.child)](node.child).values()))
    return {
        **details,
        "operatorName": node.written,
        "specifiedAs": {node.child.path: {node.written: operand}},
    }


def _write_always(node: tree.Always, _case: _Subject, _inverted: bool) -> Document:
    name = "$alwaysTrue" if node.value else "$alwaysFalse"
    answer = "true" if node.value else "false"
    return {
        "operatorName": name,
        "specifiedAs": {name: 1},
        "reason": f"expression always evaluates to {answer}",
    }


def _write_expr(node: tree.ExprNode, subject: _Subject, inverted: bool) -> Document:
    out: Document = {"operatorName": "$expr", "specifiedAs": {"$expr": node.spec}}
    try:
        result = node.expression.evaluate(subject.document, subject.env)
    except MongoError as error:
        return {
            **out,
            "reason": "failed to evaluate aggregation expression",
            "details": {"code": error.code, "codeName": error.code_name, "errmsg": error.message},
        }
    out["reason"] = "expression did match" if inverted else "expression did not match"
    out["expressionResult"] = None if result is MISSING else result
    return out


def _write_sample_rate(node: tree.SampleRate, _case: _Subject, inverted: bool) -> Document:
    return {
        "operatorName": "$sampleRate",
        "specifiedAs": {"$sampleRate": node.rate},
        "reason": "expression did match" if inverted else "expression did not match",
        "expressionResult": inverted,
    }


def _write_json_schema(node: tree.JsonSchema, subject: _Subject, inverted: bool) -> Document:
    if inverted:
        return {"operatorName": "$jsonSchema", "reason": "schema matched"}
    if node.schema.declared_type is not None and node.schema.declared_type != _OBJECT:
        return {
            "operatorName": "$jsonSchema",
            "specifiedAs": {"$jsonSchema": node.spec},
            "reason": "expression always evaluates to false",
        }
    return node.schema.explain(subject.document)


_OBJECT: Final = 3

type _Writer = Callable[[Any, _Subject, bool], Document]
_WRITERS: Final[dict[type, _Writer]] = {
    tree.Always: _write_always,
    tree.And: _write_and,
    tree.ExprNode: _write_expr,
    tree.JsonSchema: _write_json_schema,
    tree.Nor: _write_nor,
    tree.Not: _write_not,
    tree.Or: _write_or,
    tree.SampleRate: _write_sample_rate,
}


# Conditions on a path


class _Reasons(Struct, frozen=True):
    """An operator's `reason` texts for failure and success, and the types that it expects."""

    failed: str
    matched: str
    expected: tuple[str, ...] = ()


_NUMBER_NAMES: Final = ("decimal", "double", "int", "long")
_ELEM_MATCH: Final = _Reasons(
    "array did not satisfy the child predicate", "array did satisfy the child predicate", ("array",)
)
_GEOMETRY: Final = ("array", "object")

_REASONS: Final[dict[type, _Reasons]] = {
    tree.Bits: _Reasons(
        "bitwise operator failed to match",
        "bitwise operator matched successfully",
        ("binData", *_NUMBER_NAMES),
    ),
    tree.Compare: _Reasons("comparison failed", "comparison succeeded"),
    tree.ElemMatchObject: _ELEM_MATCH,
    tree.ElemMatchValue: _ELEM_MATCH,
    tree.Exists: _Reasons("path does not exist", "path does exist"),
    tree.GeoIntersects: _Reasons(
        "none of considered geometries intersected the expression’s geometry",
        "at least one of considered geometries intersected the expression’s geometry",
        _GEOMETRY,
    ),
    tree.GeoWithin: _Reasons(
        "none of considered geometries was contained within the expression’s geometry",
        "at least one of considered geometries was contained within the expression’s geometry",
        _GEOMETRY,
    ),
    tree.In: _Reasons("no matching value found in array", "matching value found in array"),
    tree.Mod: _Reasons(
        "$mod did not evaluate to expected remainder",
        "$mod did evaluate to expected remainder",
        _NUMBER_NAMES,
    ),
    tree.Regex: _Reasons(
        "regular expression did not match",
        "regular expression did match",
        ("regex", "string", "symbol"),
    ),
    tree.Size: _Reasons(
        "array length was not equal to given size",
        "array length was equal to given size",
        ("array",),
    ),
    tree.Type: _Reasons("type did not match", "type did match"),
}


def _describe_leaf(node: Any, subject: _Subject, *, inverted: bool) -> Document:
    reasons = _REASONS.get(type(node))
    if reasons is None:
        name = f"${type(node).__name__.lower()}"
        return {"operatorName": name, "reason": "expression did not match"}
    operand = _OPERANDS[type(node)](node)
    implicit = getattr(node, "implicit", False)
    specified = {node.path: _implicit_operand(node) if implicit else operand}
    out: Document = {"operatorName": next(iter(operand)), "specifiedAs": specified}
    if isinstance(node, tree.Exists):
        return {**out, "reason": reasons.matched if inverted else reasons.failed}
    present = _values_at(node.path, subject.document, elements=looks_at_elements(node))
    if present is None:
        return {**out, "reason": "field was missing"}
    types = sorted({type_name(value) for value in present})
    if reasons.expected and not inverted and not set(types) & set(reasons.expected):
        out["reason"] = "type did not match"
        out |= _considered_types(types)
        many = len(reasons.expected) > 1
        out["expectedTypes" if many else "expectedType"] = (
            list(reasons.expected) if many else reasons.expected[0]
        )
        return out | _considered_values(present)
    out["reason"] = reasons.matched if inverted else reasons.failed
    out |= _considered_values(present)
    if isinstance(node, tree.Type):
        out |= _considered_types(types)
    return out


def _considered_values(values: list[Any]) -> Document:
    if len(values) == 1:
        return {"consideredValue": values[0]}
    if len(values) <= _VALUES_MAX:
        return {"consideredValues": values}
    return {"consideredValues": values[:_VALUES_MAX], "consideredValuesTruncated": True}


def _considered_types(types: list[str]) -> Document:
    if not types:
        return {}
    return {"consideredType": types[0]} if len(types) == 1 else {"consideredTypes": types}


def _values_at(path: str, document: Document, *, elements: bool) -> list[Any] | None:
    """Return the values that a condition compared, or None if the path yields none.

    If `elements` is true, an array is replaced by its elements. As in MongoDB, the values end at
    the first array element that lacks the field.
    """
    found: list[Any] = []

    def collect(value: Any) -> bool:
        if value is MISSING:
            return True
        if elements and value.__class__ is list:
            found.extend(value)
            entered.append(True)
        else:
            found.append(value)
        return False

    entered: list[bool] = []
    match_path(tuple(path.split(".")), collect, elements=False)(document)
    return found if found or entered else None


def _implicit_operand(node: tree.Compare | tree.Regex) -> Any:
    if isinstance(node, tree.Compare):
        return node.value
    return make_regex(node.pattern, node.options)


def _regex_operand(node: tree.Regex) -> Document:
    out: Document = {"$regex": node.pattern}
    if node.options:
        out["$options"] = node.options
    return out


def _elem_match_operand(node: tree.ElemMatchObject | tree.ElemMatchValue) -> Document:
    return {"$elemMatch": node.spec}


def _geo_operand(node: tree.GeoIntersects | tree.GeoWithin) -> Document:
    spec: Document = node.spec
    return spec


_OPERANDS: Final[dict[type, Callable[[Any], Document]]] = {
    tree.Bits: lambda node: {node.op: node.spec},
    tree.Compare: lambda node: {node.op: node.value},
    tree.ElemMatchObject: _elem_match_operand,
    tree.ElemMatchValue: _elem_match_operand,
    tree.Exists: lambda node: {"$exists": node.written},
    tree.GeoIntersects: _geo_operand,
    tree.GeoWithin: _geo_operand,
    tree.In: lambda node: {"$in": list(node.written)},
    tree.Mod: lambda node: {"$mod": node.written},
    tree.Regex: _regex_operand,
    tree.Size: lambda node: {"$size": node.count},
    tree.Type: lambda node: {"$type": node.written},
}
