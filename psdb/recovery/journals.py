"""The committed log of a replica set, as far as the directories of its members show it.

One member's log can lag, or end in entries that the set has rolled back. It therefore proves only
the entries up to the commit index that it records. Enough members to intersect every majority prove
more: the most recent of their logs has every committed entry, and could be elected as it is.

A log that has been trimmed continues any other that has the entry before its first. The hash chain
proves that the two have the same history up to there.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import islice, takewhile
from pathlib import Path

from msgspec import Struct

from psdb.directory import data_directory
from psdb.directory.data_directory import DirectoryError
from psdb.recovery.held_segments import HeldSegments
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
        is_stored: It is the log in a continuous backup, which has all committed entries.
    """

    disk: Disk
    path: str
    is_running: bool = False
    shares_clock: bool = False
    is_stored: bool = False

    @property
    def set_name(self) -> str | None:
        """The name of its replica set, if that is known."""
        return (self.membership or {}).get("_id")

    @property
    def is_config_server(self) -> bool:
        if self.shares_clock:
            return Path(self.path).name == data_directory.CONFIG
        return bool((self.membership or {}).get("configsvr"))

    @property
    def membership(self) -> Document | None:
        """A recent configuration of its replica set, if one is known."""
        with suppress(StorageDamagedError, FileNotFoundError):
            manifest = manifests.read_manifest(self.disk, self.path)
            if found := manifests.membership_of(manifest):
                return found[1]
            lines = history.entries_after(self.disk, self.path, manifests.position_of(manifest))
            if line := next(filter(is_membership, lines), None):
                return membership_in(line)[1]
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


@contextmanager
def sources_in(directories: Iterable[str]) -> Iterator[list[Source]]:
    """Yield the members in some data directories, each of a server or of `psdb up`.

    Until the exit, they keep the entries that their servers trim.
    """
    found: dict[Path, Source] = {}
    with ExitStack() as stack:
        for directory in map(Path, directories):
            kind = data_directory.kind_of(directory)
            for name in data_directory.member_names(directory, kind):
                path = directory / name
                disk = HeldSegments(str(path))
                stack.callback(disk.release)
                is_running = is_locked(str(path / LOCK_NAME))
                found[path.resolve()] = Source(disk, str(path), is_running, kind == "one process")
        yield list(found.values())


def oldest_first(sources: Iterable[Source]) -> list[Source]:
    """Sort members so that each log follows those that it may continue."""
    return sorted(sources, key=lambda source: (source.start or START).index)


class Entries:
    """Consecutive entries of a log, which each iteration reads from its files again.

    A journal can exceed the memory, so only a summary of one pass stays here.

    Args:
        base: The position that the entries follow.
        read: Returns the entries. Those that a running server appends later are ignored.

    Attributes:
        last: The last entry; empty if there is none.
        memberships: The entries with a replica set configuration.
        gap: The reason why the log cannot be read beyond `last`, if it does not end there.
    """

    def __init__(self, base: Position, read: Callable[[], Iterable[bytes]] = tuple) -> None:
        self._base, self._read = base, read
        self.last, self.gap = b"", ""
        self.memberships: list[bytes] = []
        try:
            for self.last in read():
                if is_membership(self.last):
                    self.memberships.append(self.last)
        except (StorageDamagedError, FileNotFoundError) as error:
            self.gap = _reason(error)
        self.end = history.position_at(self.last) if self.last else base

    def __len__(self) -> int:
        return self.end.index - self._base.index

    def __iter__(self) -> Iterator[bytes]:
        return repeated_pass(self._read(), len(self), self.last)

    def first(self, count: int) -> Entries:
        return self if count >= len(self) else Entries(self._base, lambda: islice(self, count))

    def before(self, at: int) -> Entries:
        """Return the entries before a cluster time."""
        if not self.last or history.entry_times(self.last)[0] < at:
            return self
        return Entries(
            self._base, lambda: takewhile(lambda line: history.entry_times(line)[0] < at, self)
        )


def repeated_pass(lines: Iterable[bytes], count: int, last: bytes) -> Iterator[bytes]:
    """Yield the `count` entries that an earlier pass has found, which ended with `last`.

    Raises DirectoryError if a running server has replaced them.
    """
    line, reason = b"", "its last entries were rolled back"
    try:
        for line in islice(lines, count):
            yield line
    except (StorageDamagedError, FileNotFoundError) as error:
        reason = _reason(error)
    if line != last:  # the hash chain vouches for the others
        raise DirectoryError(f"the journal changed while it was read: {reason}")


def _reason(error: StorageDamagedError | FileNotFoundError) -> str:
    if isinstance(error, FileNotFoundError):
        return f"{error.filename} was removed meanwhile"
    return error.message


class Tail(Struct):
    """The entries of one member's log after a position.

    Attributes:
        committed: The number of `lines` that the member knows to be committed.
    """

    lines: Entries
    committed: int = 0

    @property
    def gap(self) -> str:
        return self.lines.gap

    @property
    def continues(self) -> bool:
        """Whether the log passes through the position."""
        return bool(self.lines) or not self.gap


def read_tail(source: Source, base: Position, known: Entries) -> Tail:
    """Read a log after `base`, of which other members have supplied the `known` entries."""
    commit = 0

    def read() -> Iterator[bytes]:
        yield from known
        yield from history.entries_after(source.disk, source.path, known.end)

    # First, because a running member may replace the entries beyond its commit index.
    with suppress(StorageDamagedError, FileNotFoundError):  # it then proves nothing
        commit = history.recorded_commit(source.disk, source.path)
    lines = Entries(base, read)
    return Tail(lines, min(len(lines), max(0, commit - base.index)))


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
        self._latest = self._surest = Tail(Entries(base))

    def read(self, source: Source) -> Tail:
        """Return a member's tail, with the entries that it has trimmed if another has them."""
        start = source.start or self.base
        count = start.index - self.base.index
        for lines in (self._latest.lines, self._surest.lines):
            if 0 < count <= len(lines) and (known := lines.first(count)).end == start:
                return read_tail(source, self.base, known)
        return read_tail(source, self.base, Entries(self.base))

    def add(self, source: Source, tail: Tail) -> None:
        """Take account of a member."""
        self.sources.append(source)
        if tail.committed > self._surest.committed:
            self._surest = tail
        if tail.gap:
            self.gaps.append(tail.gap)
            return
        self._whole.add(source.member_id)
        end, latest = tail.lines.end, self.latest.end
        if (end.term, end.index) > (latest.term, latest.index):
            self._latest = tail

    @property
    def latest(self) -> Entries:
        """The most recent of the logs that have no gap, whether it is committed or not."""
        return self._latest.lines

    @property
    def is_complete(self) -> bool:
        """Whether `latest` has every committed entry."""
        if self._whole and any(source.is_stored for source in self.sources):
            return True
        line = next(reversed(self.latest.memberships), None)
        config = self._config if line is None else membership_in(line)[1]
        if config is None or len(config["members"]) == 1:
            return bool(self._whole)
        voters = ReplSetConfig.parse(config).voters
        return 2 * sum(voter.member_id in self._whole for voter in voters) >= len(voters)

    def proven(self) -> Entries:
        """Return the entries that a restore may use."""
        return self.latest if self.is_complete else self._surest.lines.first(self._surest.committed)
