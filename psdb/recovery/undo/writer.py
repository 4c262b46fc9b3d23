"""Reverses changes of documents through a client: read, apply the rule, write conditionally."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import chain, groupby
from operator import itemgetter
from typing import Any, Final, NamedTuple

from pymongo import MongoClient
from pymongo.client_session import ClientSession
from pymongo.errors import NetworkTimeout, OperationFailure, WriteConcernError, WriteError
from pymongo.write_concern import WriteConcern

from psdb.recovery.undo import paths
from psdb.recovery.undo.changes import Change, id_of
from psdb.recovery.undo.paths import Path
from psdb.recovery.undo.reversal import CHANGED, Reversal, choose, key_filter, reverse
from psdb.recovery.undo.statements import CONDITION_FAILED, Condition, statement, verb_of
from psdb.recovery.undo.targets import Target
from psdb.terminal.errors import CommandError
from psdb.terminal.messages import error_summary
from psdb.transfer.raw_documents import encode_document, raw_document
from psdb_base import undo_marks
from psdb_base.collection_definitions import durable
from psdb_base.documents import order
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code
from psdb_base.limits import DOCUMENT_BYTES_MAX
from psdb_base.mongodb_versions import Version
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.dispatch.error_labels import RETRYABLE_CODES

_BATCH_DOCUMENTS: Final = 1000
_BATCH_BYTES: Final = 4 * 1024 * 1024
_ATTEMPTS_MAX: Final = 5
"""How often a document is read again after another client has changed it just before the write."""
_DUPLICATE: Final = "a unique key is in use"
_REASONS: Final[dict[int | None, str]] = {
    Code.DUPLICATE_KEY: _DUPLICATE,
    Code.DOCUMENT_VALIDATION_FAILURE: "the result would fail the validator",
}
_WITH_OTHERS: Final = "its transaction cannot be reversed as a whole"

type OnResults = Callable[[Sequence[Reversal]], None]
"""Receives the final reversals of some documents."""


class _Request(NamedTuple):
    """A write command, and the reversals of its statements."""

    reversals: list[Reversal]
    collection: str
    verb: str
    statements: list[bytes]
    options: Document


class _ChangedError(Exception):
    """Aborts a transaction in which a statement has not found its document as it was read."""


class Writer:
    """Reverses changes in the collections that `targets` gives for their present names.

    Args:
        mark: Identifies in the journal what the writes reverse.
        ignored: The fields that are neither compared nor changed.
    """

    def __init__(
        self,
        client: MongoClient[Any],
        targets: Mapping[str, Target],
        mark: str,
        ignored: Collection[Path] = (),
    ) -> None:
        self._client, self._targets, self._mark, self._ignored = client, targets, mark, ignored
        self._version = Version(client.admin.command("hello")["maxWireVersion"])

    def preview(self, changes: Iterable[Change]) -> Iterator[list[Reversal]]:
        """Yield what would become of the documents now."""
        for group, some in groupby(self._read_all(changes, None), lambda one: one.change.group):
            if group:
                yield _all_or_none(list(some))
            else:
                yield from _limited(some, _size)

    def undo(self, changes: Iterable[Change], report: OnResults, *, may_cycle: bool) -> None:
        """Reverse the changes that can be reversed, those of one group together or not at all.

        Args:
            may_cycle: Some document was written twice, and unique keys may thus have been passed
                around in an order that no sequence of single writes reverses.
        """
        blocked: list[Reversal] = []

        def settle(results: Sequence[Reversal]) -> None:
            report([one for one in results if not (may_cycle and one.obstacle == _DUPLICATE)])
            blocked.extend(one for one in results if may_cycle and one.obstacle == _DUPLICATE)

        for group, some in groupby(changes, lambda one: one.group):
            if group:
                report(self._undo_together(list(some)))
            else:
                self._undo_each(some, settle)
        while blocked:
            retried, blocked = blocked, []
            self._undo_each((one.change for one in retried), settle)
            if len(blocked) == len(retried):
                report(self._in_transaction(blocked))
                break

    def _undo_each(self, changes: Iterable[Change], report: OnResults) -> None:
        """Write one batch after another, and read the next one meanwhile."""
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(self._write_batch, [])
            for batch in batches(changes):
                reversals = self._read(batch, None)
                done, writing = writing.result(), pool.submit(self._write_batch, reversals)
                report(done)
            report(writing.result())

    def _write_batch(self, reversals: list[Reversal]) -> list[Reversal]:
        done: list[Reversal] = []
        raced: set[int] = set()

        def condition(one: Reversal) -> Condition:
            is_busy = id(one.change) in raced and not one.is_exact
            return "fields" if is_busy else "whole"

        for _ in range(_ATTEMPTS_MAX):
            changes: list[Change] = []
            done += [one for one in reversals if not one.writes]
            for request in self._requests(self._grouped(reversals), condition):
                some, reply = request.reversals, self._send(request, None)
                errors = {row["index"]: row for row in reply.get("writeErrors", ())}
                sent = [one for index, one in enumerate(some) if index not in errors]
                done += sent if reply["n"] == len(sent) else self._verified(sent)
                for index, error in errors.items():
                    if error["code"] in CONDITION_FAILED:
                        raced.add(id(some[index].change))
                        changes.append(some[index].change)
                    else:
                        done.append(self._after_error(some[index], error))
            reversals = self._read(changes, None)
        return done + [one.refused(CHANGED) if one.writes else one for one in reversals]

    def _verified(self, sent: list[Reversal]) -> Iterator[Reversal]:
        """Find the statements that have matched nothing.

        None is repeated: a client may have set the mistaken value again, on purpose.
        """
        found = self._find([one.change for one in sent], None)
        for tried, candidates in zip(sent, found, strict=True):
            now = tried.target if tried.target in candidates else choose(tried.change, candidates)
            intended = {paths.ROOT, *paths.differences(tried.present, tried.target)}
            is_written = intended.isdisjoint(paths.differences(tried.target, now))
            yield tried if is_written else tried.refused(CHANGED if now else "deleted since")

    def _after_error(self, reversal: Reversal, error: Document) -> Reversal:
        if error["code"] in _REASONS:
            return reversal.refused(_REASONS[error["code"]])
        if error["code"] in RETRYABLE_CODES:  # the write may have taken effect
            raise WriteError(error["errmsg"], error["code"], error)
        # A change of the shard key needs a transaction, and so does a statement that would be too
        # large with its condition.
        return self._in_transaction([reversal.refused(error["errmsg"])])[0]

    # -- transactions ------------------------------------------------------------------------------

    def _undo_together(self, changes: list[Change]) -> list[Reversal]:
        """Reverse all changes in one transaction, or none."""
        reversals = _all_or_none(list(self._read_all(changes, None)))
        if not any(one.writes for one in reversals) or self._commit_unchanged(reversals):
            return reversals
        try:
            return self._transact(changes, _all_or_none)
        except WriteError as error:
            if error.code in RETRYABLE_CODES:
                raise
            reason = _REASONS.get(error.code) or error_summary(error)
            return [one.refused(reason) if one.writes else one for one in reversals]

    def _commit_unchanged(self, reversals: list[Reversal]) -> bool:
        """Commit conditional writes. Return False, with nothing changed, if any of them fails.

        They are encoded beforehand, so that the transaction's time limit covers only the server.
        """
        requests = list(self._requests(self._grouped(reversals), lambda _: "whole", _changes_key))

        def attempt(session: ClientSession) -> None:
            for request in requests:
                if self._send(request, session)["n"] != len(request.reversals):
                    raise _ChangedError

        try:
            self._commit(attempt, len(reversals))
        except _ChangedError:
            return False
        except OperationFailure as error:
            if error.code in RETRYABLE_CODES:  # the commit may have succeeded
                raise
            return False
        return True

    def _commit[T](self, attempt: Callable[[ClientSession], T], documents: int) -> T:
        try:
            with self._client.start_session() as session:
                return session.with_transaction(attempt, write_concern=WriteConcern("majority"))
        except NetworkTimeout as error:  # how the driver ends its repetitions
            raise CommandError(
                f"a transaction of {documents:,} documents has not finished "
                f"({error_summary(error)}); if it needs more time, raise the server parameter "
                "transactionLifetimeLimitSeconds. Then repeat the command"
            ) from error

    def _in_transaction(self, failed: list[Reversal]) -> list[Reversal]:
        """Retry some reversals together. If that fails too, they keep their obstacles."""
        try:
            return self._transact([one.change for one in failed], list)
        except OperationFailure:  # also if the server has no transactions
            return failed

    def _transact(
        self, changes: list[Change], decide: Callable[[list[Reversal]], list[Reversal]]
    ) -> list[Reversal]:
        """Commit the reversals that `decide` returns, and return them. Raises WriteError."""
        is_stepwise, is_batched = False, True

        def attempt(session: ClientSession) -> list[Reversal]:
            reversals = decide(list(self._read_all(changes, session)))
            writes = _step_by_step(reversals) if is_stepwise else self._grouped(reversals)
            is_alone = _changes_key if is_batched else lambda _: True
            for request in self._requests(writes, lambda _: "none", is_alone):
                for row in self._send(request, session).get("writeErrors", ()):
                    raise WriteError(row["errmsg"], row["code"], row)
            return reversals

        while True:
            try:
                return self._commit(attempt, len(changes))
            except OperationFailure as error:
                if error.code == Code.DUPLICATE_KEY and not is_stepwise:
                    is_stepwise = True
                elif error.code == Code.INVALID_OPTIONS and is_batched:  # a newer shard key
                    is_batched = False
                else:
                    raise

    # -- requests ----------------------------------------------------------------------------------

    def _read_all(
        self, changes: Iterable[Change], session: ClientSession | None
    ) -> Iterator[Reversal]:
        return chain.from_iterable(self._read(batch, session) for batch in batches(changes))

    def _read(self, changes: Sequence[Change], session: ClientSession | None) -> list[Reversal]:
        return [
            self._targets[one.collection].checked(self._decide(one, candidates))
            for one, candidates in zip(changes, self._find(changes, session), strict=True)
        ]

    def _decide(self, change: Change, candidates: Sequence[bytes]) -> Reversal:
        if self._targets[change.collection].is_staging:  # only an undo writes to it
            if change.before in candidates:
                return Reversal(change, change.before, change.before)
            change = change.without_later_steps()
        return reverse(change, candidates, self._ignored)

    def _find(self, changes: Sequence[Change], session: ClientSession | None) -> list[list[bytes]]:
        """Return the documents that have the `_id` of each change now."""
        wanted: defaultdict[str, list[object]] = defaultdict(list)
        for change in changes:
            if not self._targets[change.collection].obstacle:
                wanted[change.collection].append(change.id)
        present: defaultdict[tuple[str, bytes], list[bytes]] = defaultdict(list)
        for name, ids in wanted.items():
            target, query = self._targets[name], encode_document({"_id": {"$in": ids}})
            collection = self._client[target.db][target.name]
            for batch in collection.find_raw_batches(query, session=session, batch_size=len(ids)):
                for raw in bson_codec.split(batch):
                    present[name, order.key(id_of(raw))].append(raw)
        return [present[one.collection, one.identity] for one in changes]

    def _command_of(self, reversal: Reversal) -> tuple[str, str, bool]:
        """Return the collection, the command's name, and whether it bypasses the validator."""
        name = reversal.change.collection
        return name, verb_of(reversal), reversal.is_exact and self._targets[name].skips_validation

    def _grouped(self, reversals: Iterable[Reversal]) -> list[Reversal]:
        """Return the writes in an order that needs few commands, as far as unique keys allow."""

        def key(one: Reversal) -> tuple[object, ...]:
            name = one.change.collection
            return (name,) if self._targets[name].has_unique_keys else self._command_of(one)

        return sorted((one for one in reversals if one.writes), key=key)

    def _requests(
        self,
        reversals: Iterable[Reversal],
        condition: Callable[[Reversal], Condition],
        is_alone: Callable[[Reversal], bool] = lambda _: False,
    ) -> Iterator[_Request]:
        """Yield the commands that write reversals in order.

        A router moves a document to another shard only if its statement `is_alone` in a command.
        """
        runs = groupby(reversals, lambda one: (*self._command_of(one), is_alone(one)))
        for (name, verb, skips_validation, alone), run in runs:
            options = write_options(self._mark, verb, skips_validation=skips_validation)
            rows = ((one, statement(one, self._version, condition(one))) for one in run)
            for some in _limited(rows, lambda row: len(row[1]), 1 if alone else _BATCH_DOCUMENTS):
                statements = [row[1] for row in some]
                yield _Request([row[0] for row in some], name, verb, statements, options)

    def _send(self, request: _Request, session: ClientSession | None) -> Document:
        _, name, verb, statements, options = request
        return write(self._client, self._targets[name], verb, statements, options, session)


def write_options(mark: str, verb: str, *, skips_validation: bool) -> Document:
    """Return the options with which a command is marked, and stores its documents as they are."""
    options: Document = {"comment": {undo_marks.COMMENT_FIELD: mark}}
    if verb != "delete":
        options |= {"bypassEmptyTsReplacement": True, "bypassDocumentValidation": skips_validation}
    return options


def write(
    client: MongoClient[Any],
    target: Target,
    verb: str,
    statements: list[bytes],
    options: Document,
    session: ClientSession | None = None,
) -> Document:
    """Run one write command, and return the reply."""
    if len(statements[0]) > DOCUMENT_BYTES_MAX and session is None:
        error = {"index": 0, "code": Code.BSON_OBJECT_TOO_LARGE, "errmsg": "it is too large"}
        return {"n": 0, "writeErrors": [error]}
    command: Document = {
        verb: target.name,
        DECLARATIONS[verb].statements: list(map(raw_document, statements)),
        "ordered": session is not None,
        **options,
    }
    reply: Document = client[target.db].command(
        command if session else durable(command), session=session, codec_options=bson_codec.OPTIONS
    )
    if failure := reply.get("writeConcernError"):
        raise WriteConcernError(failure["errmsg"], failure["code"], failure)
    return reply


def _all_or_none(reversals: list[Reversal]) -> list[Reversal]:
    if not any(one.obstacle for one in reversals):
        return reversals
    return [one.refused(_WITH_OTHERS) if one.writes else one for one in reversals]


def _changes_key(reversal: Reversal) -> bool:
    change, present, target = reversal[:3]
    if present is None or target is None:
        return False
    return not order.identical(key_filter(change, present), key_filter(change, target))


def _step_by_step(reversals: Iterable[Reversal]) -> Iterator[Reversal]:
    """Pass through the versions that the mistake wrote, newest first, as unique keys require."""
    writes: list[tuple[bytes, Reversal]] = []
    for final in (one for one in reversals if one.writes):
        first, *others = (one for one in final.change.steps if one.is_selected)
        present = final.present
        for step in reversed(others):
            writes.append((step.order, Reversal(final.change, present, step.before)))
            present = step.before
        writes.append((first.order, final._replace(present=present)))
    writes.sort(key=itemgetter(0), reverse=True)
    return (one for _, one in writes if one.writes)


def batches(changes: Iterable[Change]) -> Iterator[list[Change]]:
    return _limited(changes, _history_size)


def _size(reversal: Reversal) -> int:
    return _history_size(reversal.change)


def _history_size(change: Change) -> int:
    return sum(len(one.before or b"") + len(one.after or b"") for one in change.steps)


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
