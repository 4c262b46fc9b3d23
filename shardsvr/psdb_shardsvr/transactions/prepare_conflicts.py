"""Prepare conflicts: the operations that wait for the decision on a prepared transaction.

Shards apply a decision one after another, so a client can see a transaction on one shard while it
is still prepared on another. A worker that has taken a job from the first must find the job's
order on the second. An operation therefore waits as follows:

| Operation | Waits for the transactions that |
|---|---|
| Plain read | None. As in MongoDB, it may see a part of a commit. |
| Write, `linearizable` read | Have an old or a new version that its filter could match |
| Read at or after a time, transaction | Have such a version, and were prepared by that time |

The filters are those of the request's read set (`read_sets`). A write also waits when it claims a
unique key that a prepared transaction adds or removes.

A transaction that is prepared after an operation has arrived cannot have been seen by its client.
It is not awaited, so a stream of transactions starves no write.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from psdb_base.documents.values import SCALAR_TYPES, Document
from psdb_base.errors import MongoError, is_interruption
from psdb_base.scheduling.pausing import paced, pausable
from psdb_query.context import Env
from psdb_query.filters import Filter, tree
from psdb_query.filters.filter import conjuncts
from psdb_server.dispatch.command import Request
from psdb_server.dispatch.operations import Operation
from psdb_shardsvr.transactions.read_sets import Selection, only_namespace, read_set
from psdb_shardsvr.transactions.waiting import wait_for
from psdb_store.engine import Engine
from psdb_store.records.collection import Collection
from psdb_store.records.record import Record
from psdb_store.transactions.prepared import PreparedTransaction
from psdb_store.transactions.prepared_versions import PreparedVersions
from psdb_store.transactions.transaction import Transaction
from psdb_store.transactions.write_intents import IntentHolder, write_conflict

_DECISION_SECONDS: Final = 1.0
"""A transaction that has been prepared for longer is probably waiting for a server that is down."""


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
        # If it ends during a pause, its versions have not all been examined.
        if _has_match(versions, filter_, conditions, env) or holder.ended.is_set():
            yield holder


@pausable
def _has_match(
    versions: PreparedVersions, filter_: Filter, conditions: list[Filter], env: Env
) -> bool:
    for record in versions.while_undecided(_candidates(versions, filter_)):
        if _could_match(conditions, record.document(), env):
            return True
    return False


@pausable
def _conditions(filter_: Filter) -> list[Filter]:
    """Return the conjuncts that need no thread, index or chance. The others may be true."""
    parts = (Filter({}, node, filter_.context) for node in paced(conjuncts(filter_.tree), 50))
    return [
        each
        for each in parts
        if not (each.is_scripted or each.text or each.near or each.dependencies.is_volatile)
    ]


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
async def decided(engine: Engine, request: Request, at: int) -> None:
    """Wait for the transactions that were prepared by a time, and concern a request's read set."""
    prepared = {one: None for one in engine.state.prepared if one.at <= at}
    if not prepared:
        return
    written = {ns for one in prepared for ns in one.namespaces}
    for selection in read_set(request, written):
        for holder in _conflicts_of(engine, selection, prepared):
            if holder in prepared:
                await wait_for(request.op, holder.ended)


async def briefly_decided(engine: Engine, request: Request, at: int) -> list[PreparedTransaction]:
    """Briefly wait for the transactions that write a request's collection, and return them.

    A transaction's first statement does this. Its later statements are unknown, and by then its
    snapshot can no longer move past a commit that its client may have seen on another shard. A
    statement that uses several collections waits for all prepared transactions.
    """
    ns = only_namespace(request)
    found = [
        one for one in engine.state.prepared if one.at <= at and (not ns or ns in one.namespaces)
    ]
    for one in found:
        left = one.known_since + _DECISION_SECONDS - engine.clock.monotonic()
        with suppress(TimeoutError):
            async with asyncio.timeout(left):
                await wait_for(request.op, one.ended)
    return found


@pausable
def check_overtaken(request: Request, work: Transaction) -> None:
    """Raise WriteConflict (112) if a statement would miss a commit that `briefly_decided` left."""
    for one, versions in work.overtaken.items():
        for ns, matching, has_documents in (
            read_set(request, one.namespaces) if (one.decided or 0) > work.view.at else ()
        ):
            if ns not in versions:
                is_missed = one.concerns(ns)
            elif matching is None:
                is_missed = has_documents
            else:
                filter_, env = matching
                is_missed = _has_match(versions[ns], filter_, _conditions(filter_), env)
            if is_missed:
                raise write_conflict()


@pausable
def _conflicts_of(
    engine: Engine, selection: Selection, prepared: Iterable[PreparedTransaction]
) -> Iterable[IntentHolder]:
    def stored(ns: str) -> Collection | None:
        db, _, name = ns.partition(".")
        return engine.collection(db, name)

    if selection.matching is not None and (collection := stored(selection.ns)) is not None:
        return conflicts(collection, *selection.matching)
    return [
        one
        for one in prepared
        for ns in one.namespaces
        if selection.ns in (ns, ns.partition(".")[0])
        and (selection.has_documents or stored(ns) is None)
    ]
