"""The table of outcomes that no serial run has, but that MongoDB also permits.

`test_exceptions.py` produces each of them on a MongoDB cluster. Add no row without such a test.
"""

from __future__ import annotations

from psdb_base.errors import Code
from sim.explorer.cases import HELD
from sim.explorer.contexts import CONTEXTS
from sim.explorer.driver import RETRYABLE_CODES
from sim.explorer.faults import FAULTS
from sim.explorer.requests import REQUESTS
from sim.explorer.steps import Transaction

ENDS_QUERIES = {
    "drop", "dropDatabase", "renameCollection", "movePrimary", "moveCollection",
    "reshardCollection", "unshardCollection", "removeShard",
}  # fmt: skip
"""The commands that drop a shard's copy of a collection."""


def killed_query(case, step, failure):
    """A query fails if its collection is dropped on a shard, or its range on a secondary."""
    is_dropped = _runs(case, *ENDS_QUERIES)
    return (
        failure.code == Code.QUERY_PLAN_KILLED
        and not (step.is_atomic or isinstance(step, Transaction))
        and (is_dropped or CONTEXTS[case.context].on_secondary)
    )


def lost_snapshot(case, step, failure):
    """A snapshot's cursor is killed likewise. MongoDB reports CursorNotFound (43)."""
    is_lost = failure.code == Code.SNAPSHOT_UNAVAILABLE and failure.command == "getMore"
    return is_lost and case.context == "snapshot" and _runs(case, *ENDS_QUERIES)


def interrupted_command(case, step, failure):
    """A fault fails a command that drivers do not retry. It may have been applied in part."""
    if not FAULTS[case.fault].interrupts or isinstance(step, Transaction) or step.name == "getMore":
        return False
    is_retried = step.is_retryable_write or not (step.writes or failure.command == "getMore")
    return failure.code in RETRYABLE_CODES and not (is_retried and CONTEXTS[case.context].retries)


def conflicting_definitions(case, step, failure):
    """A move fails if its collection is redefined. MongoDB reports Interrupted (11601)."""
    return (
        step.is_placement
        and failure.code == Code.CONFLICTING_OPERATION_IN_PROGRESS
        and any(each.is_ddl for each in case.request_steps)
    )


def unfinished_index(case, step, failure):
    """A shard that has documents refuses a chunk while only the donor has a new index."""
    builds = [each.command for each in case.request_steps if each.name == "createIndexes"]
    return (
        step.is_placement
        and failure.code == Code.OPERATION_FAILED
        and "CannotCreateCollection" in failure.message
        and any(spec["name"] in failure.message for each in builds for spec in each["indexes"])
    )


def merge_without_database(case, step, failure):
    """A router refuses `$merge` in a database that does not exist."""
    is_merge = step.name == "aggregate" and step.writes
    return failure.code == Code.NAMESPACE_NOT_FOUND and is_merge and _runs(case, "dropDatabase")


def stream_of_removed_shard(case, step, failure):
    """A change stream cannot resume from before the removal of a shard."""
    return failure.code == Code.CHANGE_STREAM_HISTORY_LOST and _runs(case, "removeShard")


def id_of_orphan(case, step, failure):
    """A shard key update cannot move a document to a shard that has its orphan."""
    return (
        failure.code == Code.DUPLICATE_KEY
        and "either an orphan for this document" in failure.message
        and _runs(case, "moveChunk", "removeShard")
    )


def partial_view(case, step):
    """Without a snapshot, a step on several documents can see a change in only some of them."""
    return not step.is_atomic and not CONTEXTS[case.context].has_snapshot


def read_during_commit(case, step):
    """A plain read can miss a commit on one shard that an earlier read saw on another."""
    is_commit = _runs(case, Transaction.name)
    context = CONTEXTS[case.context]
    return is_commit and not (step.writes or context.level or context.transaction)


def meets_dropped_collection(case):
    """A request may create a collection that a change has dropped and is about to load again."""
    return case.moment in HELD and _runs(case, "drop", "dropDatabase")


def pipeline_across_drop(case):
    """A pipeline that has read its input joins or merges it even if its database is recreated."""
    request, context = REQUESTS[case.request], CONTEXTS[case.context]
    is_pipeline = request.uses_other and request.steps[0].name in ("aggregate", "find")
    is_routed = case.sharded != "none" or _runs(case, "shardCollection", "moveCollection")
    is_concurrent = case.moment in HELD and _runs(case, "dropDatabase")
    return is_pipeline and is_routed and is_concurrent and not context.has_snapshot


def _runs(case, *names):
    return any(step.name in names for step in case.change_steps)


ERRORS = (
    killed_query,
    lost_snapshot,
    interrupted_command,
    conflicting_definitions,
    unfinished_index,
    merge_without_database,
    stream_of_removed_shard,
    id_of_orphan,
)
MIXTURES = partial_view, read_during_commit


def permits_error(case, step, failure):
    rows = ERRORS if case.moment in HELD else (id_of_orphan,)  # an orphan outlasts its migration
    return any(row(case, step, failure) for row in rows)


def permits_mixture(case, step):
    """Return whether each document of a step may come from another serial run."""
    return any(row(case, step) for row in MIXTURES)
