"""An invariant checker that verifies Raft's safety properties at every step of a simulation.

It observes every append, truncation, commit, election and outgoing message of real members, and
compares logs by their hash chains: equal hashes mean equal histories. It also checks three
properties of the member around the Raft core. A message relies only on state that survives a
restart. A leader serves only after all entries committed by earlier leaders are committed locally.
A rollback leaves the retryable write records consistent with the remaining log.
"""

from __future__ import annotations

import contextlib
import random
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

from psdb_raft.messages import Message, PreVote, PreVoteResponse, VoteResponse
from psdb_raft.values import Role, RoleChange
from psdb_shardsvr.member import Member
from psdb_shardsvr.replication.consensus.driver import Driver
from psdb_shardsvr.replication.transport import Transport
from psdb_store.files.snapshot import IncomingSnapshot
from psdb_store.log.entry import LogEntry
from psdb_store.log.journal import Journal
from psdb_store.log.lines import has_valid_checksum, line_hash
from psdb_store.log.segments import Position, entry_index, entry_term
from psdb_store.records.sessions import unpack_runs
from psdb_store.state_machine import StateMachine
from sim.loop import OWNER
from sim.workloads.workload import Violation
from support.simdisk import SimDisk

Entry = tuple[int, str]


class InvariantChecker:
    """The observed behavior of all members, by machine name.

    Attributes:
        logs: Each member's log, as index to (term, hash).
        committed: Index to (term, hash), from the first member that committed the entry.
        leaders: Term to member id.
        homes: Member id to its first machine. A copy may have the same id for a while.
        violations: The violations found, kept because a member's task may swallow the exception.
        promised: Member id to the highest term in which it sent a message.
        statements: Session to entry to transaction number and statements.
        elections: The number of terms that began.
        snapshots: The number of installed snapshots.
        loss, again, late: The probabilities that a Raft message is lost, duplicated or delayed.
    """

    def __init__(self, rng: random.Random, disk_of: Callable[[str], SimDisk]) -> None:
        self._rng = rng
        self._disk_of = disk_of
        self.logs: dict[str, dict[int, Entry]] = {}
        self.committed: dict[int, Entry] = {}
        self.histories: dict[tuple[int, int], str] = {}
        self.leaders: dict[int, str] = {}
        self.votes: dict[tuple[int, str], str] = {}
        self.homes: dict[str, str] = {}
        self.promised: dict[str, int] = {}
        self.statements: dict[bytes, dict[tuple[int, Entry], tuple[int, frozenset[int]]]] = {}
        self._undoing: dict[bytes, None] = {}
        self.violations: list[Violation] = []
        self.elections = 0
        self.undone = self.snapshots = 0
        self.loss = self.again = self.late = 0.0

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        """Observe all members for the duration of the context."""
        referee = self

        def around(
            owner: type[Any],
            name: str,
            after: Callable[..., None] | None = None,
            before: Callable[..., None] | None = None,
        ) -> Any:
            real = getattr(owner, name)

            def wrapped(this: Any, *args: Any, **kwargs: Any) -> Any:
                if before is not None:
                    before(this, *args, **kwargs)
                result = real(this, *args, **kwargs)
                if after is not None:
                    after(this, *args, **kwargs)
                return result

            wrapped.__qualname__ = real.__qualname__
            return mock.patch.object(owner, name, wrapped)

        with (
            around(Journal, "_enqueue", referee._took_in),
            around(Journal, "truncate", before=referee._cuts),
            around(StateMachine, "commit_to", before=referee._commits),
            around(Driver, "_bind", referee._started),
            around(Driver, "_change_role", referee._changed_role),
            around(StateMachine, "undo_to", before=referee._undoes, after=referee._undid),
            around(Member, "on_step_up", before=referee._serves),
            around(IncomingSnapshot, "install", before=referee._installs),
            mock.patch.object(Transport, "send", referee._sender(Transport.send)),
        ):
            yield

    def violation(self, text: str) -> Violation:
        """Note a violation; the caller raises it."""
        self.violations.append(Violation(text))
        return self.violations[-1]

    # -- logs --------------------------------------------------------------------------------------

    def _log(self) -> dict[int, Entry]:
        return self.logs.setdefault(OWNER.get().name, {})

    def _enter(self, index: int, term: int, hash_: str) -> None:
        known = self.histories.setdefault((index, term), hash_)
        if known != hash_:
            raise self.violation(f"log matching: two histories end at entry {index} of term {term}")
        self._log()[index] = (term, hash_)

    def _took_in(self, _journal: Journal, at: Position, bare: bytes) -> None:
        self._enter(at.index, at.term, at.hash)
        if b',"lsid":' in bare:
            self._note_statements(bare, (at.index, (at.term, at.hash)))

    # -- statements --------------------------------------------------------------------------------

    def _note_statements(self, bare: bytes, place: tuple[int, Entry]) -> None:
        entry = LogEntry.parse(bare)
        lsid, number = entry.lsid, entry.txn_number
        if lsid is not None and number is not None:
            of_session = self.statements.setdefault(lsid, {})
            of_session[place] = (number, frozenset(entry.statements))

    def _undoes(self, state: StateMachine, index: int) -> None:
        tail = state.versions.tail
        self._undoing = {
            entry.session[0]: None
            for entry in tail if entry.index > index and entry.session is not None
        }  # fmt: skip

    def _undid(self, state: StateMachine, index: int) -> None:
        """Compare the retryable write records with the remaining log."""
        log = self._log()
        for lsid in self._undoing:
            left = [
                executed
                for (at, entry), executed in self.statements[lsid].items()
                if at <= index and entry in (log.get(at), self.committed.get(at))
            ]
            record = state.sessions.get(lsid)
            known = record and (record.txn_number, frozenset(unpack_runs(record.runs)))
            number = max((number for number, _ in left), default=0)
            ids = frozenset[int]().union(*(ids for one, ids in left if one == number))
            if known != ((number, ids) if left else None):
                raise self.violation(
                    f"{OWNER.get().name} undid up to {index} and knows statements {known}, "
                    f"not {number, ids}"
                )

    def _cuts(self, journal: Journal, end: Position) -> None:
        log = self._log()
        for index in range(end.index + 1, journal.end.index + 1):
            entry = log.pop(index, None)
            if entry is not None and self.committed.get(index) == entry:
                raise self.violation(f"{OWNER.get().name} cuts entry {index}, which is committed")
            self.undone += 1

    def _started(self, driver: Driver, *_: Any) -> None:
        """Read the log that a member loaded from disk, at startup or after a snapshot."""
        name = OWNER.get().name
        self._check_promises(name, driver)
        log = self.logs[name] = {}
        end = driver.engine.journal.end
        for line in self._stored_lines(name):
            index = entry_index(line) if has_valid_checksum(line) else 0
            if 0 < index <= end.index:
                log[index] = (entry_term(line), line_hash(line))
        for index, (term, hash_) in log.items():
            if self.histories.setdefault((index, term), hash_) != hash_:
                raise self.violation(f"{name} restarts with another history at {index}")
        if end.index and self.histories.setdefault((end.index, end.term), end.hash) != end.hash:
            raise self.violation(f"{name} restarts with another history up to {end.index}")
        kept = end.index >= driver.engine.journal.first_index
        if kept and log.get(end.index) != (end.term, end.hash):
            raise self.violation(f"{name} restarts with a log that is not what its disk says")

    def _stored_lines(self, name: str) -> list[bytes]:
        files = self._disk_of(name).files()
        segments = sorted(path for path in files if path.startswith("/data/journal/"))
        return [line for path in segments for line in files[path].split(b"\n")]

    def _commits(self, state: StateMachine, index: int) -> None:
        log = self._log()
        for at in range(state.versions.commit_index + 1, index + 1):
            entry = log.get(at)
            if entry is None:
                raise self.violation(f"{OWNER.get().name} commits entry {at}, which it has not")
            known = self.committed.setdefault(at, entry)
            if known != entry:
                raise self.violation(f"{OWNER.get().name} commits another entry at {at}")

    def _installs(self, _incoming: IncomingSnapshot) -> None:
        self.snapshots += 1

    def _check_promises(self, name: str, driver: Driver) -> None:
        """Compare a member's recovered state with the messages that it has sent."""
        core = driver.core
        if self.homes.setdefault(core.id, name) != name:
            return  # a copy that has not been detected yet: the others reply to the original
        if core.term < self.promised.get(core.id, 0):
            said = self.promised[core.id]
            raise self.violation(f"{name} spoke in term {said}, knows {core.term}")
        vote = self.votes.get((core.term, core.id))
        if vote is not None and core.vote != vote:
            raise self.violation(f"{name} voted in term {core.term} for {vote}, not {core.vote}")

    # -- elections ---------------------------------------------------------------------------------

    def _changed_role(self, driver: Driver, change: RoleChange) -> None:
        if change.role is not Role.LEADER:
            return
        self.elections += 1
        id_, name = driver.core.id, OWNER.get().name
        if self.homes.setdefault(id_, name) != name:
            raise self.violation(f"{name} leads under the id of {self.homes[id_]}")
        if self.leaders.setdefault(change.term, id_) != id_:
            raise self.violation(f"two leaders in term {change.term}")
        log = self._log()
        first = min(log, default=driver.engine.log_end + 1)
        for index, entry in self.committed.items():
            if index >= first and log.get(index) != entry:
                raise self.violation(f"leader completeness: {OWNER.get().name} lacks entry {index}")

    def _serves(self, member: Member) -> None:
        """Check that a new leader serves only after it has committed all earlier commits."""
        replica_set = member.replica_set
        if replica_set is None or replica_set.driver is None:
            return
        term, known = replica_set.driver.core.term, member.engine.commit_index
        before = max((at for at, (of, _) in self.committed.items() if of < term), default=0)
        if known < before:
            raise self.violation(
                f"{OWNER.get().name} serves in term {term}, committed {known}, not {before}"
            )

    def _sender(self, real: Any) -> Any:
        """Check messages, and drop, duplicate or delay some of them."""
        referee, rng = self, self._rng

        def send(transport: Transport, message: Message, lines: list[bytes]) -> None:
            if type(message) not in (PreVote, PreVoteResponse):  # they are of the next term
                referee.promised[message.sender] = max(
                    message.term, referee.promised.get(message.sender, 0)
                )
            if type(message) is VoteResponse and message.granted:
                key = (message.term, message.sender)
                if referee.votes.setdefault(key, message.to) != message.to:
                    raise referee.violation(f"{message.sender} votes twice in term {message.term}")
            if rng.random() < referee.loss:
                return
            if rng.random() < referee.again:
                real(transport, message, lines)
            if rng.random() < referee.late:
                loop: Any = transport._set.world.clock.loop  # type: ignore[attr-defined]
                loop.call_later(rng.random() ** 3, real, transport, message, lines)
                return
            real(transport, message, lines)

        return send
