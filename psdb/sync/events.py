"""The change stream of a whole deployment, and the position of a reader in it."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any, Final

from bson import Timestamp
from pymongo.errors import OperationFailure

from psdb.sync.deployment import Deployment
from psdb.sync.errors import SyncError, rejection
from psdb_base.collection_definitions import INTERNAL_DATABASES
from psdb_base.documents.values import Document
from psdb_base.errors import Code

_AWAIT_MS: Final = 200
_IDLE_POLLS: Final = 8
"""Empty polls after which a stream whose tokens contain no time is assumed to be drained."""
_TOKEN_TIME: Final = re.compile("82([0-9A-F]{8})([0-9A-F]{8})")
"""The resume tokens of MongoDB and PSDB begin with their cluster time."""
_POSITION_LOST: Final = (Code.CHANGE_STREAM_FATAL_ERROR, Code.CHANGE_STREAM_HISTORY_LOST)
_OF_USERS: Final = {"ns.db": {"$nin": sorted(INTERNAL_DATABASES)}}
_FIELDS: Final = ("operationType", "ns", "to", "documentKey", "clusterTime")


class EventStream:
    """A change stream of a whole deployment, from a resume token or from now.

    Raises SyncError if the deployment has no change streams or its oplog no longer has the token.
    """

    def __init__(
        self,
        deployment: Deployment,
        token: Any,
        match: Document | None = None,
        *,
        describes_updates: bool = False,
        await_ms: int = _AWAIT_MS,
    ) -> None:
        self._idle_polls = 0
        fields = [*_FIELDS, "updateDescription"] if describes_updates else _FIELDS
        try:
            self._stream = deployment.client.watch(
                [{"$match": _OF_USERS | (match or {})}, {"$project": dict.fromkeys(fields, 1)}],
                max_await_time_ms=await_ms,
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
        position = self._time()
        if position is None or moment is None:
            return self._idle_polls >= _IDLE_POLLS
        return position > moment

    def is_idle_at(self, moment: Timestamp | None) -> bool:
        """Return whether the last poll found no event after a cluster time."""
        return self._idle_polls > 0 and moment is not None and self._time() == moment

    def _time(self) -> Timestamp | None:
        match = _TOKEN_TIME.match(str((self.token or {}).get("_data")))
        return Timestamp(int(match[1], 16), int(match[2], 16)) if match else None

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
