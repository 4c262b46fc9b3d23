"""Cluster events: starts, restarts, outages, elections and chunk moves.

Chunk moves come from `config.changelog`. The others are derived from polling, so of those that
precede the dashboard, only each server's last start and each set's last election are known.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from bson.datetime_ms import DatetimeMS

from psdb_base.documents.values import Document

EVENTS_KEPT: Final = 100


def event(at_ms: int, kind: str, text: str) -> Document:
    return {"at": at_ms, "kind": kind, "text": text}


class ServerHistory:
    """The events of one server, timed by its own clock. `now` is always monotonic seconds."""

    def __init__(self, address: str) -> None:
        self.events: deque[Document] = deque(maxlen=EVENTS_KEPT)
        self._address = address
        self._process: Any = None
        self._election: Any = None
        self._is_down = False
        self._clock_offset_ms = 0

    def responded(self, hello: Document, status: Document, now: float) -> None:
        """Record a start, a restart or the end of an outage, from a `serverStatus` reply."""
        local_ms = int(DatetimeMS(status["localTime"]))
        self._clock_offset_ms = local_ms - int(now * 1000)
        process = status["pid"], hello.get("topologyVersion", {}).get("processId")
        if process != self._process:
            kind = "start" if self._process is None else "restart"
            self._add(local_ms - int(status["uptimeMillis"]), kind, f"{kind}ed")
        elif self._is_down:
            self._add(local_ms, "recovery", "is reachable again")
        self._process, self._is_down = process, False

    def failed(self, since: float) -> None:
        """Record the beginning of an outage. `since` is the time of the last response."""
        if self._process is not None and not self._is_down:
            self._is_down = True
            self._add(self._clock_offset_ms + int(since * 1000), "outage", "became unreachable")

    def is_newly_elected(self, hello: Document) -> bool:
        return bool(hello.get("electionId", self._election) != self._election)

    def elected(self, hello: Document, set_status: Document) -> None:
        """Record an election, from the new primary's `replSetGetStatus` reply."""
        self._election = hello["electionId"]
        metrics = set_status.get("electionCandidateMetrics", {})
        at = metrics.get("lastElectionDate", set_status["date"])
        term = metrics.get("electionTerm", set_status["term"])
        text = f"was elected primary of {set_status['set']} in term {term}"
        self._add(int(DatetimeMS(at)), "election", text)

    def _add(self, at_ms: int, kind: str, text: str) -> None:
        self.events.append(event(at_ms, kind, f"{self._address} {text}"))
