"""The cutover of a sync: the steps of `psdb sync commit`.

The source's writes are blocked and its remaining events applied. Everything that events do not
guarantee is then compared and repaired: definitions, time-series collections, `system.js`, the
order of capped collections, and document counts. The commit succeeds only if no write has reached
the source in the meantime. If it fails, the source accepts writes again and the sync can be
resumed.

With `--keepSourceOpen`, writes continue, and the target has those that preceded the commit.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final, Protocol

from pymongo.errors import PyMongoError

from psdb.sync import accounts, catalog, write_block
from psdb.sync.errors import SyncError
from psdb.sync.events import EventStream, mark_time
from psdb.sync.follower import Follower
from psdb.sync.job import BLOCKING_COMMITS, COMMIT, COMMIT_OPEN, CollectionProgress
from psdb.sync.transfer import Transfer
from psdb.sync.verification import Verifier

_COUNT_ATTEMPTS: Final = 3
"""The source can still expire documents, so a difference in counts may be temporary."""


class Retry(Protocol):
    def __call__[T](self, operation: Callable[[], T]) -> T: ...


class Cutover:
    """One attempt to commit.

    Args:
        follower: None if the source is copied once, without a change stream.
        retry: Runs an operation until it ends without a transient error.
        request: One of `COMMITS`.
    """

    def __init__(
        self, transfer: Transfer, follower: Follower | None, retry: Retry, request: str
    ) -> None:
        self._transfer = transfer
        self._job = transfer.job
        self._follower = follower
        self._retry = retry
        self._request = request
        self._block_writes = request in BLOCKING_COMMITS
        self._bypass = ""

    def run(self) -> list[str]:
        """Switch over, and return the report for the user."""
        source, began = self._transfer.source, time.monotonic()
        if self._request == COMMIT:  # users may have been created since the request
            self._retry(partial(write_block.require_no_bypass, source))
        elif self._block_writes:
            self._bypass = self._retry(partial(write_block.describe_bypass, source))
        if self._block_writes:
            began = time.monotonic()
            self._retry(partial(write_block.set_write_block, source, blocked=True))
        try:
            report = self._finish()
        except PyMongoError, SyncError:
            if self._block_writes:
                self._retry(partial(write_block.set_write_block, source, blocked=False))
            with suppress(PyMongoError, SyncError):  # `resume` does this again
                self._transfer.define_all()  # suspends expiry
            raise
        self._job.has_blocked_source = self._block_writes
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
        while not self._follower.has_passed(now) and not self._forbidden_writes():
            self._retry(self._follower.step)
        if writes := self._forbidden_writes():
            state = "blocked" if self._block_writes else "declared stopped"
            raise SyncError(
                f"the source received writes after they were {state} "
                f"({write_block.describe_writes(writes)}). {self._bypass}"
                "Stop those clients, and commit again"
            )

    def _forbidden_writes(self) -> Counter[str]:
        if self._follower is None or self._request == COMMIT_OPEN:
            return Counter()
        return self._follower.late_writes

    def _may_differ(self, ns: str) -> bool:
        """Return whether writes to an open source explain a difference in a collection's count."""
        if self._follower is None or self._request != COMMIT_OPEN:
            return False
        progress = self._job.collections.get(ns)
        if progress is not None and progress.waiting:
            return False
        definition = self._retry(partial(catalog.read, self._transfer.source, ns))
        return ns in self._follower.late_writes or not (definition and definition.has_change_events)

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
            pending = [ns for ns in pending if not self._may_differ(ns)]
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
        job, result = self._job, "the target has everything"
        if self._request == COMMIT_OPEN or self._bypass:
            result += " written before the commit"
        if job.left_out:
            result += f", except {', '.join(job.left_out)}"
        if not self._block_writes:
            return [result]
        remedy = "`psdb sync reverse`"
        if job.rewrites_fields or job.way_back is None:
            remedy = "you run db.adminCommand({setUserWriteBlockMode: 1, global: false}) on it"
        summary = f"{result}; the switch took {seconds:.1f} s"
        if self._bypass:
            return [summary, f"{self._bypass}The source rejects other writes until {remedy}"]
        return [f"{summary}, and the source rejects writes until {remedy}"]
