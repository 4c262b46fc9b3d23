"""The compiled filter and its entry point, `compile_filter`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from copy import copy
from itertools import compress, takewhile
from typing import Any, Final

from msgspec.structs import replace

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import pace, paced
from psdb_query import geo, regex
from psdb_query.context import SCRIPT, CompileContext, Env, evaluate_each
from psdb_query.dependencies import INDEPENDENT, JAVASCRIPT, RANDOM, Dependencies
from psdb_query.filters import tree
from psdb_query.filters.build import Match, compile_match, is_leaf
from psdb_query.filters.conditions import can_fail, required_conditions
from psdb_query.filters.normalization import normalize_filter
from psdb_query.filters.operands import bad_value
from psdb_query.filters.parse import parse_filter
from psdb_query.filters.positions import NO_INDEX, Position, compile_position
from psdb_query.filters.validation_errors import explain_failure

_REORDERED_NODES_MAX: Final = 32
_REORDERED_BATCH_MIN: Final = 32
"""Below this batch size, compiling the conditions one by one costs more than it saves."""
_ORDINARY_NODES: Final = frozenset(
    (tree.And, tree.Compare, tree.Exists, tree.Nor, tree.Not, tree.Or)
)
"""The most common nodes, which `Filter._note_special` need not see."""
_BY_NAME: Final = frozenset(("bsonType", "description", "properties", "required", "title", "type"))
"""The keywords of a schema that read no fields other than those that they name."""


class Filter:
    """A compiled filter.

    Attributes:
        spec: The filter as the client sent it.
        tree: Its syntax tree.
        matches: The predicate, a function of a document and an environment.
        is_scripted: Whether it should be applied after its plan, because it is costly or loops
            over arrays and a script engine is available.
        has_expression: Whether it contains an `$expr`, which may read variables or fail.
        dependencies: What it reads, other than `paths`.
        is_trivial: Whether every document matches.
        is_costly: Whether one document may take long, as with JavaScript or a backtracking regular
            expression. A scan should then yield frequently.
        is_long: Whether it has too many conditions to apply each to a whole batch in turn.
        cached_bytes: The size of `spec` if a statement cache reuses this object, otherwise 0.
        guard: The server's additional condition, or None. An incremental reader calls its `verify`
            method before each step.
        near: The `$near` or `$nearSphere` condition, by which the executor sorts, or None.
        text: The `$text` condition, which requires a text index, or None.
    """

    __slots__ = (
        "_conditions",
        "_ctx",
        "_fields",
        "_paths",
        "_position",
        "_unguarded",
        "cached_bytes",
        "dependencies",
        "guard",
        "has_expression",
        "is_costly",
        "is_long",
        "is_scripted",
        "is_trivial",
        "matches",
        "near",
        "spec",
        "text",
        "tree",
    )

    def __init__(self, spec: Document, node: tree.Node, ctx: CompileContext) -> None:
        self.spec = spec
        self.tree = node
        self._ctx = ctx
        self._conditions: list[Match] | None = None
        self._position: Position | None = None
        self._unguarded: Filter | None = None
        self._paths: frozenset[str] | None = None
        self._fields: frozenset[str] | None = None
        self.is_trivial = _is_trivial(node)
        self.is_costly = self.is_scripted = False
        self.cached_bytes = 0
        self.dependencies = INDEPENDENT
        self.guard: tree.GuardRule | None = None
        self.near: Near | None = None
        self.text: tree.Text | None = None
        nodes = list(paced(walk(node)))
        # `matches` merges the many equalities of an `$all` into a set, which `batch` would undo.
        self.is_long = len(nodes) > _REORDERED_NODES_MAX
        special = [found for found in nodes if type(found) not in _ORDINARY_NODES]
        self.has_expression = tree.ExprNode in map(type, special)
        ordered = _cheapest_first(node) if self.has_expression else node
        self.matches: Match = compile_match(ordered, ctx)
        if special:
            self._note_special(special)

    def _note_special(self, nodes: list[tree.Node]) -> None:
        """Set the attributes that depend on costly conditions, the guard, `$near` and `$text`."""
        self.dependencies = Dependencies.of(map(_names_read, nodes))
        self._ctx.report(self.dependencies.names)
        if self.dependencies.is_random and self._ctx.javascript is not None:
            self._ctx.javascript.draws_numbers = True
        self.is_costly = any(map(is_costly, paced(nodes)))
        self.is_scripted = self._ctx.javascript is not None and (
            self.is_costly or any(map(_is_scripted, paced(nodes)))
        )
        nears = [found for found in paced(nodes) if isinstance(found, tree.Near)]
        texts = [found for found in paced(nodes) if isinstance(found, tree.Text)]
        if len(nears) > 1:
            raise bad_value("Too many geoNear expressions")
        if len(texts) > 1:
            raise bad_value("Too many text expressions")
        if nears and texts:
            raise bad_value("text and geoNear not allowed in same query")
        guards = [found.rule for found in paced(nodes) if isinstance(found, tree.Guard)]
        self.guard = guards[0] if guards else None
        self.near = Near(nears[0]) if nears else None
        self.text = texts[0] if texts else None

    def batch(self, documents: list[Any], env: Env) -> list[Any]:
        """Return the documents that match, in order."""
        if self.dependencies.calls_scripts:
            return list(compress(documents, evaluate_each(self.matches, documents, env)))
        if len(documents) < _REORDERED_BATCH_MIN or self.is_scripted or self.is_long:
            return [document for document in paced(documents) if self.matches(document, env)]
        if self._conditions is None:
            self._conditions = [compile_match(part, self._ctx) for part in conjuncts(self.tree)]
        for match in self._conditions:
            documents = [document for document in paced(documents) if match(document, env)]
        return list(documents if self.guard is None else filter(self.guard.matches, documents))

    def match_position(self, document: Document, env: Env) -> str | None:
        """Return the array index for the positional operator `$` of an update or projection.

        The result is None if the document does not match or the match involved no array.
        """
        if self._position is None:
            self._position = compile_position(normalize_filter(self.tree), self._ctx)
        found = self._position(document, env)
        return None if found is False or found == NO_INDEX else str(int(found))

    def with_text(self, test: Callable[[Document], bool], reads: frozenset[str]) -> Filter:
        """Return a copy that evaluates its `$text` condition with `test`."""

        def tested(node: tree.Text) -> tree.Node:
            return replace(node, test=test, reads=reads)

        return self._with_tree(_replaced(self.after_guard.tree, tree.Text, tested))

    def answered_by_index(self) -> Filter:
        """Return a copy without the `$text` or `$near` condition, which an index has satisfied."""
        return self._with_tree(_replaced(self.after_guard.tree, _INDEX_ONLY_NODES, _always))

    def _with_tree(self, node: tree.Node) -> Filter:
        """Return a filter with other conditions before the same guard."""
        other = Filter(self.spec, node, self._ctx)
        rule = None if self._unguarded is None else self.guard
        return other if rule is None else other.guarded(rule)

    @property
    def paths(self) -> frozenset[str]:
        """The dotted paths that it reads; `""` stands for the whole document."""
        if self._paths is None:
            self._paths = _paths(self.tree)
        return self._paths

    @property
    def read_paths(self) -> frozenset[str]:
        """Like `paths`, but with the fields that a `$jsonSchema` names, if it reads no others."""
        return _paths(self.tree, in_schemas=True)

    @property
    def fields(self) -> frozenset[str]:
        """The top-level fields that it reads, even in a `$jsonSchema`; `""` stands for all."""
        if self._fields is None:
            self._fields = frozenset(path.partition(".")[0] for path in self.read_paths)
        return self._fields

    @property
    def context(self) -> CompileContext:
        """The context in which it was compiled."""
        return self._ctx

    @property
    def scripts(self) -> Any:
        """The script engine with which it was compiled."""
        return self._ctx.javascript

    def without_scripts(self, env: Env) -> Filter:
        """Return a filter without scripts that matches a superset of this filter's documents.

        It also lacks the conditions that can fail and follow a script, which may protect them.
        """
        own = self.after_guard.tree
        leading = takewhile(lambda node: not _is_deferred(node), conjuncts(own))
        plain = tuple(_plain_parts(own, env, set(map(id, leading))))
        return self._with_tree(plain[0] if len(plain) == 1 else tree.And(plain))

    def guarded(self, rule: tree.GuardRule) -> Filter:
        """Return the conjunction of this filter and a server-imposed condition."""
        node = self.tree
        parts = node.children if isinstance(node, tree.And) and node.all_of is None else (node,)
        both = copy(self)  # a guard is new for each request, but the compiled conditions are not
        both._add_guard(self, rule, tree.And((*parts, tree.Guard(rule))))  # noqa: SLF001
        return both

    def _add_guard(self, unguarded: Filter, rule: tree.GuardRule, node: tree.Node) -> None:
        own, is_visible = unguarded.matches, rule.matches
        self.tree, self.guard, self._unguarded = node, rule, unguarded
        self.matches = lambda document, env: own(document, env) and is_visible(document)
        self.is_trivial, self.cached_bytes = False, 0
        self._paths = self._fields = self._position = None

    @property
    def after_guard(self) -> Filter:
        """An equivalent for documents that have passed the guard."""
        return self._unguarded or self

    def explain_failure(self, document: Document, env: Env) -> Document:
        """Return the `errInfo` of a document that fails this filter as a validator."""
        literal = parse_filter(self.spec, self._ctx, literal=True)
        return explain_failure(literal, document, env, self._ctx)


class Near:
    """A compiled `$near` condition: the distance function and its limits."""

    __slots__ = ("condition", "max_distance", "min_distance", "nearest", "path", "spherical")

    def __init__(self, node: tree.Near) -> None:
        self.path = node.path
        self.min_distance = node.near.min_distance
        self.max_distance = node.near.max_distance
        self.spherical = node.near.spherical
        self.condition = node.near
        self.nearest: Callable[[Document], tuple[float, Any] | None] = (
            geo.match.nearest_in_document(node.path, node.near)
        )
        """Returns the distance and the nearest geometry, or None if it is outside the limits.

        The distance is in meters for a GeoJSON point, in radians for `$nearSphere` with a legacy
        coordinate pair, and in coordinate units otherwise.
        """

    def distance(self, document: Document) -> float | None:
        """Return the distance to the nearest geometry, or None if it is outside the limits."""
        found = self.nearest(document)
        return None if found is None else found[0]

    def meta(self, document: Document) -> dict[str, Any]:
        """Return the `$meta` values for the document's nearest geometry."""
        found = self.nearest(document)
        return {} if found is None else {"geoNearDistance": found[0], "geoNearPoint": found[1]}


def compile_filter(spec: Document, ctx: CompileContext) -> Filter:
    """Compile a filter document.

    Raises MongoDB's error, usually BadValue (2), if the filter is invalid.
    """
    if spec.__class__ is not dict:
        raise MongoError(14, "the filter must be an object")
    return retain(Filter(spec, parse_filter(spec, ctx), ctx))


def walk(node: tree.Node) -> Iterator[tree.Node]:
    """Yield a node and its descendants in preorder."""
    pending: list[Any] = [node]
    while pending:
        found = pending.pop()
        yield found
        if type(found) in _WITH_CHILDREN:
            pending += found.children[::-1]
        elif type(found) in _WITH_CHILD:
            pending.append(found.child)


_WITH_CHILDREN: Final = frozenset((tree.And, tree.ElemMatchValue, tree.Nor, tree.Or))
_WITH_CHILD: Final = frozenset((tree.ElemMatchObject, tree.Not))


def conjuncts(node: tree.Node) -> list[tree.Node]:
    """Return the conditions that a document must satisfy, cheapest first and without the guard.

    Those that read whole documents keep their order, so that an `$expr` cannot fail on a document
    that an earlier condition rejects.
    """
    if isinstance(node, tree.And):
        return sorted(
            [part for child in node.children for part in conjuncts(child)], key=_evaluation_rank
        )
    return [] if isinstance(node, tree.Guard) else [node]


def _cheapest_first(node: tree.Node) -> tree.Node:
    """Return a filter in the order of `conjuncts`, so that it fails on the same documents."""
    if not isinstance(node, tree.And):
        return node
    guards = [child for child in node.children if isinstance(child, tree.Guard)]
    return tree.And((*conjuncts(node), *guards))


def _evaluation_rank(node: tree.Node) -> int:
    """Return the key by which `conjuncts` sorts a condition."""
    if not all(is_leaf(part) or isinstance(part, _LOGICAL) for part in paced(walk(node))):
        return 2
    return 1 if isinstance(node, tree.Regex) else 0


_LOGICAL: Final = (tree.And, tree.Nor, tree.Not, tree.Or)


def is_costly(node: tree.Node) -> bool:
    """Return whether a condition may take long for one document."""
    if isinstance(node, (tree.JsonSchema, tree.Where)):
        return True
    if isinstance(node, tree.Regex):
        return not regex.engine.compile_regex(node.pattern, node.options).core.is_bounded
    return isinstance(node, tree.In) and any(map(is_costly, node.regexes))


def _names_read(node: tree.Node) -> Iterable[str]:
    if type(node) is tree.ExprNode:
        return node.expression.variables
    if type(node) is tree.Where:
        return (JAVASCRIPT,)
    return (RANDOM,) if type(node) is tree.SampleRate else ()


def _is_scripted(node: tree.Node) -> bool:
    if isinstance(node, tree.ExprNode):
        return SCRIPT in node.expression.variables
    return is_costly(node)


def _is_deferred(root: tree.Node) -> bool:
    """Return whether only the full filter may test it. A random condition must be tested once."""
    return any(_is_scripted(node) or RANDOM in _names_read(node) for node in walk(root))


_MATCHABLE_TYPES: Final = (2, 11, 14)
"""The type codes of the values that a regular expression can match: string, regex and symbol."""


def _plain_parts(node: tree.Node, env: Env, leading: set[int]) -> Iterator[tree.Node]:
    """Yield what a node implies without scripts or errors, so that indexes stay eligible.

    `leading` has the identities of the conditions that precede every script. They stay whole.
    """
    if id(node) in leading or not (_is_deferred(node) or can_fail(node, env)):
        yield node
    elif isinstance(node, tree.And):
        for child in paced(node.children):
            yield from _plain_parts(child, env, leading)
    elif isinstance(node, tree.ExprNode):
        safe = (each.node for each in required_conditions(node) if not each.can_fail(env))
        yield from (part for part in safe if RANDOM not in _names_read(part))
    elif isinstance(node, tree.Regex):
        yield tree.Type(node.path, _MATCHABLE_TYPES)
    elif isinstance(node, tree.In):
        yield tree.Or((replace(node, regexes=()), tree.Type(node.path, _MATCHABLE_TYPES)))


_INDEX_ONLY_NODES: Final = (tree.Near, tree.Text)


def _always(_node: tree.Node) -> tree.Node:
    return tree.Always(value=True)


def _replaced(node: tree.Node, kinds: Any, make: Callable[[Any], tree.Node]) -> tree.Node:
    """Return a tree in which `make` has replaced the nodes of the given classes."""
    if isinstance(node, kinds):
        return make(node)
    if isinstance(node, (tree.And, tree.Nor, tree.Or)):
        children = tuple(_replaced(child, kinds, make) for child in paced(node.children))
        return replace(node, children=children)
    return node


def _paths(root: tree.Node, *, in_schemas: bool = False) -> frozenset[str]:
    found: set[str] = set()
    pending: list[Any] = [root]
    for node in pending:
        kind = type(node)
        if kind is tree.Compare:
            found.add(node.path)
        elif kind in (tree.And, tree.Or, tree.Nor):
            pace(len(node.children))
            pending += node.children
        elif kind is tree.Not:
            pending.append(node.child)
        elif kind is tree.ExprNode:
            found |= node.expression.paths
        elif in_schemas and kind is tree.JsonSchema and node.spec.keys() <= _BY_NAME:
            names = [*node.spec.get("required", ()), *node.spec.get("properties", ())]
            found.update(name.partition(".")[0] for name in names)
        elif kind is tree.Text:
            found |= node.reads
        elif kind in (tree.JsonSchema, tree.Where):
            found.add("")
        elif kind is tree.Guard:
            found.update(node.rule.paths)
        elif kind not in (tree.Always, tree.SampleRate):
            found.add(node.path)
    return frozenset(found)


def _is_trivial(node: tree.Node) -> bool:
    if isinstance(node, tree.And):
        return all(_is_trivial(child) for child in node.children)
    return isinstance(node, tree.Always) and node.value
