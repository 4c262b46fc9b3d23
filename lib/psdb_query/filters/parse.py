"""The filter parser, which builds the syntax tree of `psdb_query.filters.tree`.

Two tables define the language: `PATHLESS` for operators that take the place of a field name, and
`FIELD` for operators applied to a field. Syntax errors are MongoDB's and are raised here, never
during matching.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from bson.code import Code as JavaScript
from msgspec import Struct
from msgspec.structs import replace

from psdb_base.documents.values import SCALAR_TYPES, UNDEFINED, Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.scheduling.pausing import paced
from psdb_query import geo, jsonschema
from psdb_query.context import CompileContext
from psdb_query.expressions.core import compile_expression
from psdb_query.filters import operands, tree
from psdb_query.filters.operands import bad_value, is_regex
from psdb_query.filters.types import parse_types

DEPTH_MAX: Final = 100
PATH_PARTS_MAX: Final = 180
"""The maximum number of path components, which equals the nesting limit of stored documents."""


class FilterScope(Struct, frozen=True):
    """The parser's position in the filter, which determines the allowed operators.

    Attributes:
        depth: The number of enclosing operators.
        whole: Whether conditions apply to the top-level document rather than an array element.
        near: Whether `$near` is allowed. It is not under `$or`, `$nor`, `$not` or `$elemMatch`.
        literal: Whether to preserve the written structure, for explaining validation failures.
    """

    ctx: CompileContext
    depth: int = 0
    whole: bool = True
    near: bool = True
    literal: bool = False

    def deeper(self, *, whole: bool | None = None, near: bool | None = None) -> FilterScope:
        """Return the scope inside one more operator. Raises BadValue (2) beyond `DEPTH_MAX`."""
        if self.depth >= DEPTH_MAX:
            raise bad_value(f"exceeded maximum query tree depth: {DEPTH_MAX}")
        return replace(
            self,
            depth=self.depth + 1,
            whole=self.whole if whole is None else whole,
            near=self.near if near is None else near,
        )


type PathlessParser = Callable[[str, Any, FilterScope], "tree.Node | None"]
"""`(name, operand, scope) -> node`, or None for an operator that does not affect matching."""
type FieldParser = Callable[[str, Document, Any, FilterScope], "tree.Node | None"]
"""`(path, enclosing operator document, operand, scope) -> node`."""


def parse_filter(spec: Any, ctx: CompileContext, *, literal: bool = False) -> tree.Node:
    """Parse a filter. Raises MongoError, usually BadValue (2), if it is invalid.

    With `literal`, nested `$and`s and an `$or` with one child are not simplified.
    """
    node = parse_document(spec, FilterScope(ctx, literal=literal))
    if not literal and Former.NULL_MATCHES_UNDEFINED.applies(ctx.version):
        return _matching_undefined(node)
    return node


def _matching_undefined(node: tree.Node) -> tree.Node:
    """Return a filter in which null also matches undefined, as it did before 8.0."""
    match node:
        case tree.And() | tree.Or() | tree.Nor() | tree.ElemMatchValue():
            return replace(node, children=tuple(map(_matching_undefined, node.children)))
        case tree.Not() | tree.ElemMatchObject():
            return replace(node, child=_matching_undefined(node.child))
        case tree.Compare(op="$eq", value=None):
            return tree.In(node.path, (None, UNDEFINED))
        case tree.Compare(op="$gte" | "$lte", value=None):
            return tree.In(node.path, (UNDEFINED, None))  # in this order, an upsert ignores it
        case tree.In() if None in node.values:
            return replace(node, values=(*node.values, UNDEFINED))
    return node


def parse_document(spec: Document, scope: FilterScope) -> tree.Node:
    """Parse a document of conditions that must all hold."""
    nodes: list[tree.Node] = []
    for key, value in paced(spec.items(), 5):
        name = str(key)  # every occurrence of a repeated name is a condition
        if name.startswith("$"):
            parser = PATHLESS.get(name)
            if parser is None:
                raise bad_value(
                    f"unknown top level operator: {name}. If you have a field name that starts "
                    "with a '$' symbol, consider using $getField or $setField."
                )
            node = parser(name, value, scope)
            if node is not None:
                nodes.append(node)
            continue
        if name.count(".") >= PATH_PARTS_MAX:
            raise MongoError(5729100, "FieldPath is too long")
        if is_operators(value):
            nodes.extend(parse_operators(name, value, scope))
        elif is_regex(value):
            nodes.append(operands.parse_regex_value(name, value))
        else:
            nodes.append(operands.parse_comparison(name, "$eq", value, implicit=True))
    return all_of(nodes)


def all_of(nodes: list[tree.Node]) -> tree.Node:
    """Return the conjunction of the nodes, or the node itself if there is only one."""
    return nodes[0] if len(nodes) == 1 else tree.And(tuple(nodes))


def is_operators(value: Any, *, partial_dbref: bool = False) -> bool:
    """Return whether a value is a document of operators rather than an equality operand.

    A DBRef is an operand. It must have `$ref` and `$id` or, with `partial_dbref`, any DBRef field.
    """
    if value.__class__ is not dict:
        return False
    for first in value:
        if not first.startswith("$"):
            return False
        break
    else:
        return False
    if partial_dbref:
        return not ("$ref" in value or "$id" in value or "$db" in value)
    return not ("$ref" in value and "$id" in value)


def parse_operators(path: str, spec: Document, scope: FilterScope) -> list[tree.Node]:
    """Parse the operators of one field, all of which must hold."""
    first = next(iter(spec), "")
    if first in _NEAR_NAMES and spec[first].__class__ in (dict, list):
        return [_parse_near(path, spec, scope)]
    nodes: list[tree.Node] = []
    for name, value in spec.items():
        parser = FIELD.get(str(name))
        if parser is None:
            if name == "$where":
                raise bad_value("$where cannot be applied to a field")
            raise bad_value(f"unknown operator: {name}")
        node = parser(path, spec, value, scope)
        if node is not None:
            nodes.append(node)
    return nodes


# Pathless operators


def _parse_list(name: str, value: Any, scope: FilterScope) -> tuple[tree.Node, ...]:
    if value.__class__ is not list:
        raise bad_value(f"{name} must be an array")
    if not value:
        raise bad_value("$and/$or/$nor must be a nonempty array")
    joins_one = name == "$or" and len(value) == 1
    inner = scope.deeper(near=scope.near and (name == "$and" or joins_one))
    nodes = []
    for item in paced(value, 5):
        if item.__class__ is not dict:
            raise bad_value("$or/$and/$nor entries need to be full objects")
        nodes.append(parse_document(item, inner))
    return tuple(nodes)


def _parse_and(name: str, value: Any, scope: FilterScope) -> tree.Node:
    parsed = _parse_list(name, value, scope)
    if scope.literal:
        return tree.And(parsed)
    nodes: list[tree.Node] = []
    for node in paced(parsed):
        # The planner and the batch evaluator expect flat conjunctions.
        nodes.extend(node.children if isinstance(node, tree.And) else (node,))
    return all_of(nodes)


def _parse_or(name: str, value: Any, scope: FilterScope) -> tree.Node:
    nodes = _parse_list(name, value, scope)
    return nodes[0] if len(nodes) == 1 and not scope.literal else tree.Or(nodes)


def _parse_nor(name: str, value: Any, scope: FilterScope) -> tree.Node:
    return tree.Nor(_parse_list(name, value, scope))


def _parse_always(name: str, value: Any, _scope: FilterScope) -> tree.Node:
    operands.parse_one(name, value)
    return tree.Always(name == "$alwaysTrue")


def _parse_comment(_name: str, _value: Any, _scope: FilterScope) -> None:
    return None


def _parse_dbref_field(name: str, value: Any, _scope: FilterScope) -> tree.Node:
    return operands.parse_comparison(name, "$eq", value)


def _parse_expr(_name: str, value: Any, scope: FilterScope) -> tree.Node:
    if not scope.whole:
        raise bad_value("$expr can only be applied to the top-level document")
    return tree.ExprNode(value, compile_expression(value, scope.ctx))


def _parse_json_schema(_name: str, value: Any, _scope: FilterScope) -> tree.Node:
    if value.__class__ is not dict:
        raise MongoError(Code.TYPE_MISMATCH, "$jsonSchema must be an object")
    return tree.JsonSchema(value, jsonschema.schema.parse_schema(value))


def _parse_sample_rate(_name: str, value: Any, scope: FilterScope) -> tree.Node:
    if not scope.whole:
        raise bad_value("$sampleRate can only be applied to the top-level document")
    return tree.SampleRate(operands.parse_rate(value))


def _parse_text(_name: str, value: Any, scope: FilterScope) -> tree.Node:
    if not scope.whole:
        raise bad_value("$text can only be applied to the top-level document")
    return operands.parse_text(value)


def _parse_where(_name: str, value: Any, scope: FilterScope) -> tree.Node:
    if not scope.whole:
        raise bad_value("$where can only be applied to the top-level document")
    if value.__class__ is JavaScript:
        if value.scope is not None:
            raise MongoError(4649201, "$where no longer supports deprecated BSON type CodeWScope")
        return tree.Where(str(value))
    if value.__class__ is not str:
        raise bad_value("$where got bad type")
    return tree.Where(value)


def _not_supported(name: str, _value: Any, _scope: FilterScope) -> tree.Node:
    raise MongoError(Code.NOT_IMPLEMENTED, f"The query operator '{name}' is not supported")


PATHLESS: Final[dict[str, PathlessParser]] = {
    "$_internalSchemaAllowedProperties": _not_supported,
    "$_internalSchemaCond": _not_supported,
    "$_internalSchemaMaxProperties": _not_supported,
    "$_internalSchemaMinProperties": _not_supported,
    "$_internalSchemaRootDocEq": _not_supported,
    "$_internalSchemaXor": _not_supported,
    "$alwaysFalse": _parse_always,
    "$alwaysTrue": _parse_always,
    "$and": _parse_and,
    "$comment": _parse_comment,
    "$db": _parse_dbref_field,
    "$expr": _parse_expr,
    "$id": _parse_dbref_field,
    "$jsonSchema": _parse_json_schema,
    "$nor": _parse_nor,
    "$or": _parse_or,
    "$ref": _parse_dbref_field,
    "$sampleRate": _parse_sample_rate,
    "$text": _parse_text,
    "$where": _parse_where,
}


# Operators on a field


def _field_compare(op: tree.CompareOp) -> FieldParser:
    def parse(path: str, _spec: Document, value: Any, _scope: FilterScope) -> tree.Node:
        return operands.parse_comparison(path, op, value)

    return parse


def _field_ne(path: str, _spec: Document, value: Any, _scope: FilterScope) -> tree.Node:
    if is_regex(value):
        raise bad_value("Can't have regex as arg to $ne.")
    return tree.Not(operands.parse_comparison(path, "$eq", value), "$ne")


def _parse_in(path: str, name: str, value: Any, scope: FilterScope) -> tree.In:
    if value.__class__ is not list:
        raise bad_value(f"{name} needs an array")
    values: list[Any] = []
    regexes: list[tree.Regex] = []
    for item in paced(value):
        if type(item) in SCALAR_TYPES:
            values.append(item)
        elif is_operators(item):
            raise bad_value("cannot nest $ under $in")
        elif is_regex(item):
            regexes.append(operands.parse_regex_value(path, item))
        elif item is UNDEFINED:
            raise bad_value("InMatchExpression equality cannot be undefined")
        else:
            values.append(item)
    return tree.In(path, tuple(values), tuple(regexes), tuple(value) if scope.literal else ())


def _field_in(path: str, _spec: Document, value: Any, scope: FilterScope) -> tree.Node:
    return _parse_in(path, "$in", value, scope)


def _field_nin(path: str, _spec: Document, value: Any, scope: FilterScope) -> tree.Node:
    return tree.Not(_parse_in(path, "$nin", value, scope), "$nin")


def _field_not(path: str, _spec: Document, value: Any, scope: FilterScope) -> tree.Node:
    if is_regex(value):
        return tree.Not(operands.parse_regex_value(path, value))
    if value.__class__ is not dict:
        raise bad_value("$not needs a regex or a document")
    if not value:
        raise bad_value("$not cannot be empty")
    return tree.Not(all_of(parse_operators(path, value, scope.deeper(near=False))))


def _field_exists(path: str, _spec: Document, value: Any, scope: FilterScope) -> tree.Node:
    node = tree.Exists(path, value if scope.literal else True)
    return node if operands.is_true(value) else tree.Not(node, "$exists")


def _field_type(path: str, _spec: Document, value: Any, scope: FilterScope) -> tree.Node:
    codes, number = parse_types(value, path)
    return tree.Type(path, codes, number, value if scope.literal else None)


def _field_size(path: str, _spec: Document, value: Any, _scope: FilterScope) -> tree.Node:
    return operands.parse_size(path, value)


def _field_mod(path: str, _spec: Document, value: Any, scope: FilterScope) -> tree.Node:
    node = operands.parse_mod(path, value)
    return tree.Mod(path, node.divisor, node.remainder, value) if scope.literal else node


def _field_regex(path: str, spec: Document, _value: Any, _scope: FilterScope) -> tree.Node:
    return operands.parse_regex_document(path, spec)


def _field_options(_path: str, spec: Document, _value: Any, _scope: FilterScope) -> None:
    if "$regex" not in spec:
        raise bad_value("$options needs a $regex")


def _field_bits(op: tree.BitsOp) -> FieldParser:
    def parse(path: str, _spec: Document, value: Any, _scope: FilterScope) -> tree.Node:
        return operands.parse_bits(path, op, value)

    return parse


def _field_elem_match(path: str, _spec: Document, value: Any, scope: FilterScope) -> tree.Node:
    return parse_elem_match(path, value, scope)


def parse_elem_match(path: str, value: Any, scope: FilterScope) -> tree.Node:
    """Parse `$elemMatch`, whose operand is operators on each element or a filter on objects."""
    if value.__class__ is not dict:
        raise bad_value("$elemMatch needs an Object")
    inner = scope.deeper(whole=False, near=False)
    if is_operators(value, partial_dbref=True) and next(iter(value)) not in PATHLESS:
        return tree.ElemMatchValue(path, tuple(parse_operators("", value, inner)), value)
    return tree.ElemMatchObject(path, parse_document(value, inner), value)


def _field_all(path: str, _spec: Document, value: Any, scope: FilterScope) -> tree.Node:
    if value.__class__ is not list:
        raise bad_value("$all needs an array")
    nodes: list[tree.Node] = []
    if value and _first_name(value[0]) == "$elemMatch":
        for item in paced(value):
            if _first_name(item) != "$elemMatch":
                raise bad_value("$all/$elemMatch has to be consistent")
            nodes.append(parse_elem_match(path, item["$elemMatch"], scope))
    else:
        nodes.extend(_parse_all_item(path, item) for item in paced(value, 2))
    if scope.literal:
        return tree.And(tuple(nodes) or (tree.Always(value=False),), (path, value))
    return all_of(nodes) if nodes else tree.Always(value=False)


def _parse_all_item(path: str, item: Any) -> tree.Node:
    if is_regex(item):
        return operands.parse_regex_value(path, item)
    first = _first_name(item)
    if first == "$not" or first in FIELD:
        raise bad_value("no $ expressions in $all")
    return operands.parse_comparison(path, "$eq", item)


def _first_name(value: Any) -> str | None:
    return next(iter(value), None) if value.__class__ is dict else None


# Geospatial operators

_NEAR_NAMES: Final = frozenset({"$geoNear", "$near", "$nearSphere"})


def _parse_near(path: str, spec: Document, scope: FilterScope) -> tree.Node:
    if not scope.near:
        raise bad_value("$geoNear, $near, and $nearSphere are not allowed in this context")
    return tree.Near(path, geo.parse.parse_near(spec), spec)


def _field_near(_path: str, spec: Document, _value: Any, _scope: FilterScope) -> tree.Node:
    raise operands.near_first(spec)


def _field_geo_within(path: str, spec: Document, _value: Any, _scope: FilterScope) -> tree.Node:
    return tree.GeoWithin(path, geo.parse.parse_within(spec), spec)


def _field_geo_intersects(path: str, spec: Document, _value: Any, _scope: FilterScope) -> tree.Node:
    return tree.GeoIntersects(path, geo.parse.parse_intersects(spec), spec)


FIELD: Final[dict[str, FieldParser]] = {
    "$all": _field_all,
    "$bitsAllClear": _field_bits("$bitsAllClear"),
    "$bitsAllSet": _field_bits("$bitsAllSet"),
    "$bitsAnyClear": _field_bits("$bitsAnyClear"),
    "$bitsAnySet": _field_bits("$bitsAnySet"),
    "$elemMatch": _field_elem_match,
    "$eq": _field_compare("$eq"),
    "$exists": _field_exists,
    "$geoIntersects": _field_geo_intersects,
    "$geoNear": _field_near,
    "$geoWithin": _field_geo_within,
    "$gt": _field_compare("$gt"),
    "$gte": _field_compare("$gte"),
    "$in": _field_in,
    "$lt": _field_compare("$lt"),
    "$lte": _field_compare("$lte"),
    "$mod": _field_mod,
    "$ne": _field_ne,
    "$near": _field_near,
    "$nearSphere": _field_near,
    "$nin": _field_nin,
    "$not": _field_not,
    "$options": _field_options,
    "$regex": _field_regex,
    "$size": _field_size,
    "$type": _field_type,
    "$within": _field_geo_within,
}
