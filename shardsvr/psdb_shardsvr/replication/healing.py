"""Healing: a member whose files are damaged replaces them with another member's.

1. The member serves its undamaged collections until a source exists: a primary or secondary that
   knows of no damage of its own. It then hands over its leadership, and its state is RECOVERING.
2. It copies a new checkpoint from the source, with the commands of a backup. Both sides verify each
   file. A failed copy is removed, and the next source is tried, or else it serves again.
3. It leaves consensus, switches to the copy, and joins again as it would after a restart. Its id,
   term and vote stay as they are.

A member that cannot start or apply its log because of the damage leaves consensus at once.

Raft requires that a member never forgets an entry that it has acknowledged. A copy is therefore
accepted only if the member's own log continues it or ends within it, or else from the current
primary, whose new checkpoint has every entry that can still commit.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress
from contextvars import copy_context
from functools import partial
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
_SILENT_MS_MAX: Final = 10_000
_PAUSE_SECONDS: Final = (1.0, 30.0)
"""The first and the longest pause after every member has been tried."""
_NO_SOURCE: Final = "no undamaged member is a reachable primary or secondary"

type _Source = tuple[str, str]
"""The address and the id of a member."""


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
        replica_set, pause_seconds = self._set, _PAUSE_SECONDS[0]
        if replica_set.driver is not None and not replica_set.driver.core.is_leader:
            self._withdraw(is_healing=True)  # until it is known that no other member is sound
        while replica_set.storage.engine.damage.errors and not self._is_stopped:
            async with replica_set.storage.fsync_lock.background_write():
                obstacle = await self._heal_from_any()
            self._withdraw(is_healing=False)
            if obstacle not in ("", replica_set.healing_obstacle):
                replica_set.log.warning(7200061, "Cannot replace the damaged files", error=obstacle)
            replica_set.healing_obstacle = obstacle
            if obstacle == _NO_SOURCE:
                await asyncio.sleep(_PAUSE_SECONDS[0])
            elif obstacle:
                await asyncio.sleep(pause_seconds := min(2 * pause_seconds, _PAUSE_SECONDS[1]))
            elif replica_set.storage.engine.damage.errors and not self._is_stopped:
                await asyncio.sleep(_PAUSE_SECONDS[1])  # the disk corrupts new files too
        self._task, replica_set.healing_obstacle = None, ""
        self._withdraw(is_healing=False)

    def _withdraw(self, *, is_healing: bool) -> None:
        if self._set.is_healing != is_healing:
            self._set.is_healing = is_healing
            self._set.announce_withdrawal()

    async def _heal_from_any(self) -> str:
        """Try each source once. Return "", or the reason why the damage remains."""
        replica_set, obstacle = self._set, _NO_SOURCE
        if not (sources := await self._sources()):
            return obstacle
        await stepdown.before_stop(
            replica_set, _HANDOVER_SECONDS, "a file is damaged", frozen_seconds=0
        )
        self._withdraw(is_healing=True)
        for host in sources:
            try:
                await self._heal_from(host)
            except (MongoError, OSError) as error:
                obstacle = f"the copy from {host} failed: {error}"
            else:
                return ""
        return obstacle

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
                and not view.is_damaged
                and (view.set_id, view.lineage) == (replica_set.set_id, replica_set.incarnation)
            )
        ]

    async def _heal_from(self, host: str) -> None:
        """Copy, verify and install a member's data. Raises MongoError or OSError."""
        replica_set = self._set
        if replica_set.installing and replica_set.driver is not None:
            await replica_set.driver.settled()  # a snapshot is replacing the files already
        engine = replica_set.storage.engine
        if (damage := next(iter(engine.damage.errors.values()), None)) is None:
            return
        replica_set.log.warning(7200060, "Copying another member's data", error=damage.message)
        async with AsyncExitStack() as cleanup:
            cleanup.callback(engine.log_reader.pin(engine.checkpointer.position.index))
            if has_left := engine.writer.failure is not None:
                engine.writer.fail(damage)  # a full disk would end by itself
            term = await self._term_led_by(host)
            source = host, replica_set.heartbeats.view(host).member_id
            begun = await self._request(source, {"_psdbBackupBegin": 1})
            cleanup.callback(self._release, source, begun)
            copy = IncomingSnapshot(engine, bytes(begun["manifest"]))
            cleanup.push_async_callback(_discard, copy)
            if has_left:
                is_current = term >= engine.member.term and await self._term_led_by(host) == term
                own_log = await _own_log(engine, copy, is_current=is_current)
            await self._download(source, begun, copy)
            if not has_left:
                if replica_set.installing or engine.is_closed:
                    return
                engine.writer.fail(damage)
                own_log = await _own_log(engine, copy, is_current=False)
            await self._install(copy, own_log)

    def _release(self, source: _Source, begun: Document) -> None:
        if not self._is_stopped:  # otherwise the source releases it after its timeout
            self._set.tasks.keep(self._request(source, {"_psdbBackupEnd": begun["backup"]}))

    async def _term_led_by(self, host: str) -> int:
        """Return the term in which a member is primary now, or -1."""
        view = await self._set.heartbeats.send(host)
        return view.term if view.state == states.PRIMARY else -1

    async def _download(self, source: _Source, begun: Document, copy: IncomingSnapshot) -> None:
        peers, check = self._set.transport.peers, partial(self._check_source, source[0])
        for number, file in enumerate(files_of(copy.manifest)):  # none for a witness
            offset = 0
            while offset < file["bytes"]:
                read = {"_psdbBackupRead": begun["backup"], "file": number, "offset": offset}
                data = bytes((await peers.transfer(*source, read, _REPLY_SECONDS, check))["data"])
                await copy.write(number, offset, data)
                offset += len(data) or file["bytes"]  # `finish` rejects a short file
        await copy.finish()

    def _check_source(self, host: str) -> None:
        """Raise if the source has stayed down, since this member serves no reads while it waits."""
        view = self._set.heartbeats.view(host)
        silent_ms = self._set.world.clock.now_ms() - view.last_sent
        if view.failure is not None and not 0 <= silent_ms < _SILENT_MS_MAX:
            raise view.failure.copy()

    async def _request(self, source: _Source, command: Document) -> Document:
        host, member = source
        return await self._set.transport.peers.request(host, command, _REPLY_SECONDS, member=member)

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


async def _own_log(engine: Engine, copy: IncomingSnapshot, *, is_current: bool) -> OwnLog:
    """Return how the log relates to a copy. Raises if the switch could lose acknowledged entries.

    `is_current` means that a primary made the copy after this member had left consensus.
    """
    own_log = await replacement.log_after(engine, copy.position)
    if membership_of(copy.manifest) is None or (own_log is OwnLog.UNKNOWN and not is_current):
        reason = "only a primary has the entries that this member may have lost"
        raise MongoError(Code.NOT_WRITABLE_PRIMARY, reason)
    return own_log


async def _discard(copy: IncomingSnapshot) -> None:
    """Remove a copy, unless it has been installed."""
    with suppress(OSError):
        await copy.abandon()
