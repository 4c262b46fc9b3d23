"""Faults of versions 0.4.0 and 0.5.0 on real hosts, which the hosts scenario must find."""

from __future__ import annotations

from sim.planted.fault import Fault

_REPLICATION = "psdb_shardsvr.replication"
_SCENARIO = ("hosts",)

FAULTS = (
    Fault(
        "another set's primary reports a member as removed",
        (
            (f"{_REPLICATION}.set_state", "set_name=self.name, set_id=self.set_id, ", ""),
            (
                f"{_REPLICATION}.heartbeats",
                "view.state == states.PRIMARY and view.set_id == self._set.set_id",
                'reply.get("removed")',
            ),
            (f"{_REPLICATION}.heartbeats", " and not self._set.is_primary", ""),
            (
                f"{_REPLICATION}.auto_reconfig",
                "if view.has_foreign_data",
                "if view.set_id not in ('', replica_set.set_id) or view.has_foreign_data",
            ),
            (
                "psdb_shardsvr.commands.cluster.replication",
                'request.body.get("setId") not in (None, "", replica_set.set_id)',
                "False",
            ),
        ),
        _SCENARIO,
    ),
    Fault(
        "a link to a wrong server stays open",
        (
            (
                f"{_REPLICATION}.links",
                "host, self.greeting(member), on_down",
                "host, member_handshake(self._world), on_down",
            ),
            (f"{_REPLICATION}.transport", "connection.close()", "pass"),
        ),
        _SCENARIO,
    ),
    Fault(
        "a slow disk deposes the primary",
        (
            (f"{_REPLICATION}.consensus.driver", "self.core.disk_progressed()", "pass"),
            (
                "psdb_raft.leader",
                "    if idle or not _is_replaceable(state):",
                "    return state.stalled >= state.settings.disk_ticks\n    if idle:",
            ),
        ),
        _SCENARIO,
    ),
    Fault(
        "the leader keeps the match index of a member that was set back",
        (
            ("psdb_raft.leader", "    if is_recent and ", "    if False and "),
            ("psdb_raft.follower", "min(message.commit, known)", "message.commit"),
        ),
        _SCENARIO,
    ),
    Fault(
        "a configuration without a member's id ends its delay",
        (
            (
                "psdb_store.state_machine",
                "if not rows:\n                continue",
                "if not rows:\n                return seconds, after",
            ),
        ),
        _SCENARIO,
    ),
    Fault(
        "a member is bound to its address",
        ((f"{_REPLICATION}.placement", "_moved(config, places) if places else config", "config"),),
        _SCENARIO,
    ),
    Fault(
        "a set that has lost its voters names no remedy",
        ((f"{_REPLICATION}.diagnosis", "    elif replica_set.leader is None:", "    elif False:"),),
        _SCENARIO,
    ),
    Fault(
        "a member that has left its set advises a force",
        (
            (
                f"{_REPLICATION}.diagnosis",
                "Kind.STANDALONE_WRITES, host, cause, remedy, ERROR",
                (
                    "Kind.STANDALONE_WRITES, host, cause, remedy, ERROR, "
                    "'rs.reconfig(rs.conf(), {force: true})', host"
                ),
            ),
        ),
        _SCENARIO,
    ),
    Fault(
        "a force discards the writes of another lineage",
        ((f"{_REPLICATION}.force_guard", "in sorted(views.items(), ", "in sorted((), "),),
        _SCENARIO,
    ),
    Fault(
        "a force ignores a member that refuses the login",
        ((f"{_REPLICATION}.force_guard", "    if is_running:", "    if False:"),),
        _SCENARIO,
    ),
    Fault(
        "a force ignores the members without a vote",
        (
            (f"{_REPLICATION}.forced", "if not rows[0].votes and", "if False and"),
            (
                f"{_REPLICATION}.force_guard",
                'if reply["found"]:',
                'if reply["found"] and seed.has_standalone_writes:',
            ),
        ),
        _SCENARIO,
    ),
    Fault(
        "a disconnect cancels a write",
        (
            (
                "psdb_wire.server",
                "if not any(map(self._outlives_client, ",
                "if True or any(map(id, ",
            ),
        ),
        _SCENARIO,
    ),
)
