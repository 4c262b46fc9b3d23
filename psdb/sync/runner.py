"""The main loop of a sync: prepare the target, copy and follow concurrently, commit on request."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Final

from pymongo.errors import OperationFailure, PyMongoError

from psdb.sync import accounts, catalog, pattern_check, type_probe
from psdb.sync.cutover import Cutover
from psdb.sync.deployment import Deployment
from psdb.sync.errors import CreationError, ExposureError, SyncError, is_transient, rejection
from psdb.sync.follower import Follower
from psdb.sync.job import (
    COMMIT_STOPPED,
    COMMITS,
    COMMITTED,
    COPYING,
    FOLLOWING,
    PAUSE,
    PREPARING,
    RUN,
    CollectionProgress,
    Job,
    read_request,
    write_request,
)
from psdb.sync.reports import print_message, progress_line, table
from psdb.sync.transfer import Transfer
from psdb.terminal.messages import error_summary

_COPY_THREADS: Final = 4
_SAVE_SECONDS: Final = 1.0
_RETRY_SECONDS: Final = 1.0


class Runner:
    """Runs a job. The caller holds the lock of its directory."""

    def __init__(self, source: Deployment, target: Deployment, job: Job, directory: Path) -> None:
        self._job = job
        self._directory = directory
        self._transfer = Transfer(source, target, job, partial(job.write, directory))
        self._follower: Follower | None = None
        self._copies: dict[str, Future[None]] = {}
        self._next_save = 0.0

    def run(self) -> None:
        """Return when the sync is committed."""
        job, transfer = self._job, self._transfer
        self._retry(transfer.source.check_primary)
        self._retry(transfer.target.check_primary)
        if not job.once:  # before anything is read, so that no change is missed
            self._follower = self._retry(partial(Follower, transfer, job.token))
            job.token = self._follower.token
        try:
            self._check_patterns()
            if job.known_fields is None:
                # A sync of format 3 has copied the fields that the source had before any rename.
                side = transfer.target if job.namespaces() else transfer.source
                self._retry(partial(transfer.renames.sample_fields, side))
            if job.uuids is None:
                self._retry(transfer.renames.survey)
            if job.views is None or job.outdated_masks:
                self._retry(self._upgrade_job)
            if job.phase == COPYING and not job.namespaces():
                self._retry(self._claim_namespaces)
            self._retry(self._prepare if job.phase == PREPARING else transfer.define_all)
            self._save()
            with ThreadPoolExecutor(_COPY_THREADS, thread_name_prefix="copy") as pool:
                try:
                    self._work(pool)
                except ExposureError as error:
                    self._cancel_commit(error)
                    raise
                finally:
                    transfer.stopped = True
                    transfer.unpaused.set()
                    self._save()
        finally:
            if self._follower is not None:
                self._follower.close()

    def _check_patterns(self) -> None:
        try:
            self._retry(partial(pattern_check.require_matches, self._transfer.source, self._job))
        except SyncError:
            # A refused commit must not take effect at the next start.
            if read_request(self._directory) in COMMITS:
                write_request(self._directory, RUN)
            raise
        self._job.patterns_accepted = True

    def _upgrade_job(self) -> None:
        """Continue a job of format 1, which did not list its views and masked differently."""
        job, transfer = self._job, self._transfer
        if job.views is None:
            selected = transfer.source_namespaces()
            if job.phase == PREPARING:  # it may have created collections without recording them
                for ns in selected:
                    catalog.drop(transfer.target, ns)
            databases = {ns.partition(".")[0] for ns in (*job.collections, *selected)}
            job.views = [
                ns
                for ns, is_view in catalog.namespaces(transfer.target).items()
                if is_view and ns.partition(".")[0] in databases and transfer.selection.includes(ns)
            ]
        for ns in filter(transfer.selection.is_masked, list(job.collections)):
            transfer.recreate(ns)
        job.outdated_masks = False

    def _claim_namespaces(self) -> None:
        """Raise SyncError if a selected namespace exists on the target."""
        job, transfer = self._job, self._transfer
        selected = transfer.source_namespaces()
        for ns in selected:
            if catalog.read(transfer.target, ns) is not None:
                raise SyncError(
                    f"{ns} already exists on the target: drop it there, or --exclude it"
                )
        if job.users:
            accounts.check_access(transfer.source, transfer.target)
        job.phase = PREPARING
        job.write(self._directory)

    def _prepare(self) -> None:
        """Create all namespaces. If the target rejects any, remove them and raise SyncError."""
        job, transfer = self._job, self._transfer
        selected = transfer.source_namespaces()
        rejected: dict[str, str] = {}
        database = selected[0].partition(".")[0] if selected else None
        kinds = type_probe.unsupported_kinds(transfer.target, database) if database else set()
        for ns in selected:
            try:
                reason = type_probe.find_unsupported(transfer, ns, kinds) if kinds else None
                if reason := reason or next(iter(transfer.define(ns)), None):
                    rejected[ns] = reason
            except CreationError as error:
                rejected[ns] = error.reason
            except OperationFailure as error:
                rejected[ns] = rejection(error)
        if rejected and not job.without_refused:
            for ns in job.namespaces():
                transfer.drop(ns)
            (self._directory / "job.json").unlink()
            raise SyncError(
                "the target rejects these namespaces, so nothing was copied (--withoutRefused "
                "skips them):\n" + table([("namespace", "reason"), *rejected.items()])
            )
        for ns in rejected:
            transfer.drop(ns)
        job.left_out.update(rejected)
        for ns in list(job.collections):
            db, _, name = ns.partition(".")
            total = transfer.source.client[db][name].estimated_document_count()
            job.collections[ns] = CollectionProgress(total=total)
        job.phase = COPYING

    def _work(self, pool: ThreadPoolExecutor) -> None:
        job, transfer = self._job, self._transfer
        while True:
            request = read_request(self._directory)
            if request == PAUSE:
                transfer.unpaused.clear()
                self._save()
                time.sleep(0.2)
                continue
            transfer.unpaused.set()
            if self._follower is not None:
                self._retry(self._follower.step)
                job.behind_seconds = self._follower.behind_seconds
            elif self._copies:
                time.sleep(0.05)
            self._schedule_copies(pool)
            if job.phase == COPYING and not self._copies:
                job.phase = FOLLOWING
                self._save()
                if self._follower is not None:
                    print_message(
                        "all documents are copied; following the source until `psdb sync commit`"
                    )
            elif time.monotonic() >= self._next_save:
                self._save()
            if not self._copies and (job.once or request in COMMITS):
                self._commit(COMMIT_STOPPED if job.once else request)
                return

    def _schedule_copies(self, pool: ThreadPoolExecutor) -> None:
        for ns, copy in list(self._copies.items()):
            if copy.done():
                copy.result()
                del self._copies[ns]
        for ns in self._transfer.incomplete():
            if ns not in self._copies:
                self._copies[ns] = pool.submit(self._retry, partial(self._transfer.copy, ns))

    def _commit(self, request: str) -> None:
        job = self._job
        cutover = Cutover(self._transfer, self._follower, self._retry, request)
        try:
            job.outcome = cutover.run()
        except (PyMongoError, SyncError) as error:
            self._cancel_commit(error)
            raise
        job.phase = COMMITTED
        self._save()
        for line in job.outcome:
            print_message(line)

    def _cancel_commit(self, error: Exception) -> None:
        """Give the reason to a `commit` that waits, and do not commit at the next start."""
        if self._job.once or read_request(self._directory) in COMMITS:
            self._job.outcome = [error_summary(error)]
            self._save()
            write_request(self._directory, RUN)

    def _retry[T](self, operation: Callable[[], T]) -> T:
        """Run an idempotent operation until it ends without a transient error."""
        while True:
            try:
                return operation()
            except PyMongoError as error:
                if self._transfer.stopped or not is_transient(error):
                    raise
                print_message(f"waiting: {error_summary(error)}")
                time.sleep(_RETRY_SECONDS)

    def _save(self) -> None:
        """Write the job.

        The token does not advance during a copy: the changes that must be applied again after the
        copy are held only in memory, so a restarted sync has to read their events again.
        """
        self._next_save = time.monotonic() + _SAVE_SECONDS
        if self._follower is not None and not self._transfer.incomplete():
            self._job.token = self._follower.token
        self._job.write(self._directory)
        if sys.stderr.isatty():
            sys.stderr.write(f"\r\x1b[K{progress_line(self._job)}")
