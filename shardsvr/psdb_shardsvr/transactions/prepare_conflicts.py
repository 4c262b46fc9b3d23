"""Prepare conflicts: the operations that wait for the decision on a prepared transaction.

Shards apply a decision one after another, so a client can see a transaction on one shard while it
is still prepared on another. A worker that has taken a job from the first must find the job's
order on the second. An operation therefore waits as follows:

| Operation | Waits for the transactions that |
|---|---|
| Plain read | None. As in MongoDB, it may see a part of a commit. |
| Write, `linearizable` read | Have an old or a new version that its filter could match |
| Read at or after a time, transaction | Were prepared by that time, and write its collections |

A transaction that is prepared after an operation has arrived cannot have been seen by its client.
It is not awaited, so a stream of transactions starves no write.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import Env
from psdb_query.filters import Filter, compile_filter, tree
from psdb_query.filters.filter import conjuncts
from psdb_query.stages.namespaces import foreign_names
from psdb_server.auth.grants import Access
from psdb_server.auth.targets import targets_of
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_server.query_contexts import QueryContexts
from psdb_shardsvr.transactions.waiting import wait_for
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.transactions.prepared_versions import PreparedVersions
from psdb_store.transactions.write_intents import IntentHolder


def has_prepared(collection: Collection) -> bool:
    return collection.intents is not None and bool(collection.intents.prepared)


@pausable
def conflicts(collection: Collection, filter_: Filter, env: Env) -> Iterator[IntentHolder]:
    """Yield the prepared transactions with a version that a filter could match."""
    prepared = {} if collection.intents is None else dict(collection.intents.prepared)
    conditions = _conditions(filter_)
    for holder, versions in prepared.items():
        if holder.ended.is_set():
            continue
        for record in versions.while_undecided(_candidates(versions, filter_)):
            if _could_match(conditions, record.document(), env):
                yield holder
                break
        else:
            if holder.ended.is_set():  # during a pause, so its versions were not all examined
                yield holder


@pausable
def _conditions(filter_: Filter) -> list[Filter]:
    """Return the conjuncts that need neither a thread nor an index. The others may be true."""
    parts = (Filter({}, node, filter_.context) for node in paced(conjuncts(filter_.tree), 50))
    return [each for each in parts if not (each.is_scripted or each.text or each.near)]


@pausable
def _candidates(versions: PreparedVersions, filter_: Filter) -> list[Record]:
    """Narrow the versions by an equality, so that a point write does not read all of them."""
    found, context = versions.all(), filter_.context
    for node in paced(conjuncts(filter_.tree)):
        if isinstance(node, tree.Compare) and node.op == "$eq" and type(node.value) in SCALAR_TYPES:
            if found and context.uses("indexScans"):
                equal = versions.with_value(node.path, node.value, context.collation)
                found = min(found, equal, key=len)
    return found


@pausable
def _could_match(conditions: list[Filter], document: Document, env: Env) -> bool:
    for condition in conditions:
        try:
            if not condition.matches(document, env):
                return False
        except MongoError as error:  # the statement fails only if this version remains
            if is_interruption(error):
                raise
    return True


@pausable
async def matches_decided(op: Operation, collection: Collection, filter_: Filter, env: Env) -> None:
    """Wait for the `conflicts` of a filter."""
    for holder in conflicts(collection, filter_, env):
        await wait_for(op, holder.ended)


@pausable
async def results_decided(engine: Engine, contexts: QueryContexts, request: Request) -> None:
    """Wait for the transactions that could change the result of a `linearizable` read."""
    args, is_plain = request.args, _concerned(engine, request) is not None
    collection = engine.collection(request.db, request.target) if is_plain else None
    first: Any = next(iter(args.get("pipeline", ())), {})
    spec = args.get("filter") or args.get("query") or (type(first) is dict and first.get("$match"))
    joins = foreign_names(args.get("pipeline", []), request.db)  # perhaps its own collection
    if collection is None or type(spec) is not dict or joins:
        await decided(engine, request, engine.state.last_at)
    elif has_prepared(collection):
        collation = args.get("collation") or collection.options.get("collation")
        context, env = contexts.of(request).open(collation)
        await matches_decided(request.op, collection, compile_filter(spec, context), env)


async def decided(engine: Engine, request: Request, at: int) -> int:
    """Wait for the transactions that were prepared by a time. Return their latest commit time."""
    prepared, latest = engine.state.prepared, 0
    name = _concerned(engine, request) if len(prepared) else None
    for pending in prepared:
        if pending.at <= at and (name is None or pending.concerns(name)):
            await wait_for(request.op, pending.ended)
            latest = max(latest, pending.decided or 0)
    return latest


def _concerned(engine: Engine, request: Request) -> str | None:
    """Return the namespace that a command reads, or None if it may read others."""
    target: Any = request.target
    if type(target) is not str:
        return None
    read = {(db, name) for db, name, access in targets_of(request) if access is Access.READ}
    if read - {(request.db, target)}:
        return None
    collection = engine.collection(request.db, target)
    if collection is not None and collection.is_view:
        return None
    return f"{request.db}.{target}"
