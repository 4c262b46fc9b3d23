"""Healing: a member whose files are damaged replaces them with another member's.

1. The member hands over its leadership and leaves consensus, like one whose disk has failed. Its
   state is RECOVERING. Its id, term and vote stay as they are.
2. It copies a new checkpoint from a primary or secondary, with the commands of a backup. Both sides
   verify each file. A failed copy is removed, and the next member is tried.
3. It switches to the copy, and joins consensus again as it would after a restart.

Raft requires that a member never forgets an entry that it has acknowledged. A copy is therefore
accepted only if the member's own log continues it or ends within it, or else from the current
primary, whose new checkpoint has every entry that can still commit.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from contextvars import copy_context
from typing import Final

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_shardsvr.replication import states, stepdown
from psdb_shardsvr.replication.replica_set import ReplicaSet
from psdb_store import replacement
from psdb_store.engine import Engine
from psdb_store.files.manifest import files_of, membership_of
from psdb_store.files.snapshot import IncomingSnapshot
from psdb_store.replacement import OwnLog

_HANDOVER_SECONDS: Final = 2.0
_REPLY_SECONDS: Final = 60.0
_PAUSE_SECONDS: Final = (1.0, 30.0)
"""The first and the longest pause after every member has been tried."""
_NO_SOURCE: Final = "no other member is a reachable primary or secondary"


class Healer:
    """Heals one member, whenever its engine reports damage."""

    def __init__(self, replica_set: ReplicaSet) -> None:
        self._set = replica_set
        self._context = copy_context()  # without the deadline of the operation that finds damage
        self._task: asyncio.Task[None] | None = None
        self._is_stopped = self._is_installing = False
        replica_set.storage.on_engine.append(self._watch)

    def _watch(self, engine: Engine) -> None:
        engine.damage.on_found = self.check

    def check(self) -> None:
        """Start healing if a file is damaged, and the set has another member to copy from."""
        replica_set = self._set
        if self._task is not None or self._is_stopped or replica_set.is_detached:
            return
        if replica_set.storage.engine.damage.errors and self._other_hosts():
            self._task = self._context.run(replica_set.tasks.supervise, "Healer", self._heal)

    async def stop(self) -> None:
        """Cancel the copying, but complete a switch of the files."""
        self._is_stopped = True
        if self._task is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(_REPLY_SECONDS if self._is_installing else 0):
                    await self._task

    def _other_hosts(self) -> list[str]:
        config, own = self._set.current_config, self._set.own
        if config is None or own is None:
            return []
        return [row.host for row in config.data_members if row.member_id != own.member_id]

    async def _heal(self) -> None:
        replica_set = self._set
        await stepdown.before_stop(replica_set, _HANDOVER_SECONDS, why="a file is damaged")
        if replica_set.installing and replica_set.driver is not None:
            await replica_set.driver.settled()  # a snapshot is replacing the files already
        engine = replica_set.storage.engine
        if damage := next(iter(engine.damage.errors.values()), None):
            replica_set.log.warning(7200060, "Copying another member's data", error=damage.message)
            engine.writer.fail(damage)
            await self._install(*await self._copy_from_any())
            if replica_set.storage.engine.damage.errors:  # the disk spoils what it is given
                await asyncio.sleep(_PAUSE_SECONDS[1])
        self._task, self._set.healing_obstacle = None, ""
        self.check()

    async def _copy_from_any(self) -> tuple[IncomingSnapshot, OwnLog]:
        pause_seconds = _PAUSE_SECONDS[0]
        while True:
            obstacle = _NO_SOURCE
            for host in await self._sources():
                try:
                    return await self._copy(host)
                except (MongoError, OSError) as error:
                    obstacle = f"the copy from {host} failed: {error}"
                    pause_seconds = min(2 * pause_seconds, _PAUSE_SECONDS[1])
            if obstacle != self._set.healing_obstacle:
                self._set.log.warning(7200061, "Cannot replace the damaged files", error=obstacle)
            self._set.healing_obstacle = obstacle
            await asyncio.sleep(pause_seconds if obstacle != _NO_SOURCE else _PAUSE_SECONDS[0])

    async def _sources(self) -> list[str]:
        """Return the members that serve this member's history, the primary first."""
        replica_set, hosts = self._set, self._other_hosts()
        views = await asyncio.gather(*map(replica_set.heartbeats.send, hosts))
        return [
            host
            for _, host in sorted(
                (view.state, host)
                for host, view in zip(hosts, views, strict=True)
                if view.state in (states.PRIMARY, states.SECONDARY)
                and (view.set_id, view.lineage) == (replica_set.set_id, replica_set.incarnation)
            )
        ]

    async def _copy(self, host: str) -> tuple[IncomingSnapshot, OwnLog]:
        """Return a verified copy of a member's data. Raises MongoError or OSError."""
        engine = self._set.storage.engine
        term = await self._term_led_by(host)
        begun = await self._request(host, {"_psdbBackupBegin": 1})
        try:
            copy = IncomingSnapshot(engine, bytes(begun["manifest"]))
            own_log = await replacement.log_after(engine, copy.position)
            is_current = term >= engine.member.term and await self._term_led_by(host) == term
            if membership_of(copy.manifest) is None or (
                own_log is OwnLog.UNKNOWN and not is_current
            ):
                reason = "only a primary has the entries that this member may have lost"
                raise MongoError(Code.NOT_WRITABLE_PRIMARY, reason)
            await self._download(host, begun, copy)
        finally:
            if not self._is_stopped:  # otherwise the source releases it after its timeout
                with suppress(MongoError):
                    await self._request(host, {"_psdbBackupEnd": begun["backup"]})
        return copy, own_log

    async def _term_led_by(self, host: str) -> int:
        """Return the term in which a member is primary now, or -1."""
        view = await self._set.heartbeats.send(host)
        return view.term if view.state == states.PRIMARY else -1

    async def _download(self, host: str, begun: Document, copy: IncomingSnapshot) -> None:
        try:
            for number, file in enumerate(files_of(copy.manifest)):  # none for a witness
                offset = 0
                while offset < file["bytes"]:
                    read = {"_psdbBackupRead": begun["backup"], "file": number, "offset": offset}
                    data = bytes((await self._request(host, read))["data"])
                    await copy.write(number, offset, data)
                    offset += len(data) or file["bytes"]  # `finish` rejects a short file
            await copy.finish()
        except BaseException:
            with suppress(OSError):
                await copy.abandon()
            raise

    async def _request(self, host: str, command: Document) -> Document:
        return await self._set.transport.peers.request(host, command, _REPLY_SECONDS)

    async def _install(self, copy: IncomingSnapshot, own_log: OwnLog) -> None:
        replica_set = self._set
        self._is_installing = True
        try:
            engine = await replacement.install(replica_set.storage.engine, copy, own_log)
        except (MongoError, OSError) as error:
            # The old engine is closed, so only a restart can try again.
            self._is_stopped = True
            replica_set.log.error(7200062, "Cannot switch to the copied files", error=str(error))
            return
        finally:
            self._is_installing = False
        replica_set.log.info(7200063, "Replaced the damaged files", index=copy.position.index)
        replica_set.rejoin(engine)
