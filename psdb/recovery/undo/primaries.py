"""Waits until a directory of each replica set has the last entry of its primary.

A member that lags has only a part of a mistake, and lacks the later writes. Any client may ask a
primary for its last entry, since `hello` reports it.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from pymongo import MongoClient

from psdb.client.target import Target
from psdb.client.topology import is_router
from psdb.directory.data_directory import DirectoryError
from psdb.recovery.journal_listing import log_name
from psdb.recovery.journals import Source
from psdb.recovery.undo import server
from psdb_base.documents.values import Document
from psdb_store.errors import StorageDamagedError
from psdb_store.files.inventory import JOURNAL
from psdb_store.log import history
from psdb_store.log.segments import entry_term, parse_header
from psdb_world.hybrid_clock import timestamp_to_int

WAIT_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.1


class Caught:
    """One member of each set, once it has every entry that the primary had at the start.

    Raises DirectoryError if all given members of a set lag.

    Attributes:
        sources: Those members, by the names of their logs.
        last_at: The latest cluster time in their logs.
        without_primary: The names of the sets whose primary is not found. Any member stands for
            such a set, so the undo must not depend on it.
    """

    def __init__(self, target: Target, client: MongoClient[Any], sources: Sequence[Source]) -> None:
        self.sources: dict[str, Source] = {}
        self.last_at = 0
        self.without_primary: set[str] = set()
        sets: dict[str, list[Source]] = {}
        for source in sources:
            sets.setdefault(log_name(source), []).append(source)
        hello = client.admin.command("hello")
        for name, members in sets.items():
            primary: Document | None = hello
            if members[0].shares_clock or not members[0].set_name:
                primary = {}  # the directory is that of the only server
            elif is_router(hello):
                primary = _primary_of(target, members)
            elif not hello["isWritablePrimary"]:
                raise DirectoryError(
                    "the server at --uri is not the primary; omit --uri, or add ?replicaSet=NAME"
                )
            if primary is None:
                self.without_primary.add(name)
            self.sources[name] = self._wait(members, primary or {})

    def _wait(self, members: list[Source], primary: Document) -> Source:
        last = primary.get("lastWrite", {}).get("opTime")
        wanted = (last["t"], timestamp_to_int(last["ts"])) if last else (0, 0)
        deadline = time.monotonic() + WAIT_SECONDS
        while True:
            for member in members:
                if (end := _end_of(member)) >= wanted:
                    self.last_at = max(self.last_at, end[1])
                    return member
            if time.monotonic() > deadline:
                raise DirectoryError(
                    f"the journal of {members[0].path} lags behind that of its primary, "
                    f"{primary['me']}, so nothing was changed. Give the primary's --dbpath, or "
                    "repeat the command when this member has caught up"
                )
            time.sleep(_POLL_SECONDS)


def _primary_of(target: Target, members: list[Source]) -> Document | None:
    """Return the `hello` of a set's primary."""
    hosts = {row["host"] for one in members for row in (one.membership or {}).get("members", ())}
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        for _, hello in server.hellos(target, sorted(hosts)):
            if hello.get("setName") == members[0].set_name:
                if hello["isWritablePrimary"]:
                    return hello
                hosts.update(hello.get("hosts", ()))  # the directory's configuration may be older
        time.sleep(_POLL_SECONDS)
    return None


def _end_of(source: Source) -> tuple[int, int]:
    """Return the term and the cluster time of a member's last entry; zeros if it has none."""
    disk, last = source.disk, b""
    with suppress(StorageDamagedError, FileNotFoundError):  # reading the whole log reports it
        for name in reversed(history.segment_names(disk, source.path)):
            path = f"{source.path}/{JOURNAL}/{name}"
            if segment := parse_header(path, disk.read(path).partition(b"\n")[0]):
                for last in history.entries_after(disk, source.path, segment.before):  # noqa: B007
                    pass
            if last:
                break
    return (entry_term(last), history.entry_times(last)[0]) if last else (0, 0)
