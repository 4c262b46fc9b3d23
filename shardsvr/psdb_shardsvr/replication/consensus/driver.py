"""The layer around the consensus core: carries out its orders, and tells it of the results.

The core (`psdb_raft`) holds positions only; the lines are in the engine's journal. One turn of the
loop collects what happened (entries appended, messages, a finished write), then `_pump` takes the
core's bundles until there is nothing left to do:

- a term or vote is saved first; the core holds back what relies on it;
- entries go to the followers (`LogSender`) while this member's own disk writes them;
- orders to the log are carried out one after the other (`StorageQueue`);
- what is committed is applied (`ApplyLoop`).

Invariants: only a leader's core hears of entries that the engine appended by itself; the engine
steps down in the same turn in which the core does; nothing is applied that the core did not
commit.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Any, Final

from psdb_base.errors import MongoError
from psdb_base.values import Document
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
from psdb_world.ports import World

DISK_FAILED: Final = "the disk failed"


class Driver:
    """One member's core, and the engine that it drives.

    Attributes:
        core: The state machine.
        engine: The store; installing a snapshot brings another.
        storage: Orders to the log.
        is_closed: It does nothing more.
        noop_index: The no-op of this leadership, 0 when this member does not lead.
        on_role: Called after the role, term or leader changed.
        on_config: Called after another configuration is in effect.
        on_progress: Called after the commit index or a peer's position moved.
        on_snapshot: Called when a peer needs a snapshot.
        on_install: Carries out the installation of a snapshot.
        applies: Whether a follower applies entries now.
        send: Sends a message with its lines to a member.

    """

    def __init__(self, world: World, engine: Engine, group: str) -> None:
        self._world = world
        self.log = world.log.bind(component="REPL")
        self.engine = engine
        self.noop_index = 0
        self.on_role: Callable[[RoleChange], None] = _ignore
        self.on_config: Callable[[ReplSetConfig], None] = _ignore
        self.on_progress: Callable[[], None] = _nothing
        self.on_snapshot: Callable[[str], None] = _ignore
        self.on_install: Callable[[InstallSnapshot], Awaitable[Engine]] | None = None
        self.applies: Callable[[], bool] = lambda: True
        self.send: Callable[[Message, list[bytes]], None] = _ignore_message
        self.storage = StorageQueue(self)
        self._appended: deque[tuple[int, int]] = deque()
        self._saving: asyncio.Task[None] | None = None
        self._promise: HardState | None = None
        self._scheduled = False
        self._apply_loop = ApplyLoop(self, engine.commit_index)
        self._sender = LogSender(self)
        self._waiting_for_transfer: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._reads: dict[int, asyncio.Future[int | None]] = {}
        self._read_number = 0
        self._elected: RoleChange | None = None
        self.is_closed = False
        self.core = self._make_core(group)
        self._bind()

    # -- life ------------------------------------------------------------------------------------

    def _make_core(self, group: str) -> Raft:
        """Make the core of what the engine recovered."""
        engine = self.engine
        configs = [
            (index, raft_config(ReplSetConfig.parse(document)))
            for index, document in engine.state.memberships
        ]
        before, runs = engine.raft_log.recovered_terms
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
        self.engine.writer.on_failed = self._on_failed
        self.engine.raft_log.terms_to = self._manifest_terms

    def _manifest_terms(self, index: int) -> list[tuple[int, int]]:
        """Return the runs of terms in the log up to an index, for the manifest."""
        log = self.core.log
        return list(log.runs(log.before.index + 1, min(index, log.last_index)))

    def start(self) -> None:
        """Begin to let time pass."""
        self._timer = asyncio.get_running_loop().call_later(TICK_SECONDS, self._tick)
        self.schedule()

    def close(self) -> None:
        """Do nothing more, and show no sign of life."""
        self.is_closed = True
        if self._world.liveness is not None:
            self._world.liveness.close()
        if self._timer is not None:
            self._timer.cancel()
        self.storage.cancel()
        self._apply_loop.cancel()
        self.engine.writer.on_append = None
        self.engine.raft_log.on_durable = self.engine.writer.on_failed = _nothing
        self._end_transfer()
        for waiter in self._reads.values():
            if not waiter.done():
                waiter.set_result(None)

    def _tick(self) -> None:
        if self.is_closed:
            return
        self._timer = asyncio.get_running_loop().call_later(TICK_SECONDS, self._tick)
        if self._world.liveness is not None:
            self._world.liveness.alive()
        self._tell_appended()
        self.core.tick()
        self.engine.journal.is_sole_copy = self.is_serving and len(self.core.config.voters) == 1
        if not self.storage.is_busy:
            # Not after each entry: nobody waits for it.
            self.core.applied_to(self.engine.commit_index)
        first = self.engine.journal.first_index
        if first - 1 > self.core.log.before.index and not self.storage.is_busy:
            self.core.compacted(min(first - 1, self.core.applied))
        if self._waiting_for_transfer and not self.core.is_transferring:
            self._end_transfer()
        self._pump()
        self._apply_loop.run()  # a fail point may have held it back

    def schedule(self) -> None:
        """Have the core's orders carried out in the next turn of the loop."""
        if not self._scheduled and not self.is_closed:
            self._scheduled = True
            asyncio.get_running_loop().call_soon(self._pump)

    # -- what happened ---------------------------------------------------------------------------

    def _on_append(self, index: int, size_bytes: int) -> None:
        self._appended.append((index, size_bytes))
        self.schedule()

    def orders_done(self) -> None:
        """Go on after orders that had to wait for the disk."""
        if not self.is_closed:
            self._on_durable()
            self._apply_loop.run()

    def _on_durable(self) -> None:
        self._tell_appended()  # a write on the loop's own thread ends before the next pump
        if not self.storage.is_busy:
            self.core.durable_to(self.engine.journal.durable.index, self.storage.generation)
            self.schedule()

    def _on_failed(self) -> None:
        """Stop for good: a member whose disk failed promises nothing any more.

        Who waits here is told to ask again: the others have the write, or will take it. Where there
        are no others, the engine says what is wrong.
        """
        alone = len(self.core.config.voters) == 1
        self.core.step_down(cause=DISK_FAILED)
        self._end_term(self.engine.writer.failure if alone else None)
        self.close()
        self.on_role(RoleChange(Role.FOLLOWER, self.core.term, None, self.core.resigned))

    def step(self, message: Message) -> None:
        """Take in another member's message."""
        if self.is_closed:
            return
        self._tell_appended()
        self.core.step(message)
        if self.noop_index and not self.core.is_leader:
            self._pump()  # at once: the engine must not append in a term that is over for it
        else:
            self.schedule()

    def unreachable(self, member_id: str) -> None:
        """Take note that a message to a member did not go out."""
        if not self.is_closed:
            self.core.unreachable(member_id)
            self.schedule()

    def bootstrap(self, membership: Document, entries: int) -> None:
        """Append the first configuration at the position that `core.bootstrap` gave.

        `entries` is the format that all members read.
        """
        position = self.core.log.last
        self.engine.writer.on_append = None
        index = self.engine.raft_log.bootstrap(position.term, membership, entries)
        self.engine.writer.on_append = self._on_append
        assert index == position.index, "the log moved while the group was founded"

    def _tell_appended(self) -> None:
        """Tell the core of the entries that the engine appended as leader."""
        while self._appended:
            index, size = self._appended.popleft()
            config = None
            if self.engine.state.memberships and self.engine.state.memberships[-1][0] == index:
                config = raft_config(ReplSetConfig.parse(self.engine.state.memberships[-1][1]))
            self.core.appended(index, self.engine.writer.term, size_bytes=size, config=config)

    # -- orders ----------------------------------------------------------------------------------

    def _pump(self) -> None:
        self._scheduled = False
        if self.is_closed:
            return
        self._tell_appended()
        if self.core.wanted > self.core.applied and not self.storage.is_busy:
            self.core.applied_to(self.engine.commit_index)
        while True:
            ready = self.core.ready()
            if not ready:
                break
            self._carry_out(ready)
        if self._elected is not None and not self.storage.is_busy:
            self._begin_term()

    def _carry_out(self, ready: Ready) -> None:
        if ready.hard_state is not None:
            self._save(ready.hard_state)
        if ready.role is not None:
            self._change_role(ready.role)
        for order in ready.storage:
            self.storage.put(order)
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
        if ready.progressed:
            self.on_progress()

    def _save(self, state: HardState) -> None:
        """Make term and vote durable; the core is told when they are."""
        self._promise = state
        if self._saving is None:
            self._saving = asyncio.get_running_loop().create_task(self._save_promises())

    async def _save_promises(self) -> None:
        """Save one promise after the other; a newer one stands for those that wait."""
        try:
            while self._promise is not None and not self.is_closed:
                state, self._promise = self._promise, None
                await self.engine.member.advance(state.term, state.vote)
                if not self.is_closed:
                    self.core.saved_hard_state(state)
                    self._pump()
        except (MongoError, OSError) as error:
            self.engine.fail_disk(error, "the member's file")
        finally:
            self._saving = None

    # -- the log ---------------------------------------------------------------------------------

    async def install(self, message: InstallSnapshot) -> bool:
        """Have the store replaced, and go on with the new one; tell whether that was possible."""
        assert self.on_install is not None
        try:
            self.engine = await self.on_install(message)
        except (MongoError, OSError) as error:
            # The old store is closed, and maybe replaced: only the next start can go on.
            self.engine.fail_disk(error, "a snapshot")
            return False
        self._bind()
        self._apply_loop.advance(message.index)
        return True

    async def settled(self) -> None:
        """Return when no order to the log is left to be carried out, or this one is closed."""
        self._pump()
        await self.storage.settled()

    def snapshot_finished(self, member_id: str, index: int | None) -> None:
        """Tell the core how the transfer of a snapshot ended."""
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
        if self.noop_index:
            self.noop_index = 0
            self.engine.raft_log.step_down(not_primary(), interruption or stepped_down())

    def _begin_term(self) -> None:
        """Append the no-op of the new term, before which nothing is served."""
        assert self._elected is not None
        change, self._elected = self._elected, None
        self.noop_index = self.engine.raft_log.begin_term(change.term)
        self.schedule()

    @property
    def is_serving(self) -> bool:
        """Whether it leads, may serve, and its no-op is committed and applied."""
        index = self.noop_index
        return 0 < index <= self.engine.commit_index and self.core.priority > 0

    # -- questions -------------------------------------------------------------------------------

    async def read_index(self) -> int | None:
        """Confirm leadership after this call; None when it was lost."""
        self._read_number += 1
        number = self._read_number
        waiter: asyncio.Future[int | None] = asyncio.get_running_loop().create_future()
        self._reads[number] = waiter
        self.core.read_index(number)
        self.schedule()
        return await waiter

    # -- hand-over -------------------------------------------------------------------------------

    def transfer_leadership(self) -> bool:
        """Begin to hand leadership over to the best member; tell whether there is one to take it.

        The core must know of all that the engine appended: an heir whose log lacks some of it
        would campaign at once, and lose.
        """
        self._tell_appended()
        begun = self.core.transfer() is None
        self.schedule()
        return begun

    def step_down(self, freeze_ticks: int, cause: str) -> None:
        """Step down at once, and do not campaign for so many ticks; the log says why.

        The engine steps down in the same turn: an entry that it appended after the core did
        would be of no term that it leads.
        """
        self._tell_appended()
        self.core.step_down(freeze_ticks, cause)
        self._pump()

    async def transfer_ended(self) -> None:
        """Wait while leadership is being handed over: nothing new is written meanwhile."""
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
    """Stand in for a callback not yet set."""


def _ignore(_: Any) -> None:
    """Stand in for a callback not yet set."""


def _ignore_message(_: Message, _lines: list[bytes]) -> None:
    """Stand in for a callback not yet set."""
