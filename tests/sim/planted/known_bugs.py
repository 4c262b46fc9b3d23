"""Known bugs of other replicated systems, and the evidence that PSDB does not have them.

Each bug is named by its triggering condition. The evidence is either a planted fault from `table`
that the scripts, storms or simulations detect, or a test (`file::test`) that creates the condition.
"""

from __future__ import annotations

SHOWN_BY: dict[str, tuple[str, ...]] = {
    "term or vote not persisted; all members restart at once": (
        "the term is lost in a restart",
        "the vote is lost in a restart",
    ),
    "power is lost after a vote was given and before it was synced; the member votes again": (
        "a vote is sent before it is durable",
        "a candidate requests votes before its term is durable",
        "a member votes twice in a term",
    ),
    "a leader commits an entry of an older term by counting (figure 8)": (
        "entries of an older term are committed by counting",
    ),
    "a new leader's lower commit index replaces a follower's": (
        "the commit index decreases",
        "a heartbeat carries a commit index beyond the peer's log",
    ),
    "the stored commit index is ahead of the log after a power cut": (
        "committed entries are applied before they are durable locally",
        "unit/store/test_corruption.py::test_a_manifest_ahead_of_the_log_is_refused",
    ),
    "a single member replies before its log is synced": (
        "a leader counts its own entries before they are durable",
        "sim/storage/test_power_cut.py::test_a_disk_that_does_not_sync_is_detected",
        "sim/storage/test_power_cut.py::test_a_reply_before_the_commit_is_detected",
    ),
    "committed entries are not durable; all members lose power": (
        "a follower acknowledges entries before they are durable",
        "a late flush report of truncated entries is accepted",
        "a write is acknowledged before it is committed",
    ),
    "a directory is not synced, a rename precedes the data, or writes are reordered": (
        "unit/store/test_missing_fsync.py::test_a_missing_sync_is_found",
        "unit/store/test_missing_fsync.py::test_a_rarely_missed_sync_is_found",
        "unit/store/test_crash.py::test_power_cuts",
    ),
    "a torn tail is mistaken for corruption, or the reverse": (
        "unit/store/test_corruption.py::test_every_truncation_recovers_a_prefix",
        "unit/store/test_corruption.py::test_every_flipped_bit_is_rejected_or_truncated",
    ),
    "a read on a leader that has committed nothing in its term, or by a lease": (
        "a read is answered before an entry of the term is committed",
        "a read does not confirm leadership",
        "a heartbeat sent before a read confirms it",
    ),
    "a partitioned member returns with a high term; one-way links": (
        "no pre-vote",
        "a pre-vote ignores the candidate's log",
        "a vote request disturbs a group that has a leader",
        "a member does not report its higher term to the leader",
    ),
    "majorities of two configurations do not overlap; members vote by their own configuration": (
        "two membership changes run at a time",
        "two voters change at a time",
        "members reject candidates outside their configuration",
        "a truncated configuration stays in effect",
        (
            "integration/replication/test_raft_driver.py::"
            "test_a_lagging_peer_receives_each_configuration_in_old_entries"
        ),
    ),
    "a member returns without its data at its old address": (
        "sim/replication/test_replica_sets.py::test_a_replica_set_keeps_its_guarantees",
        "integration/replication/test_membership.py::test_a_set_grows_loses_a_data_directory_and_shrinks",
    ),
    "a leader's disk hangs while its heartbeats flow": (
        "a leader whose disk hangs does not step down",
    ),
    "a snapshot races with apply, compaction, a membership change or a full disk": (
        "a snapshot's configuration is not installed",
        "a snapshot is acknowledged before it is installed",
        "an old snapshot is installed over a newer log",
        "unit/store/test_snapshot.py::test_a_power_cut_leaves_the_old_state_or_the_new_one",
        (
            "integration/replication/test_seed_regressions.py::"
            "test_seed_18_a_failed_snapshot_is_requested_again"
        ),
    ),
    "a busy member loses its leadership": (
        "unit/base/test_real_liveness.py::test_heartbeats_continue_while_the_loop_stalls",
        "unit/base/test_real_liveness.py::test_heartbeats_continue_while_the_loop_is_slow",
        "sim/replication/test_event_loop_stalls.py::test_event_loop_stalls_cause_no_election",
    ),
    "a statement that is retried across a failover takes effect twice": (
        "retryable-write records are not loaded at startup",
        "sim/storage/test_power_cut.py::test_a_server_that_forgets_statements_is_detected",
    ),
}
