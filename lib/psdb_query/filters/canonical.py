"""Serialization of a parsed filter tree to a query document, for `explain` and the profiler."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

from psdb_base.documents.repeated_names import from_pairs
from psdb_base.documents.values import Document, RawRegex
from psdb_base.scheduling.pausing import declare_pure, paced
from psdb_query.filters import tree
from psdb_query.filters.normalization import normalize_filter
from psdb_query.filters.types import TYPE_NAMES

declare_pure(__name__)


def filter_document(node: tree.Node) -> Document:
    """Return a node as a filter in MongoDB's canonical form, such as `{a: {$eq: 1}}`."""
    if type(node) is tree.And and any(type(part) is tree.Guard for part in node.children):
        # The shard filter is shown as a stage of its own.
        node = tree.And(tuple(part for part in node.children if type(part) is not tree.Guard))
    return _serialize(normalize_filter(node))


def _serialize(node: tree.Node) -> Document:
    return _SERIALIZERS[type(node)](node)


def _list(name: str) -> Callable[[Any], Document]:
    return lambda node: {name: [_serialize(child) for child in node.children]}


def _and(node: tree.And) -> Document:
    if not node.children:
        return {}
    return {"$and": [_serialize(child) for child in node.children]}


def _field(node: Any, condition: Document) -> Document:
    return {node.path: condition} if node.path else condition


def _not(node: tree.Not) -> Document:
    inner = _serialize(node.child)
    if len(inner) == 1:
        ((name, condition),) = inner.items()
        if not name.startswith("$") and type(condition) is dict:
            return {name: {"$not": condition}}
    return {"$nor": [inner]}


def _in(node: tree.In) -> Document:
    regexes = [RawRegex(regex.pattern, regex.options) for regex in node.regexes]
    return _field(node, {"$in": [*node.values, *regexes]})


def _regex(node: tree.Regex) -> Document:
    condition = {"$regex": node.pattern}
    if node.options:
        condition["$options"] = node.options
    return _field(node, condition)


def _type(node: tree.Type) -> Document:
    names = ["number"] if node.number else []
    return _field(node, {"$type": names + [TYPE_NAMES[code] for code in node.codes]})


def _expression(spec: Any) -> Any:
    """Mark the constants of an expression. Named arguments stay, since not all are expressions."""
    if type(spec) is list:
        return list(map(_expression, paced(spec)))
    if type(spec) is not dict:
        return spec if type(spec) is str and spec.startswith("$") else {"$const": spec}
    if "$literal" in spec or "$const" in spec:
        return {"$const": next(iter(spec.values()))}
    return {name: _expression(part) if type(part) is list else part for name, part in spec.items()}


def _on_element(nodes: Iterable[tree.Node]) -> Document:
    """Return the conditions on an array element. As in MongoDB, an operator can be repeated."""
    pairs: list[tuple[str, Any]] = []
    for node in nodes:
        if type(node) is tree.Not:
            pairs.append(("$not", _on_element([node.child])))
        elif type(node) is tree.And:
            pairs += _on_element(node.children).items()
        else:
            pairs += _serialize(node).items()
    return from_pairs(pairs)


def _text(node: tree.Text) -> Document:
    spec: Document = {"$search": node.search}
    if node.language is not None:
        spec["$language"] = node.language
    spec["$caseSensitive"] = node.case_sensitive
    spec["$diacriticSensitive"] = node.diacritic_sensitive
    return {"$text": spec}


def _geometry(name: str) -> Callable[[Any], Document]:
    def write(node: Any) -> Document:
        spec = node.spec
        if type(spec) is dict and next(iter(spec), "") == name:
            spec = spec[name]
        return {node.path: {name: spec}}

    return write


_SERIALIZERS: Final[dict[type, Callable[[Any], Document]]] = {
    tree.Always: lambda node: {"$alwaysTrue" if node.value else "$alwaysFalse": 1},
    tree.And: _and,
    tree.Bits: lambda node: _field(node, {node.op: _positions(node)}),
    tree.Compare: lambda node: _field(node, {node.op: node.value}),
    tree.ElemMatchObject: lambda node: _field(node, {"$elemMatch": _serialize(node.child)}),
    tree.ElemMatchValue: lambda node: _field(node, {"$elemMatch": _on_element(node.children)}),
    tree.Exists: lambda node: _field(node, {"$exists": True}),
    tree.ExprNode: lambda node: {"$expr": _expression(node.spec)},
    tree.GeoIntersects: _geometry("$geoIntersects"),
    tree.GeoWithin: _geometry("$geoWithin"),
    tree.Guard: lambda _node: {},
    tree.In: _in,
    tree.JsonSchema: lambda node: {"$jsonSchema": node.spec},
    tree.Mod: lambda node: _field(node, {"$mod": [node.divisor, node.remainder]}),
    tree.Near: lambda node: {node.path: node.spec},
    tree.Nor: _list("$nor"),
    tree.Not: _not,
    tree.Or: _list("$or"),
    tree.Regex: _regex,
    tree.SampleRate: lambda node: {"$sampleRate": node.rate},
    tree.Size: lambda node: _field(node, {"$size": node.count}),
    tree.Text: _text,
    tree.Type: _type,
    tree.Where: lambda node: {"$where": node.code},
}


_MASK_BITS_SHOWN: Final = 1 << 16


def _positions(node: tree.Bits) -> Any:
    """Return the bit positions as MongoDB lists them, or the original operand if it is long."""
    if node.mask.bit_length() > _MASK_BITS_SHOWN:
        return node.spec
    digits = reversed(f"{node.mask:b}")
    return [position for position, digit in enumerate(digits) if digit == "1"] + list(node.far)
