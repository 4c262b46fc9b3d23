"""The findings about a replica set, as one member sees it.

Each member diagnoses itself and sends the result with its heartbeats, so any member can report on
all that it reaches. What stops one member is an error only if the set has no majority without it.
The view may be stale, so advice to reconfigure is left to `reconfiguration_advice`, for which
`report` supplies the facts.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Final

from psdb_base.identifiers.addresses import is_loopback
from psdb_server.commands import relay
from psdb_server.diagnostics.findings import (
    ERROR,
    REFERRAL,
    WARNING,
    Finding,
    Kind,
    of_connection,
    outside_set,
)
from psdb_server.diagnostics.survey import IndexState, Report, Row
from psdb_shardsvr.core.storage_findings import of_storage
from psdb_shardsvr.replication import (
    default_name,
    placement,
    seed_data,
    states,
    witness,
    write_concern,
)
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.consensus.raft_config import TICK_SECONDS
from psdb_shardsvr.replication.member_config import MemberConfig
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_shardsvr.replication.set_state import ReplicaSetState
from psdb_store.log.hard_state import DELAY
from psdb_wire.identity import WrongServerError

_WARNING_SHARE: Final = 0.7
"""The share of a journal's size from which its use is reported."""
_OPLOG_MEGABYTES_MIN: Final = 990
_ACKNOWLEDGING: Final = (states.PRIMARY, states.SECONDARY, states.ARBITER)


def _listens_at(replica_set: ReplicaSetState) -> str:
    """Return an address that the configuration, which cannot mix loopback with others, accepts."""
    is_local = replica_set.config is not None and is_loopback(replica_set.config.members[0].host)
    return default_name.address(replica_set, prefers_loopback=is_local)


def report(replica_set: ReplicaSetState) -> Report:
    engine, config = replica_set.storage.engine, replica_set.config
    fork = None if config is None else config.fork
    return Report(
        set_name=replica_set.name,
        set_id=replica_set.set_id,
        member_id=engine.member.id,
        life=replica_set.life,
        listens_at=_listens_at(replica_set),
        lineage=replica_set.lineage,
        log_position=replica_set.log_position,
        fork=None if fork is None else (fork.parent, fork.term, fork.index),
        has_data=engine.log_end > 0 and not seed_data.is_discardable(engine),
        has_standalone_writes=replica_set.has_standalone_writes,
        is_witness=engine.is_witness,
        is_delayed=bool(engine.member.marks.get(DELAY)),
        invited_by=replica_set.invited_by,
        members=[
            Row(row.host, row.member_id, row.priority, row.delay_seconds > 0, row.votes)
            for row in (config.members if config else ())
        ],
        indexes=_index_state(replica_set),
    )


def _index_state(replica_set: ReplicaSetState) -> IndexState | None:
    engine = replica_set.storage.engine
    if replica_set.own is None or replica_set.is_detached or engine.is_witness:
        return None
    since = max(engine.state.catalog_index, engine.state.opened_at)
    return IndexState(f"{engine.catalog.index_digest:x}", since, engine.commit_index)


def with_login(replica_set: ReplicaSetState, finding: Finding) -> Finding:
    """Under access control, have a data member relay a command for an arbiter."""
    config = replica_set.config
    row = None if config is None else config.by_host(finding.run_on)
    if row is None or not row.is_arbiter:
        return finding
    via = replica_set.leader if replica_set.storage.engine.is_witness else replica_set.own
    return finding.without_command() if via is None else relay.through(via.host, finding)


def findings(replica_set: ReplicaSetState) -> list[Finding]:
    config, host = replica_set.config, replica_set.own_host
    if config is None:
        remedy = "Wait for its set's primary to admit it, or add it there" + REFERRAL
        cause = "it has no replica set configuration"
        return [Finding(Kind.NOT_INITIATED, host, cause, remedy, ERROR)]
    if replica_set.is_detached:  # it sends no heartbeats, so it knows nothing of the others
        return own_findings(replica_set)
    by_row = {row.id: list(_of_member(replica_set, config, row)) for row in config.members}
    absent = [row for row in config.voters if any(f.severity == ERROR for f in by_row[row.id])]
    lacks_majority = len(config.voters) - len(absent) < config.majority
    needed = [replica_set.leader, *(absent if lacks_majority else ())]
    found = [
        finding if row in needed else finding.with_severity(stops_writes=False)
        for row in config.members
        for finding in by_row[row.id]
    ]
    if replica_set.own is None:
        found += own_findings(replica_set)
    if replica_set.is_primary:
        found += _lagging(replica_set, config)
    elif replica_set.leader is None:
        explain = _no_majority if lacks_majority else _no_primary
        found.insert(0, explain(replica_set, config, absent))
    return found


def own_findings(replica_set: ReplicaSetState) -> list[Finding]:
    """Return this member's own problems. Here, an error means that it acknowledges no writes."""
    engine, host = replica_set.storage.engine, replica_set.own_host
    config, driver = replica_set.config, replica_set.driver
    is_alone = config is None or config.data_members == [replica_set.own]
    obstacle = "no other member has data" if is_alone else replica_set.healing_obstacle
    if replica_set.is_healing:  # the obstacle was that of an earlier attempt
        obstacle = ""
    found = list(of_storage(engine, host, obstacle))
    is_logging = driver is not None and not driver.core.is_log_frozen and not replica_set.is_primary
    locks = replica_set.server.lock_findings(host)
    found += [one.with_severity(stops_writes=not is_logging) for one in locks]
    if replica_set.has_standalone_writes:
        cause, _, remedy = states.STANDALONE_WRITES.partition(". ")
        found.append(Finding(Kind.STANDALONE_WRITES, host, cause, remedy, ERROR))
    elif replica_set.state == states.REMOVED:
        cause = "its data directory is not in the set's current configuration"
        remedy = "Start the other members. If it should be one, add it on their primary" + REFERRAL
        found.append(Finding(Kind.REMOVED, host, cause, remedy, ERROR))
    if problem := replica_set.address_problems.get(host):
        cause = f"it listens at {_listens_at(replica_set)}, but at this address {problem}"
        remedy = "Restart it at its configured address, or configure the new one" + REFERRAL
        found.append(Finding(Kind.WRONG_ADDRESS, host, cause, remedy, ERROR))
    if driver is not None and driver.core.stalled >= driver.core.settings.disk_ticks:
        cause = f"its disk has finished no write for {driver.core.stalled * TICK_SECONDS:.0f} s"
        found.append(Finding(Kind.STALLED_DISK, host, cause, "Check the disk or its volume", ERROR))
    share = witness.retained_bytes(engine) / max(1, engine.options.oplog_bytes)
    if replica_set.is_full or share >= _WARNING_SHARE:
        kind, severity = (
            (Kind.FULL_ARBITER, ERROR) if replica_set.is_full else (Kind.FILLING_ARBITER, WARNING)
        )
        cause, _, remedy = witness.FULL.partition(". ")
        if not replica_set.is_full:
            cause = f"entries that a voting member lacks fill {share:.0%} of the arbiter's journal"
        remedy += ", or enlarge the journal"
        found.append(Finding(kind, host, cause, remedy, severity, _resize(replica_set), host))
    return found


def locked_members(replica_set: ReplicaSetState) -> set[str]:
    """Return the ids of the other members that `fsyncLock` keeps from applying entries."""
    return {
        view.member_id
        for view in replica_set.peer_views.values()
        if any(one.kind == Kind.FSYNC_LOCKED for one in view.findings)
    }


def is_needed(replica_set: ReplicaSetState) -> bool:
    """Return whether this member votes, and the other unlocked, working ones are no majority."""
    config, locked = replica_set.config, locked_members(replica_set)
    if config is None or replica_set.own not in config.voters:
        return False
    working = [
        row
        for row in config.voters
        if row is not replica_set.own and row.member_id not in locked
        if replica_set.peer_views.get(row.host, PeerView()).state in _ACKNOWLEDGING
        if not any(one.severity == ERROR for one in _of_member(replica_set, config, row))
    ]
    return len(working) < config.majority


def write_concern_obstacle(replica_set: ReplicaSetState, w: object) -> str:
    """On the primary, return why the members that replicate cannot meet a concern, or ""."""
    config = replica_set.config
    assert config is not None
    if error := write_concern.unsatisfiable(config, {"w": w}):
        return str(error["errmsg"])
    absent = [
        row.host
        for row in config.data_members
        if row is not replica_set.own
        if not replica_set.hears_from(row.member_id)
        or any(one.severity == ERROR for one in _of_member(replica_set, config, row))
    ]
    is_met = write_concern.is_met(config, w, lambda row: row.host not in absent)
    return "" if is_met else f"writes wait for {', '.join(absent)}"


def _resize(replica_set: ReplicaSetState) -> str:
    size = max(_OPLOG_MEGABYTES_MIN, 2 * replica_set.storage.engine.options.oplog_bytes >> 20)
    return f"db.adminCommand({{replSetResizeOplog: 1, size: {size}}})"


def _of_member(
    replica_set: ReplicaSetState, config: ReplSetConfig, row: MemberConfig
) -> Iterator[Finding]:
    view = replica_set.peer_views.get(row.host, PeerView())
    if row is replica_set.own:
        yield from own_findings(replica_set)
        if view.healthy and view.member_id != row.member_id and placement.is_in_doubt(replica_set):
            finding = _other_directory(config, row.host, view)
            yield finding.with_severity(stops_writes=not replica_set.is_primary)
    elif view.failure is not None:
        finding = of_connection(replica_set.world.network, row.host, view.failure)
        if isinstance(view.failure, WrongServerError) and not view.failure.found.set_name:
            if row.member_id and view.failure.found.member == row.member_id:
                finding = outside_set(row.host)
        yield finding.with_severity(stops_writes=not replica_set.hears_from(row.member_id))
    elif view.member_id == row.member_id:
        yield from view.findings
    elif view.healthy:
        finding = _other_directory(config, row.host, view)
        yield finding.with_severity(stops_writes=not replica_set.hears_from(row.member_id))


def _other_directory(config: ReplSetConfig, host: str, view: PeerView) -> Finding:
    if (owner := config.by_member_id(view.member_id)) is not None:
        cause = f"it has the data directory of {owner.host}, or a copy of it"
        remedy = "Correct its DNS record, or restart it on its own directory or an empty one"
        return Finding(Kind.MISPLACED_DIRECTORY, host, cause, remedy)
    if view.has_foreign_data:
        cause = "its data directory has writes that are not this set's"
        return Finding(Kind.FOREIGN_DATA, host, cause, "Move that directory aside, and restart it")
    if view.is_too_old:
        return Finding(
            Kind.OLD_VERSION, host, "its version cannot read this set's log", "Upgrade it"
        )
    cause = "its data directory is new, emptied or a copy, so it has no vote yet"
    remedy = "Restart it on its own directory if that still exists; otherwise a primary admits it"
    return Finding(Kind.REPLACED_DIRECTORY, host, cause, remedy)


def _no_majority(
    replica_set: ReplicaSetState, config: ReplSetConfig, absent: list[MemberConfig]
) -> Finding:
    views = {row.host: replica_set.peer_views.get(row.host, PeerView()) for row in absent}
    lost = [
        r.host for r in absent if views[r.host].healthy and views[r.host].member_id != r.member_id
    ]
    voters = len(config.voters)
    cause = f"an election needs {config.majority} of {voters} voters, and lacks {', '.join(views)}"
    if lost:
        cause += f"; the data directory that voted is no longer at {', '.join(lost)}"
    kind, remedy = Kind.LOST_VOTERS, "Bring those directories back"
    if voters - len(lost) >= config.majority:
        kind, remedy = (
            Kind.NO_MAJORITY,
            f"Bring back {', '.join(h for h in views if h not in lost)}",
        )
    return Finding(kind, config.name, cause, remedy + REFERRAL, ERROR)


def _no_primary(
    replica_set: ReplicaSetState, config: ReplSetConfig, absent: list[MemberConfig]
) -> Finding:
    """Explain why a majority that is reachable has no primary."""
    views = replica_set.peer_views
    own = PeerView(frozen=replica_set.is_frozen, state=replica_set.state)
    electable = {
        row.host: own if row is replica_set.own else views.get(row.host, PeerView())
        for row in config.voters
        if row.priority > 0 and row not in absent
    }
    host = command = ""
    if not electable:
        cause = "no reachable voter has a priority above 0"
        remedy = "Start one that has. If all are lost, see the guide to disaster recovery"
    elif all(view.frozen for view in electable.values()):
        cause = "every electable member is frozen, has just stepped down, or is in maintenance"
        remedy, host = "Make one of them electable", next(iter(electable))
        is_withdrawn = electable[host].state == states.RECOVERING
        command = "db.adminCommand({replSetMaintenance: false})" if is_withdrawn else "rs.freeze(0)"
    else:
        # A member that has just stopped counts as present until its heartbeat times out.
        cause = "no primary is known"
        remedy = "Wait for the election. If none succeeds, start any absent member, and check that "
        remedy += "the members reach each other in both directions"
    return Finding(Kind.NO_PRIMARY, config.name, cause, remedy, ERROR, command, host)


def _lagging(replica_set: ReplicaSetState, config: ReplSetConfig) -> Iterator[Finding]:
    """On the primary, report the members that the journal has left behind, or soon will."""
    assert replica_set.driver is not None
    core, engine = replica_set.driver.core, replica_set.storage.engine
    segments = engine.journal.segments
    size = max(1, engine.options.oplog_bytes, engine.journal.size_bytes)
    for row in config.data_members:
        peer, view = core.progress.get(row.member_id), replica_set.peer_views.get(row.host)
        attempts, reason = replica_set.failed_syncs.get(row.member_id, (0, ""))
        if attempts > 1 and peer is not None and peer.match < engine.checkpointer.position.index:
            cause = f"{attempts} attempts to copy all data to it have failed: {reason}"
            remedy = "Correct that, or remove the member; the primary goes on trying"
            yield Finding(Kind.FAILING_SYNC, row.host, cause, remedy)
        if peer is None or view is None or not (at := peer.match or view.log_position[1]):
            continue
        # Whole segments are trimmed, and the last one never is.
        needed = segments[bisect_right(segments, at, key=lambda one: one.before.index) - 1 :]
        share = sum(one.size for one in needed) / size
        if at < segments[0].before.index:
            cause = "the primary's journal no longer has the entries that it lacks"
            yield Finding(
                Kind.NEEDS_SYNC, row.host, cause, "Keep it running until it has copied all data"
            )
        elif len(needed) > 1 and at < core.commit and share >= _WARNING_SHARE:
            cause = (
                f"it lags by {share:.0%} of the primary's journal, and will soon need a full copy"
            )
            remedy = "Start it, relieve its disk or link, or enlarge the journal"
            command = _resize(replica_set)
            yield Finding(
                Kind.LAG_NEAR_JOURNAL_END,
                row.host,
                cause,
                remedy,
                WARNING,
                command,
                replica_set.own_host,
            )
