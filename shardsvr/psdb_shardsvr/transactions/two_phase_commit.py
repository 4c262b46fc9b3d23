"""Two-phase commit for cross-shard transactions, coordinated by the first shard written to.

The coordinator (see `psdb_shardsvr.coordination.coordinator`) has two phases:

- `prepare`: each participant logs its part and votes with the timestamp of that entry, once the
  entry is committed. A negative or late vote aborts the transaction. So does a failover of the
  coordinator, because the votes are not persisted.
- `decide`: the state document records the decision, which is resent until every participant has
  acknowledged it. The commit timestamp is the latest prepare timestamp. No participant can have
  served a later read of the transaction's data, since such reads wait for the decision.

The participant list is committed before any participant prepares, and the decision before it is
sent. When the state document is removed, this shard's session record holds the outcome for retries.

The coordinating shard prepares its own part in parallel with the others. Its vote needs no wait,
because the decision follows it in the same log and cannot commit without it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from enum import Enum
from typing import Any, Final

from bson.int64 import Int64
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.former_behavior import Former
from psdb_base.identifiers.session_id import SessionId
from psdb_base.sharding.shard_versions import CONFIG_SHARD
from psdb_server.dispatch.error_labels import RETRYABLE_CODES
from psdb_server.parameters import Parameters
from psdb_server.sessions.transactions import not_supported
from psdb_shardsvr.concurrency.session_checkout import SessionCheckout
from psdb_shardsvr.concurrency.write_admission import WriteAdmission
from psdb_shardsvr.coordination.coordinator import Coordinator, Kind, Phase, PrimaryOnlyService
from psdb_shardsvr.core.peers import ClusterPeers
from psdb_shardsvr.core.shard_identity import ShardIdentity
from psdb_shardsvr.transactions.sessions import Transactions
from psdb_store.transactions.prepared import PreparedTransaction
from psdb_world.futures import retrieve_error
from psdb_world.hybrid_clock import int_to_timestamp

COLLECTION: Final = "transaction_coordinators"
_PREPARE: Final[Document] = {"_shardsvrPrepareTransaction": 1}
_PAUSE_SECONDS: Final = 0.1


class _Step(Enum):
    """The progress of a commit, by its name in `serverStatus`."""

    PARTICIPANTS = "writingParticipantList"
    VOTES = "waitingForVotes"
    DECISION = "writingDecision"
    ACKNOWLEDGMENTS = "waitingForDecisionAcks"
    CLEANUP = "deletingCoordinatorDoc"


class CommitCoordinators:
    """Starts and recovers the two-phase commits that this shard coordinates."""

    def __init__(
        self,
        service: PrimaryOnlyService,
        transactions: Transactions,
        identity: ShardIdentity,
        peers: ClusterPeers,
        parameters: Parameters,
        admission: WriteAdmission,
        session_checkout: SessionCheckout,
    ) -> None:
        self._service = service
        self.transactions = transactions
        self.identity = identity
        self.peers = peers
        self.parameters = parameters
        self.admission = admission
        self.session_checkout = session_checkout
        self.started = self.committed = self.aborted = 0

    def describe(self) -> Document:
        """Return the `twoPhaseCommitCoordinator` section of `serverStatus`."""
        steps = [one.step for one in self._service.running if isinstance(one, TwoPhaseCommit)]
        return {
            "totalCreated": Int64(self.started),  # a coordinator exists only for a commit
            "totalStartedTwoPhaseCommit": Int64(self.started),
            "totalAbortedTwoPhaseCommit": Int64(self.aborted),
            "totalCommittedTwoPhaseCommit": Int64(self.committed),
            "currentInSteps": {step.value: Int64(steps.count(step)) for step in _Step},
        }

    def begin(self, lsid: SessionId, number: int, participants: list[Document]) -> Coordinator[Any]:
        """Start the commit of a transaction that wrote to several shards."""
        document: Document = {
            "_id": {"lsid": lsid.value, "txnNumber": Int64(number)},
            "participants": participants,
        }
        change = self._service.start(TWO_PHASE_COMMIT, self, document)
        self.transactions.committing[lsid, number] = change
        return change

    def resume(self) -> None:
        """Resume every commit that has a stored state document."""
        service = self._service
        service.resume((TWO_PHASE_COMMIT,), self)
        self.transactions.committing = {
            _key(change.document): change
            for change in service.running
            if change.kind is TWO_PHASE_COMMIT
        }


class TwoPhaseCommit(Coordinator[CommitCoordinators]):
    """The coordinator of one transaction's commit.

    Its state document has `_id` (`lsid`, `txnNumber`), `participants` (each with `shard` and
    `host`) and, once made, the `decision`: a `commitTimestamp`, or the `code` and `reason` of the
    abort.
    """

    def __init__(
        self,
        service: PrimaryOnlyService,
        context: CommitCoordinators,
        kind: Kind,
        document: Document,
        *,
        is_new: bool,
    ) -> None:
        super().__init__(service, context, kind, document, is_new=is_new)
        self._session = lsid, number = _key(document)
        self._fields = {"lsid": lsid.document, "txnNumber": Int64(number), "autocommit": False}
        name, rows = context.identity.shard_name, document["participants"]
        self._own: list[Document] = [row for row in rows if row["shard"] == name]
        self._others: list[Document] = [row for row in rows if row["shard"] != name]
        self.step = _Step.PARTICIPANTS
        context.started += 1

    @property
    def ns(self) -> str:
        """The namespace shown in `currentOp`, since no single collection applies."""
        return "admin.$cmd"

    async def run(self) -> None:
        """Run the commit. Later retries find the outcome in the session's record."""
        try:
            await super().run()
        finally:
            self.context.transactions.committing.pop(self._session, None)

    async def _with_all[T](
        self, send: Callable[[Document], Coroutine[Any, Any, T]], here: Callable[[], T | None]
    ) -> list[T]:
        """Send a request to the other participants while running this shard's part directly.

        If the local part would have to wait, or `here` returns None, it is sent as a request too.
        """
        context = self.context

        async def own_part(row: Document) -> T:
            is_free = (
                context.admission.may_start() and self._session[0] not in context.session_checkout
            )
            answer = here() if is_free else None
            return await send(row) if answer is None else answer

        loop = asyncio.get_running_loop()
        own = [loop.create_task(own_part(row)) for row in self._own]
        try:
            answers = await _together([send(row) for row in self._others])
            return answers + [await task for task in own]
        finally:
            for task in own:
                if not task.cancel():
                    retrieve_error(task)

    async def prepare(self) -> None:
        """Collect the votes and record the decision."""
        self.step = _Step.VOTES
        try:
            async with asyncio.timeout(self.context.parameters["transactionLifetimeLimitSeconds"]):
                votes = await self._with_all(self._vote, self._vote_here)
        except TimeoutError:
            self._abort(MongoError(Code.EXCEEDED_TIME_LIMIT, "a participant did not vote in time"))
        except MongoError as error:
            self._abort(error)
        else:
            writers = [vote for vote in votes if "readOnly" not in vote]
            version = self.context.parameters.version
            counted = votes if Former.READERS_PREPARE.applies(version) else writers
            if len(counted) > 1 and any("creates" in vote for vote in writers):
                self._abort(
                    not_supported("Cannot create new collections inside distributed transactions")
                )
            else:
                time = max(vote["prepareTimestamp"] for vote in votes)
                self.end_phase(decision={"commitTimestamp": time})
        self.step = _Step.DECISION

    def _vote_here(self) -> Document | None:
        lsid, number = self._session
        part = self.context.transactions.latest.get(lsid)
        if part is None or part.number != number or part.work.made or part.work.is_large:
            return None
        return vote_of(part.work.prepare_now("commitTransaction", lsid, number))

    async def _vote(self, participant: Document) -> Document:
        while True:
            try:
                return await self._send(participant, _PREPARE)
            except MongoError as error:
                if error.code not in RETRYABLE_CODES:
                    raise error.with_context(f"from shard {participant['shard']}") from error
                await asyncio.sleep(_PAUSE_SECONDS)

    async def give_up(self) -> None:
        """Abort after a failover, because the votes are lost."""
        self._abort(MongoError(Code.NO_SUCH_TRANSACTION, "the coordinator has failed over"))
        await self.settled()

    def _abort(self, error: MongoError) -> None:
        self.end_phase(decision={"code": error.code, "reason": error.message})

    async def decide(self) -> None:
        """Send the decision, and acknowledge a commit once every participant has applied it."""
        self.step = _Step.ACKNOWLEDGMENTS
        decision = self.document["decision"]
        time = decision.get("commitTimestamp")
        command: Document = {"_shardsvrDecideTransaction": 1}
        if time is None:
            self.fail(_abort_error(decision))
        else:
            command["commitTimestamp"] = time
        await self._with_all(lambda row: self._send(row, command), lambda: self._commit_here(time))
        await self.settled()
        self.respond({})
        self.step = _Step.CLEANUP
        if time is None:
            self.context.aborted += 1
        else:
            self.context.committed += 1
        # Align to a common deadline, so that concurrent commits remove their documents in one sync.
        await asyncio.sleep(-self.service.world.clock.monotonic() % _PAUSE_SECONDS)

    def _commit_here(self, time: Timestamp | None) -> Document | None:
        engine = self.service.storage.engine
        own = engine.state.prepared.get(*self._session)
        if own is None or time is None:
            return None
        engine.transactions.commit_prepared(own, time, "commitTransaction")
        return {}

    async def _send(self, participant: Document, command: Document) -> Document:
        host = participant["host"]
        if participant["shard"] == CONFIG_SHARD:
            host = self.context.identity.config_host
        return await self.context.peers.hand_over(
            host, command | self._fields, participant["shard"]
        )


TWO_PHASE_COMMIT = Kind(
    "commitTransaction",
    "TransactionCoordinator",
    COLLECTION,
    (
        Phase("prepare", TwoPhaseCommit.prepare, undo=TwoPhaseCommit.give_up, attempts=1),
        Phase("decide", TwoPhaseCommit.decide),
    ),
    make=TwoPhaseCommit,
)


def vote_of(prepared: PreparedTransaction) -> Document:
    """Return a participant's vote. As in MongoDB, only a sole writer may create collections."""
    vote: Document = {"prepareTimestamp": int_to_timestamp(prepared.at)}
    if not prepared.effects:
        vote["readOnly"] = True
    elif prepared.effects[0]["op"] == "c":  # catalog changes come first
        vote["creates"] = True
    return vote


def _abort_error(decision: Document) -> MongoError:
    """Return the client's error for an abort. It is transient unless a retry would fail too."""
    if decision["code"] == Code.OPERATION_NOT_SUPPORTED_IN_TRANSACTION:
        return MongoError(decision["code"], decision["reason"])
    return MongoError(
        Code.NO_SUCH_TRANSACTION, f"Transaction was aborted :: caused by :: {decision['reason']}"
    )


def _key(document: Document) -> tuple[SessionId, int]:
    identifier = document["_id"]
    return SessionId.read(identifier["lsid"]), int(identifier["txnNumber"])


async def _together[T](works: list[Coroutine[Any, Any, T]]) -> list[T]:
    """Run coroutines concurrently. The first error cancels the rest."""
    if len(works) == 1:
        return [await works[0]]
    tasks = [asyncio.get_running_loop().create_task(work) for work in works]
    try:
        return await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
