"""The two-phase protocol for single-document writes whose filter lacks the shard key.

The first phase queries every shard that may have a match; the second sends the write to one shard,
restricted to the chosen document. If nothing matches an upsert, the router builds the new document
and sends it to the shard that owns its key. That shard evaluates the filter again, so it finds a
match that has arrived in the meantime.

If the chosen document stops matching between the phases, or changes its place in the order, the
second has no effect, even for an upsert, and the protocol starts again.

For a retryable write, each first phase registers a new attempt on the shards that it queries. They
then reject any write of an earlier attempt that is still in flight, so a retried statement takes
effect once even if its attempts choose different documents. As in MongoDB, two concurrent upserts
may both find nothing and both insert, unless a unique index prevents it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from bson.binary import Binary
from bson.int64 import Int64
from msgspec import Struct

from psdb_base.documents import order
from psdb_base.documents.values import MISSING, Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Restriction
from psdb_base.scheduling.pausing import pausable
from psdb_base.sharding.shard_keys import KeyPattern
from psdb_base.sharding.shard_versions import RoutingMetadata
from psdb_query.context import CompileContext, Env
from psdb_query.dependencies import META
from psdb_query.filters import compile_filter, tree
from psdb_query.filters.restricted import NEAR_OPERATORS, has_operator, reject_special
from psdb_query.projection import compile_projection
from psdb_query.sorting import compile_sort
from psdb_query.updates import Update, compile_update
from psdb_router.catalog import targeting
from psdb_router.catalog.chunk_map import ChunkMap
from psdb_router.catalog.routing_table import RoutingTable
from psdb_router.passthrough import Passthrough
from psdb_server.arguments.empty_timestamps import update_with_current_time
from psdb_server.dispatch.operations import Operation
from psdb_server.execution.scripting import Scripts
from psdb_world.hybrid_clock import HybridClock
from psdb_world.ports import Random

_ATTEMPTS_MAX: Final = 12
_UPSERT_FIELDS: Final = ("upsert", "upsertSupplied")
_BY_ID: Final = KeyPattern({"_id": 1})
_FLAGS: Final = frozenset((bool, int))
"""The types of projection values that only include or exclude a field."""
_ALLOWED_OPERATORS: Final = (tree.ExprNode, tree.JsonSchema, tree.Text)


class KeylessWriter(Struct):
    """The collaborators of the two-phase write protocol.

    Attributes:
        last_round: A Lamport clock, which orders the attempts at a statement on all routers.
    """

    routing: RoutingTable
    random: Random
    clock: HybridClock
    last_round: int = 0

    def new_attempt(self, statement: str, after: int = 0) -> Document:
        self.last_round = max(self.last_round, after) + 1
        identifier = Binary(self.random.uuid(), 4)
        return {"of": statement, "id": identifier, "round": Int64(self.last_round)}


class WriteAttempt:
    """One attempt to find the target of a single statement.

    Args:
        name: The collection.
        statement: `filter`, and optionally `sort`, `collation`, `hint` and `let`.
        statement_id: The statement's id, if the write is retryable.

    Attributes:
        attempt: The identity of this attempt, or None if the write is not retryable.
        target: The document that the first phase has chosen.
    """

    def __init__(
        self,
        writer: KeylessWriter,
        passthrough: Passthrough,
        db: str,
        name: str,
        chunk_map: ChunkMap,
        statement: Document,
        statement_id: int = 0,
    ) -> None:
        self._writer = writer
        self._passthrough = passthrough
        self._db = db
        self._name = name
        self._chunk_map = chunk_map
        self._statement = {k: v for k, v in statement.items() if v is not None}
        self._command = {
            "_shardsvrFindForWrite": name,
            **self._statement,
            **passthrough.for_internal(),
        }
        self.target: Document | None = None
        self.attempt: Document | None = None
        client = passthrough.body
        if "txnNumber" in client and passthrough.op.transaction is None:
            self._command["stmtIds"] = [statement_id]
            session = bytes(client["lsid"]["id"]).hex()
            self.attempt = writer.new_attempt(f"{session}:{client['txnNumber']}:{statement_id}")

    @property
    def selects_by_id(self) -> bool:
        """Whether the filter fixes `_id`. mongos broadcasts such an update or delete instead."""
        return targeting.exact_key(_BY_ID, self._statement["filter"], None) is not None

    def _open(self) -> tuple[CompileContext, Env]:
        return self._passthrough.query.open(self._statement.get("collation"))

    def reject_special(self) -> None:
        """Reject `$where` and `$near`, as mongos's first phase does."""
        spec = self._statement["filter"]
        if has_operator(spec, "$where", *NEAR_OPERATORS):  # targeting has compiled it once already
            context, _env = self._open()
            reject_special(compile_filter(spec, context).tree, _ALLOWED_OPERATORS)

    def routed(self, shard: str, upserted: Document | None = None) -> RoutingMetadata:
        """Return the routing information to attach to this attempt's requests to a shard."""
        versions = self._chunk_map.routed(shard).shard
        return RoutingMetadata(versions, attempt=self.attempt, upserted=upserted)

    async def choose_target(self, shards: list[str]) -> tuple[str, Document | None] | None:
        """Run the first phase; return None if no document matches.

        Otherwise return the shard and a filter that selects the chosen document. The filter is None
        if the shard has already executed the statement.
        """
        parts = await self._search(shards)
        candidates: list[tuple[str, Document]] = []
        for shard, part in zip(shards, parts, strict=True):
            if part.get("executed"):
                return shard, None
            if "document" in part:
                candidates.append((shard, part))
        if not candidates:
            return None
        shard, first = min(candidates, key=lambda pair: self._sort_key(pair[1]))
        document = first["document"]
        self.target = document
        key_filter = targeting.key_of_document(self._chunk_map.pattern, document)
        if Restriction.UNNAMED_KEY_CHANGE.applies(self._passthrough.query.contexts.version):
            key_filter = {}  # the shard checks whether the client has specified the key
        # A second condition on `_id` would keep the shard from using a prepared lookup.
        if self._statement.get("collation") or not self.selects_by_id:
            key_filter["_id"] = {"$eq": document.get("_id", MISSING)}
        return shard, key_filter | self._same_place(document)

    async def _search(self, shards: list[str]) -> list[Document]:
        """Query the shards, in a later round if one of them knows a later attempt."""
        routing, retries = self._writer.routing, Retries(self._passthrough.op)
        while True:
            targets = [(await routing.shard(each), self.routed(each)) for each in shards]
            try:
                return await self._passthrough.run_on_each(targets, self._db, self._command)
            except MongoError as error:
                if self.attempt is None or not is_superseded(error):
                    raise
                retries.note_miss(self)
                after = error.extra.get("round", 0)
                self.attempt = self._writer.new_attempt(self.attempt["of"], after)

    def _same_place(self, document: Document) -> Document:
        """Return a filter that holds while the fields that sort a document keep their values."""
        names = [
            path.partition(".")[0]
            for path, direction in self._statement.get("sort", {}).items()
            if path != "$natural" and type(direction) is not dict
        ]
        equalities = [
            {"$eq": [f"${name}", {"$literal": document[name]} if name in document else "$$REMOVE"]}
            for name in dict.fromkeys(names)
        ]
        return {"$expr": {"$and": equalities}} if equalities else {}

    def _sort_key(self, candidate: Document) -> bytes:
        sort = self._statement.get("sort")
        if not sort or "$natural" in sort:
            return b""
        context, env = self._open()
        env = {**env, META: candidate.get("meta", {})}
        return compile_sort(sort, context).key(candidate["document"], env)

    @pausable
    async def check_projection(self, command: Document) -> None:
        """Raise the error, if any, of applying a `findAndModify`'s `fields` to the chosen document.

        A shard projects after it has written. mongos undoes the write then, so it is not sent here.
        """
        fields, old = command.get("fields"), self.target
        if old is None or type(fields) is not dict or _FLAGS.issuperset(map(type, fields.values())):
            return
        context, env = self._open()
        matcher = compile_filter(self._statement["filter"], context)

        def project() -> Document:
            try:
                projection, new = compile_projection(fields, context, matcher), old
                if "update" in command:
                    update = _compile(command | {"u": command["update"]}, context)
                    position = matcher.match_position(old, env) if update.needs_position else None
                    new = update.apply(old, env, position=position)
            except MongoError:
                return old  # the shard reports this error, before it writes
            return projection.apply(new if command.get("new") else old, env)

        await self._evaluated(context, project)

    @pausable
    async def upsert(self, update: Document, options: Document) -> tuple[str, RoutingMetadata]:
        """Build the document of an upsert that matches nothing.

        Args:
            update: `u`, and optionally `arrayFilters`, `c` and `upsertSupplied`.
            options: The options of the client's command.

        Returns:
            The shard that owns the document, and routing information that includes the document.
        """
        update = update_with_current_time(update, options, self._writer.clock)
        constants = update.get("c") or {}
        context, env = self._open()
        compiled = _compile(update, context)
        new_id = self._writer.random.object_id()
        document = await self._evaluated(
            context,
            lambda: compiled.upsert(
                self._statement["filter"], {**env, **constants}, lambda: new_id
            ),
        )
        shard = self._chunk_map.shard_of(self._chunk_map.pattern.key(document))
        return shard, self.routed(shard, document)

    def check_unmatched(self, statement: Document) -> None:
        """Raise the parse error of an update that matches nothing, if it selects by `_id`.

        MongoDB sends such an update to every shard. Any other is parsed only if it has a match.
        """
        if "u" in statement and self.selects_by_id:
            _compile(statement, self._open()[0])

    @pausable
    async def _evaluated(self, context: CompileContext, work: Callable[[], Document]) -> Document:
        """Run `work`, on the script thread if it calls JavaScript."""
        engine = context.javascript
        if not isinstance(engine, Scripts) or not engine.used:
            return work()
        return await engine.run(self._passthrough.op, work)


class Retries:
    """Decides whether a statement whose second phase had no effect is attempted again.

    There is no limit on losing documents to other clients, since each loss is their progress. A
    filter such as `$rand` can also reject the same unchanged document each time, which is limited.
    """

    def __init__(self, op: Operation) -> None:
        self._op = op
        self._last: Document | None = None
        self._repeats = 0

    def note_miss(self, attempt: WriteAttempt) -> None:
        """Raise the operation's interruption, or WriteConflict (112) at the limit."""
        self._op.check()
        self._repeats = self._repeats + 1 if order.identical(attempt.target, self._last) else 1
        self._last = attempt.target
        if self._repeats >= _ATTEMPTS_MAX:
            raise MongoError(
                Code.WRITE_CONFLICT, "the target document kept changing during the write"
            )


def without_upsert(statement: Document) -> Document:
    """Return an update statement or a `findAndModify` that inserts nothing."""
    if statement.get("remove"):
        return statement  # the shard rejects `remove` together with `upsert`
    return {name: value for name, value in statement.items() if name not in _UPSERT_FIELDS}


def _compile(update: Document, context: CompileContext) -> Update:
    return compile_update(
        update["u"],
        context.binding(*update.get("c") or ()),
        array_filters=update.get("arrayFilters"),
        constants=update.get("c"),
        upsert_supplied=bool(update.get("upsertSupplied")),
    )


def is_superseded(error: MongoError) -> bool:
    """Return whether a shard rejected an attempt because a later one has started."""
    return bool(error.extra.get("overtaken"))


def missing_shard_key_error() -> MongoError:
    """Return the error for a multi-document upsert without the full shard key."""
    return MongoError(
        Code.SHARD_KEY_NOT_FOUND,
        "Failed to target upsert by query :: could not extract exact shard key",
    )
