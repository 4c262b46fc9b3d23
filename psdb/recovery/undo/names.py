"""The names of the operations that can be undone, and the search for one.

A name is `SECONDS-INCREMENT-DIGEST`. Two shards can log different commands at one cluster time, so
the digest identifies the command. A name does not depend on later entries, or on the member whose
journal is read.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Sequence
from hashlib import blake2b
from typing import Final

from psdb.recovery import journal_listing
from psdb.recovery.journal_listing import MemberLog, Operation
from psdb.recovery.times import Limit, parse_limit
from psdb.terminal.errors import CommandError
from psdb_store.log.history import entry_times
from psdb_store.log.segments import is_catalog
from psdb_store.log.spans import span_of

_NAME: Final = re.compile(r"(\d{9,10})-(\d{1,9})-([0-9a-f]{6})")
_COMMIT_TIME: Final = b'"commitTime":{"$timestamp":{"t":%d,"i":%d}}'


def name_of(operation: Operation) -> str:
    digest = blake2b(repr(tuple(operation.command)).encode(), digest_size=3).hexdigest()
    return f"{operation.at >> 32}-{operation.at & 0xFFFFFFFF}-{digest}"


def time_in(name: str) -> Limit:
    """Return the time in a name, or in either column of `psdb journal`. Raises CommandError."""
    parts = _NAME.fullmatch(name)
    try:
        return parse_limit(f"{parts[1]}:{parts[2]}" if parts else name)
    except argparse.ArgumentTypeError:
        raise CommandError(
            f"{name!r} is neither the name nor the time of an operation; omit it to list them"
        ) from None


def may_begin(time: Limit, line: bytes) -> bool:
    """Return whether `find` needs an entry."""
    at, wall_ms = entry_times(line)
    if not time.excludes(at, wall_ms):
        return False
    if is_catalog(line):  # only the shards' later entries show what a coordinated change has done
        return True
    if time.is_wall:
        return wall_ms == time.value
    return span_of(line).first == time.value or _COMMIT_TIME % divmod(time.value, 1 << 32) in line


def find(logs: Sequence[MemberLog], name: str) -> Operation:
    """Return the operation with a name or time. Raises CommandError unless there is exactly one.

    The logs have kept the entries that `may_begin` it. Its counts therefore are not complete.
    """
    time = time_in(name)
    found = [
        one
        for one in journal_listing.operations_among(logs, lambda log: log.kept)
        if time.is_time_of(one.at, one.at, one.wall_ms)
        if name_of(one) == name or not _NAME.fullmatch(name)
    ]
    if not found:
        raise CommandError(
            f"the journal has no delete, update or drop {name}; omit it to list them"
        )
    if len(found) > 1:
        choices = ", ".join(f"{name_of(one)} ({one.name} on {one.namespace_text})" for one in found)
        raise CommandError(f"several operations have the time {name}; name one of {choices}")
    if found[0].is_approximate:
        raise CommandError(
            "that operation was logged by version 0.3.0 or earlier, which did not record where a "
            "command ends; use psdb restore --replayFrom"
        )
    return found[0]
