"""The change stream reader of a sync. The stream starts before the initial copy does."""

from __future__ import annotations

import re
import time
from collections import Counter, defaultdict
from contextlib import suppress
from typing import Any, Final

from bson import Timestamp
from pymongo.errors import OperationFailure

from psdb.sync.deployment import Deployment
from psdb.sync.errors import SyncError, rejection
from psdb.sync.transfer import BATCH_DOCUMENTS, Change, Transfer, key_bytes
from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents.values import Document
from psdb_base.errors import Code

_AWAIT_MS: Final = 200
_STEP_SECONDS_MAX: Final = 1.0
_IDLE_POLLS: Final = 8
"""Empty polls after which a stream whose tokens contain no time is assumed to be drained."""
_TOKEN_TIME: Final = re.compile("82([0-9A-F]{8})([0-9A-F]{8})")
"""The resume tokens of MongoDB and PSDB begin with their cluster time."""
_POSITION_LOST: Final = (Code.CHANGE_STREAM_FATAL_ERROR, Code.CHANGE_STREAM_HISTORY_LOST)
_DOCUMENT_EVENTS: Final = frozenset({"delete", "insert", "replace", "update"})
_PIPELINE: Final[list[Document]] = [
    {"$match": {"ns.db": {"$nin": sorted(INTERNAL_DATABASES)}}},
    {"$project": {"operationType": 1, "ns": 1, "to": 1, "documentKey": 1, "clusterTime": 1}},
]


class EventStream:
    """A change stream of a whole deployment, from a resume token or from now.

    Raises SyncError if the deployment has no change streams or its oplog no longer has the token.
    """

    def __init__(self, deployment: Deployment, token: Any) -> None:
        self._idle_polls = 0
        try:
            self._stream = deployment.client.watch(
                _PIPELINE,
                max_await_time_ms=_AWAIT_MS,
                show_expanded_events=True,
                resume_after=token,
            )
        except OperationFailure as error:
            if error.code in (Code.AUTHENTICATION_FAILED, Code.UNAUTHORIZED):
                raise
            reason = rejection(error)
            if token is not None and error.code in _POSITION_LOST:
                raise SyncError(
                    f"the source's change stream cannot be resumed ({reason}): start a new sync in "
                    "another --state directory"
                ) from None
            raise SyncError(
                f"the source does not provide a change stream ({reason}): stop all writes and copy "
                "it with --writesStopped"
            ) from None

    @property
    def token(self) -> Any:
        return self._stream.resume_token

    def poll(self) -> Document | None:
        """Return the next event, or None if none arrives shortly."""
        event = self._stream.try_next()
        self._idle_polls = self._idle_polls + 1 if event is None else 0
        return event

    def has_passed(self, moment: Timestamp | None) -> bool:
        """Return whether all events up to a cluster time have been read.

        An idle stream does not prove that, because a shard may be unreachable.
        """
        match = _TOKEN_TIME.match(str((self.token or {}).get("_data")))
        if match is None or moment is None:
            return self._idle_polls >= _IDLE_POLLS
        return Timestamp(int(match[1], 16), int(match[2], 16)) > moment

    def close(self) -> None:
        self._stream.close()


def mark_time(deployment: Deployment) -> Timestamp | None:
    """Return a cluster time after all acknowledged writes, and advance every oplog beyond it."""

    def write_noop() -> None:
        with suppress(OperationFailure):  # without the privilege, periodic no-ops advance the oplog
            deployment.admin("appendOplogNote", data={"psdb sync": "commit"})

    write_noop()  # a router learns the time of every shard from the replies
    moment: Timestamp | None = deployment.admin("ping").get("$clusterTime", {}).get("clusterTime")
    write_noop()
    return moment


def event_namespaces(event: Document) -> list[str]:
    """Return the namespace of an event and, for a rename, the new one."""
    return [
        ".".join(event[field][part] for part in ("db", "coll") if part in event[field])
        for field in ("ns", "to")
        if field in event
    ]


class Follower:
    """Applies the source's events to the target in batches.

    Attributes:
        token: The resume token after the last applied event.
        blocked_at: The cluster time from which the source should receive no writes.
        late_writes: The number of events after `blocked_at`, by namespace.
    """

    def __init__(self, transfer: Transfer, token: Any) -> None:
        self._transfer = transfer
        self._stream: EventStream | None = EventStream(transfer.source, token)
        self.token = token or self._stream.token
        self.behind_seconds = 0.0
        self.blocked_at: Timestamp | None = None
        self.late_writes: Counter[str] = Counter()
        # The copy must include the writes that precede the stream, even if not yet committed.
        transfer.source.read_after = transfer.source.admin("ping").get("operationTime")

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
            self._stream = EventStream(self._transfer.source, self.token)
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
