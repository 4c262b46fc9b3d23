"""Planted faults that each remove one transaction rule. A test or a simulation must detect it."""

from __future__ import annotations

from typing import Final

from sim.planted.fault import Fault

PREPARED: Final = "psdb_store.transactions.prepared"
COMMANDS: Final = "psdb_shardsvr.commands.transactions"
TWO_PHASES: Final = "psdb_shardsvr.transactions.two_phase_commit"
SECTIONS: Final = "psdb_shardsvr.sharding.critical_sections"


def _left_out(name: str, test: str, module: str, old: str, new: str = "") -> Fault:
    return Fault(name, ((module, old, new),), finders=("test",), script=test)


def _by_both(name: str, test: str, module: str, old: str, new: str = "") -> Fault:
    return Fault(name, ((module, old, new),), finders=("test", "transactions"), script=test)


def _by_seeds(name: str, module: str, old: str, new: str = "") -> Fault:
    return Fault(name, ((module, old, new),), finders=("transactions",))


FAULTS: tuple[Fault, ...] = (
    _by_both(
        "a read view does not wait for earlier prepared transactions",
        "sim.sharding.test_interleavings:test_a_read_view_waits_for_earlier_prepared_transactions",
        "psdb_shardsvr.transactions.prepare_conflicts",
        "if one.at <= at}",
        "if False}",
    ),
    _left_out(
        "a commit's log entry may precede its commit timestamp",
        "unit.store.test_prepared:test_a_commit_entry_is_later_than_its_commit_time",
        "psdb_store.log.log_writer",
        "            self.clock.restore(session.commit_time)",
        "            pass",
    ),
    _by_both(
        "each shard commits at the time of its own log entry",
        "unit.store.test_prepared:test_a_commit_entry_is_later_than_its_commit_time",
        PREPARED,
        "self._apply(prepared.writes, at, wall_ms)",
        "self._apply(prepared.writes, prepared.at, wall_ms)",
    ),
    _left_out(
        "history is dropped while transactions need it",
        "unit.store.test_mvcc:test_versions_that_transactions_may_need_are_retained",
        "psdb_store.records.mvcc",
        "abs(age_ms) < self.held_ms or ",
    ),
    _left_out(
        "the record ids of prepared transactions are reused",
        "unit.store.test_prepared:test_the_next_primary_reserves_prepared_record_ids",
        PREPARED,
        "        c.next_rid = max(c.next_rid, max(rids) + 1)\n",
    ),
    _by_both(
        "a checkpoint omits prepared transactions",
        "unit.store.test_prepared:test_records_keys_and_record_ids_are_held_until_the_decision:clean",
        PREPARED,
        "            for one in self.known.values()\n        ]\n",
        "            for one in ()\n        ]\n",
    ),
    _by_both(
        "a vote does not wait until it is committed",
        "sim.sharding.test_interleavings:test_a_prepare_vote_waits_for_its_commit",
        "psdb_shardsvr.middleware.stacks",
        'command.name != "abortTransaction"',
        'command.name not in ("abortTransaction", "_shardsvrPrepareTransaction")',
    ),
    _left_out(
        "a primary reports an outcome without confirming its leadership",
        "sim.sharding.test_interleavings:test_a_possibly_deposed_primary_does_not_report_absence",
        "psdb_shardsvr.replication.replicated_writes",
        "await replica_set.waiters.linearize()",
        "pass",
    ),
    _left_out(
        "read-only participants are not confirmed",
        "sim.sharding.test_interleavings:test_a_read_on_another_shard_may_be_rolled_back",
        "psdb_router.commands.transactions",
        "    if not transaction.reads_confirmed:\n",
        "    if False:\n",
    ),
    _by_both(
        "a key inserted after the snapshot is a duplicate, not a conflict",
        "unit.store.test_transactions:test_keys_inserted_after_the_snapshot_conflict",
        "psdb_store.transactions.staged",
        "not in self.records:\n            raise write_conflict()\n",
        "not in self.records:\n"
        '            raise duplicate_key_error(c.ns, c.indexes["_id_"], doc)\n',
    ),
    _left_out(
        "catalog changes do not wait for prepared transactions",
        "unit.store.test_prepared:test_changes_of_the_catalog_wait_for_the_decision:",
        "psdb_store.transactions.registry",
        "        return next(filter(None, map(prepared.undecided, names)), None)\n",
        "        return None if prepared else None\n",
    ),
    _by_both(
        "recovering an outcome does not abort an undecided transaction",
        "sim.sharding.test_interleavings:test_a_commit_fails_after_recovery_reported_an_abort",
        COMMANDS,
        "    transactions.end_part(lsid, number)\n    prepared = ",
        "    prepared = ",
    ),
    _by_both(
        "a retried cross-shard commit starts a new coordinator",
        "sim.sharding.test_interleavings:test_a_commit_is_retried_after_its_coordinator_is_gone",
        COMMANDS,
        "        if transactions.was_committed(lsid, number):\n",
        "        if False:\n",
    ),
    _left_out(
        "a late commit overwrites a newer session record",
        "unit.store.test_prepared:test_a_prepared_transaction_survives_session_migration",
        PREPARED,
        "            if record is None or record.txn_number <= prepared.number:\n",
        "            if True:\n",
    ),
    _by_both(
        "a chunk with a prepared write is migrated",
        "sim.sharding.test_interleavings:test_a_migration_does_not_copy_a_partial_transaction",
        SECTIONS,
        "for pending in prepared:",
        "for pending in ():",
    ),
    _by_seeds(
        "a commit timestamp may precede a prepare timestamp",
        TWO_PHASES,
        'max(vote["prepareTimestamp"]',
        'min(vote["prepareTimestamp"]',
    ),
    _by_seeds(
        "a decision is sent before it is committed",
        TWO_PHASES,
        '                self.end_phase(decision={"commit',
        '                self.document = dict(self.document, decision={"commitTimestamp": time})\n'
        "                await self.decide()\n"
        '                self.end_phase(decision={"commit',
    ),
    _by_seeds(
        "the outcome is not kept in the session's record",
        PREPARED,
        "            if record is None or record.txn_number <= prepared.number:\n",
        "            if False:\n",
    ),
    _by_seeds(
        "a snapshot may be older than a move",
        "psdb_shardsvr.sharding.placement_history",
        "if changed > snapshot.view.at:",
        "if False:",
    ),
    _by_seeds(
        "a new primary loses the list of participants",
        TWO_PHASES,
        "        service.resume((TWO_PHASE_COMMIT,), self)\n",
    ),
)
