"""Server selection by read preference (the drivers' specification), and the retry rules."""

from __future__ import annotations

from typing import Any, Final

from msgspec import Struct

from psdb_base.documents.values import Document
from psdb_server.declarations.model import InTransaction, Resend
from psdb_server.declarations.table import declaration_of
from psdb_server.peers.topology import PRIMARY, SECONDARY, ReplicaSet, Server

LATENCY_WINDOW_SECONDS: Final = 0.015
"""Eligible members within this round-trip time of the fastest one share the load."""
MODES: Final = ("nearest", "primary", "primaryPreferred", "secondary", "secondaryPreferred")


class Preference(Struct, frozen=True):
    """A read preference: mode, ordered tag sets, and maximum staleness in seconds (0 for none)."""

    mode: str = "primary"
    tag_sets: tuple[tuple[tuple[str, str], ...], ...] = ()
    staleness_max: float = 0.0

    def describe(self) -> str:
        """Format the preference as MongoDB's error messages do."""
        return f'{{ mode: "{self.mode}" }}'


PRIMARY_ONLY: Final = Preference()


def parse_preference(document: Any) -> Preference:
    """Parse a `$readPreference` leniently; the command's own parser reports any errors."""
    if type(document) is not dict or document.get("mode") not in MODES:
        return PRIMARY_ONLY
    tags: Any = document.get("tags")
    tag_sets = tuple(
        tuple(sorted((name, str(value)) for name, value in tag_set.items()))
        for tag_set in (tags if type(tags) is list else [])
        if type(tag_set) is dict
    )
    staleness: Any = document.get("maxStalenessSeconds", 0)
    seconds = float(staleness) if isinstance(staleness, int | float) else 0.0
    return Preference(document["mode"], tag_sets, max(seconds, 0.0))


def allowed(view: ReplicaSet, preference: Preference, heartbeat_seconds: float) -> list[Server]:
    """Return the members that are equally suitable for a read; there may be none.

    `heartbeat_seconds` is the monitoring interval, which limits the precision of staleness.
    """
    primary = view.primary
    mode = preference.mode
    if mode == "primary" or (mode == "primaryPreferred" and primary is not None):
        return [] if primary is None else [primary]
    secondaries = _tagged(
        _fresh(
            view,
            [member for member in view.servers if member.kind == SECONDARY],
            preference,
            heartbeat_seconds,
        ),
        preference,
    )
    if mode == "secondaryPreferred" and not secondaries:
        return [] if primary is None else [primary]
    if mode == "nearest":
        candidates = [member for member in view.servers if member.kind in (PRIMARY, SECONDARY)]
        return _near(_tagged(_fresh(view, candidates, preference, heartbeat_seconds), preference))
    return _near(secondaries)


def _fresh(
    view: ReplicaSet, servers: list[Server], preference: Preference, heartbeat_seconds: float
) -> list[Server]:
    """Exclude the members that exceed `maxStalenessSeconds`."""
    if not preference.staleness_max:
        return servers
    primary = view.primary
    newest = max((member.last_write_ms or 0 for member in servers), default=0)

    def staleness(server: Server) -> float:
        if server.kind == PRIMARY:
            return 0.0
        write = (server.last_write_ms or 0) / 1000
        if primary is None:
            return newest / 1000 - write + heartbeat_seconds
        latest = (primary.last_write_ms or 0) / 1000
        return (server.updated - write) - (primary.updated - latest) + heartbeat_seconds

    return [member for member in servers if staleness(member) <= preference.staleness_max]


def _tagged(servers: list[Server], preference: Preference) -> list[Server]:
    """Return the members that match the first tag set that any member matches."""
    if not preference.tag_sets:
        return servers
    for tag_set in preference.tag_sets:
        found = [member for member in servers if all(tag in member.tags for tag in tag_set)]
        if found:
            return found
    return []


def _near(servers: list[Server]) -> list[Server]:
    fastest = min((member.round_trip for member in servers), default=0.0)
    return [member for member in servers if member.round_trip <= fastest + LATENCY_WINDOW_SECONDS]


def preference_of(body: Document) -> Preference:
    """Return the read preference that applies to a command."""
    wanted = body.get("$readPreference")
    if wanted is None:
        return PRIMARY_ONLY
    command = declaration_of(body)
    if not command.read_preference or command.stores_result(body):
        return PRIMARY_ONLY
    return parse_preference(wanted)


def only_reads(body: Document) -> bool:
    """Return whether a command is certain to modify nothing."""
    command = declaration_of(body)
    return command.uses_cursor or (command.read_preference and not command.stores_result(body))


def may_retry(body: Document) -> bool:
    """Return whether a command is safe to retry: a read or a retryable write.

    Within a transaction, only the commit or abort may be retried.
    """
    command = declaration_of(body)
    if "txnNumber" in body:
        return "autocommit" not in body or command.in_transaction is InTransaction.ENDS
    return command.resend is Resend.ALWAYS and not command.stores_result(body)


def is_idempotent(command: Document) -> bool:
    """Return whether a sharding or internal command can safely run twice in succession."""
    return declaration_of(command).resend is Resend.IDEMPOTENT
