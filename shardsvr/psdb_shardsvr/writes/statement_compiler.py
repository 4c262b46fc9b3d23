"""Compilation of parsed update and delete statements, with MongoDB's errors in MongoDB's order.

The filter is compiled last, and only when it is needed: a lookup proves that it is valid.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from psdb_base.documents.order import identical
from psdb_base.documents.repeated_names import RepeatedName
from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_base.encoding import bson_codec
from psdb_base.encoding.wide_documents import WideDocument
from psdb_base.errors import Code, MongoError
from psdb_base.scheduling.large_requests import retain
from psdb_base.scheduling.pausing import Pause, pausable
from psdb_base.undo_marks import EXPECTED_FIELD
from psdb_query.context import CompileContext
from psdb_query.filters.shapes import id_key, parameterize_simple
from psdb_query.updates import Update
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.arguments.generic_values import Generic
from psdb_server.arguments.natural_order import split_natural
from psdb_server.prepared.field_lists import has_only_fields
from psdb_server.query_contexts import QueryContext, runs_quickly
from psdb_shardsvr.reads.metadata import check_available
from psdb_shardsvr.sharding.scope import ShardScope
from psdb_shardsvr.writes.new_documents import NewDocuments
from psdb_shardsvr.writes.statements import CommandContext, Statement
from psdb_shardsvr.writes.validation import Validators
from psdb_store.log.retry_images import AFTER, BEFORE
from psdb_store.records.collection import Collection

_ARRAY_FILTERS_MAX: Final = 8


class _Compiled(NamedTuple):
    """An operator-style update that the next statement is likely to repeat."""

    spec: Document
    source: bytes
    context: CompileContext
    update: Update


class StatementCompiler:
    """Compiles the statements of one command, or of one request template, on the collection `name`.

    It holds no reference to the collection, which an idle template would keep in memory.
    """

    def __init__(
        self,
        query: QueryContext,
        name: str,
        args: Document,
        generic: Generic,
        validators: Validators,
        new_documents: NewDocuments,
        replayed: Update | None = None,
    ) -> None:
        """`replayed` is the update of an oplog entry, which takes the place of the field `u`."""
        self._replayed = replayed
        enforced = None if args.get("bypassDocumentValidation") else validators
        in_transaction = generic.autocommit is not None
        is_retryable = generic.txn_number is not None and not in_transaction
        self.command = CommandContext(
            query.op, name, query, enforced, new_documents, is_retryable, in_transaction
        )
        self._args = args
        self._context: CompileContext | None = None
        self._collation: Document | None = None
        self._latest: _Compiled | None = None

    @pausable
    def selection(self, c: Collection | None, scope: ShardScope, source: Document) -> Statement:
        """Compile the fields `q`, `collation`, `hint`, `sort` and `c` of a statement."""
        collation = source.get("collation") or (None if c is None else c.options.get("collation"))
        context, query = self._context, self.command.query
        # The script engine of a context remembers whether any statement has needed it.
        is_used = context and context.javascript and context.javascript.may_be_slow
        if context is None or is_used or query.varies or not identical(collation, self._collation):
            context = self._context = query.for_write(collation)
            self._collation = collation
        spec, hint = source["q"], source.get("hint")
        statement = Statement(self.command, c, scope, spec, context, Pause.count, hint)
        if constants := source.get("c"):
            statement.context, statement.constants = context.binding(*constants), constants
        if sort := source.get("sort"):
            sort, statement.hint = split_natural(sort, statement.hint)
            statement.sorter = statement.compiler.sort(sort) if sort else None
        if statement.hint is None and "idLookup" not in context.disabled:
            statement.id_key = id_key(spec, context.collation)
        return statement

    @pausable
    def delete(self, c: Collection | None, scope: ShardScope, source: Document) -> Statement:
        statement = self.selection(c, scope, source)
        statement.multi = not source["limit"]
        return statement

    @pausable
    def update(self, c: Collection | None, scope: ShardScope, source: Document) -> Statement:
        multi = source.get("multi", False)
        if multi and source.get("sort"):
            raise MongoError(Code.FAILED_TO_PARSE, "Cannot specify sort with multi=true")
        statement = self.selection(c, scope, source)
        statement.multi, statement.upsert = multi, source.get("upsert", False)
        if (update := self._replayed) is not None:
            statement.needs_env = statement.may_be_slow = True
        elif (update := self._repeated(source, statement.context)) is None:
            update = self._compile_update(statement, source)
        statement.update = update
        if multi and update.kind == "replacement":
            statement.check_filter()
            raise MongoError(
                Code.FAILED_TO_PARSE, "multi update is not supported for replacement-style update"
            )
        return statement

    def _repeated(self, source: Document, context: CompileContext) -> Update | None:
        """Return the update of an earlier statement if this one has the same."""
        latest, spec = self._latest, source["u"]
        if latest is None or latest.context is not context or _has_options(source):
            return None
        if spec is not latest.spec:
            if spec != latest.spec:
                return None
            if not latest.source:
                latest = self._latest = latest._replace(source=bson_codec.encode(latest.spec))
            if bson_codec.encode(spec) != latest.source:  # 1 equals 1.0, so the BSON decides
                return None
        return latest.update

    @pausable
    def _compile_update(self, statement: Statement, source: Document) -> Update:
        """Compile the fields `u`, `arrayFilters`, `c` and `upsertSupplied`."""
        if type(wide := source["u"]) is WideDocument:
            if "arrayFilters" in source or not self.command.new_documents.is_complete(wide):
                source = {**source, "u": retain(wide.decode())}
            else:  # replacing `_id` alone yields the same `_id`, and the same errors
                source, statement.wide = {**source, "u": wide.id_field}, wide
        source = update_with_current_time(source, self._args, self.command.new_documents.clock)
        spec, constants, filters = source["u"], source.get("c"), source.get("arrayFilters")
        if type(spec) not in (dict, list):
            raise MongoError(
                Code.FAILED_TO_PARSE, "Update argument must be either an object or an array"
            )
        if constants is not None and type(spec) is not list:
            statement.expected, constants = _expected_digest(constants, statement), None
        supplied = bool(source.get("upsertSupplied"))
        if supplied and not statement.upsert:
            raise MongoError(
                Code.FAILED_TO_PARSE,
                "cannot specify 'upsertSupplied: true' for a non-upsert operation",
            )
        update = statement.compiler.update(spec, filters, constants, supplied=supplied)
        if update.kind == "pipeline":
            statement.needs_env, statement.may_be_slow = True, not runs_quickly(statement.context)
        elif update.kind == "operators":
            statement.may_be_slow = not _has_cheap_conditions(spec, filters)
            statement.needs_env = statement.may_be_slow or "$currentDate" in spec
            if not (statement.needs_env or _has_options(source)):
                self._latest = _Compiled(spec, b"", statement.context, update)
        else:
            statement.may_be_slow = statement.wide is not None
        return update

    @pausable
    def find_and_modify(self, c: Collection | None, scope: ShardScope, args: Document) -> Statement:
        _check_options(args)
        source = {**args, "q": args.get("query", {})}
        if args.get("remove"):
            statement = self.selection(c, scope, source)
        else:
            statement = self.update(c, scope, source | {"u": args["update"]})
        if statement.sorter is not None and statement.sorter.needs_meta:
            check_available(statement.filter, statement.sorter, None)
        statement.versions = (AFTER,) if args.get("new") else (BEFORE,)
        if spec := args.get("fields"):
            _add_projection(statement, spec, wants_new=args.get("new", False))
        if statement.upsert and parameterize_simple(statement.spec) is None:
            statement.check_filter()  # its errors are not those of the execution
        return statement


@pausable
def _add_projection(statement: Statement, spec: Document, *, wants_new: bool) -> None:
    chosen = None if has_only_fields(spec) else statement.filter
    try:
        projection = statement.compiler.projection(spec, chosen)
    except MongoError:
        statement.check_filter()  # its errors come first
        raise
    if projection.needs_position and wants_new:
        raise MongoError(
            Code.BAD_VALUE, "cannot use a positional projection and return the new document"
        )
    if "sortKey" in projection.needs_meta:
        raise MongoError(
            Code.BAD_VALUE, "Cannot use a $meta sortKey projection in findAndModify commands."
        )
    statement.projection = projection
    if projection.needs_meta and wants_new:  # a score or a distance is that of the matched version
        statement.versions = BEFORE, AFTER
    if chosen is not None:  # it may have expressions
        statement.needs_env = statement.may_be_slow = True


def check_retryable(source: Document) -> None:
    """Raise InvalidOptions (72) if a statement of a retryable write can change many documents."""
    if source.get("multi") or source.get("limit") == 0:
        option = "multi=true" if "u" in source else "limit=0"
        raise MongoError(
            Code.INVALID_OPTIONS, f"Cannot use (or request) retryable writes with {option}"
        )


def _expected_digest(constants: Document, statement: Statement) -> bytes:
    """Return the only constant that an update without a pipeline may have: that of an undo."""
    digest = constants.get(EXPECTED_FIELD)
    if type(digest) is not bytes or len(constants) != 1 or statement.multi:
        raise MongoError(51198, "Constant values may only be specified for pipeline updates")
    return digest


def _has_options(source: Document) -> bool:
    return "arrayFilters" in source or "c" in source or "upsertSupplied" in source


def _has_cheap_conditions(spec: Document, filters: list[Any] | None) -> bool:
    """Return whether no array filter or `$pull` operand can take long, as a pattern can."""
    if filters and (
        len(filters) > _ARRAY_FILTERS_MAX or not all(map(parameterize_simple, filters))
    ):
        return False
    if "$pull" in spec and RepeatedName("$pull") in spec:
        return False
    for operand in spec["$pull"].values() if "$pull" in spec else ():
        if type(operand) not in SCALAR_TYPES:
            is_filter = type(operand) is dict and not next(iter(operand), "").startswith("$")
            if parameterize_simple(operand if is_filter else {"element": operand}) is None:
                return False
    return True


def _check_options(args: Document) -> None:
    """Reject the combinations of `findAndModify` options that MongoDB rejects."""
    remove, update = args.get("remove", False), "update" in args
    if remove and update:
        raise MongoError(Code.FAILED_TO_PARSE, "Cannot specify both an update and remove=true")
    if not remove and not update:
        raise MongoError(Code.FAILED_TO_PARSE, "Either an update or remove=true must be specified")
    if remove and args.get("upsert"):
        raise MongoError(Code.FAILED_TO_PARSE, "Cannot specify both upsert=true and remove=true ")
    if remove and args.get("new"):
        raise MongoError(
            Code.FAILED_TO_PARSE,
            "Cannot specify both new=true and remove=true; 'remove' always returns the deleted "
            "document",
        )
    if remove and "arrayFilters" in args:
        raise MongoError(Code.FAILED_TO_PARSE, "Cannot specify arrayFilters and remove=true")
