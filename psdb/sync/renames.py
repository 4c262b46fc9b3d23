"""Rename tracking, by which a collection keeps its `--mask` and `--omit` under a new name.

Applying rename events in their turn is not enough. A sync reads the source's current state, which
is ahead of the events that it has applied, so it can meet a renamed collection before its event.
After reading documents and before writing them, it therefore compares the collection's UUID with
the one that it knows. If they differ, it reads ahead in the change stream for renames.

A name never loses a rule that it has inherited. Documents that were read before a rename are
therefore rewritten correctly after it.
"""

from __future__ import annotations

import threading
from contextlib import closing
from typing import Final

from psdb.sync import catalog
from psdb.sync.deployment import Deployment
from psdb.sync.errors import SyncError
from psdb.sync.events import EventStream, event_namespaces, mark_time
from psdb.sync.job import Job
from psdb_base.documents.values import Document

_RENAMES: Final = {"operationType": "rename"}


class Renames:
    """Maintains `Job.former_names`. Any thread may use it."""

    def __init__(self, source: Deployment, job: Job) -> None:
        self._source = source
        self._job = job
        self._lock = threading.RLock()

    def note(self, event: Document) -> None:
        """Record a rename event, unless it has been read ahead."""
        job, position = self._job, event["_id"]["_data"]  # resume tokens sort in event order
        with self._lock:
            if job.rewrites_fields and position > job.last_rename:
                old, new = event_namespaces(event)
                names = {old, *job.former_names.get(old, []), *job.former_names.get(new, [])}
                # Another thread may be saving the job, so the dictionary is not changed in place.
                job.former_names = job.former_names | {new: sorted(names)}
                job.last_rename = position

    def catch_up(self, ns: str) -> None:
        """Learn the former names of the collection from which documents have just been read."""
        job = self._job
        if not job.rewrites_fields:
            return
        uuid = catalog.uuid(self._source, ns)
        with self._lock:
            if job.uuids is not None and ns in job.uuids and job.uuids[ns] == uuid:
                return
            if job.once and job.uuids is not None:
                raise SyncError(
                    f"{ns} was created, renamed or replaced despite --writesStopped, so --mask and "
                    "--omit may miss it. Its documents were not copied: start a new sync"
                )
            self.survey()

    def survey(self) -> None:
        """Record the UUID of each collection, and every rename that has led to its name."""
        job = self._job
        if not job.rewrites_fields:
            return
        uuids = catalog.uuids(self._source)
        if not job.once:
            with closing(EventStream(self._source, job.token, _RENAMES)) as stream:
                now = mark_time(self._source)
                while not stream.has_passed(now):
                    if event := stream.poll():
                        self.note(event)
        job.uuids = uuids
