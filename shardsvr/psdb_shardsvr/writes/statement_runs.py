"""Prepared writes: update and delete statements that select by a lookup and need no yield.

The command handlers (through `statement_batches`) and the fast path both try these first. A
statement that is not that simple, or that fails, has no effect. The caller then runs it on the
general path, which alone reports errors.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from psdb_base.documents import order
from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_base.encoding import bson_codec
from psdb_base.scheduling.pausing import LARGE_BYTES, PAUSE_STEPS, TooLongError
from psdb_query import steps
from psdb_query.filters.shapes import is_by_id, parameterize_simple
from psdb_query.updates import Update, compile_update
from psdb_query.updates.upserts import check_filter
from psdb_server.arguments.empty_timestamps import with_current_time
from psdb_server.diagnostics.counters import Counters
from psdb_server.dispatch.operations import Operation
from psdb_server.dispatch.replies import document_elements
from psdb_server.prepared.compiler import bind_update, plain_projection
from psdb_shardsvr.core.query_contexts import QueryContexts
from psdb_shardsvr.planning.cheap_filters import cheap_filter, context_of
from psdb_shardsvr.planning.lookup_plans import KEYS_MAX, Order
from psdb_shardsvr.planning.lookups import Lookup, bind_lookup, order_of
from psdb_shardsvr.planning.statement_cache import cache_of, compiler_for
from psdb_shardsvr.writes.batch import Batch
from psdb_shardsvr.writes.documents import Target
from psdb_shardsvr.writes.new_documents import DocumentPreparer
from psdb_shardsvr.writes.storing import store_now
from psdb_shardsvr.writes.update_batches import try_update_batch, updated
from psdb_shardsvr.writes.writer import Unit
from psdb_store.records.record import Record
from psdb_store.records.states import State
from psdb_store.write_unit import WriteUnit

MODIFIED: Final[Document] = {"n": 1, "nModified": 1}
DELETED: Final[Document] = {"n": 1}
FIND_AND_MODIFY_FIELDS: Final = frozenset(
    ("arrayFilters", "fields", "new", "query", "remove", "sort", "update", "upsert")
)
_UPDATE_FIELDS: Final = frozenset(("arrayFilters", "multi", "q", "u", "upsert"))
_UPDATED_MAX: Final = 32
_BATCHED_MIN: Final = 4
"""Fewer matches are faster one at a time."""
_ARRAY_FILTERS_MAX: Final = 8
_NO_FILTERS: Final[list[Document]] = []
_FOUND: Final = document_elements({"lastErrorObject": {"n": 1, "updatedExisting": True}})


class NotSimpleError(Exception):
    """A statement needs the general path. It has had no effect."""


class StatementRun:
    """Executes statements in an open write unit or a transaction.

    Each method returns the statement's result as it is stored for retries. It raises NotSimpleError
    or MongoError if the statement needs the general path.

    Args:
        is_retryable: Statements that can write several documents are invalid.

    Attributes:
        size: The bytes of the documents written so far.
        examined: The number of documents that its lookups have examined.
    """

    __slots__ = (
        "_bound",
        "_contexts",
        "_first_new",
        "_is_retryable",
        "_last",
        "_lookup",
        "_op",
        "_preparer",
        "_state",
        "_target",
        "_unit",
        "_written",
        "examined",
        "size",
    )  # fmt: skip

    def __init__(
        self,
        op: Operation,
        unit: Unit,
        target: Target,
        state: State,
        preparer: DocumentPreparer,
        contexts: QueryContexts,
        *,
        is_retryable: bool,
    ) -> None:
        self._op = op
        self._unit = unit
        self._target = target
        self._state = state
        self._preparer = preparer
        self._contexts = contexts
        self._is_retryable = is_retryable
        self._first_new = target.collection.next_rid
        self._written: set[int] = set()
        self._lookup: Lookup | None = None
        self._last: Batch | None = None
        self._bound: tuple[Any, bytes, Update] | None = None
        self.size = self.examined = 0

    # -- statements ------------------------------------------------------------------------------

    def update_statement(self, statement: Document) -> Document:
        multi, upsert = statement.get("multi", False), statement.get("upsert", False)
        if not _UPDATE_FIELDS.issuperset(statement) or not (type(multi) is type(upsert) is bool):
            raise NotSimpleError
        spec: Any = statement.get("u")
        if "arrayFilters" in statement:
            update = self.bind(spec, statement["arrayFilters"])
        else:
            update = self._bind_next(spec)
        return self.update(statement.get("q"), update, multi=multi, upsert=upsert)

    def _bind_next(self, spec: Any) -> Update:
        """Like `bind`, but reuse the update of the previous statement if that is identical."""
        bound, source = self._bound, b""
        if bound is not None and spec == bound[0]:  # 1 equals 1.0, so the BSON must decide
            if (source := bson_codec.encode(spec)) == bound[1]:
                return bound[2]
        update = self.bind(spec)
        is_constant = update.kind == "operators" and "$currentDate" not in spec
        self._bound = (spec, source, update) if is_constant else None
        return update

    def delete_statement(self, statement: Document) -> Document:
        limit = statement.get("limit")
        if len(statement) != 2 or type(limit) is not int or limit not in (0, 1):
            raise NotSimpleError
        return self._delete(statement.get("q"), multi=not limit)

    def find_and_modify(self, args: Document) -> tuple[Document, bytes]:
        """Run a command of `FIND_AND_MODIFY_FIELDS`. Also return the elements of its reply."""
        flags = [args.get(name, False) for name in ("remove", "new", "upsert")]
        removes, wants_new, upsert = flags
        if set(map(type, flags)) != {bool} or removes == ("update" in args):
            raise NotSimpleError
        try:
            wanted = order_of(args["sort"]) if "sort" in args else ()
            projection = None
            if args.get("fields", {}) != {}:
                projection = plain_projection(cache_of(self._target.collection), args["fields"])
        except ValueError:
            raise NotSimpleError from None
        query, self._last = args.get("query", {}), None
        if not removes:
            update = self.bind(args["update"], args.get("arrayFilters", _NO_FILTERS))
            result = self.update(query, update, upsert=upsert, wanted=wanted)
        elif wants_new or upsert or "arrayFilters" in args:
            raise NotSimpleError
        else:
            result = self._delete(query, wanted=wanted)
        batch, value = self._last, b"\x0avalue\0"
        if batch is not None:
            if self._is_retryable:
                result = result | _images(batch)
            if batch.records or wants_new:
                value = b"\x03value\0" + _image(batch, projection, wants_new=wants_new)
        return result, _last_error(result, removes=removes) + value

    def bind(self, spec: Any, array_filters: Any = _NO_FILTERS) -> Update:
        """Return the compiled form of an update."""
        c = self._target.collection
        if array_filters is not _NO_FILTERS and not _are_cheap_array_filters(spec, array_filters):
            raise NotSimpleError
        if type(spec) is list:
            return self._bind_pipeline(spec)
        if type(spec) is not dict:
            raise NotSimpleError
        if not next(iter(spec), "").startswith("$"):
            return compile_update(with_current_time(spec, self._preparer.clock), context_of(None))
        if "$pull" in spec and not _are_cheap_conditions(spec["$pull"]):
            raise NotSimpleError
        update = bind_update(cache_of(c), spec, context_of(c.collation), array_filters)
        if update is None:
            raise NotSimpleError
        if "$currentDate" in spec:
            self._target.env = self._contexts.env(None, self._op)
        return update

    def _bind_pipeline(self, spec: list[Any]) -> Update:
        c, op = self._target.collection, self._op
        compiler = compiler_for(op.optimizations, c, self._contexts.prepared(c.collation))
        with _few_steps():
            update = compiler.pipeline_update(spec) if compiler.context.javascript else None
        if update is None or "$$USER_ROLES" in (text := repr(spec)):  # the fast path has no roles
            raise NotSimpleError
        if "$$" in text:
            self._target.env = self._contexts.env(None, op)
        return update

    def update(
        self,
        query: Any,
        update: Update,
        *,
        multi: bool = False,
        upsert: bool = False,
        wanted: Order = (),
    ) -> Document:
        if multi and update.kind == "replacement":
            raise NotSimpleError
        records = self._select(query, multi, _UPDATED_MAX, wanted)
        if upsert and self._lookup is not None and self._lookup.others is not None:
            check_filter(self._lookup.others.tree)
        if len(records) == 1:
            self._store(batch := self._updated(records[0], update, query))
            result = MODIFIED if batch.raws[0] else {"n": 1, "nModified": 0}
        elif records:
            raws = self._update_all(records, update, query)
            result = {"n": len(records), "nModified": len(raws) - raws.count(b"")}
        elif upsert:
            self._store(batch := self._upserted(update, query))
            result = {"n": 1, "nModified": 0, "upserted": batch.documents[0]["_id"]}
        else:
            result = {"n": 0, "nModified": 0}
        self._charge(records)
        return result

    def _update_all(self, records: list[Record], update: Update, query: Document) -> list[bytes]:
        """Store all updates of a statement or none, and return their `Batch.raws`."""
        if len(records) >= _BATCHED_MIN and self._op.optimizations.allows("updateBatches"):
            batch = try_update_batch(self._target, records, update)
            if batch is not None and self._try_store(batch):
                return batch.raws
        batches = [self._updated(record, update, query) for record in records]
        mark: Any = self._unit.savepoint()
        try:
            for batch in batches:
                self._store(batch)
        except BaseException:
            self._unit.rollback_to(mark)
            raise
        return [batch.raws[0] for batch in batches]

    def _updated(self, record: Record, update: Update, query: Document) -> Batch:
        target, position = self._target, None
        if update.kind == "pipeline":
            with _few_steps():
                return updated(target, record, update)
        if update.needs_position:
            if (chosen := cheap_filter(query, target.collection.collation)) is None:
                raise NotSimpleError
            position = chosen.match_position(record.excerpt(chosen.fields), {})
        return updated(target, record, update, position)

    def _upserted(self, update: Update, query: Document) -> Batch:
        env, new_id = self._target.env or {}, self._preparer.new_id
        if update.kind == "pipeline":
            with _few_steps():
                return Batch("upsert").add(None, None, update.upsert(query, env, new_id))
        new = update.upsert(query, env, new_id)
        return Batch("upsert", [bson_codec.encode(new)], [new])

    def _delete(self, query: Any, *, multi: bool = False, wanted: Order = ()) -> Document:
        records = self._select(query, multi, KEYS_MAX, wanted)
        if records:
            self._store(Batch("delete", records=records))
        self._charge(records)
        return DELETED if len(records) == 1 else {"n": len(records)}

    # -- their common steps ----------------------------------------------------------------------

    def _select(self, spec: Any, multi: bool, most: int, wanted: Order) -> list[Record]:
        """Return the first match of a filter, or with `multi` all of them, up to `most`."""
        c, is_staged = self._target.collection, type(self._unit) is not WriteUnit
        if multi and (self._is_retryable or self._target.ownership is not None):
            raise NotSimpleError
        if not wanted and is_by_id(spec):
            record, self._lookup = self._state.by_id(order.key(spec["_id"], c.collation)), None
            records = [] if record is None else [record]
        else:
            lookup = self._lookup = bind_lookup(
                self._op, self._state, spec, wanted, None, c.collation
            )
            found = None if lookup is None else lookup.records(most + 1 if multi else 1)
            if found is None or len(found) > most:
                raise NotSimpleError
            records = found
        size = 0
        for record in records:
            size += len(record.raw)
            # All versions that a unit creates have one timestamp, so it writes each only once.
            if not is_staged and (record.rid >= self._first_new or record.rid in self._written):
                raise NotSimpleError
        if size >= LARGE_BYTES:
            raise NotSimpleError
        return records

    def _store(self, batch: Batch) -> None:
        if not self._try_store(batch):
            raise NotSimpleError

    def _try_store(self, batch: Batch) -> bool:
        if not store_now(self._unit, self._target, batch, self._op.optimizations):
            return False
        self._last = batch
        for record in batch.records:
            self._written.add(record.rid)
        self.size += sum(map(len, batch.raws or [record.raw for record in batch.records]))
        return True

    def _charge(self, records: list[Record]) -> None:
        """Count the work of the last selection, whose statement has succeeded."""
        if self._lookup is None:
            self._op.looked_up(found=bool(records))
        else:
            self._lookup.charge(self._op)
            self.examined += self._lookup.docs_examined


def count_result(counters: Counters, result: Document) -> None:
    """Count the documents that a statement has written."""
    if "nModified" in result:
        counters.updated(result["nModified"], upserted="upserted" in result)
    else:
        counters.deleted(result["n"])


@contextmanager
def _few_steps() -> Iterator[None]:
    """Leave a statement to the general path if its expressions take long."""
    try:
        with steps.limited(PAUSE_STEPS):
            yield
    except TooLongError:
        raise NotSimpleError from None


def _are_cheap_array_filters(spec: Any, filters: Any) -> bool:
    if type(spec) is not dict or not next(iter(spec), "").startswith("$"):
        return False
    is_short = type(filters) is list and len(filters) <= _ARRAY_FILTERS_MAX
    return is_short and all(map(parameterize_simple, filters))


def _are_cheap_conditions(operands: Any) -> bool:
    """Return whether no operand of a `$pull` can take long to match, as a pattern can."""
    if type(operands) is not dict:
        return False
    for operand in operands.values():
        if type(operand) not in SCALAR_TYPES:
            is_filter = type(operand) is dict and not next(iter(operand), "").startswith("$")
            if parameterize_simple(operand if is_filter else {"element": operand}) is None:
                return False
    return True


def _images(batch: Batch) -> Document:
    """Return the versions of the document that a retry of `findAndModify` needs."""
    if batch.kind == "delete":
        return {"before": batch.records[0].peek()}
    batch.decode()
    before = batch.olds[0] if batch.olds else None
    return {"before": before, "after": batch.documents[0] if batch.raws[0] else before}


def _image(batch: Batch, projection: Any, *, wants_new: bool) -> bytes:
    """Return the BSON of the version that `findAndModify` returns."""
    is_new = wants_new and bool(batch.raws[0])
    if projection is None:
        return batch.raws[0] if is_new else batch.records[0].raw
    return bson_codec.encode(projection.apply(_images(batch)["after" if is_new else "before"], {}))


def _last_error(result: Document, *, removes: bool) -> bytes:
    """Return the `lastErrorObject` element for a statement's result."""
    summary: Document = {"n": result["n"]}
    if "upserted" in result:
        summary |= {"updatedExisting": False, "upserted": result["upserted"]}
    elif not removes:
        if result["n"]:
            return _FOUND
        summary["updatedExisting"] = False
    return document_elements({"lastErrorObject": summary})
