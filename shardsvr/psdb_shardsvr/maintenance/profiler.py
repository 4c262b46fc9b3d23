"""The database profiler, which records operations in the capped collection `system.profile`.

Level 0 records nothing, level 1 slow operations (or those matching the filter), and level 2 all
operations. The level and filter are per database, `slowms` and `sampleRate` are per member, and
none is persisted (manual: "Database Profiler"). The default level is that of `--profile`, except in
internal databases. An entry is an ordinary write, so nothing is recorded on a secondary or under
the fsync lock.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from bson.datetime_ms import DatetimeMS
from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import MongoError
from psdb_server.declarations.table import WRITES, declared
from psdb_server.diagnostics.truncation import truncated
from psdb_server.dispatch.operations import Operation, Statement
from psdb_server.query_contexts import QueryContexts
from psdb_shardsvr.catalog.collections import PROFILE
from psdb_shardsvr.catalog.local_catalog import LocalCatalog
from psdb_shardsvr.concurrency.write_admission import WriteAdmission
from psdb_shardsvr.core.storage import Storage
from psdb_world.background import BackgroundTasks
from psdb_world.ports import World

if TYPE_CHECKING:
    from psdb_query.filters import Filter

SIZE_BYTES: Final = 1024 * 1024
_INTERNAL: Final = frozenset({"admin", "config", "local"})
_PART_BYTES_MAX: Final = 50 * 1024
"""A larger command or plan is truncated, so that one entry cannot evict all the others."""


class Level(Struct):
    """The profiler settings of one database.

    Attributes:
        level: 0, 1 or 2.
        filter_spec: The `filter` as given, or None.
        filter: The compiled filter.
    """

    level: int = 0
    filter_spec: Document | None = None
    filter: Filter | None = None


class Profiler:
    """The profiling levels of a member's databases.

    Attributes:
        active: At least one database may be profiled.

    Args:
        default: The level of databases that have no level of their own.
    """

    def __init__(self, default: int = 0) -> None:
        self._default = default
        self._levels: dict[str, Level] = {}
        self.active = default > 0

    def level(self, db: str) -> Level:
        """Return a database's settings, or the default."""
        found = self._levels.get(db)
        if found is not None:
            return found
        return Level(0 if db in _INTERNAL else self._default)

    def set(self, db: str, level: Level) -> None:
        self._levels[db] = level
        self._update_active()

    def forget(self, db: str) -> None:
        """Discard the settings of a dropped database."""
        self._levels.pop(db, None)
        self._update_active()

    def _update_active(self) -> None:
        self.active = self._default > 0 or any(settings.level for settings in self._levels.values())


class ProfileWriter:
    """Writes finished operations to `system.profile`."""

    def __init__(
        self,
        world: World,
        profiler: Profiler,
        storage: Storage,
        catalog: LocalCatalog,
        contexts: QueryContexts,
        admission: WriteAdmission,
        tasks: BackgroundTasks,
    ) -> None:
        self._world = world
        self._profiler = profiler
        self._storage = storage
        self._catalog = catalog
        self._contexts = contexts
        self._admission = admission
        self._tasks = tasks
        self._log = world.log.bind(component="COMMAND")

    def record(
        self,
        op: Operation,
        micros: int,
        raw: memoryview | None,
        error: BaseException | None,
        *,
        slow_ms: int,
        sample_rate: float,
    ) -> None:
        """Record a finished operation if its database's settings select it.

        `raw` is the body of the reply, if there was one.
        """
        if op.name == "profile" or "listCollections" in (op.origin or ()):
            return
        if op.ns == f"{op.db}.{PROFILE}" and op.name in WRITES:
            return  # a rejected write to the profile collection itself
        databases = [each.ns.partition(".")[0] for each in op.statements] or [op.db]
        levels = {
            db: level
            for db in dict.fromkeys(databases)
            if self._selects(
                level := self._profiler.level(db), micros >= slow_ms * 1000, sample_rate
            )
        }
        if not levels:
            return
        entries = entries_of(self._world.clock.now_ms(), op, micros, raw, error)
        for db, entry in zip(databases, entries, strict=True):
            if db in levels:
                wanted = levels[db].filter
                if wanted is None or wanted.matches(entry, self._contexts.env_without_client()):
                    self._write(db, entry)

    def _selects(self, level: Level, is_slow: bool, sample_rate: float) -> bool:
        """Return whether an operation is recorded, or left to the filter to decide."""
        if not level.level or level.filter is not None:
            return level.level > 0
        return level.level == 2 or (
            is_slow and (sample_rate >= 1 or self._world.random.random() < sample_rate)
        )

    async def _write_first(self, db: str, entry: Document) -> None:
        """Create the profile collection, which `--profile` implies, and write its first entry."""
        try:
            await self._catalog.create_if_missing(db, PROFILE, {"capped": True, "size": SIZE_BYTES})
        except MongoError:
            return  # the member stepped down or its disk failed
        self._write(db, entry)

    def _write(self, db: str, entry: Document) -> None:
        if not self._admission.may_start() or self._storage.engine.keeps_membership:
            return
        collection = self._storage.engine.collection(db, PROFILE)
        if collection is None:
            if db in self._storage.engine.databases():
                self._tasks.keep(self._write_first(db, entry))
            return
        if collection.busy is not None:
            return
        # MongoDB's entries have no `_id`, but PSDB requires one in every document.
        entry = {"_id": self._world.random.object_id(), **entry}
        if len(raw := bson_codec.encode(entry)) > _PART_BYTES_MAX:
            for name in entry.keys() & {"command", "execStats", "originatingCommand"}:
                entry[name] = truncated(entry[name], _PART_BYTES_MAX)
            raw = bson_codec.encode(entry)
        try:
            with self._storage.engine.unit() as unit:
                unit.insert(collection, raw)
                unit.commit()
        except MongoError as error:
            self._log.warning(
                20704,
                "Caught exception while trying to profile",
                op=entry["op"],
                error=error.code_name,
            )


def entries_of(
    now_ms: int, op: Operation, micros: int, raw: memoryview | None, error: BaseException | None
) -> list[Document]:
    """Return an operation's entries: one per update or delete statement, or else just one."""
    tail = _tail(now_ms, op)
    if op.statements:
        return [_statement(op, statement, raw) | tail for statement in op.statements]
    entry: Document = {
        "op": declared(op.name).op,
        "ns": op.ns if "." in op.ns else f"{op.ns}.$cmd",
        "command": _shown(op),
    }
    if op.origin is not None:
        entry["originatingCommand"] = op.origin
    entry |= examined_counts(op)
    reply = _reply(raw)
    if op.name == "insert":
        entry["ninserted"] = reply.get("n", 0)
    entry |= op.profile_fields or {}
    entry |= _key_counts(entry, op.keys_inserted, op.keys_deleted)
    if op.origin is not None:
        entry["cursorid"] = op.command["getMore"]
    if op.returned is not None:
        entry["nreturned"] = op.returned
    if "cursor" in reply:
        if reply["cursor"]["id"]:
            entry["cursorid"] = reply["cursor"]["id"]
        else:
            entry["cursorExhausted"] = True
    if error is not None:
        entry |= _error(error)
    entry |= {
        "numYield": op.yields,
        "locks": {},
        "responseLength": 0 if raw is None else len(raw),
        "protocol": "op_msg",
        "millis": micros // 1000,
    }
    return [entry | execution_fields(op) | tail]


_HIDDEN: Final = frozenset({"$clusterTime", "signature"})


def _shown(op: Operation) -> Document:
    """Return the command without secrets, cluster time or the documents of an insert."""
    hidden = _HIDDEN | {"documents"} if op.name == "insert" else _HIDDEN
    return {name: value for name, value in op.shown_command().items() if name not in hidden}


def _key_counts(counts: Document, inserted: int, deleted: int) -> Document:
    """Return the numbers of changed index entries that MongoDB reports beside a write's counts."""
    if counts.get("nModified"):
        return {"keysInserted": inserted, "keysDeleted": deleted}
    if counts.get("ninserted") or counts.get("nUpserted"):
        return {"keysInserted": inserted}
    return {"keysDeleted": deleted} if counts.get("ndeleted") else {}


def examined_counts(op: Operation) -> Document:
    """Return the numbers of keys and documents that an operation examined."""
    keys, docs = op.examined()
    return {"keysExamined": keys, "docsExamined": docs}


def summary_field(op: Operation) -> Document:
    """Return the `planSummary` of the operation's last plan. Large filters do not slow it."""
    execution = op.execution
    if execution is None:
        if op.lookup is not None:
            return {"planSummary": op.lookup.summary}
        if op.counted:
            return {"planSummary": "RECORD_STORE_FAST_COUNT"}
        return {"planSummary": "EXPRESS_IXSCAN { _id: 1 }"} if op.by_id else {}
    return summary_of(execution, is_find=op.name == "find")


def summary_of(execution: Any, *, is_find: bool) -> Document:
    from psdb_shardsvr.planning import express, summary

    text = summary.plan_summary(execution.node)
    if is_find and express.express_index(execution.query, execution.node) is not None:
        text = f"EXPRESS_{text}"
    return {"planSummary": text}


def execution_fields(op: Operation) -> Document:
    """Return the summary and the stage statistics of the operation's last plan."""
    from psdb_shardsvr.planning import explain

    execution = op.execution
    if execution is None:
        stage = {"execStats": {"stage": "RECORD_STORE_FAST_COUNT"}} if op.counted else {}
        return summary_field(op) | stage
    return {
        **({"hasSortStage": True} if "SORT" in execution.node.stages() else {}),
        **({"fromMultiPlanner": True} if execution.query.had_trial else {}),
        **explain.shape_hashes(execution.query),
        **summary_field(op),
        "execStats": explain.stage_statistics(execution.node, execution.root),
    }


class Mark(NamedTuple):
    """An operation's counters at the start of a statement."""

    seconds: float
    keys: int
    docs: int
    keys_inserted: int
    keys_deleted: int


def mark(op: Operation) -> Mark | None:
    """Return the mark for `note`, or None if the operation is not profiled."""
    if not op.profiled:
        return None
    return Mark(op.elapsed_seconds(), *op.examined(), op.keys_inserted, op.keys_deleted)


def note(
    op: Operation,
    begun: Mark | None,
    ns: str,
    command: Document,
    result: Document,
    error: MongoError | None = None,
) -> None:
    """Record the statistics of one statement.

    `begun` is the value that `mark` returned, and `result` holds counts such as `nMatched`.
    """
    if begun is None:
        return
    keys, docs = op.examined()
    micros = int((op.elapsed_seconds() - begun.seconds) * 1_000_000)
    changed = op.keys_inserted - begun.keys_inserted, op.keys_deleted - begun.keys_deleted
    op.statements += (
        Statement(
            ns,
            command,
            result | _key_counts(result, *changed),
            keys - begun.keys,
            docs - begun.docs,
            micros,
            error,
            execution_fields(op),
        ),
    )


def _statement(op: Operation, statement: Statement, raw: memoryview | None) -> Document:
    """Return the entry of one statement, with its command's comment."""
    command = dict(statement.command)
    if type(command.get("hint")) is str:
        command["hint"] = {"$hint": command["hint"]}
    if "comment" in op.command:
        command["comment"] = op.command["comment"]
    entry: Document = {
        "op": op.name if (kind := declared(op.name).op) == "command" else kind,
        "ns": statement.ns,
        "command": command,
        "keysExamined": statement.keys,
        "docsExamined": statement.docs,
        **statement.result,
    }
    if statement.error is not None:
        entry |= _error(statement.error)
    return entry | {
        "numYield": op.yields,
        "locks": {},
        "responseLength": 0 if raw is None else len(raw),
        "millis": statement.micros // 1000,
        **statement.plan,
    }


def _error(error: BaseException) -> Document:
    if not isinstance(error, MongoError):
        return {"ok": 0.0, "errMsg": type(error).__name__, "errName": "InternalError", "errCode": 1}
    return {"ok": 0.0, "errMsg": error.message, "errName": error.code_name, "errCode": error.code}


def _reply(raw: memoryview | None) -> Document:
    return {} if raw is None else bson_codec.decode(bytes(raw))


def _tail(now_ms: int, op: Operation) -> Document:
    """Return an entry's timestamp and client fields."""
    tail: Document = {"ts": DatetimeMS(now_ms)}
    connection = op.connection
    if connection is not None:
        tail["client"] = connection.peer[0]
        name = (connection.client or {}).get("application", {}).get("name")
        if name:
            tail["appName"] = name
        if connection.account is not None:
            user = connection.account.user_document
            return tail | {"allUsers": [user], "user": f"{user['user']}@{user['db']}"}
    return tail | {"allUsers": [], "user": ""}
