"""Two-phase commit: what the first shard that a transaction has written to sees to for all.

The phases of its coordinator (`psdb_shardsvr.sharding.coordinator` says what holds for those):

- `prepare`: every participant puts its part into its log and votes with the time of that entry. A
  vote counts when that entry is committed. One that says no, or does not vote in time, decides:
  aborted. So does a failover, as nobody knows which votes the primary before had.
- `decide`: the document says what was decided, and the participants are told until all have
  heard it. The commit's time is the latest of the votes': no participant has shown later reads what
  the transaction has changed, since these wait for the decision.

The participants are noted before the first of them prepares, and the decision is committed before
anybody hears of it. When the document goes, this shard's session record has the outcome, for those
who ask again.

This shard does its own part while the others do theirs. Its vote needs no wait: the decision
follows it in the same log, and is not committed without it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable
from typing import TYPE_CHECKING, Any, Final, TypeVar

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.errors import Code, MongoError
from psdb_base.session_id import SessionId
from psdb_base.values import Document
from psdb_server.labels import RETRYABLE_CODES
from psdb_shardsvr.sharding.coordinator import Coordinator, Kind, Phase
from psdb_world.hybrid_clock import time_of

if TYPE_CHECKING:
    from psdb_shardsvr.member import Member

T = TypeVar("T")
COLLECTION: Final = "transaction_coordinators"
_PREPARE: Final[Document] = {"_shardsvrPrepareTransaction": 1}
_PAUSE_SECONDS: Final = 0.1


class TwoPhaseCommit(Coordinator):
    """The commit of one transaction.

    Its document has `_id` (`lsid`, `txnNumber`), `participants` (`shard` and `host` of each) and,
    once it is there, `decision`: `commitTimestamp`, or the `code` and `reason` of the abort.
    """

    @property
    def ns(self) -> str:
        """What `currentOp` shows: it is about no collection."""
        return "admin.$cmd"

    @property
    def _participants(self) -> list[Document]:
        """The others first: they work while this shard does."""
        rows: list[Document] = self.document["participants"]
        return sorted(rows, key=self._is_here)

    async def run(self) -> None:
        """Carry it out; whoever asks later finds the outcome in the session's record."""
        try:
            await super().run()
        finally:
            self.member.transactions.committing.pop(_key(self.document), None)

    def _is_free(self) -> bool:
        """Tell whether this shard's part has nothing to wait for; else it is asked as all are."""
        member = self.member
        return not member.fsync_lock.locks and _key(self.document)[0] not in member.steps.turns

    def _is_here(self, participant: Document) -> bool:
        return bool(participant["shard"] == self.member.shard_name)

    async def prepare(self) -> None:
        """Have everybody vote."""
        seconds = self.member.parameters["transactionLifetimeLimitSeconds"]
        try:
            async with asyncio.timeout(seconds):
                votes = await _together(map(self._vote, self._participants))
        except TimeoutError:
            self._abort(MongoError(Code.EXCEEDED_TIME_LIMIT, "a participant did not vote in time"))
        except MongoError as error:
            self._abort(error)
        else:
            self.end_phase(decision={"commitTimestamp": max(votes)})

    async def _vote(self, participant: Document) -> Timestamp:
        if self._is_here(participant) and self._is_free():
            lsid, number = _key(self.document)
            part = self.member.transactions.latest.get(lsid)
            if part is not None and part.number == number and part.is_open and not part.work.made:
                return time_of(part.work.prepare_now("commitTransaction", lsid, number).at)
        while True:
            try:
                reply = await self._ask(participant, _PREPARE)
            except MongoError as error:
                if error.code not in RETRYABLE_CODES:
                    raise error.with_context(f"from shard {participant['shard']}") from error
                await asyncio.sleep(_PAUSE_SECONDS)
            else:
                time: Timestamp = reply["prepareTimestamp"]
                return time

    async def give_up(self) -> None:
        """Decide for the abort: who has voted what is not known any more."""
        self._abort(MongoError(Code.NO_SUCH_TRANSACTION, "the coordinator has failed over"))
        await self.settled()

    def _abort(self, error: MongoError) -> None:
        self.end_phase(decision={"code": error.code, "reason": error.message})

    async def decide(self) -> None:
        """Tell everybody the decision, and those who wait when it has effect everywhere."""
        decision = self.document["decision"]
        time = decision.get("commitTimestamp")
        command: Document = {"_shardsvrDecideTransaction": 1}
        if time is None:
            self.fail(MongoError(
                Code.NO_SUCH_TRANSACTION,
                f"Transaction was aborted :: caused by :: {decision['reason']}",
            ))
        else:
            command["commitTimestamp"] = time
        await _together(self._announce(row, command) for row in self._participants)
        self.tell({})
        # The documents of all that end within a moment go with one sync.
        await asyncio.sleep(-self.member.world.clock.monotonic() % _PAUSE_SECONDS)

    async def _announce(self, participant: Document, command: Document) -> None:
        engine, time = self.member.engine, command.get("commitTimestamp")
        own = engine.state.prepared.get(*_key(self.document))
        if own is None or time is None or not (self._is_here(participant) and self._is_free()):
            await self._ask(participant, command)
        else:
            engine.transactions.commit_prepared(own, time, "commitTransaction")
            await self.settled()

    async def _ask(self, participant: Document, command: Document) -> Document:
        identifier = self.document["_id"]
        command = {
            **command, "lsid": SessionId.read(identifier["lsid"]).document,
            "txnNumber": Int64(identifier["txnNumber"]), "autocommit": False,
        }
        return await self.member.sharding.hand_over(participant["host"], command)


TWO_PHASE_COMMIT = Kind(
    "commitTransaction", "TransactionCoordinator", COLLECTION,
    (
        Phase("prepare", TwoPhaseCommit.prepare, undo=TwoPhaseCommit.give_up, attempts=1),
        Phase("decide", TwoPhaseCommit.decide),
    ),
    make=TwoPhaseCommit,
)


def _key(document: Document) -> tuple[SessionId, int]:
    identifier = document["_id"]
    return SessionId.read(identifier["lsid"]), int(identifier["txnNumber"])


def begin(
    member: Member, lsid: SessionId, number: int, participants: list[Document]
) -> Coordinator:
    """Begin to commit a transaction that has written to several shards."""
    document: Document = {
        "_id": {"lsid": lsid.value, "txnNumber": Int64(number)}, "participants": participants,
    }
    change = member.sharding.service.start(TWO_PHASE_COMMIT, document)
    member.transactions.committing[lsid, number] = change
    return change


def take_up(member: Member) -> None:
    """Go on with all commits that the log tells of."""
    service = member.sharding.service
    service.take_up((TWO_PHASE_COMMIT,))
    member.transactions.committing = {
        _key(change.document): change for change in service.running
        if change.kind is TWO_PHASE_COMMIT
    }


async def _together(works: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Do all at once; the first error ends the others."""
    tasks = [asyncio.get_running_loop().create_task(work) for work in works]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
