"""Compiled updates: operator-style, replacement and pipeline-style. See `compile_update`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, Literal

from bson.objectid import ObjectId

from psdb_base.documents import order
from psdb_base.documents.diff import WrittenPaths, WrittenPathsGetter
from psdb_base.documents.repeated_names import SECOND_ID, keep_last
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import paced
from psdb_query.context import DEFAULT_CONTEXT, CompileContext, Env
from psdb_query.describe import text_of
from psdb_query.filters import tree
from psdb_query.sizes import GUARDED_STAGES, check_expanded, may_multiply
from psdb_query.updates import upserts
from psdb_query.updates.nodes import Node, ObjectNode, has_positional, in_order, places
from psdb_query.updates.parse import parse_array_filters, parse_operators
from psdb_query.updates.pipeline import compile_stages
from psdb_query.updates.state import UpdateState, element_text, immutable_id

type Kind = Literal["operators", "pipeline", "replacement"]

_COPIES_MAX: Final = 8
"""So many copies of an operand stay below `EXPANDED_BYTES_MAX`."""


class Update:
    """Base class of compiled updates.

    Attributes:
        kind: `"operators"`, `"pipeline"` or `"replacement"`.
        needs_position: Whether it uses the positional operator, so that `apply` needs `position`.
        names: The top-level fields that it may change, or None for all.
    """

    __slots__ = ("_ctx", "names", "needs_position")
    kind: Kind
    along: WrittenPathsGetter | None = None
    """Returns the paths that the update writes, as a hint for `psdb_base.documents.diff`."""

    def __init__(self, ctx: CompileContext) -> None:
        self._ctx = ctx
        self.needs_position = False
        self.names: frozenset[str] | None = None

    @property
    def used_fields(self) -> frozenset[str] | None:
        """Top-level fields such that it neither reads, changes nor moves the others, if known."""
        return self.names

    def apply(
        self, doc: Document, env: Env, *, position: str | None = None, is_insert: bool = False
    ) -> Document:
        """Return the updated document, or `doc` itself if nothing changes.

        Args:
            doc: The stored document. It is not modified, but the result may share values with it.
            env: The runtime variables, which must include `NOW`.
            position: The array index for `$`, from `Filter.match_position`.
            is_insert: Whether an upsert is creating the document, which enables `$setOnInsert`.

        Raises:
            MongoError: ImmutableField (66) if `_id` would change, or the error of an operator, such
                as PathNotViable (28) or TypeMismatch (14).
        """
        raise NotImplementedError

    def upsert(
        self, filter_: Document | tree.Node, env: Env, new_id: Callable[[], ObjectId]
    ) -> Document:
        """Return the document that an upsert inserts, with `_id` as its first field.

        Args:
            filter_: The filter that matched nothing, as a document or a syntax tree. Its equality
                conditions provide the initial fields.
            env: The runtime variables.
            new_id: Generates an `_id` if neither the filter nor the update has one.

        Raises:
            MongoError: NotSingleValueField (54) for conflicting equalities, InvalidIdField (53),
                NotExactValueField (111) if the filter of a replacement specifies only part of
                `_id`, and the errors of `apply`.
        """
        doc = upserts.initial_document(filter_, self._ctx, id_only=self.kind == "replacement")
        return upserts.with_id_first(self.apply(doc, env, is_insert=True), new_id)


class OperatorUpdate(Update):
    """An update that consists of operators, such as `{$set: {...}}`."""

    __slots__ = ("_has_checked_names", "_places", "_root")
    kind = "operators"

    def __init__(self, root: ObjectNode, ctx: CompileContext) -> None:
        super().__init__(ctx)
        self._root = root
        self.needs_position = has_positional(root)
        self.names = frozenset(root.children)
        self._places: WrittenPaths | None = None
        self._has_checked_names = any(
            name == "_id" or name[:1] == "$" for name in paced(root.children)
        )

    def along(self) -> WrittenPaths:
        """Return the paths that the update writes."""
        if self._places is None:
            self._places = places(self._root)
        return self._places

    def without_operands(self) -> OperatorUpdate:
        """Return a prototype for `with_root`, which cannot be applied itself."""
        self.along()
        return self.with_root(ObjectNode(), DEFAULT_CONTEXT, logs_alike=True)

    def with_root(
        self, root: ObjectNode, ctx: CompileContext, *, logs_alike: bool
    ) -> OperatorUpdate:
        """Return the update of a tree with the same paths.

        `logs_alike` means that the leaves also have the same `logged` values.
        """
        other = object.__new__(OperatorUpdate)
        other._ctx, other._root = ctx, root
        other.names, other.needs_position = self.names, self.needs_position
        other._has_checked_names = self._has_checked_names
        other._places = self._places if logs_alike else None
        return other

    def apply(
        self, doc: Document, env: Env, *, position: str | None = None, is_insert: bool = False
    ) -> Document:
        """Apply the operators in MongoDB's path order."""
        state = UpdateState(doc, env, position, is_insert)
        try:
            new = self._root.apply_fields(doc, state, ())
        except MongoError:
            self._check_id_first(doc, state)
            raise
        if state.elements > _COPIES_MAX:  # they share the operands
            check_expanded([new.get(name) for name in self._root.children], "The update")
        if new is doc or not self._has_checked_names:
            return new
        for name, node in paced(self._root.children.items(), 3):
            if name == "_id":
                _check_id_kept(node, doc, new)
            elif name.startswith("$") and not is_insert:
                _check_dollar_name(name, doc, new)
        return new

    def _check_id_first(self, doc: Document, state: UpdateState) -> None:
        """Raise ImmutableField (66) if `_id` changes before another path fails."""
        if "_id" not in self._root.children:
            return
        prefix = ObjectNode()
        for name, node in in_order(self._root.children):
            prefix.children[name] = node
            if name == "_id":
                _check_id_kept(node, doc, prefix.apply_fields(doc, state, ()))
                return


class Replacement(Update):
    """An update that replaces the whole document except for `_id`."""

    __slots__ = ("_dollar_name", "_spec")
    kind = "replacement"

    def __init__(self, spec: Document, ctx: CompileContext) -> None:
        super().__init__(ctx)
        self._spec = spec
        self._dollar_name = None
        if "$" in "".join(spec):
            self._dollar_name = next((name for name in paced(spec) if name.startswith("$")), None)

    def apply(
        self,
        doc: Document,
        env: Env,  # noqa: ARG002 -- part of the interface
        *,
        position: str | None = None,  # noqa: ARG002
        is_insert: bool = False,  # noqa: ARG002
    ) -> Document:
        if self._dollar_name is not None:
            raise upserts.dollar_error(self._dollar_name, self._dollar_name)
        return apply_replacement(doc, self._spec)

    def upsert(
        self, filter_: Document | tree.Node, env: Env, new_id: Callable[[], ObjectId]
    ) -> Document:
        """Return the replacement with the filter's `_id`, which must be specified in full."""
        upserts.check_id_fully_specified(filter_, self._ctx)
        return super().upsert(filter_, env, new_id)


class PipelineUpdate(Update):
    """An update that runs aggregation stages, such as `[{$set: ...}]`, on the document.

    An upsert runs the stages on the filter's equality fields, unless the statement supplies a
    document to insert.
    """

    __slots__ = ("_constants", "_fields", "_multiplies", "_stages", "_supplied")
    kind = "pipeline"

    def __init__(
        self,
        spec: list[Any],
        ctx: CompileContext,
        constants: Mapping[str, Any],
        supplied: Document | None = None,
    ) -> None:
        super().__init__(ctx)
        self._constants = {str(name): value for name, value in constants.items()}
        self._supplied = None if supplied is None else Replacement(supplied, ctx)
        self._stages, self._fields = compile_stages(spec, ctx.binding(*constants))
        self._multiplies = may_multiply(spec)

    @property
    def used_fields(self) -> frozenset[str] | None:
        return self._fields

    def with_constants(self, constants: Mapping[str, Any]) -> Update:
        """Return the same update with other values of its constants, without compiling it again."""
        other = object.__new__(PipelineUpdate)
        Update.__init__(other, self._ctx)
        other._constants, other._stages, other._supplied = dict(constants), self._stages, None
        other._fields, other._multiplies = self._fields, self._multiplies
        if self._supplied is not None:
            other._supplied = Replacement(constants["new"], self._ctx)
        return other

    def apply(
        self,
        doc: Document,
        env: Env,
        *,
        position: str | None = None,  # noqa: ARG002 -- part of the interface
        is_insert: bool = False,  # noqa: ARG002
    ) -> Document:
        """Run the stages. The result keeps the value of `_id`."""
        if self._constants:
            env = {**env, **self._constants}
        new = doc
        checks_expansion = len(self._stages) > GUARDED_STAGES
        for stage in self._stages:
            new = stage(new, env)
            if checks_expansion:
                check_expanded(new, "The update")
        if self._multiplies:
            changed = [value for name, value in paced(new.items()) if value is not doc.get(name)]
            check_expanded(changed, "The update")
        return apply_replacement(doc, new)

    def upsert(
        self, filter_: Document | tree.Node, env: Env, new_id: Callable[[], ObjectId]
    ) -> Document:
        """Return the supplied document if there is one, otherwise the result of the stages."""
        if self._supplied is not None:
            doc = upserts.initial_document(filter_, self._ctx, id_only=True)
            return upserts.with_id_first(self._supplied.apply(doc, env, is_insert=True), new_id)
        return super().upsert(filter_, env, new_id)


def compile_update(
    spec: Any,
    ctx: CompileContext,
    array_filters: list[Document] | None = None,
    constants: Mapping[str, Any] | None = None,
    *,
    upsert_supplied: bool = False,
) -> Update:
    """Compile an update.

    Args:
        spec: A document of update operators, a replacement document, or a list of stages.
        ctx: The compile context, which declares the variables of `let`.
        array_filters: The filters for `$[identifier]`.
        constants: The `c` field of an update statement, which holds variables for a pipeline.
        upsert_supplied: Whether an upsert inserts the constant `new`.

    Raises:
        MongoError: FailedToParse (9), or the parse error of an operator or stage.
    """
    supplied = (constants or {}).get("new") if upsert_supplied else None
    if upsert_supplied and type(supplied) is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "the parameter 'upsertSupplied' is set to 'true', but no document was supplied",
        )
    if spec.__class__ is list:
        if array_filters:
            raise MongoError(
                Code.FAILED_TO_PARSE, "arrayFilters may not be specified for pipeline-syle updates"
            )
        return retain(PipelineUpdate(spec, ctx, constants or {}, supplied))
    if spec.__class__ is not dict:
        raise MongoError(
            Code.FAILED_TO_PARSE, "Update argument must be either an object or an array"
        )
    if constants is not None:
        raise MongoError(51198, "Constant values may only be specified for pipeline updates")
    if next(iter(spec), "").startswith("$"):
        return retain(OperatorUpdate(parse_operators(spec, ctx, array_filters), ctx))
    for identifier in parse_array_filters(array_filters or [], ctx):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            f"The array filter for identifier '{identifier}' was not used in the update "
            f"{text_of(spec)}",
        )
    return Replacement(spec, ctx)


def apply_replacement(doc: Document, new: Document) -> Document:
    """Return `new` with `_id` as its first field, or `doc` if both are identical.

    As in MongoDB, a replacement that omits or moves `_id` counts as a modification, and an equal
    `_id` of another numeric type is stored. Raises ImmutableField (66) for a different `_id`.
    """
    if order.identical(doc, new):
        return doc
    if SECOND_ID in doc:  # a release up to 0.6.0 stored it, and the last value is its key
        doc, new = keep_last(doc), keep_last(new)
    upserts.check_single_id(new)
    old_id = doc.get("_id", MISSING)
    if old_id is not MISSING:
        new_id = new.get("_id", MISSING)
        if new_id is not MISSING and not order.equal(old_id, new_id):
            upserts.check_id(new_id)
            raise MongoError(
                Code.IMMUTABLE_FIELD,
                "After applying the update, the (immutable) field '_id' was found to have been "
                f"altered to {element_text('_id', new_id)}",
            )
        if next(iter(new), None) != "_id":
            new = {"_id": old_id, **new}
    return new


def _check_id_kept(node: Node | None, old: Document, new: Document) -> None:
    """Raise ImmutableField (66) if `_id` changed. `node` is the update's subtree for `_id`."""
    before = old.get("_id", MISSING)
    after = new.get("_id", MISSING)
    if before is MISSING or after is before:
        return
    path = ["_id"]
    while isinstance(node, ObjectNode) and type(before) is dict and type(after) is dict:
        changed = (
            (name, child)
            for name, child in in_order(node.children)
            if after.get(name, MISSING) is not before.get(name, MISSING)
        )
        name, node = next(changed, ("", None))
        if node is None:  # the change was made through the positional operator
            break
        if name not in before:
            raise MongoError(
                Code.IMMUTABLE_FIELD,
                f"Updating the path '{'.'.join(path)}' to {element_text(path[-1], after)} "
                "would modify the immutable field '_id'",
            )
        path.append(name)
        before, after = before[name], after.get(name, MISSING)
    raise immutable_id(path)


def _check_dollar_name(name: str, old: Document, new: Document) -> None:
    """Raise DollarPrefixedFieldName (52) if a top-level `$` field was created or replaced."""
    after = new.get(name, MISSING)
    before = old.get(name, MISSING)
    if after is MISSING or after is before:
        return
    if type(before) in (dict, list) and type(after) is type(before):
        return
    raise upserts.dollar_error(name, name)
