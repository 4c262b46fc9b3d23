"""A temporary copy of a backup or a stopped deployment, which one process can serve.

Opening the files in place would change them: recovery writes a checkpoint, and a member that runs
alone leaves its set's history. They are therefore restored, with every server moved into one
process, so that the copy can reach neither the original nor any other address.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from pathlib import Path

from psdb.launch import data_directory
from psdb.launch.cluster import host_of
from psdb.launch.data_directory import BACKUP_INDEX, CONFIG, DISK
from psdb.recovery.backup import stopped_members
from psdb.recovery.backup_files import SINGLE
from psdb.recovery.new_cluster import NewCluster, Placement, detach
from psdb.recovery.restore import Restore, is_part_of_cluster
from psdb_store.engine import Engine
from psdb_store.files.inventory import Inventory
from psdb_world.real import real_world


class _InProcess(NewCluster):
    def host_string(self, name: str) -> str:
        return host_of(name)


class _Copy(Restore):
    title = "psdb: copying"

    def __init__(self, source: Path) -> None:
        super().__init__(real_world(durable=False), DISK, str(source), lambda _line: None)
        self.warnings: list[str] = []

    def write_to(self, target: Path) -> None:
        standalones = dict.fromkeys(self.members)
        new_id = self._world.random.object_id()
        self._cluster = _InProcess(new_id, standalones, Placement(), self.warnings.append)
        self._is_cluster, self._has_member_names = CONFIG in self.members, False
        asyncio.run(self.write(str(target)))

    async def _adapt_single(self, engine: Engine) -> None:
        if is_part_of_cluster(engine):
            self.warnings.append(
                f"{self._directory} is only a part of a sharded cluster: it lacks the documents of "
                "the other servers, and may have outdated copies of some. Name the directory of "
                "`psdb up`, or a backup that was made through a router"
            )
            await detach(engine)


def write(source: Path, target: Path) -> list[str]:
    """Copy a directory, which is only read. Return the reasons why it may lack data."""
    copy = _Copy(source)
    if (source / BACKUP_INDEX).exists():
        asyncio.run(copy.prepare((), None))
        copy.write_to(target)
        return copy.warnings
    kind = data_directory.kind_of(source)
    with ExitStack() as stack:

        def members_of(path: Path, kind: data_directory.Kind) -> dict[str, Inventory]:
            return stack.enter_context(stopped_members(path, kind, copy.warnings.append))

        if kind == "one process" and data_directory.has_separate_servers(source):
            names = data_directory.servers_in(source)
            copy.choose({name: members_of(source / name, "server")[SINGLE] for name in names})
        else:
            copy.choose(members_of(source, kind))
        copy.write_to(target)
    return list(dict.fromkeys(copy.warnings))
