"""The cutover of a sync: the steps of `psdb sync commit`.

The source's writes are blocked and its remaining events applied. Everything that events do not
guarantee is then compared and repaired: definitions, time-series collections, `system.js`, the
order of capped collections, and document counts. The commit succeeds only if no write has reached
the source in the meantime. If it fails, the source accepts writes again and the sync can be
resumed.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final, Protocol, TypeVar

from pymongo.errors import PyMongoError

from psdb.sync import accounts, catalog, write_block
from psdb.sync.errors import SyncError
from psdb.sync.follower import EventStream, Follower, mark_time
from psdb.sync.job import CollectionProgress
from psdb.sync.transfer import Transfer
from psdb.sync.verification import Verifier

T = TypeVar("T")

_COUNT_ATTEMPTS: Final = 3
"""The source can still expire documents, so a difference in counts may be temporary."""


class Retry(Protocol):
    def __call__(self, operation: Callable[[], T]) -> T: ...


class Cutover:
    """One attempt to commit.

    Args:
        follower: None if the source is copied once, without a change stream.
        retry: Runs an operation until it ends without a transient error.
        block_writes: False if the user has stopped the writes.
    """

    def __init__(
        self, transfer: Transfer, follower: Follower | None, retry: Retry, *, block_writes: bool
    ) -> None:
        self._transfer = transfer
        self._job = transfer.job
        self._follower = follower
        self._retry = retry
        self._block_writes = block_writes
        self._bypassing_users: list[str] | None = []

    def run(self) -> list[str]:
        """Switch over, and return the report for the user."""
        source, began = self._transfer.source, time.monotonic()
        if self._block_writes:
            self._bypassing_users = self._retry(partial(write_block.bypassing_users, source))
            began = time.monotonic()
            self._retry(partial(write_block.set_write_block, source, blocked=True))
        try:
            report = self._finish()
        except (PyMongoError, SyncError):
            if self._block_writes:
                self._retry(partial(write_block.set_write_block, source, blocked=False))
            with suppress(PyMongoError, SyncError):  # `resume` does this again
                self._transfer.define_all()  # suspends expiry
            raise
        return [*report, *self._summary(time.monotonic() - began)]

    def _finish(self) -> list[str]:
        transfer, retry = self._transfer, self._retry
        if self._follower is not None:
            self._follower.blocked_at = retry(partial(mark_time, transfer.source))
        self._drain()
        retry(self._repair)
        self._check_counts()
        report = []
        if self._job.users:
            report = retry(partial(accounts.copy, transfer.source, transfer.target))
        retry(self._apply_final_definitions)
        self._drain()
        self._job.way_back = retry(self._target_token)
        return report

    def _drain(self) -> None:
        """Apply all events up to now. Raises SyncError if any of them came after the block."""
        if self._follower is None:
            return
        now = self._retry(partial(mark_time, self._transfer.source))
        self._retry(self._follower.step)
        while not self._follower.has_passed(now) and not self._follower.late_writes:
            self._retry(self._follower.step)
        if writes := self._follower.late_writes:
            state = "blocked" if self._block_writes else "declared stopped"
            raise SyncError(
                f"the source received writes after they were {state} "
                f"({write_block.describe_writes(writes)}). {self._bypass_warning()}"
                "Stop those clients, and commit again"
            )

    def _repair(self) -> None:
        transfer, verifier = self._transfer, Verifier(self._transfer)
        transfer.define_all()
        copied = transfer.incomplete()
        for ns in copied:
            transfer.copy(ns)
        transfer.retry_waiting()
        for ns in list(self._job.collections):
            definition = catalog.read(transfer.source, ns)
            if definition is None or (definition.has_change_events and not definition.is_capped):
                continue
            if ns not in copied and not verifier.has_equal_documents(ns, definition):
                transfer.recreate(ns)
                transfer.copy(ns)

    def _check_counts(self) -> None:
        """Compare document counts, which is cheap. `psdb sync verify` compares the contents."""
        transfer, pending = self._transfer, list(self._job.collections)
        for _ in range(_COUNT_ATTEMPTS):
            counts = {
                ns: [
                    self._retry(partial(side.count, ns))
                    for side in (transfer.source, transfer.target)
                ]
                for ns in pending
            }
            pending = [ns for ns, (source, target) in counts.items() if source != target]
            if not pending:
                return
            self._drain()
            self._retry(self._repair)
        problems = []
        for ns in pending:
            problem = "{} has {} documents on the source and {} on the target"
            problems.append(problem.format(ns, *counts[ns]))
            if ns in self._job.collections and (waiting := self._job.collections[ns].waiting):
                problems.append(f"a unique index of the target rejects _id {waiting[0]!r}")
            self._job.collections[ns] = CollectionProgress()  # `resume` inserts missing documents
        raise SyncError("; ".join(problems))

    def _apply_final_definitions(self) -> None:
        remaining = self._transfer.define_all(final=True)
        for ns in self._transfer.incomplete():
            remaining[ns] = ["it was created or replaced during the commit"]
        if remaining:
            lines = (f"\n  {ns}: {text}" for ns, texts in remaining.items() for text in texts)
            raise SyncError("the target's definitions differ from the source's:" + "".join(lines))

    def _target_token(self) -> Any:
        """Return the target's current resume token, or None if it has no change streams."""
        try:
            with closing(EventStream(self._transfer.target, None)) as stream:
                token = stream.token
                stream.poll()
                return token or stream.token
        except SyncError:
            return None

    def _summary(self, seconds: float) -> list[str]:
        if not self._block_writes:
            return ["the target has everything"]
        duration = f"the switch took {seconds:.1f} s"
        if self._bypassing_users == []:
            closed = "the source rejects writes until `psdb sync reverse`"
            return [f"the target has everything; {duration}, and {closed}"]
        warning = (
            f"warning: the source is not closed to all writers. {self._bypass_warning()}Their "
            "later writes will not reach the target; `psdb sync verify` reports them"
        )
        return [f"the target has everything written so far; {duration}", warning]

    def _bypass_warning(self) -> str:
        if self._bypassing_users is None:
            return (
                "Users with the root or restore role bypass the write block, and listing them "
                "requires the viewUser privilege. "
            )
        if self._bypassing_users:
            return f"These users bypass the write block: {', '.join(self._bypassing_users)}. "
        return ""
