"""The committed log of a replica set, as far as the directories of its members show it.

One member's log can lag, or end in entries that the set has rolled back. It therefore proves only
the entries up to the commit index that it records. Enough members to intersect every majority prove
more: the most recent of their logs has every committed entry, and could be elected as it is.

A log that has been trimmed continues any other that has the entry before its first. The hash chain
proves that the two have the same history up to there.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from psdb.launch import data_directory
from psdb_base.documents.values import Document
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_store.errors import StorageDamagedError
from psdb_store.files import manifest as manifests
from psdb_store.files.inventory import JOURNAL, LOCK_NAME
from psdb_store.log import history
from psdb_store.log.entry import membership_in
from psdb_store.log.hard_state import read_member
from psdb_store.log.segments import START, Position, is_membership, parse_header
from psdb_world.files.file_lock import is_locked
from psdb_world.ports import Disk


class Source(Struct, frozen=True):
    """The data directory of one member of the original deployment, which is only read.

    Attributes:
        is_running: A server has it open, so its log may grow.
        shares_clock: It belongs to a single-process cluster.
    """

    disk: Disk
    path: str
    is_running: bool = False
    shares_clock: bool = False

    @property
    def set_name(self) -> str | None:
        """The name of its replica set, if that is known."""
        with suppress(StorageDamagedError, FileNotFoundError):
            manifest = manifests.read_manifest(self.disk, self.path)
            if found := manifests.membership_of(manifest):
                return str(found[1]["_id"])
            lines = history.entries_after(self.disk, self.path, manifests.position_of(manifest))
            if line := next(filter(is_membership, lines), None):
                return str(membership_in(line)[1]["_id"])
        return None

    @property
    def start(self) -> Position | None:
        """The position before its first retained entry, if that is readable."""
        with suppress(StorageDamagedError, FileNotFoundError):
            for name in history.segment_names(self.disk, self.path)[:1]:
                path = f"{self.path}/{JOURNAL}/{name}"
                if segment := parse_header(path, self.disk.read(path).partition(b"\n")[0]):
                    return segment.before
        return None

    @property
    def member_id(self) -> str | None:
        with suppress(StorageDamagedError):
            return (read_member(self.disk, self.path) or {}).get("id")
        return None


def sources_in(directories: Iterable[str]) -> list[Source]:
    """Return the members in some data directories, each of a server or of `psdb up`."""
    found: dict[Path, Source] = {}
    for directory in map(Path, directories):
        kind = data_directory.kind_of(directory)
        for name in data_directory.member_names(directory, kind):
            path = directory / name
            is_running = is_locked(str(path / LOCK_NAME))
            source = Source(data_directory.DISK, str(path), is_running, kind == "one process")
            found[path.resolve()] = source
    return list(found.values())


def oldest_first(sources: Iterable[Source]) -> list[Source]:
    """Sort members so that each log follows those that it may continue."""
    return sorted(sources, key=lambda source: (source.start or START).index)


class Tail(Struct):
    """The entries of one member's log after a position.

    Attributes:
        committed: The number of `lines` that the member knows to be committed.
        gap: The reason why the log cannot be read beyond `lines`, if it does not end there.
    """

    end: Position
    lines: list[bytes] = field(default_factory=list)
    committed: int = 0
    gap: str = ""

    @property
    def continues(self) -> bool:
        """Whether the log passes through the position."""
        return bool(self.lines) or not self.gap


def read_tail(source: Source, base: Position, known: Sequence[bytes] = ()) -> Tail:
    """Read a log after `base`, of which other members have supplied the `known` entries."""
    tail, start = Tail(base, list(known)), history.position_at(known[-1]) if known else base
    try:
        # First, because a running member may replace the entries beyond its commit index.
        commit = history.recorded_commit(source.disk, source.path)
        tail.lines.extend(history.entries_after(source.disk, source.path, start))
    except StorageDamagedError as error:
        tail.gap = error.message
    except FileNotFoundError as error:
        tail.gap = f"{error.filename} was removed meanwhile"
    if tail.lines:
        tail.end = history.position_at(tail.lines[-1])
        tail.committed = min(len(tail.lines), max(0, commit - base.index))
    return tail


class SetLog:
    """Combines the tails of the members of one replica set, or holds that of a standalone.

    Args:
        base: The position that the tails follow.
        config: The replica set configuration at that position.

    Attributes:
        sources: The members whose logs pass through `base`.
        gaps: The reasons why some members' logs cannot be read to their ends.
    """

    def __init__(self, base: Position, config: Document | None) -> None:
        self.base = base
        self.sources: list[Source] = []
        self.gaps: list[str] = []
        self._config = config
        self._whole: set[str | None] = set()
        self._latest = self._surest = Tail(base)

    def read(self, source: Source) -> Tail:
        """Return a member's tail, with the entries that it has trimmed if another has them."""
        start = source.start or self.base
        count = start.index - self.base.index
        for lines in (self._latest.lines, self._surest.lines):
            if 0 < count <= len(lines) and history.position_at(lines[count - 1]) == start:
                return read_tail(source, self.base, lines[:count])
        return read_tail(source, self.base)

    def add(self, source: Source, tail: Tail) -> None:
        """Take account of a member. Only the two tails that can matter stay in memory."""
        self.sources.append(source)
        if tail.committed > self._surest.committed:
            self._surest = tail
        if tail.gap:
            self.gaps.append(tail.gap)
            return
        self._whole.add(source.member_id)
        if (tail.end.term, tail.end.index) > (self._latest.end.term, self._latest.end.index):
            self._latest = tail

    @property
    def latest(self) -> list[bytes]:
        """The most recent of the logs that have no gap, whether it is committed or not."""
        return self._latest.lines

    @property
    def is_complete(self) -> bool:
        """Whether `latest` has every committed entry."""
        line = next(filter(is_membership, reversed(self.latest)), None)
        config = self._config if line is None else membership_in(line)[1]
        if config is None or len(config["members"]) == 1:
            return bool(self._whole)
        voters = ReplSetConfig.parse(config).voters
        return 2 * sum(voter.member_id in self._whole for voter in voters) >= len(voters)

    def proven(self) -> list[bytes]:
        """Return the entries that a restore may use."""
        return self.latest if self.is_complete else self._surest.lines[: self._surest.committed]
