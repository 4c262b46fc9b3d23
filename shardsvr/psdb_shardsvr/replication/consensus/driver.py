"""The Raft driver, which performs the I/O that the pure Raft core (`psdb_raft`) requests.

The core tracks only log positions; the entries themselves are in the engine's journal. Each loop
iteration collects events (appended entries, messages, finished writes). Then `_pump` processes the
core's `Ready` batches until none is left:

- The term and vote are persisted first. The core withholds messages that depend on them.
- Entries are sent to followers (`LogSender`) in parallel with the local disk write.
- Log operations run in order (`StorageQueue`).
- Committed entries are applied (`ApplyLoop`).

Invariants: entries that the engine appended are reported only to a core that is the leader. The
engine steps down in the same loop iteration as the core. Only committed entries are applied.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.errors import MongoError
from psdb_raft.core import Raft
from psdb_raft.log import LogTable
from psdb_raft.messages import InstallSnapshot, Message
from psdb_raft.values import HardState, Position, Ready, Role, RoleChange
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.consensus.apply_loop import ApplyLoop
from psdb_shardsvr.replication.consensus.log_sender import LogSender
from psdb_shardsvr.replication.consensus.raft_config import TICK_SECONDS, raft_config, settings_of
from psdb_shardsvr.replication.consensus.storage_queue import StorageQueue
from psdb_shardsvr.replication.states import not_primary, stepped_down
from psdb_store.engine import Engine
from psdb_store.errors import DiskFullError, StorageDamagedError
from psdb_store.log.hard_state import THREAD
from psdb_world.background import BackgroundTasks
from psdb_world.futures import shield
from psdb_world.ports import World

DISK_FAILED: Final = "the disk failed"


class Driver:
    """Connects one member's Raft core to its storage engine.

    Attributes:
        core: The Raft state machine.
        engine: The storage engine. Installing a snapshot replaces it.
        may_rest: The ticks of a set's only member pause until its next work. They time nothing
            meanwhile, and add up in a process with hundreds of members.
        storage: The queue of log operations.
        tasks: Starts the background work.
        noop_index: The index of this term's initial no-op, or 0 if the member is not the leader or
            leads only to pass its entries on.
        on_role: Called after the role, term or leader changes.
        on_config: Called after a new configuration takes effect.
        on_progress: Called after the commit index or a peer's position advances.
        on_snapshot: Called when a peer needs a snapshot.
        on_install: Installs a received snapshot.
        applies: Returns whether a follower may currently apply entries.
        is_needed: Returns whether the set has no majority without this member.
        send: Sends a message and its log lines to a member.
    """

    def __init__(self, world: World, engine: Engine, group: str) -> None:
        self._world = world
        self.log = world.log.bind(component="REPL")
        self.engine = engine
        self.tasks = BackgroundTasks(world)
        self.noop_index = 0
        self.on_role: Callable[[RoleChange], None] = _ignore
        self.on_config: Callable[[ReplSetConfig], None] = _ignore
        self.on_progress: Callable[[], None] = _nothing
        self.on_snapshot: Callable[[str], None] = _ignore
        self.on_install: Callable[[InstallSnapshot], Awaitable[Engine]] | None = None
        self.applies: Callable[[], bool] = lambda: True
        self.is_needed: Callable[[], bool] = lambda: False
        self.send: Callable[[Message, list[bytes]], None] = _ignore_message
        self.storage = StorageQueue(self)
        self._appended: deque[tuple[int, int]] = deque()
        self._saving: asyncio.Task[None] | None = None
        self._unsaved_state: HardState | None = None
        self._scheduled = False
        self._apply_loop = ApplyLoop(self, engine.commit_index)
        self._sender = LogSender(self)
        self._waiting_for_transfer: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._reads: dict[int, asyncio.Future[int | None]] = {}
        self._read_number = 0
        self._syncs = 0
        self._elected: RoleChange | None = None
        self.is_closed = False
        self.may_rest = False
        self.core = self._make_core(group)
        self._bind()

    # -- lifecycle -------------------------------------------------------------------------------

    def _make_core(self, group: str) -> Raft:
        """Create the Raft core from the state that the engine recovered."""
        engine = self.engine
        configs = [
            (index, raft_config(ReplSetConfig.parse(document), group))
            for index, document in engine.state.memberships
        ]
        before, runs = engine.raft_log.terms()
        log = LogTable(Position(*before))
        if runs:
            log.extend(engine.log_end, tuple(runs), engine.journal.size_bytes)
        config = ReplSetConfig.parse(engine.state.memberships[-1][1]) if configs else None
        return Raft(
            engine.member.id,
            group,
            below=self._world.random.below,
            hard_state=HardState(engine.member.term, engine.member.vote),
            log=log,
            configs=configs,
            commit=engine.commit_index,
            settings=settings_of(config),
        )

    def _bind(self) -> None:
        self.engine.writer.on_append = self._on_append
        self.engine.raft_log.on_durable = self._on_durable
        self.engine.raft_log.on_inline_flush = self._pump
        self.engine.writer.on_failed = self._on_failed
        self.engine.raft_log.terms_to = self._manifest_terms

    def _report_applied(self) -> None:
        """A new leader's entries can record a later commit index than its Raft core has learned."""
        self.core.applied_to(min(self.engine.commit_index, self.core.commit))

    def _manifest_terms(self, index: int) -> list[tuple[int, int]]:
        """Return the runs of terms in the log up to an index, for the manifest."""
        log = self.core.log
        return list(log.runs(log.before.index + 1, min(index, log.last_index)))

    def start(self) -> None:
        """Start the tick timer."""
        self._schedule_tick()
        self.schedule()
        if self.engine.writer.failure is not None:
            self._on_failed()

    def close(self) -> None:
        """Stop all activity, including the liveness messages."""
        if self._world.liveness is not None:
            self._world.liveness.close()
        self.abandon()

    def abandon(self) -> None:
        """Stop all activity, but leave the liveness thread to the member's next driver."""
        self.is_closed = True
        if self._timer is not None:
            self._timer.cancel()
        self.storage.cancel()
        self._apply_loop.cancel()
        self.engine.writer.on_append = None
        self.engine.raft_log.on_durable = self.engine.raft_log.on_inline_flush = _nothing
        self.engine.writer.on_failed = _nothing
        self._end_transfer()
        for waiter in self._reads.values():
            if not waiter.done():
                waiter.set_result(None)

    def _schedule_tick(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(TICK_SECONDS, self._tick)

    def _rest_if_idle(self) -> None:
        is_alone = self.engine.journal.is_sole_copy and len(self.core.config.members) == 1
        if is_alone and self._timer is not None and not self.storage.is_busy:
            self._timer.cancel()
            self._timer = None

    def _tick(self) -> None:
        if self.is_closed:
            return
        self._schedule_tick()
        if self._world.liveness is not None:
            self._world.liveness.alive()
        self._report_appended()
        if (syncs := self._world.disk.syncs(THREAD)) != self._syncs:
            self._syncs = syncs
            self.core.disk_progressed()
        self.core.tick()
        if self.core.is_paused:
            self._freeze_log(not self.is_needed())
        self.engine.journal.is_sole_copy = self.is_serving and self.core.is_sole_voter
        if not self.storage.is_busy:
            # Reported once per tick rather than per entry, as no peer is waiting for it.
            self._report_applied()
        first = self.engine.journal.first_index
        if first - 1 > self.core.log.before.index and not self.storage.is_busy:
            self.core.compacted(min(first - 1, self.core.applied))
        if self._waiting_for_transfer and not self.core.is_transferring:
            self._end_transfer()
        self._pump()
        self._apply_loop.run()  # a delay or a fail point may have paused it
        if self.may_rest:
            self._rest_if_idle()

    def schedule(self) -> None:
        """Process the core's output in the next loop iteration."""
        if not self._scheduled and not self.is_closed:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._pump)

    async def pause(self) -> None:
        """Stop storing entries, terms and votes, and wait for those that are being stored.

        Every write waits for a majority, so a member that `is_needed` goes on storing them. A copy
        of its files is still valid; see `Journal.is_being_copied`.
        """
        self.core.pause()
        self._freeze_log(not self.is_needed())
        if self.core.is_leader and not self.noop_index:
            self.step_down(self.core.frozen, "fsyncLock")
        await self.settled()
        await self._apply_loop.prepared()
        if self._saving is not None:
            await shield(self._saving)

    def resume(self) -> None:
        self.core.is_paused = False
        self._freeze_log(False)

    def _freeze_log(self, is_frozen: bool) -> None:
        self.core.is_log_frozen = is_frozen
        self.engine.journal.is_being_copied = self.core.is_paused
        if self._unsaved_state is not None and not is_frozen:
            self._save(self._unsaved_state)

    # -- events ----------------------------------------------------------------------------------

    def _on_append(self, index: int, size_bytes: int) -> None:
        self._appended.append((index, size_bytes))
        self.schedule()

    def on_storage_idle(self) -> None:
        """Continue after the storage queue has drained."""
        if not self.is_closed:
            self._on_durable()
            self._apply_loop.run()

    def _on_durable(self) -> None:
        self._report_appended()  # a synchronous disk write finishes before the next `_pump`
        if not self.storage.is_busy:
            self.core.durable_to(self.engine.journal.durable.index, self.storage.generation)
            self.schedule()

    def _on_failed(self) -> None:
        """Stop permanently, because a member with a failed disk cannot guarantee durability.

        Waiting clients get a retryable error, since the other members have the write or will accept
        it. If there are no other voters, clients get the disk error instead. A member that recovers
        gets a new driver.
        """
        failure, alone = self.engine.writer.failure, len(self.core.config.voters) == 1
        if isinstance(failure, DiskFullError) and self.is_serving and alone:
            self.abandon()  # no other member could take over, so it goes on serving reads
            return
        self.core.step_down(cause=DISK_FAILED)
        self._end_term(failure if alone else None)
        self.abandon()
        self.on_role(RoleChange(Role.FOLLOWER, self.core.term, None, self.core.resigned))

    def step(self, message: Message) -> None:
        """Process a Raft message from another member."""
        if self.is_closed:
            return
        self._report_appended()
        self.core.step(message)
        if self.noop_index and not self.core.is_leader:
            self._pump()  # immediately: the engine must not append in a term that has ended
        else:
            self.schedule()

    def unreachable(self, member_id: str) -> None:
        """Report that a message to a member could not be sent."""
        if not self.is_closed:
            self.core.unreachable(member_id)
            self.schedule()

    def bootstrap(self, membership: Document, entries: int) -> None:
        """Append the first configuration at the position that `core.bootstrap` assigned.

        `entries` is the newest entry format that all members can read.
        """
        position = self.core.log.last
        self.engine.writer.on_append = None
        index = self.engine.raft_log.bootstrap(position.term, membership, entries)
        self.engine.writer.on_append = self._on_append
        assert index == position.index, "the log moved while the group was founded"

    def _report_appended(self) -> None:
        """Report to the core the entries that the engine appended as leader."""
        while self._appended:
            index, size = self._appended.popleft()
            config = None
            if self.engine.state.memberships and self.engine.state.memberships[-1][0] == index:
                config = raft_config(ReplSetConfig.parse(self.engine.state.memberships[-1][1]))
            self.core.appended(index, self.engine.writer.term, size_bytes=size, config=config)

    # -- output of the core ----------------------------------------------------------------------

    def _pump(self) -> None:
        self._scheduled = False
        if self.is_closed:
            return
        if self.may_rest and self._timer is None:
            self._schedule_tick()
        self._report_appended()
        if self.core.wanted > self.core.applied and not self.storage.is_busy:
            self._report_applied()
        while True:
            ready = self.core.ready()
            if not ready:
                break
            self._process_ready(ready)
        if self._elected is not None and not self.storage.is_busy and self.core.priority > 0:
            try:
                if self._apply_loop.catch_up(self._elected.term):
                    self._begin_term()
            except StorageDamagedError as error:  # an entry changes a damaged collection
                self.engine.writer.fail(error.copy())

    def _process_ready(self, ready: Ready) -> None:
        if ready.hard_state is not None:
            self._save(ready.hard_state)
        if ready.role is not None:
            self._change_role(ready.role)
        for operation in ready.storage:
            self.storage.put(operation)
        for message in ready.messages:
            self._sender.send(message)
        if ready.config is not None:
            self.on_config(ReplSetConfig.parse(ready.config.config.data))
        if ready.committed is not None:
            self._apply_loop.advance(ready.committed)
            self._apply_loop.run()
        for read in ready.reads:
            waiter = self._reads.pop(read.context, None)
            if waiter is not None and not waiter.done():
                waiter.set_result(read.index)
        for snapshot in ready.snapshots:
            self.on_snapshot(snapshot.to)
        for member_id, index in ready.set_back:
            row = ReplSetConfig.parse(self.core.config.data).by_member_id(member_id)
            self.log.warning(
                7200092,
                "A member runs on an older copy of its data directory, and is catching up",
                member=member_id if row is None else row.host,
                acknowledged=index,
            )
        if ready.progressed:
            self.on_progress()

    def _save(self, state: HardState) -> None:
        """Persist the term and vote in the background, and then notify the core."""
        self._unsaved_state = state
        if self._saving is None:
            self._saving = self.tasks.keep(self._save_hard_states())

    async def _save_hard_states(self) -> None:
        """Persist hard states one at a time. A newer one supersedes any that is waiting."""
        try:
            while self._unsaved_state is not None and not (
                self.is_closed or self.core.is_log_frozen
            ):
                state, self._unsaved_state = self._unsaved_state, None
                await self.engine.member.advance(state.term, state.vote)
                if not self.is_closed:
                    self.core.saved_hard_state(state)
                    self._pump()
        except (MongoError, OSError) as error:
            self.engine.fail_disk(error, "the member's file")
        finally:
            self._saving = None

    # -- snapshots -------------------------------------------------------------------------------

    async def install(self, message: InstallSnapshot) -> bool:
        """Replace the engine with a received snapshot. Return whether that succeeded."""
        assert self.on_install is not None
        try:
            self.engine = await self.on_install(message)
        except (MongoError, OSError) as error:
            # The old engine is closed and its files may be replaced, so a restart is required.
            self.engine.fail_disk(error, "a snapshot")
            return False
        self._bind()
        self._apply_loop.advance(message.index)
        return True

    async def settled(self) -> None:
        """Wait until the storage queue is empty or the driver is closed."""
        self._pump()
        await self.storage.settled()

    def snapshot_finished(self, member_id: str, index: int | None) -> None:
        """Report the result of a snapshot transfer: its index, or None if it failed."""
        if not self.is_closed:
            self.core.snapshot_finished(member_id, index)
            self.schedule()

    # -- roles -----------------------------------------------------------------------------------

    def _change_role(self, change: RoleChange) -> None:
        self._end_term()
        self._end_transfer()
        if change.role is Role.LEADER:
            self._elected = change
        self.on_role(change)

    def _end_term(self, interruption: MongoError | None = None) -> None:
        self._elected = None
        self._appended.clear()
        if self._apply_loop.end_catch_up() or self.noop_index:
            self.noop_index = 0
            self.engine.raft_log.step_down(not_primary(), interruption or stepped_down())

    def _begin_term(self) -> None:
        """Append the new term's no-op, which must commit before requests are served."""
        assert self._elected is not None
        change, self._elected = self._elected, None
        self._apply_loop.end_catch_up()
        self.noop_index = self.engine.raft_log.begin_term(change.term)
        self.schedule()

    @property
    def is_serving(self) -> bool:
        """Whether this member is an electable leader whose no-op is committed and applied."""
        index = self.noop_index
        return 0 < index <= self.engine.commit_index and self.core.priority > 0

    @property
    def has_committed_alone(self) -> bool:
        """Whether this member leads as the only voter, and the core has committed the whole log."""
        journal = self.engine.journal
        is_leading = self.noop_index > 0 and not self.is_closed
        return journal.is_sole_copy and is_leading and self.core.commit >= journal.end.index

    # -- linearizable reads ----------------------------------------------------------------------

    async def read_index(self) -> int | None:
        """Confirm leadership with a quorum (Raft's ReadIndex). Return None if it was lost."""
        self._read_number += 1
        number = self._read_number
        waiter: asyncio.Future[int | None] = asyncio.get_running_loop().create_future()
        self._reads[number] = waiter
        self.core.read_index(number)
        self.schedule()
        return await waiter

    # -- leadership transfer ---------------------------------------------------------------------

    def transfer_leadership(self, to: str | None = None) -> bool:
        """Start transferring leadership to `to` or the best candidate; return whether it started.

        The core must first know of every appended entry. Otherwise a candidate with an incomplete
        log would campaign immediately and lose.
        """
        self._report_appended()
        begun = self.core.transfer(to) is None
        self.schedule()
        return begun

    def step_down(self, freeze_ticks: int, cause: str) -> None:
        """Step down immediately and do not campaign for `freeze_ticks`. `cause` is logged.

        The engine steps down in the same loop iteration, so that it cannot append an entry in a
        term that this member no longer leads.
        """
        self._report_appended()
        self.core.step_down(freeze_ticks, cause)
        self._pump()

    def regroup(self, group: str) -> None:
        """Stop voting and leading, and follow `group` from now on; see `Raft.regroup`."""
        self._report_appended()
        self.core.regroup(group)
        self._pump()

    async def transfer_ended(self) -> None:
        """Wait for a leadership transfer to end. New writes are held back during a transfer."""
        while self.core.is_transferring and not self.is_closed:
            waiter: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiting_for_transfer.append(waiter)
            await waiter

    def _end_transfer(self) -> None:
        waiting, self._waiting_for_transfer = self._waiting_for_transfer, []
        for waiter in waiting:
            if not waiter.done():
                waiter.set_result(None)


def _nothing() -> None:
    """Do nothing: the default for a callback."""


def _ignore(_: Any) -> None:
    """Do nothing: the default for a callback."""


def _ignore_message(_: Message, _lines: list[bytes]) -> None:
    """Do nothing: the default for a callback."""
