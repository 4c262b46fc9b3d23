"""Raft's hard state, `member.json`: the member id, current term and vote.

The file is `{"c":…,"psdb":"member","format":1,"id":…,"term":…,"vote":…}` and is replaced
atomically. The id is random and generated once, so a wiped data directory is a different member. A
copied directory is also a different member, and must take a new id.
"""

from __future__ import annotations

from typing import Final

from psdb_store.files.durable import metadata_line, read_metadata_file, replace_file
from psdb_world.ports import World

FORMAT: Final = 1
NAME: Final = "member.json"
THREAD: Final = "journal"


class HardState:
    """A member's persistent identity, term and vote.

    Attributes:
        id: 16 random bytes in hex.
        vote: Id of the member voted for in the current term, if any.
    """

    def __init__(self, world: World, path: str, id_: str, term: int, vote: str | None) -> None:
        self._disk = world.disk
        self._path = path
        self.id = id_
        self.term = term
        self.vote = vote

    @classmethod
    async def open(cls, world: World, dbpath: str) -> HardState:
        """Read the file, or create it in a new data directory."""
        path = f"{dbpath}/{NAME}"
        fields = read_metadata_file(world.disk, path, "member", FORMAT)
        if fields is not None:
            return cls(world, path, fields["id"], fields["term"], fields["vote"])
        member = cls(world, path, world.random.uuid().hex(), 0, None)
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

    async def _save(self) -> None:
        fields = {"id": self.id, "term": self.term, "vote": self.vote}
        data = metadata_line("member", FORMAT, fields)
        await self._disk.submit(THREAD, lambda: replace_file(self._disk, self._path, data))
