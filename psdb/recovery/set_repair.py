"""The choice, within one replica set, of the members that a repair rebuilds and empties."""

from __future__ import annotations

from functools import cached_property
from pathlib import Path

from psdb.directory import data_directory
from psdb.directory.data_directory import Classification, State
from psdb.recovery.omitted_files import OmittedFile, omitted_files
from psdb_base.identifiers.namespaces import LOCAL
from psdb_store.log.hard_state import is_witness
from psdb_store.repair.salvage import Salvage
from psdb_world.ports import World


class SetRepair:
    """The repair of the members that hold the same data.

    With a majority of sound members, the others are emptied and copy from them. Otherwise the best
    member is rebuilt and all others are emptied, and `psdb up` initiates the set again.

    Attributes:
        source: The member with the best data, or None if no member has any.
    """

    def __init__(self, found: Classification, names: list[str], world: World) -> None:
        self._path, self._names, self._world = found.path, names, world
        faults = {fault.member: fault for fault in found.faults}
        self._damaged = [name for name in names if name in faults]
        self._older = [name for name in self._damaged if faults[name].state is State.MISMATCHED]
        own = [name for name in self._damaged if not faults[name].is_foreign]
        self._foreign = [name for name in self._damaged if name not in own]
        sound = found.sound(names)
        self._has_majority = bool(sound) and found.has_majority(names)
        self._states: dict[str, Salvage] = {}
        arbiters = [name for name in names if is_witness(world.disk, str(found.path / name))]
        best = [name for name in sound if name not in arbiters][:1]
        own = [] if self._has_majority else [name for name in own if name not in arbiters]
        candidates = [*best, *own]
        if len(candidates) > 1:
            candidates.sort(key=self._rank, reverse=True)
        self.source = next(iter(candidates), None)

    def _state(self, name: str) -> Salvage:
        if name not in self._states:
            self._states[name] = Salvage(self._world, str(self._path / name))
        return self._states[name]

    @property
    def is_outdated(self) -> bool:
        """Whether the best member is a copy from an earlier time."""
        return self.source in self._older

    def _rank(self, name: str) -> tuple[bool, bool, int, int]:
        state = self._state(name)
        return name not in self._older, not state.has_losses, state.term, state.index

    @cached_property
    def salvage(self) -> Salvage:
        """The set's data."""
        if self.source is None:
            return Salvage.of_lost_member(self._world, str(self._path / self._names[0]))
        return self._state(self.source)

    @property
    def is_rebuilt(self) -> bool:
        return not self._has_majority or any(one.is_edited for one in self._states.values())

    @property
    def to_empty(self) -> list[str]:
        names = self._names if self.is_rebuilt else self._damaged
        kept = self.source if self.is_rebuilt else None
        return [name for name in names if name != kept and (self._path / name).exists()]

    @cached_property
    def rebuilt_states(self) -> list[Salvage]:
        """The states to write: that of the `local` database, if there is one, and the data."""
        if not self.is_rebuilt:
            return []
        local = Path(self.salvage.dbpath) / LOCAL
        has_local = self.source is not None and data_directory.contains(local, "server")
        return [*([Salvage(self._world, str(local))] if has_local else []), self.salvage]

    @cached_property
    def omitted(self) -> list[OmittedFile]:
        """The data files that the result lacks, except those of the set's other copies."""
        is_used = {self._path / name: lambda _path: False for name in self._foreign}
        is_used |= {Path(one.dbpath): one.has_used for one in self.rebuilt_states}
        return [file for each in is_used.items() for file in omitted_files(*each)]
