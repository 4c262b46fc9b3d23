"""Snapshot transfer (initial sync) for a member that is new, or too far behind to catch up.

The primary pins its newest checkpoint and sends the files in acknowledged pieces. Neither side
holds more than one piece in memory, and a slow receiver delays only its own transfer. Both sides
verify every file against the manifest: a sender with damage heals (see `healing`), and a receiver
removes a failed copy. The derived files follow if the receiver's replies ask for them.

If the connection breaks, the sender repeats the unacknowledged piece. The receiver finishes each
piece even then, and answers a repetition with the first outcome.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_raft.messages import InstallSnapshot, from_fields, to_fields
from psdb_shardsvr.replication import witness
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.consensus.raft_config import raft_config
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_shardsvr.replication.set_state import ReplicaSetState
from psdb_shardsvr.replication.transport import Transport
from psdb_store.engine import Engine
from psdb_store.errors import disk_failure
from psdb_store.files import snapshot
from psdb_store.files.manifest import membership_of
from psdb_world.background import BackgroundTasks
from psdb_world.futures import shield

PIECE_BYTES: Final = 1024 * 1024
_REPLY_SECONDS: Final = 30.0
_PAUSE_SECONDS_MAX: Final = 32
"""The delay before a failed transfer is retried doubles from one second up to this."""
_CATCH_UP_SECONDS: Final = 10.0
"""How long the entries after an installed snapshot are kept for its receiver."""
TAKES_DERIVED: Final = "takesDerived"
"""A field of the reply to a piece."""
MANIFEST: Final = -1
"""The file number that identifies pieces of the manifest."""
_END: Final = (2**63, 0)
"""The position of the final message, which follows the file number and offset of every piece."""


class Snapshots:
    """The outgoing and incoming snapshot transfers of one member."""

    def __init__(self, replica_set: ReplicaSetState, transport: Transport) -> None:
        self._set = replica_set
        self._transport = transport
        self._sending: dict[str, asyncio.Task[None]] = {}
        self._tasks = BackgroundTasks(replica_set.world)
        self._latest: tuple[tuple[str, int], tuple[int, int], asyncio.Task[None]] | None = None
        self._incoming: snapshot.IncomingSnapshot | None = None
        self._incoming_id: tuple[str, int] = ("", 0)
        self._manifest: list[bytes] = []

    def close(self) -> None:
        """Cancel the outgoing transfers."""
        for task in self._sending.values():
            task.cancel()

    # -- sending ---------------------------------------------------------------------------------

    def beats_replay(self, member_id: str) -> bool:
        """Return whether an empty member should get a snapshot although the log is complete.

        Replaying a short log is cheap, and gives the member the history for change streams. A
        delayed member must not have the latest state, and the log is all that an arbiter stores.
        If the set has a delayed member, all others need the log too: as primary, a member without
        it could bring the delayed one up to date only by a snapshot. The log lacks the indexes of
        a rolling build.
        """
        driver, config = self._set.driver, self._set.config
        row = None if config is None else config.by_member_id(member_id)
        if driver is None or row is None or row.is_arbiter:
            return False
        engine = driver.engine
        peer = next((one for one in driver.core.config.members if one.id == member_id), None)
        has_config = engine.state.membership_at(engine.checkpointer.position.index) is not None
        is_long = (
            engine.journal.size_bytes - engine.schedule.log_bytes > engine.options.replay_bytes
        )
        return (
            peer is not None
            and not any(one.is_delayed for one in driver.core.config.members)
            and not engine.damage.errors
            # Otherwise a new checkpoint may be needed, and wait for this member's acknowledgment.
            and (has_config or not peer.voter)
            and (is_long or engine.has_own_indexes)
        )

    def send(self, member_id: str) -> None:
        """Start sending a snapshot to a member, unless a transfer to it is running."""
        driver = self._set.driver
        if driver is not None and member_id not in self._sending:
            self._sending[member_id] = driver.tasks.keep(self._send(member_id))

    async def _send(self, member_id: str) -> None:
        driver = self._set.driver
        assert driver is not None
        try:
            index = await self._try(member_id)
            if index is None:
                await self._back_off(member_id)
        finally:
            # Unregister first: once notified, the core may request another for the same member.
            self._sending.pop(member_id, None)
        driver.snapshot_finished(member_id, index)

    async def _back_off(self, member_id: str) -> None:
        """Wait before the next attempt, but not beyond a restart or reconnection of the member."""

        def contact() -> tuple[str, int]:
            view = self._set.peer_views.get(self._transport.address(member_id) or "", PeerView())
            return view.life, view.up_since

        attempts, before = self._set.failed_syncs.get(member_id, (1, ""))[0], contact()
        for _ in range(min(1 << attempts - 1, _PAUSE_SECONDS_MAX)):
            await asyncio.sleep(1)
            if contact() != before:
                return

    async def _try(self, member_id: str) -> int | None:
        """Send a snapshot. Return its index once installed, or None on failure."""
        log = self._set.log
        host = self._transport.address(member_id)
        index: int | None = None
        try:
            if host is not None:
                log.info(7200010, "Sending a snapshot", to=host)
                index = await self._transfer(member_id, host)
                log.info(7200011, "Sent a snapshot", to=host, index=index)
            self._set.failed_syncs.pop(member_id, None)
        except (MongoError, OSError) as error:
            log.warning(7200012, "Could not send a snapshot", to=host, error=str(error))
            attempts = self._set.failed_syncs.get(member_id, (0, ""))[0]
            self._set.failed_syncs[member_id] = attempts + 1, str(error)
        return index

    async def _transfer(self, member_id: str, host: str) -> int:
        """Send the newest checkpoint; return its log index once it is installed."""
        driver = self._set.driver
        assert driver is not None
        term = driver.core.term
        number = self._set.world.random.below(2**31)  # a counter would repeat after a restart
        check = partial(self._check_wanted, term, member_id, host)

        async def request(command: Document) -> Document:
            command["from"] = driver.engine.member.id
            return await self._transport.peers.transfer(
                host, member_id, command, _REPLY_SECONDS, check
            )

        async def piece(file: int, offset: int, data: bytes) -> Document:
            return await request(
                {"_replSetSnapshot": number, "file": file, "offset": offset, "data": Binary(data)}
            )

        pinned = await snapshot.pin(driver.engine)
        if membership_of(pinned.manifest) is None:  # the checkpoint predates the set
            pinned.release()
            await driver.engine.checkpoint()
            pinned = await snapshot.pin(driver.engine)
        if witness.envelope_fields(self._set, member_id):
            pinned.omit_data()
        try:
            for offset in range(0, len(pinned.line), PIECE_BYTES):
                reply = await piece(MANIFEST, offset, pinned.line[offset : offset + PIECE_BYTES])
            for place, file in enumerate(pinned.files):
                for offset in range(0, file["bytes"], PIECE_BYTES):
                    await piece(place, offset, await pinned.read(file, offset, PIECE_BYTES))
            if reply.get(TAKES_DERIVED):
                async for part in pinned.derived(PIECE_BYTES):
                    await piece(*part)
            message = self._message(member_id, pinned)
            await request({"_replSetSnapshotEnd": number, "m": to_fields(message)})
        except BaseException:
            pinned.release()
            raise
        asyncio.get_running_loop().call_later(_CATCH_UP_SECONDS, pinned.release)
        return pinned.position.index

    def _check_wanted(self, term: int, member_id: str, host: str) -> None:
        """Raise if the member has left. The final message also asserts leadership of `term`."""
        driver = self._set.driver
        if driver is None or not driver.core.is_leader or driver.core.term != term:
            raise MongoError(Code.NOT_WRITABLE_PRIMARY, "leadership was lost")
        if self._transport.address(member_id) != host:
            raise MongoError(Code.NODE_NOT_FOUND, "the member has left this address")

    def _message(self, member_id: str, pinned: snapshot.PinnedSnapshot) -> InstallSnapshot:
        driver = self._set.driver
        assert driver is not None
        membership = membership_of(pinned.manifest)
        assert membership is not None, "the checkpoint has a replica set configuration"
        position = pinned.position
        return InstallSnapshot(
            group=driver.core.group,
            sender=driver.engine.member.id,
            to=member_id,
            term=driver.core.term,
            index=position.index,
            index_term=position.term,
            config_index=membership[0],
            config=raft_config(ReplSetConfig.parse(membership[1]), driver.core.group).to_fields(),
        )

    # -- receiving -------------------------------------------------------------------------------

    async def take(self, sender: str, number: int, file: int, offset: int, data: bytes) -> None:
        """Store one piece. The manifest arrives first, then each file in order."""
        work = partial(self._take, sender, number, file, offset, data)
        await self._once((sender, number), (file, offset), work)

    async def _once(
        self,
        id_: tuple[str, int],
        at: tuple[int, int],
        work: Callable[[], Coroutine[Any, Any, None]],
    ) -> None:
        """Run a step of a transfer, unless it has been started before, and wait for its outcome."""
        latest = self._latest
        if latest is None or latest[0] != id_ or latest[1] < at:
            if id_ != self._incoming_id and at != (MANIFEST, 0):
                raise _unknown()
            latest = self._latest = id_, at, self._tasks.keep(self._write(work))
        await shield(latest[2])

    async def _write(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        async with self._set.storage.fsync_lock.background_write():
            await work()

    async def _take(self, sender: str, number: int, file: int, offset: int, data: bytes) -> None:
        if file == MANIFEST:
            if offset == 0:
                await self._begin((sender, number))
            if (sender, number) != self._incoming_id:
                raise _unknown()
            self._manifest.append(data)
            return
        incoming = self._opened(sender, number)
        try:
            await incoming.write(file, offset, data)
        except (MongoError, OSError) as error:
            raise await self._abandon(incoming, error) from None

    async def _abandon(
        self, incoming: snapshot.IncomingSnapshot, error: MongoError | OSError
    ) -> MongoError:
        """Remove a failed copy, and return the error for the sender."""
        if self._incoming is incoming:
            self._incoming, self._incoming_id = None, ("", 0)
        with contextlib.suppress(OSError):
            await incoming.abandon()
        return error if isinstance(error, MongoError) else disk_failure(error, "a snapshot")

    async def _begin(self, id_: tuple[str, int]) -> None:
        before, self._incoming = self._incoming, None
        self._incoming_id, self._manifest = id_, []
        if before is not None:
            with contextlib.suppress(OSError):  # leftovers are removed at the next startup
                await before.abandon()

    def _opened(self, sender: str, number: int) -> snapshot.IncomingSnapshot:
        if (sender, number) != self._incoming_id:
            raise _unknown()
        if self._incoming is None:
            line, self._manifest = b"".join(self._manifest), []
            self._incoming = snapshot.IncomingSnapshot(self._set.storage.engine, line)
        return self._incoming

    async def end(self, sender: str, number: int, fields: Document) -> None:
        """Verify the snapshot, pass it to the core and wait until it is installed."""
        await self._once((sender, number), _END, partial(self._end, sender, number, fields))

    async def _end(self, sender: str, number: int, fields: Document) -> None:
        incoming = self._opened(sender, number)
        self._incoming, self._incoming_id = None, ("", 0)
        try:
            await incoming.finish()
            await self._offer(incoming, fields)
        except (MongoError, OSError) as error:
            raise await self._abandon(incoming, error) from None
        with contextlib.suppress(OSError):
            await incoming.abandon()  # if it was not installed, because the log has overtaken it

    async def _offer(self, incoming: snapshot.IncomingSnapshot, fields: Document) -> None:
        message = from_fields(fields, incoming)
        driver = self._set.driver
        if driver is None or not isinstance(message, InstallSnapshot):
            raise MongoError(Code.BAD_VALUE, "invalid final message of a snapshot")
        if message.index != incoming.position.index:
            raise MongoError(
                Code.BAD_VALUE, "the snapshot's index differs from that in its message"
            )
        driver.step(message)
        await driver.settled()
        if driver.engine.commit_index < message.index:
            raise MongoError(Code.OPERATION_FAILED, "the snapshot was rejected")

    async def install(self, message: InstallSnapshot) -> Engine:
        """Replace the store with a verified snapshot, at the core's request."""
        incoming: Any = message.payload
        assert isinstance(incoming, snapshot.IncomingSnapshot)
        self._set.log.info(7200013, "Installing a snapshot", index=message.index)
        return await incoming.install()


def _unknown() -> MongoError:
    return MongoError(Code.OPERATION_FAILED, "a piece of an unknown snapshot")
