"""Compilation of a filter's syntax tree to closures, with one `COMPILERS` entry per node class.

A `Match` is a predicate on a document and an environment. A `Test` is a predicate on one value. A
node with a path has both: its match traverses the path and applies its test; see `traverse`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, SCALAR_TYPES, Symbol
from psdb_base.encoding.exact_codec import regex_options
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.pausing import CHUNK, counting, paced, with_pause_points
from psdb_query import geo, regex
from psdb_query.context import CompileContext, Env
from psdb_query.expressions.core import truthy
from psdb_query.filters import predicates, tree
from psdb_query.filters.branches import BRANCHES_MIN, branches_of
from psdb_query.filters.operands import is_regex
from psdb_query.filters.probes import probed
from psdb_query.filters.traverse import Test, match_path

type Match = Callable[[Any, Env], bool]

_NO_ENV: Final[Env] = {}
_LISTS: Final = (tree.And, tree.Nor, tree.Or)
_NESTED_COUNTED_MIN: Final = 4
_GROUP_BRANCHES: Final = 64
_EQUALITY_SET_MIN: Final = 16
"""This many equalities on one path, as in `$all`, are matched as a set in one pass."""


def compile_match(node: tree.Node, ctx: CompileContext) -> Match:
    """Compile a node to a predicate on documents."""
    return COMPILERS[type(node)](node, ctx)


def compile_test(node: Any, ctx: CompileContext) -> Test:
    """Compile a node to a predicate on the value at the end of its path."""
    return TESTS[type(node)](node, ctx)


def is_leaf(node: tree.Node) -> bool:
    """Return whether a node applies one test to the values of one path."""
    return COMPILERS[type(node)] is _match_leaf


def looks_at_elements(node: Any) -> bool:
    """Return whether the node also tests the elements of an array at the end of its path."""
    return type(node) not in _WHOLE_ARRAY


def split_or(node: tree.Or) -> tuple[tree.In | None, tree.Or]:
    """Return an `$in` that every match of a long `$or` satisfies, or None, and an equivalent `$or`.

    One lookup then rejects a document that has none of a list of compound keys. Many branches are
    grouped, so that further lookups skip the groups without the document's value.
    """
    implied, branches = _implied_in(node), node.children
    if implied is not None and len(branches) > _GROUP_BRANCHES:
        starts = range(0, len(branches), _GROUP_BRANCHES)
        node = tree.Or(tuple(tree.Or(branches[at : at + _GROUP_BRANCHES]) for at in starts))
    return implied, node


def _implied_in(node: tree.Or) -> tree.In | None:
    if (branches := branches_of(node)) is None or not (columns := branches.columns):
        return None
    path = max(columns, key=lambda path: len(set(map(order.key, columns[path][:BRANCHES_MIN]))))
    return tree.In(path, tuple(columns[path]))


_WHOLE_ARRAY: Final = frozenset({tree.ElemMatchObject, tree.ElemMatchValue, tree.Size})


# Predicates on values


def _test_compare(node: tree.Compare, ctx: CompileContext) -> Test:
    test = predicates.comparison(node.op, node.value, ctx.collation)
    is_container = node.value.__class__ in (dict, list)
    return probed(test, [node.value], ctx) if is_container and node.op == "$eq" else test


def _test_in(node: tree.In, ctx: CompileContext) -> Test:
    among = probed(predicates.membership(node.values, ctx.collation), node.values, ctx)
    if not node.regexes:
        return among
    tests = [_test_regex(regex, ctx) for regex in paced(node.regexes, 50)]

    def test(value: Any) -> bool:
        return among(value) or any(found(value) for found in tests)

    return test


def _test_regex(node: tree.Regex, ctx: CompileContext) -> Test:
    found = regex.engine.compile_regex(node.pattern, node.options).switched(ctx.uses).test
    literal = (node.pattern, "".join(sorted(node.options)))

    def test(value: Any) -> bool:
        kind = value.__class__
        if kind is str:
            return found(value)
        if kind is Symbol:
            return found(value.name)
        return is_regex(value) and regex_options(value) == literal

    return test


def _test_exists(_node: tree.Exists, _ctx: CompileContext) -> Test:
    return predicates.exists


def _test_type(node: tree.Type, _ctx: CompileContext) -> Test:
    return predicates.has_type(node.codes, number=node.number)


def _test_mod(node: tree.Mod, _ctx: CompileContext) -> Test:
    return predicates.modulo(node.divisor, node.remainder)


def _test_size(node: tree.Size, _ctx: CompileContext) -> Test:
    return predicates.has_size(node.count)


def _test_bits(node: tree.Bits, _ctx: CompileContext) -> Test:
    return predicates.bits(node.op, node.mask, node.far)


def _test_elem_match_object(node: tree.ElemMatchObject, ctx: CompileContext) -> Test:
    position = elem_match_position(node, ctx)
    return lambda value: position(value) is not None


def _test_elem_match_value(node: tree.ElemMatchValue, ctx: CompileContext) -> Test:
    position = elem_match_position(node, ctx)
    return lambda value: position(value) is not None


def elem_match_position(
    node: tree.ElemMatchObject | tree.ElemMatchValue, ctx: CompileContext
) -> Callable[[Any], int | None]:
    """Compile `$elemMatch` to a function that returns the index of the first matching element."""
    if isinstance(node, tree.ElemMatchValue):
        tests = [compile_test(child, ctx) for child in node.children]

        def value_position(array: Any) -> int | None:
            if array.__class__ is list:
                for index, element in enumerate(paced(array)):
                    if all(test(element) for test in tests):
                        return index
            return None

        return value_position
    match = compile_match(node.child, ctx)

    def object_position(array: Any) -> int | None:
        if array.__class__ is list:
            for index, element in enumerate(paced(array)):
                kind = element.__class__
                if kind is dict:
                    if match(element, _NO_ENV):
                        return index
                elif kind is list:
                    # A nested array is matched as a document whose field names are its indexes.
                    if match({str(at): item for at, item in enumerate(element)}, _NO_ENV):
                        return index
        return None

    return object_position


def _test_not(node: tree.Not, ctx: CompileContext) -> Test:
    child = compile_test(node.child, ctx)
    return lambda value: not child(value)


def _test_and(node: tree.And, ctx: CompileContext) -> Test:
    tests = [compile_test(child, ctx) for child in node.children]
    return lambda value: all(test(value) for test in tests)


def _test_always(node: tree.Always, _ctx: CompileContext) -> Test:
    answer = node.value
    return lambda _value: answer


def _test_region(node: tree.GeoIntersects | tree.GeoWithin, ctx: CompileContext) -> Test:
    build = geo.match.within if isinstance(node, tree.GeoWithin) else geo.match.intersects
    is_validated = node.is_validated and ctx.uses("validatedShapes")
    return build(node.region, by_caps=ctx.uses("boundingCaps"), is_validated=is_validated)


def _test_near(node: tree.Near, _ctx: CompileContext) -> Test:
    distance = geo.match.distance_of_value(node.near)
    return lambda value: distance(value) is not None


TESTS: Final[dict[type, Callable[[Any, CompileContext], Test]]] = {
    tree.Always: _test_always,
    tree.And: _test_and,
    tree.Bits: _test_bits,
    tree.Compare: _test_compare,
    tree.ElemMatchObject: _test_elem_match_object,
    tree.ElemMatchValue: _test_elem_match_value,
    tree.Exists: _test_exists,
    tree.GeoIntersects: _test_region,
    tree.GeoWithin: _test_region,
    tree.In: _test_in,
    tree.Mod: _test_mod,
    tree.Near: _test_near,
    tree.Not: _test_not,
    tree.Regex: _test_regex,
    tree.Size: _test_size,
    tree.Type: _test_type,
}
"""The nodes that can test a single value, as the value form of `$elemMatch` requires."""


# Predicates on documents


def _match_leaf(node: Any, ctx: CompileContext) -> Match:
    test = compile_test(node, ctx)
    elements = looks_at_elements(node)
    name = node.path
    if "." in name:
        walk = match_path(tuple(name.split(".")), test, elements=elements)
        return lambda document, _env: walk(document)
    if not elements:
        return lambda document, _env: test(document.get(name, MISSING))

    # `match_path` for a top-level field, inlined to save a call.
    def match_field(document: Any, _env: Env) -> bool:
        value = document.get(name, MISSING)
        if value.__class__ is list:
            for element in value if len(value) <= CHUNK else paced(value):
                if test(element):
                    return True
        return test(value)

    return match_field


def _match_every_value(path: str, values: list[Any], ctx: CompileContext) -> Match:
    """Compile the conjunction of `path == value` for all `values`, none of which is null."""
    parts, collation = tuple(path.split(".")), ctx.collation
    keys = frozenset(order.key(value, collation) for value in paced(values))

    def match_every_value(document: Any, _env: Env) -> bool:
        found: set[bytes] = set()

        def completes(value: Any) -> bool:
            if value is not MISSING and (key := order.key(value, collation)) in keys:
                found.add(key)
            return len(found) == len(keys)

        return match_path(parts, completes)(document)

    return match_every_value


def _conjuncts(children: tuple[tree.Node, ...], ctx: CompileContext) -> list[Match]:
    """Compile the children of an `And`, merging numerous equalities on one path into a set."""
    if len(children) < _EQUALITY_SET_MIN:
        return [compile_match(child, ctx) for child in paced(children, 10)]
    by_path: dict[str | None, list[Any]] = {}
    for child in paced(children):
        by_path.setdefault(_equality_path(child), []).append(child)
    matches: list[Match] = []
    for child in paced(children, 10):
        path = _equality_path(child)
        group = by_path[path]
        if path is None or len(group) < _EQUALITY_SET_MIN:
            matches.append(compile_match(child, ctx))
        elif child is group[0]:
            # The first equality rejects most documents without computing any key.
            matches.append(compile_match(child, ctx))
            matches.append(_match_every_value(path, [equal.value for equal in paced(group)], ctx))
    return matches


def _equality_path(node: tree.Node) -> str | None:
    if isinstance(node, tree.Compare) and node.op == "$eq" and node.value is not None:
        return node.path
    return None


def _in_turn(matches: list[Match], node: tree.And | tree.Or) -> list[Match]:
    """Add pause points to the matches of a node's children, if there are many or they nest."""
    matches = with_pause_points(matches)
    nested = sum(
        [len(child.children) for child in paced(node.children) if isinstance(child, _LISTS)]
    )
    if nested >= _NESTED_COUNTED_MIN:
        matches[0] = counting(matches[0], nested)
    return matches


def _match_and(node: tree.And, ctx: CompileContext) -> Match:
    matches = _in_turn(_conjuncts(node.children, ctx), node)
    if not matches:
        return lambda _document, _env: True
    if len(matches) == 2:
        first, second = matches
        return lambda document, env: first(document, env) and second(document, env)

    def match_all(document: Any, env: Env) -> bool:
        for match in matches:  # noqa: SIM110 -- a generator would cost a frame
            if not match(document, env):
                return False
        return True

    return match_all


def _match_or(node: tree.Or, ctx: CompileContext) -> Match:
    branches = branches_of(node)
    if branches is None or not branches.compiles or (implied := _implied_in(node)) is None:
        return _match_branches(node, ctx)
    return _KeyedOr(node, implied, ctx).matches


class _KeyedOr:
    """A long `$or` whose branches each require a value at one path.

    A document with a scalar there is tested only against the branches for that value. Branches are
    compiled on first use, because a selective query reaches few of them.
    """

    def __init__(self, node: tree.Or, implied: tree.In, ctx: CompileContext) -> None:
        self._node, self._implied, self._ctx = node, implied, ctx
        self._parts = implied.path.split(".")
        self._branches: dict[bytes, list[tree.Node]] | None = None
        self._compiled: dict[bytes | None, Match] = {}

    def matches(self, document: Any, env: Env) -> bool:
        value = document
        for name in self._parts:
            value = value.get(name) if isinstance(value, dict) else None
        key = order.key(value, self._ctx.collation) if type(value) in SCALAR_TYPES else None
        if (match := self._compiled.get(key)) is None:
            branches = self._node.children if key is None else self._branches_of(key)
            if not branches:
                return False
            match = self._compiled[key] = _match_branches(tree.Or(tuple(branches)), self._ctx)
        return match(document, env)

    def _branches_of(self, key: bytes) -> Sequence[tree.Node]:
        if self._branches is None:
            branches: dict[bytes, list[tree.Node]] = {}
            for child, value in zip(paced(self._node.children), self._implied.values, strict=True):
                branches.setdefault(order.key(value, self._ctx.collation), []).append(child)
            self._branches = branches
        return self._branches.get(key, ())


def _match_branches(node: tree.Or, ctx: CompileContext) -> Match:
    implied, node = split_or(node)
    matches = _in_turn([compile_match(child, ctx) for child in paced(node.children, 10)], node)

    def match_any(document: Any, env: Env) -> bool:
        for match in matches:  # noqa: SIM110 -- a generator would cost a frame
            if match(document, env):
                return True
        return False

    if implied is None:
        return match_any
    is_candidate = compile_match(implied, ctx)
    return lambda document, env: is_candidate(document, env) and match_any(document, env)


def _match_nor(node: tree.Nor, ctx: CompileContext) -> Match:
    some = _match_or(tree.Or(node.children), ctx)
    return lambda document, env: not some(document, env)


def _match_not(node: tree.Not, ctx: CompileContext) -> Match:
    match = compile_match(node.child, ctx)
    return lambda document, env: not match(document, env)


def _match_always(node: tree.Always, _ctx: CompileContext) -> Match:
    answer = node.value
    return lambda _document, _env: answer


def _match_expr(node: tree.ExprNode, _ctx: CompileContext) -> Match:
    evaluate = node.expression.evaluate
    return lambda document, env: truthy(evaluate(document, env))


def _match_json_schema(node: tree.JsonSchema, _ctx: CompileContext) -> Match:
    validates = node.schema.validates
    return lambda document, _env: validates(document)


def _match_where(node: tree.Where, ctx: CompileContext) -> Match:
    if ctx.javascript is None:
        raise MongoError(Code.BAD_VALUE, "no globalScriptEngine in $where parsing")
    match: Match = ctx.javascript.compile_where(node.code)
    return match


def _match_text(node: tree.Text, _ctx: CompileContext) -> Match:
    test = node.test
    if test is not None:
        return lambda document, _env: test(document)

    def refuse(_document: Any, _env: Env) -> bool:
        raise MongoError(Code.INDEX_NOT_FOUND, "text index required for $text query")

    return refuse


def _match_sample_rate(node: tree.SampleRate, ctx: CompileContext) -> Match:
    rate = node.rate
    if rate in (0.0, 1.0):
        return _match_always(tree.Always(rate == 1.0), ctx)
    random = ctx.random
    if random is None:
        raise MongoError(Code.BAD_VALUE, "$sampleRate is not allowed in this context")
    return lambda _document, _env: random() < rate


def _match_guard(node: tree.Guard, _ctx: CompileContext) -> Match:
    matches = node.rule.matches
    return lambda document, _env: matches(document)


COMPILERS: Final[dict[type, Callable[[Any, CompileContext], Match]]] = {
    tree.Always: _match_always,
    tree.And: _match_and,
    tree.Bits: _match_leaf,
    tree.Compare: _match_leaf,
    tree.ElemMatchObject: _match_leaf,
    tree.ElemMatchValue: _match_leaf,
    tree.Exists: _match_leaf,
    tree.ExprNode: _match_expr,
    tree.GeoIntersects: _match_leaf,
    tree.GeoWithin: _match_leaf,
    tree.Guard: _match_guard,
    tree.In: _match_leaf,
    tree.JsonSchema: _match_json_schema,
    tree.Mod: _match_leaf,
    tree.Near: _match_leaf,
    tree.Nor: _match_nor,
    tree.Not: _match_not,
    tree.Or: _match_or,
    tree.Regex: _match_leaf,
    tree.SampleRate: _match_sample_rate,
    tree.Size: _match_leaf,
    tree.Text: _match_text,
    tree.Type: _match_leaf,
    tree.Where: _match_where,
}
