"""The source's changes, followed from the moment before the copy began."""

from __future__ import annotations

import re
import time
from collections import defaultdict
from typing import Any, Final

from bson import Timestamp
from pymongo.change_stream import ChangeStream
from pymongo.errors import OperationFailure

from psdb.sync import definitions
from psdb.sync.failures import is_transient
from psdb.sync.job import SyncError
from psdb.sync.transfer import BATCH, Client, Transfer

WAIT_MS: Final = 200
STEP_SECONDS_MAX: Final = 1.0
_TOKEN: Final = re.compile("82([0-9A-F]{8})([0-9A-F]{8})")
"""MongoDB's tokens, and PSDB's, begin with their cluster time."""
_HISTORY_LOST: Final = frozenset({280, 286})
_DOCUMENTS: Final = frozenset({"delete", "insert", "replace", "update"})
_DEFINITIONS: Final = frozenset(
    {
        "create",
        "createIndexes",
        "dropIndexes",
        "modify",
        "refineCollectionShardKey",
        "shardCollection",
    }
)
_EVENTS: Final[list[dict[str, Any]]] = [
    {"$match": {"ns.db": {"$nin": sorted(definitions.INTERNAL)}}},
    {"$project": {"operationType": 1, "ns": 1, "to": 1, "documentKey": 1, "clusterTime": 1}},
]


def open_stream(client: Client, token: Any) -> ChangeStream[dict[str, Any]]:
    """Open a stream of a deployment's events, behind a token or from now on.

    Raises SyncError where there are none, or none any more.
    """
    behind: dict[str, Any] = {} if token is None else {"resume_after": token}
    try:
        return client.watch(_EVENTS, max_await_time_ms=WAIT_MS, show_expanded_events=True, **behind)
    except OperationFailure as error:
        if is_transient(error):
            raise
        if error.code in _HISTORY_LOST:
            raise SyncError(
                "the source's log no longer reaches back to where this sync was: begin anew, in "
                "another --state folder"
            ) from None
        raise SyncError(
            f"the source gives no change stream ({error.details and error.details.get('errmsg')}): "
            "copy it with --writesStopped while nobody writes"
        ) from None


class Follower:
    """Applies events in batches; `token` is where the stream goes on after those applied."""

    def __init__(self, transfer: Transfer, token: Any) -> None:
        self._transfer = transfer
        self._stream = open_stream(transfer.source, token)
        self.token = token or self._stream.resume_token
        self.behind_seconds = 0.0

    def close(self) -> None:
        """Close the stream."""
        self._stream.close()

    def step(self) -> int:
        """Apply the next events; return how many there were, 0 when none came for a while."""
        changed: dict[str, dict[bytes, Any]] = defaultdict(dict)
        event: Any = None
        count, latest, end = 0, None, time.monotonic() + STEP_SECONDS_MAX
        while count < BATCH and time.monotonic() < end:
            event = self._stream.try_next()
            if event is None:
                break
            count += 1
            latest = event.get("clusterTime")
            kind, ns = event["operationType"], _namespace(event.get("ns"))
            if kind in _DOCUMENTS:
                if self._transfer.choice.takes(ns):
                    key = event["documentKey"]["_id"]
                    changed[ns][definitions.key_bytes(key)] = key
            else:
                self._bring(changed)
                self._follow_definition(kind, ns, event)
        self._bring(changed)
        self._transfer.bring_waiting()
        self.token = self._stream.resume_token or self.token
        self.behind_seconds = 0.0 if event is None else _age(latest)
        return count

    def has_passed(self, moment: Timestamp) -> bool | None:
        """Tell whether all events up to a time are applied; None where tokens do not say."""
        found = _TOKEN.match(str((self.token or {}).get("_data")))
        return Timestamp(int(found[1], 16), int(found[2], 16)) >= moment if found else None

    def _bring(self, changed: dict[str, dict[bytes, Any]]) -> None:
        for ns, keys in changed.items():
            self._transfer.bring(ns, list(keys.values()))
        changed.clear()

    def _follow_definition(self, kind: str, ns: str, event: dict[str, Any]) -> None:
        transfer = self._transfer
        if kind == "dropDatabase":
            for name in list(transfer.target[ns].list_collection_names(filter={"type": "view"})):
                if transfer.choice.takes(f"{ns}.{name}"):  # collections had events of their own
                    transfer.replaced(f"{ns}.{name}")
            return
        names = [ns] if kind != "rename" else [ns, _namespace(event["to"])]
        for name in filter(transfer.choice.takes, names):
            if kind in ("drop", "rename"):
                transfer.replaced(name)
            elif kind in _DEFINITIONS:
                transfer.define(name)
        if kind == "rename" and transfer.choice.takes(names[1]):
            transfer.copy_again(names[1])


def _namespace(named: Any) -> str:
    return ".".join(named[part] for part in ("db", "coll") if part in named) if named else ""


def _age(at: Timestamp | None) -> float:
    return max(0.0, time.time() - at.time) if at else 0.0
