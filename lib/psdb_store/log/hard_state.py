"""`member.json`: Raft's hard state, and how far the member's logs are known to reach.

The file is a single line and is replaced atomically. The id is random and generated once, so a
wiped data directory is a different member. A copied directory is also a different member, and must
take a new id.

A log cannot show that its own end is missing. `logEnd` is therefore raised with each new segment
and checkpoint, and lowered before entries are removed. Invariant: the durable log, or the manifest,
reaches `logEnd`. `localLogEnd` does the same for the subdirectory `local`.

Optional fields record the member's standing in its replica set:

| field | meaning |
|---|---|
| `incarnation` | the incarnation that it has joined, if a reconfiguration was ever forced |
| `supersededBy` | the latest incarnation that it has heard of |
| `leftAt` | the `[term, index]` of the last entry before its first write as a standalone |
| `witness` | true in the directory of an arbiter, which skips the effects of all entries |
| `oplogBytes` | the size that `replSetResizeOplog` has set |
| `delaySecs` | the `secondaryDelaySecs` of a member that has finished its initial sync |
| `defaultHosts` | its addresses that were derived from the machine's name, and so follow it |
| `ownIndexes` | the index changes that it made as a standalone; see `psdb_store.own_indexes` |
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import Any, Final

from psdb_store.errors import StorageDamagedError
from psdb_store.files.durable import metadata_line, read_metadata_file, replace_file
from psdb_world.ports import Disk, World

FORMAT: Final = 1
NAME: Final = "member.json"
THREAD: Final = "journal"
LOG_END: Final = "logEnd"
LOCAL_LOG_END: Final = "localLogEnd"
INCARNATION: Final = "incarnation"
SUPERSEDED_BY: Final = "supersededBy"
LEFT_AT: Final = "leftAt"
WITNESS: Final = "witness"
OPLOG_BYTES: Final = "oplogBytes"
DELAY: Final = "delaySecs"
DEFAULT_HOSTS: Final = "defaultHosts"
OWN_INDEXES: Final = "ownIndexes"
_MARKS: Final = (
    INCARNATION, SUPERSEDED_BY, LEFT_AT, WITNESS, OPLOG_BYTES, DELAY, DEFAULT_HOSTS, OWN_INDEXES,
)  # fmt: skip
_FIELDS: Final = ("id", "term", "vote", LOG_END, LOCAL_LOG_END, *_MARKS)


def read_member(disk: Disk, dbpath: str) -> dict[str, Any] | None:
    """Return the fields of `member.json`, or None if it does not exist."""
    fields = read_metadata_file(disk, f"{dbpath}/{NAME}", "member", FORMAT)
    return None if fields is None else {name: fields[name] for name in _FIELDS if name in fields}


def member_line(fields: dict[str, Any]) -> bytes:
    return metadata_line("member", FORMAT, fields)


def is_witness(disk: Disk, dbpath: str) -> bool:
    """Return whether a directory, which may be damaged, is known to be an arbiter's."""
    with suppress(StorageDamagedError):
        return WITNESS in (read_member(disk, dbpath) or {})
    return False


def has_standalone_writes(fields: dict[str, Any], membership_index: int) -> bool:
    """Return whether a member wrote as a standalone after the given configuration entry."""
    return LEFT_AT in fields and fields[LEFT_AT][1] >= membership_index


class HardState:
    """A member's persistent identity, term and vote.

    Attributes:
        id: 16 random bytes in hex.
        vote: Id of the member voted for in the current term, if any.
        marks: The optional fields about the replica set. A new member's `incarnation` and `witness`
            are stored with its first term, and so before it is sent any entry.
    """

    def __init__(self, disk: Disk, dbpath: str, fields: dict[str, Any]) -> None:
        self._disk = disk
        self._path = f"{dbpath}/{NAME}"
        self._stored = fields  # only the journal thread changes it
        self.id: str = fields["id"]
        self.term: int = fields["term"]
        self.vote: str | None = fields["vote"]
        self.marks: dict[str, Any] = {name: fields[name] for name in _MARKS if name in fields}

    @classmethod
    async def create(cls, world: World, dbpath: str) -> HardState:
        """Create the file in a new data directory."""
        member = cls(world.disk, dbpath, {"id": world.random.uuid().hex(), "term": 0, "vote": None})
        await member._save()
        return member

    async def advance(self, term: int, vote: str | None = None) -> None:
        """Durably store a term and the vote cast in that term."""
        self.term, self.vote = term, vote
        await self._save()

    async def change_id(self, id_: str) -> None:
        """Durably switch to a new id, which has cast no vote."""
        self.id, self.vote = id_, None
        await self._save()

    async def mark(self, field: str, value: int | list[str]) -> None:
        """Durably store one of the `marks`. It is visible only afterward."""
        await self._disk.submit(THREAD, partial(self._store, {field: value}))
        self.marks[field] = value

    def mark_now(self, field: str, value: object) -> None:
        """Like `mark`, but blocks. The journal thread must be idle."""
        self._store({field: value})
        self.marks[field] = value

    async def clear_marks(self) -> None:
        """Durably remove all `marks`."""
        self.marks = {}
        await self._disk.submit(THREAD, partial(self.remove, *_MARKS))

    def leave_set(self, term: int, last: tuple[int, int]) -> None:
        """Record the first write of a standalone. Blocks; the journal thread must be idle."""
        self._store({"term": term, "vote": None, LEFT_AT: list(last)})
        self.term, self.vote, self.marks[LEFT_AT] = term, None, list(last)

    def remove(self, *fields: str) -> None:
        """Remove optional fields. Runs on the journal thread."""
        self._stored = {name: value for name, value in self._stored.items() if name not in fields}
        self._store({})

    async def _save(self) -> None:
        fields = {"id": self.id, "term": self.term, "vote": self.vote}
        for name in (INCARNATION, WITNESS):
            if name in self.marks and name not in self._stored:
                fields[name] = self.marks[name]
        await self._disk.submit(THREAD, partial(self._store, fields))

    async def record(self, index: int, field: str = LOG_END) -> None:
        """Durably record that a log reaches `index`."""
        if index > self._stored.get(field, 0):
            await self._disk.submit(THREAD, partial(self.raise_log_end, index, field))

    def raise_log_end(self, index: int, field: str = LOG_END) -> None:
        """Like `record`, for code that runs on the journal thread."""
        if index > self._stored.get(field, 0):
            self._store({field: index})

    def lower_log_end(self, index: int) -> None:
        """Permit the removal of the entries after `index`. Runs on the journal thread."""
        if index < self._stored.get(LOG_END, 0):
            self._store({LOG_END: index})

    def _store(self, changes: dict[str, Any]) -> None:
        fields = self._stored | changes
        replace_file(self._disk, self._path, member_line(fields))
        self._stored = fields
