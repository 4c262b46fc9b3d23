"""Reverses changes of documents through a client: read, apply the rule, write conditionally."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import groupby
from operator import itemgetter
from typing import Any, Final

from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.errors import OperationFailure, WriteConcernError, WriteError
from pymongo.write_concern import WriteConcern

from psdb.cli.messages import error_summary
from psdb.recovery.undo.losses import Change, id_of
from psdb.recovery.undo.reversal import CONDITION_FAILED, Reversal, reverse, statement
from psdb.recovery.undo.targets import Target
from psdb.tools.transfer.raw_documents import encode_document, raw_document
from psdb_base.collection_definitions import durable
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.mongodb_versions import Version
from psdb_server.declarations.table import DECLARATIONS

_BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 4 * 1024 * 1024
_ATTEMPTS_MAX: Final = 5
"""How often a document is read again after another client has changed it just before the write."""
_DUPLICATE: Final = "a unique key is in use"
_WITH_OTHERS: Final = "the transaction cannot be reversed as a whole"

type OnResult = Callable[[Reversal], None]
"""Receives the final reversal of each document."""


class _ObstructedError(Exception):
    """Aborts a transaction in which some document cannot return."""


class Writer:
    """Reverses changes in the collections that `targets` gives for their UUIDs."""

    def __init__(self, client: MongoClient[Any], targets: Mapping[bytes, Target]) -> None:
        self._client, self._targets = client, targets
        self._version = Version(client.admin.command("hello")["maxWireVersion"])

    def preview(
        self, changes: Iterable[Change], session: ClientSession | None = None
    ) -> Iterator[Reversal]:
        """Yield what would become of each document now."""
        for batch in batches(changes):
            yield from self._read(batch, session)

    def undo_each(self, changes: Iterable[Change], report: OnResult, *, may_cycle: bool) -> None:
        """Reverse the changes that can be reversed.

        Args:
            may_cycle: The command wrote some document twice, and may thus have passed unique keys
                around in an order that no sequence of single writes reverses.
        """
        blocked: list[Reversal] = []
        for one in self._undo(changes):
            (blocked.append if may_cycle and one.obstacle == _DUPLICATE else report)(one)
        while blocked:
            retried, blocked = blocked, []
            for one in self._undo(one.change for one in retried):
                (blocked.append if one.obstacle == _DUPLICATE else report)(one)
            if len(blocked) == len(retried):
                break
        for one in self._in_transaction(blocked) if blocked else ():
            report(one)

    def _undo(self, changes: Iterable[Change]) -> Iterator[Reversal]:
        """Write one batch after another, and read the next one meanwhile."""
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(self._write_batch, [])
            for batch in batches(changes):
                reversals = self._read(batch, None)
                done, writing = writing.result(), pool.submit(self._write_batch, reversals)
                yield from done
            yield from writing.result()

    def _write_batch(self, reversals: list[Reversal]) -> list[Reversal]:
        done: list[Reversal] = []
        for attempt in range(_ATTEMPTS_MAX):
            changes: list[Change] = []
            done += [one for one in reversals if not one.writes]
            for some, reply in self._send(reversals, None, by_field=attempt > 0):
                errors = {row["index"]: row for row in reply.get("writeErrors", ())}
                sent = [one for index, one in enumerate(some) if index not in errors]
                done += sent if reply["n"] == len(sent) else self._verified(sent)
                for index, error in errors.items():
                    if error["code"] == CONDITION_FAILED:
                        changes.append(some[index].change)
                    else:
                        done.append(self._after_error(some[index], error))
            reversals = self._read(changes, None)
        return done + [one.refused("changed since") if one.writes else one for one in reversals]

    def _verified(self, sent: list[Reversal]) -> Iterator[Reversal]:
        """Find the statements that have matched nothing.

        None is repeated: a client may have set the mistaken value again, on purpose.
        """
        for tried, now in zip(sent, self._read([one.change for one in sent], None), strict=True):
            is_written = not now.writes and now.obstacle == tried.obstacle
            yield tried if is_written else now.refused(now.obstacle or "changed since")

    def _after_error(self, reversal: Reversal, error: Document) -> Reversal:
        if error["code"] == Code.DUPLICATE_KEY:
            return reversal.refused(_DUPLICATE)
        # A change of the shard key needs a transaction, and so does a statement that would be too
        # large with its condition.
        return self._in_transaction([reversal.refused(error["errmsg"])])[0]

    # -- transactions ------------------------------------------------------------------------------

    def undo_all(
        self, changes: Callable[[], Iterable[Change]], report: OnResult, *, is_known: bool
    ) -> None:
        """Reverse all changes in one transaction, or none.

        Args:
            changes: Yields the changes, once for each attempt.
            is_known: Those are all that the original transaction made.
        """
        try:
            if not is_known:
                raise _ObstructedError
            written = self._transact(changes, is_whole=True)
        except (_ObstructedError, WriteError) as error:
            reason = _reason(error) if isinstance(error, WriteError) else _WITH_OTHERS
            for one in self.preview(changes()):
                report(one.refused(one.obstacle or reason) if one.writes else one)
            return
        for change, writes in zip(changes(), written, strict=True):
            report(Reversal(change, change.after if writes else change.before, change.before))

    def _in_transaction(self, failed: list[Reversal]) -> list[Reversal]:
        """Retry some reversals together. If that fails too, they keep their obstacles."""
        changes = [one.change for one in failed]
        try:
            self._transact(lambda: changes, is_whole=False)
        except OperationFailure:  # also if the server has no transactions
            return failed
        return [
            now._replace(present=one.present)
            for one, now in zip(failed, self.preview(changes), strict=True)
        ]

    def _transact(self, changes: Callable[[], Iterable[Change]], *, is_whole: bool) -> list[bool]:
        """Commit the reversals, and return whether each has written. Raises WriteError."""

        def reversals(session: ClientSession) -> Iterator[Reversal]:
            written.clear()
            for one in self.preview(changes(), session):
                if is_whole and one.obstacle:
                    raise _ObstructedError
                written.append(one.writes)
                yield one

        def commit(work: Callable[[ClientSession], Iterable[Reversal]]) -> None:
            def write(session: ClientSession) -> None:
                for _, reply in self._send(work(session), session, by_field=False):
                    for row in reply.get("writeErrors", ()):
                        raise WriteError(row["errmsg"], row["code"], row)

            with self._client.start_session() as session:
                session.with_transaction(write, write_concern=WriteConcern("majority"))

        written: list[bool] = []
        try:
            commit(reversals)
        except WriteError as error:
            if error.code != Code.DUPLICATE_KEY:
                raise
            commit(lambda session: _step_by_step(reversals(session)))
        return written

    # -- requests ----------------------------------------------------------------------------------

    def _read(self, changes: Sequence[Change], session: ClientSession | None) -> list[Reversal]:
        wanted: defaultdict[bytes, list[object]] = defaultdict(list)
        for change in changes:
            if not self._targets[change.collection].obstacle:
                wanted[change.collection].append(change.id)
        present: defaultdict[tuple[bytes, bytes], list[bytes]] = defaultdict(list)
        for uuid, ids in wanted.items():
            target, query = self._targets[uuid], encode_document({"_id": {"$in": ids}})
            collection = self._client[target.db][target.name]
            for batch in collection.find_raw_batches(query, session=session, batch_size=len(ids)):
                for raw in bson_codec.split(batch):
                    present[uuid, order.key(id_of(raw))].append(raw)
        return [
            self._targets[one.collection].checked(
                reverse(one, present.get((one.collection, one.identity), ()))
            )
            for one in changes
        ]

    def _send(
        self, reversals: Iterable[Reversal], session: ClientSession | None, *, by_field: bool
    ) -> Iterator[tuple[list[Reversal], Document]]:
        """Write reversals in order. Yield those of each command, with its reply."""
        is_isolated = session is not None
        rows = (
            (one, *statement(one, self._version, by_field=by_field, is_isolated=is_isolated))
            for one in reversals
            if one.writes
        )
        for (uuid, verb), run in groupby(rows, lambda row: (row[0].change.collection, row[1])):
            # A router moves a document to another shard only for a command with one statement.
            count_max = 1 if is_isolated and verb == "update" else _BATCH_DOCUMENTS
            for some in _limited(run, lambda row: len(row[2]), count_max):
                reply = write(
                    self._client, self._targets[uuid], verb, [row[2] for row in some], session
                )
                yield [row[0] for row in some], reply


def write(
    client: MongoClient[Any],
    target: Target,
    verb: str,
    statements: list[bytes],
    session: ClientSession | None = None,
) -> Document:
    """Run one write command that stores its documents as they are, and return the reply."""
    if len(statements[0]) > DOCUMENT_BYTES_MAX and session is None:
        error = {"index": 0, "code": Code.BSON_OBJECT_TOO_LARGE, "errmsg": "it is too large"}
        return {"n": 0, "writeErrors": [error]}
    command: Document = {
        verb: target.name,
        DECLARATIONS[verb].statements: list(map(raw_document, statements)),
    }
    command |= {"ordered": session is not None}
    if verb != "delete":
        command["bypassEmptyTsReplacement"] = True
        command["bypassDocumentValidation"] = target.skips_validation
    reply: Document = client[target.db].command(
        command if session else durable(command), session=session, codec_options=bson_codec.OPTIONS
    )
    if failure := reply.get("writeConcernError"):
        raise WriteConcernError(failure["errmsg"], failure["code"], failure)
    return reply


def _step_by_step(reversals: Iterable[Reversal]) -> Iterator[Reversal]:
    """Pass through the versions that the command wrote, newest first, as unique keys require."""
    steps: list[tuple[bytes, Reversal]] = []
    for change, present, target, _ in (one for one in reversals if one.writes):
        versions = [target, *change.versions[1:-1], present]
        steps += [
            (position, Reversal(change, versions[number + 1], versions[number]))
            for number, position in enumerate(change.orders)
        ]
    return map(itemgetter(1), sorted(steps, key=itemgetter(0), reverse=True))


def _reason(error: WriteError) -> str:
    return _DUPLICATE if error.code == Code.DUPLICATE_KEY else error_summary(error)


def batches(changes: Iterable[Change]) -> Iterator[list[Change]]:
    return _limited(changes, lambda one: sum(map(len, filter(None, one.versions))))


def _limited[T](
    items: Iterable[T], size_of: Callable[[T], int], count_max: int = _BATCH_DOCUMENTS
) -> Iterator[list[T]]:
    """Split items into batches. One that exceeds the size of a batch is alone."""
    batch: list[T] = []
    total = 0
    for item in items:
        total += (size := size_of(item))
        if batch and (len(batch) == count_max or total > _BATCH_BYTES):
            yield batch
            batch, total = [], size
        batch.append(item)
    if batch:
        yield batch
