"""The rules of the sharding protocol, each removed at its owner."""

from __future__ import annotations

from sim.planted.fault import Fault

_ACQUISITIONS = "psdb_shardsvr.sharding.acquisitions"
_MIDDLEWARE = "psdb_router.middleware"


def _removed(name, test, module, old, new):
    return Fault(name, ((module, old, new),), ("test",), f"sim.protocol.{test}")


FAULTS = (
    _removed(
        "a router trusts its cache",
        "test_stale_routers:test_a_refusal_is_confirmed:upsert",
        "psdb_router.catalog.stale_retry",
        "if attempt is None or attempt.is_confirmed:",
        "if True:",
    ),
    _removed(
        "a stale error follows an effect",
        "test_acquisitions:test_a_merge_that_has_written_is_not_started_again",
        "psdb_server.dispatch.error_labels",
        "if error.code not in STALE_CODES:",
        "if True:",
    ),
    _removed(
        "only the named collection is acquired",
        "test_acquisitions:test_a_stale_router_unites_with_a_collection_that_has_moved:old",
        _ACQUISITIONS,
        "if name and access is not Access.WRITE:",
        "if False:",
    ),
    _removed(
        "a cursor does not hold its collections",
        "test_acquisitions:test_a_join_fails_if_its_documents_leave:moveCollection",
        "psdb_server.sessions.cursors",
        "op.verify_acquisition()",
        "pass",
    ),
    _removed(
        "DDL does not hold its collection",
        "test_acquisitions:test_a_move_waits_for_a_change_of_a_definition",
        "psdb_shardsvr.sharding.critical_sections",
        "map(concerns, self.multi_writes)",
        "()",
    ),
    _removed(
        "a transaction does not hold its new collection",
        "test_acquisitions:test_a_move_aborts_a_transaction_that_has_created_a_collection",
        "psdb_store.transactions.registry",
        "any(selects(c.ns) for c in transaction.touched)",
        "any(selects(c.ns) and c.ns not in transaction.made for c in transaction.touched)",
    ),
    _removed(
        "a snapshot may be older than its database",
        "test_acquisitions:test_a_snapshot_predates_a_database_that_was_reloaded_elsewhere",
        "psdb_shardsvr.sharding.placement_history",
        '"droppedAt" in row',
        "False",
    ),
    _removed(
        "a secondary ignores critical sections",
        "test_secondaries:test_a_causal_read_waits_for_the_end_of_a_handover",
        "psdb_shardsvr.sharding.versions",
        "if not concern or self._role.is_primary:",
        "if True:",
    ),
    _removed(
        "a donor logs its drops before the new placement",
        "test_secondaries:test_no_read_misses_a_collection_while_its_database_moves",
        "psdb_shardsvr.migration.database_donor",
        'remove=[(names.DATABASES, spec["ns"])]',
        "",
    ),
    _removed(
        "a lookup ignores its event's time",
        "test_secondaries:test_a_looked_up_document_is_not_older_than_its_event",
        "psdb_router.pipelines.execution",
        "if after is not None:",
        "if False:",
    ),
    _removed(
        "a writer commits as a reader",
        "test_failed_statements:test_a_shard_that_has_written_refuses_to_commit_as_a_reader",
        "psdb_shardsvr.commands.transactions",
        "(work.steps or work.made)",
        "False",
    ),
    _removed(
        "a failed statement leaves its transaction open",
        "test_failed_statements:test_a_transaction_cannot_commit_after_a_failed_statement",
        _MIDDLEWARE,
        "if not _is_malformed(request, failure):",
        "if False:",
    ),
    _removed(
        "a transient write error has no label",
        "test_failed_statements:test_a_failover_is_a_transient_error",
        _MIDDLEWARE,
        "if is_transient(failure.code) and",
        "if False and",
    ),
    _removed(
        "a write ignores prepared versions",
        "test_prepare_conflicts:test_a_request_waits_for_a_version_that_it_could_match:update",
        "psdb_store.records.changes",
        "(*rows.olds, *rows.records(0))",
        "rows.olds",
    ),
    _removed(
        "a snapshot precedes the commit that it has awaited",
        "test_prepare_conflicts:test_an_unsharded_collection_through_another_router:transaction",
        "psdb_shardsvr.middleware.transactions",
        "if is_later and",
        "if False and",
    ),
    _removed(
        "a forwarded message keeps its spelling",
        "test_failed_statements:test_a_lowercase_write_takes_part_in_the_commit",
        "psdb_server.dispatch.parsing",
        "message.decoded = body = canonical",
        "body = canonical",
    ),
    _removed(
        "a recipient removes the orphans of other ranges",
        "test_migrations:test_an_incoming_range_leaves_the_orphans_that_a_cursor_needs",
        "psdb_shardsvr.migration.recipient",
        "found.copies_among(records)",
        "list(filter(None, records))",
    ),
)
