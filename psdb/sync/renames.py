"""Rename tracking, by which no rename frees a value from `--mask`, `--omit` or `--exclude`.

A renamed collection inherits its `--mask` and `--omit`. A name never loses a rule that it has
inherited, so documents that were read before a rename are rewritten correctly after it.

Other renames cannot be followed. Each is recorded as an exposure, which stops the sync before it
writes to that collection, until the user accepts it:

- An update removes a protected field, and sets an unknown one. The event does not say whether the
  value has moved. Stopping at known fields too would stop at `$unset` with a new `updatedAt`.
- A document lacks a protected field and has an unknown one, where an update may have had no
  description: in a time series' metadata, which has no events, and in a collection in which a
  document has changed its shard, which is reported as a deletion and an insertion.
- An excluded collection gets another name. Excluding that as well would omit a collection that was
  built under a staging name.
- A collection comes from another database, where its name is not reported.

Applying events in their turn is not enough. A sync reads the source's current state, which is ahead
of the events that it has applied, so it can meet the result of a rename before its event. After
reading documents and before writing them, it therefore reads ahead in the change stream, unless the
collection's UUID and all the documents' fields are known.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Iterable
from contextlib import closing
from typing import Any, Final

from bson.raw_bson import RawBSONDocument

from psdb.sync import catalog
from psdb.sync.deployment import Deployment
from psdb.sync.errors import ExposureError, SyncError
from psdb.sync.events import EventStream, event_namespaces, mark_time
from psdb.sync.field_paths import Update, is_within, paths_in
from psdb.sync.job import Job
from psdb.sync.selection import Selection
from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec

_SAMPLE_DOCUMENTS: Final = 1000
_AWAIT_MS: Final = 5
_RENAME_COPY: Final = re.compile(r"[^.]+\.tmp\w+\.renameCollection")
"""A rename across databases fills such a collection, and reports no earlier name."""


def open_exposures(job: Job, selection: Selection) -> list[str]:
    """Return the exposures in selected collections that the user has not accepted."""
    found = {one for ns, some in job.exposures.items() if selection.includes(ns) for one in some}
    return sorted(found.difference(job.accepted_exposures))


class Renames:
    """Maintains a job's former names, known fields and exposures. Any thread may use it.

    Another thread may be saving the job, so its dictionaries are never changed in place.
    """

    def __init__(self, source: Deployment, job: Job, selection: Selection) -> None:
        self._source, self._job, self._selection = source, job, selection
        self._lock = threading.RLock()
        self._token: Any = None
        """Where the last reading ahead has ended."""
        self._time: Any = None
        self._writes = set[tuple[str, str, str]]()
        """The deletions and insertions at the cluster time `_time`, and so of one transaction."""

    def sample_fields(self, side: Deployment) -> None:
        """Record the fields in the first documents of each collection that has a rule."""
        is_needed = self._job.rewrites_fields and not self._job.once
        self._job.known_fields = {
            ns: sorted(_paths_of(side.find(ns, limit=_SAMPLE_DOCUMENTS)))
            for ns, is_view in (catalog.namespaces(side) if is_needed else {}).items()
            if not is_view and self._selection.includes(ns) and self._protected(ns)
        }

    def note(self, event: Document) -> None:
        """Record the effect of an event, unless it has been read ahead."""
        job, position = self._job, event["_id"]["_data"]  # resume tokens sort in event order
        kind = event["operationType"]
        if not job.withholds_values or kind not in ("rename", "update", *self._move_kinds()):
            return
        with self._lock:
            if position <= job.last_rename:
                return
            if kind == "rename":
                self._note_rename(*event_namespaces(event))
            elif protected := self._protected(ns := event_namespaces(event)[0]):
                if kind == "update":
                    update = Update(event["updateDescription"])
                    self._note_fields(ns, filter(update.removes, protected), update.assigned)
                else:
                    self._note_move(ns, event)
            job.last_rename = position

    def _move_kinds(self) -> tuple[str, ...]:
        return ("delete", "insert") if self._job.rewrites_fields and self._source.is_router else ()

    def _note_rename(self, old: str, new: str) -> None:
        job = self._job
        self._note_origin(old)
        names = {old, *job.former_names.get(old, []), *job.former_names.get(new, [])}
        job.former_names = job.former_names | {new: sorted(names)}
        if job.known_fields and (old in job.known_fields or new in job.known_fields):
            job.known_fields = job.known_fields | {new: job.known_fields.get(old, [])}
        if old in job.with_moves:
            job.with_moves = sorted({*job.with_moves, new})
        self._expose(new, *job.exposures.get(old, []))
        if self._selection.excludes(old) and not self._selection.excludes(new):
            self._expose(new, f"{old} is excluded, and was renamed to {new}")

    def _note_move(self, ns: str, event: Document) -> None:
        if event["clusterTime"] != self._time:
            self._time, self._writes = event["clusterTime"], set()
        key = repr(event["documentKey"]["_id"])
        self._writes.add((event["operationType"], ns, key))
        if {("delete", ns, key), ("insert", ns, key)} <= self._writes:
            self._job.with_moves = sorted({*self._job.with_moves, ns})

    def _note_documents(self, ns: str, documents: list[RawBSONDocument], prefix: str) -> None:
        """Record the renames that documents may have had among the paths with a prefix."""
        known = (self._job.known_fields or {}).get(ns, [])
        expected = {
            field: {field, *(path for path in known if is_within(path, [field]))}
            for field in self._protected(ns)
            if field.startswith(prefix)
        }
        for document in documents if expected else ():
            paths = {path for path in _paths_of([document]) if path.startswith(prefix)}
            self._note_fields(ns, (one for one in expected if expected[one] - paths), paths)

    def _note_fields(self, ns: str, removed_fields: Iterable[str], assigned: set[str]) -> None:
        for removed in removed_fields:
            unknown = self._unknown(ns, assigned)
            for path in sorted(unknown):
                if path.rpartition(".")[0] not in unknown:
                    self._expose(ns, f"{ns}:{removed} may have been renamed to {path}")

    def _note_origin(self, ns: str) -> None:
        selection = self._selection
        if _RENAME_COPY.fullmatch(ns) and (
            self._job.exclude or selection.rules_for(ns) != selection.rules
        ):
            self._expose(
                ns,
                f"a collection was renamed from another database by way of {ns}, and may have "
                "been masked or excluded there",
            )

    def _expose(self, ns: str, *exposures: str) -> None:
        job = self._job
        if new := set(exposures).difference(present := job.exposures.get(ns, [])):
            job.exposures = job.exposures | {ns: [*present, *sorted(new)]}

    def _protected(self, ns: str) -> list[str]:
        return [".".join(rule.path) for rule in self._selection.rules_for(ns)]

    def _unknown(self, ns: str, paths: set[str]) -> set[str]:
        known, protected = (self._job.known_fields or {}).get(ns, []), self._protected(ns)
        return {path for path in paths.difference(known) if not is_within(path, protected)}

    def check(self, ns: str, documents: list[RawBSONDocument], meta_field: str | None) -> None:
        """Learn the history of documents that have just been read. Raises ExposureError.

        `meta_field` is that of a time series. No other field of its documents can be updated.
        """
        job = self._job
        if not job.withholds_values:
            return
        uuid = catalog.uuid(self._source, ns)
        with self._lock:
            if job.uuids is None or ns not in job.uuids or job.uuids[ns] != uuid:
                if job.once and job.uuids is not None:
                    raise SyncError(
                        f"{ns} was created, renamed or replaced despite --writesStopped, so "
                        "--mask, --omit and --exclude may miss it. Its documents were not copied: "
                        "start a new sync"
                    )
                self.survey()
            elif not job.once and self._protected(ns) and self._unknown(ns, _paths_of(documents)):
                self._read_ahead()
            self._note_origin(ns)
            if ns in job.with_moves or (meta_field and not job.once):
                self._note_documents(ns, documents, f"{meta_field}." if meta_field else "")
            if set(job.exposures.get(ns, [])).difference(job.accepted_exposures):
                raise ExposureError(open_exposures(job, self._selection))

    def survey(self) -> None:
        """Record the UUID of each collection, and every rename that has led to its name."""
        job = self._job
        if job.withholds_values:
            uuids = catalog.uuids(self._source)
            if not job.once:
                self._read_ahead()
            job.uuids = uuids

    def _read_ahead(self) -> None:
        source, has_rules = self._source, self._job.rewrites_fields
        kinds = ["rename", "update"] if has_rules else ["rename"]
        match: Document = {"operationType": {"$in": kinds}}
        if moves := self._move_kinds():
            match = {"$or": [match, {"operationType": {"$in": moves}, "lsid": {"$exists": True}}]}
        tokens = filter(None, (self._token, self._job.token))
        start = max(tokens, key=lambda token: token["_data"], default=None)
        now = mark_time(source)
        stream = EventStream(source, start, match, describes_updates=has_rules, await_ms=_AWAIT_MS)
        with closing(stream):
            # Without the privilege for `mark_time`, an idle oplog advances only every ten seconds.
            while not stream.has_passed(now) and (source.is_router or not stream.is_idle_at(now)):
                if event := stream.poll():
                    self.note(event)
            self._token = stream.token


def _paths_of(documents: Iterable[RawBSONDocument]) -> set[str]:
    return {path for one in documents for path in paths_in(bson_codec.decode(bytes(one.raw)))}
