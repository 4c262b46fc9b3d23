"""The change stream reader of a sync. The stream starts before the initial copy does."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from typing import Any, Final

from bson import Timestamp

from psdb.sync.events import EventStream, event_namespaces
from psdb.sync.transfer import BATCH_DOCUMENTS, Change, Transfer, key_bytes
from psdb_base.documents.values import Document

_STEP_SECONDS_MAX: Final = 1.0
_DOCUMENT_EVENTS: Final = frozenset({"delete", "insert", "replace", "update"})


class Follower:
    """Applies the source's events to the target in batches.

    Attributes:
        token: The resume token after the last applied event.
        blocked_at: The cluster time from which the source should receive no writes.
        late_writes: The number of events after `blocked_at`, by namespace.
    """

    def __init__(self, transfer: Transfer, token: Any) -> None:
        self._transfer = transfer
        self._stream: EventStream | None = self._open(token)
        self.token = token or self._stream.token
        self.behind_seconds = 0.0
        self.blocked_at: Timestamp | None = None
        self.late_writes: Counter[str] = Counter()
        # The copy must include the writes that precede the stream, even if not yet committed.
        transfer.source.read_after = transfer.source.admin("ping").get("operationTime")

    def _open(self, token: Any) -> EventStream:
        transfer = self._transfer
        return EventStream(transfer.source, token, describes_updates=transfer.job.rewrites_fields)

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    def has_passed(self, moment: Timestamp | None) -> bool:
        """Return whether all events up to a cluster time have been applied."""
        return self._stream is not None and self._stream.has_passed(moment)

    def step(self) -> None:
        """Apply the next batch of events. After an error, the next step reads them again."""
        if self._stream is None:
            self._stream = self._open(self.token)
        try:
            self._apply_batch(self._stream)
        except BaseException:
            self.close()
            raise

    def _apply_batch(self, stream: EventStream) -> None:
        transfer = self._transfer
        changes: dict[str, dict[bytes, Change]] = defaultdict(dict)
        deadline = time.monotonic() + _STEP_SECONDS_MAX
        for _ in range(BATCH_DOCUMENTS):
            event = stream.poll()
            if event is None:
                break
            self._observe(event)
            transfer.renames.note(event)
            if event["operationType"] not in _DOCUMENT_EVENTS:
                self._flush(changes)
                self._apply_ddl(event)
            elif transfer.selection.includes(ns := event_namespaces(event)[0]):
                key = event["documentKey"]["_id"]
                inserted = event["operationType"] == "insert"
                if inserted:  # keep the changes in the order of insertion
                    changes[ns].pop(key_bytes(key), None)
                changes[ns].setdefault(key_bytes(key), Change(key, inserted))
            if time.monotonic() >= deadline:
                break
        self._flush(changes)
        transfer.retry_waiting()
        self.token = stream.token or self.token
        moment = event and event.get("clusterTime")
        self.behind_seconds = max(0.0, time.time() - moment.time) if moment else 0.0

    def _observe(self, event: Document) -> None:
        transfer, moment = self._transfer, event.get("clusterTime")
        if moment is None:
            return
        transfer.source.read_after = max(moment, transfer.source.read_after or moment)
        if self.blocked_at is not None and moment > self.blocked_at:
            for ns in filter(transfer.selection.includes, event_namespaces(event)):
                if event["operationType"] != "delete" or not transfer.has_expiry(ns):
                    self.late_writes[ns] += 1

    def _flush(self, changes: dict[str, dict[bytes, Change]]) -> None:
        for ns, by_key in changes.items():
            self._transfer.refresh(ns, list(by_key.values()))
        changes.clear()

    def _apply_ddl(self, event: Document) -> None:
        transfer, kind = self._transfer, event["operationType"]
        namespaces = event_namespaces(event)
        if kind == "dropDatabase":  # views and `system.js` have no drop events of their own
            prefix = f"{namespaces[0]}."
            namespaces = [ns for ns in transfer.job.namespaces() if ns.startswith(prefix)]
        for ns in namespaces:
            if "." not in ns or not transfer.selection.includes(ns):
                continue
            if kind in ("drop", "rename"):
                transfer.recreate(ns)
            else:
                transfer.define(ns)
