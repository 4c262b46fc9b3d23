"""The replica set fields of `hello`, and the reply of `replSetGetStatus`."""

from __future__ import annotations

import re
from typing import Any

from bson.datetime_ms import DatetimeMS
from bson.int64 import Int64
from bson.objectid import ObjectId
from bson.timestamp import Timestamp

from psdb_base.documents.values import Document
from psdb_server.diagnostics.findings import documents
from psdb_shardsvr.replication import states
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.member_config import MemberConfig
from psdb_shardsvr.replication.peer_view import PeerView, op_time
from psdb_shardsvr.replication.replica_set import ReplicaSet

_NO_TIME = Timestamp(0, 0)
_POSITION = re.compile("optime|last.*WallTime")


def election_id(term: int) -> ObjectId:
    """Return the `electionId` of a term: later terms compare higher."""
    return ObjectId(b"\x7f\xff\xff\xff" + term.to_bytes(8, "big"))


def describe(replica_set: ReplicaSet, primary: str, server_name: str = "") -> Document:
    """Return the role fields of `hello`.

    Args:
        primary: The name of the writability field.
        server_name: The host name that the client gave in its TLS handshake. It selects a horizon.
    """
    config, own = replica_set.config, replica_set.own
    if config is None or own is None or replica_set.state == states.REMOVED:
        return {
            primary: False,
            "secondary": False,
            "info": "Does not have a valid replica set config",
            "isreplicaset": True,
        }
    horizon = own.horizon_of(server_name)
    document = _hosts(config, horizon)
    document |= {
        "setName": config.name,
        "setVersion": config.version,
        primary: replica_set.is_primary,
        "secondary": replica_set.state == states.SECONDARY,
    }
    leader = replica_set.leader
    if leader is not None:
        document["primary"] = leader.address_in(horizon)
    if own.is_arbiter:
        document["arbiterOnly"] = True
    elif own.priority == 0:
        document["passive"] = True
    if own.hidden:
        document["hidden"] = True
    if own.delay_seconds:
        document["secondaryDelaySecs"] = own.delay_seconds
    if own.tags:
        document["tags"] = dict(own.tags)
    document["me"] = own.address_in(horizon)
    if replica_set.is_primary:
        document["electionId"] = election_id(replica_set.term)
    document["lastWrite"] = _last_write(replica_set)
    if config.configsvr:
        document["configsvr"] = 2
    return document


def _hosts(config: ReplSetConfig, horizon: str) -> Document:
    lists: dict[str, list[str]] = {"hosts": [], "passives": [], "arbiters": []}
    for row in config.members:
        if not row.hidden and not row.delay_seconds:
            name = "hosts" if row.priority > 0 else "arbiters" if row.is_arbiter else "passives"
            lists[name].append(row.address_in(horizon))
    return {name: addresses for name, addresses in lists.items() if addresses}


def _last_write(replica_set: ReplicaSet) -> Document:
    engine = replica_set.storage.engine
    state, versions = engine.state, engine.versions
    return {
        "opTime": op_time(state.last_time, state.applier.applied.term),
        "lastWriteDate": DatetimeMS(state.last_wall // 1000 * 1000),
        "majorityOpTime": op_time(versions.committed_time, engine.raft_log.committed_term()),
        "majorityWriteDate": DatetimeMS(versions.committed_wall // 1000 * 1000),
    }


def status(replica_set: ReplicaSet) -> Document:
    """Return the reply of `replSetGetStatus`."""
    config = replica_set.config
    assert config is not None
    leader = replica_set.leader
    source = None if replica_set.is_primary or replica_set.state == states.ARBITER else leader
    writable = sum(not row.is_arbiter for row in config.voters)
    document: Document = {
        "set": config.name,
        "date": DatetimeMS(replica_set.world.clock.now_ms()),
        "myState": replica_set.state,
        "term": Int64(replica_set.term),
        "syncSourceHost": "" if source is None else source.host,
        "syncSourceId": -1 if source is None else source.id,
        "heartbeatIntervalMillis": Int64(config.settings["heartbeatIntervalMillis"]),
        "majorityVoteCount": config.majority,
        "writeMajorityCount": min(config.majority, writable),
        "votingMembersCount": len(config.voters),
        "writableVotingMembersCount": writable,
        "optimes": _optimes(replica_set),
        "lastStableRecoveryTimestamp": replica_set.storage.engine.versions.committed_time,
    }
    if replica_set.is_primary:
        document["electionCandidateMetrics"] = {
            "lastElectionReason": "electionTimeout",
            "lastElectionDate": DatetimeMS(replica_set.election_wall),
            "electionTerm": Int64(replica_set.term),
            "numVotesNeeded": config.majority,
        }
    document["members"] = [_row(replica_set, config, row) for row in config.members]
    if found := replica_set.server.findings():
        document["findings"] = documents(found)
    for row in document["members"]:
        names = (row["name"], config.name) if "self" in row else (row["name"],)
        texts = [
            f"{one.cause}. {one.advice}" for name in names for one in found if one.member == name
        ]
        row["infoMessage"] = "; ".join(texts) if row["health"] else ""
    return document


def _optimes(replica_set: ReplicaSet) -> Document:
    engine = replica_set.storage.engine
    state, versions = engine.state, engine.versions
    committed = op_time(versions.committed_time, engine.raft_log.committed_term())
    last = op_time(state.last_time, state.applier.applied.term)
    committed_wall, last_wall = DatetimeMS(versions.committed_wall), DatetimeMS(state.last_wall)
    return {
        "lastCommittedOpTime": committed,
        "lastCommittedWallTime": committed_wall,
        "readConcernMajorityOpTime": committed,
        "appliedOpTime": last,
        "durableOpTime": last,
        "writtenOpTime": last,
        "lastAppliedWallTime": last_wall,
        "lastDurableWallTime": last_wall,
        "lastWrittenWallTime": last_wall,
    }


def _row(replica_set: ReplicaSet, config: ReplSetConfig, row: MemberConfig) -> Document:
    if row.member_id == replica_set.storage.engine.member.id:
        document = _own_row(replica_set, config, row)
    else:
        document = _other_row(replica_set, row, replica_set.heartbeats.view(row.host))
    if not row.is_arbiter:
        return document
    # Tools compute a replication lag for each member that has an optime or a sync source.
    shown = {name: value for name, value in document.items() if not _POSITION.match(name)}
    return shown | {"syncSourceHost": "", "syncSourceId": -1}


def _own_row(replica_set: ReplicaSet, config: ReplSetConfig, row: MemberConfig) -> Document:
    state = replica_set.storage.engine.state
    leader = replica_set.leader
    last, date = op_time(state.last_time, state.applier.applied.term), state.last_time.time * 1000
    wall = DatetimeMS(state.last_wall)
    document: Document = {
        "_id": row.id,
        "name": row.host,
        "health": 1.0,
        "state": replica_set.state,
        "stateStr": states.NAMES[replica_set.state],
        "uptime": int(replica_set.world.clock.monotonic() - replica_set.server.started),
        "optime": last,
        "optimeDate": DatetimeMS(date),
        "optimeDurable": last,
        "optimeDurableDate": DatetimeMS(date),
        "optimeWritten": last,
        "optimeWrittenDate": DatetimeMS(date),
        "lastAppliedWallTime": wall,
        "lastDurableWallTime": wall,
        "lastWrittenWallTime": wall,
        "syncSourceHost": "",
        "syncSourceId": -1,
        **({"maintenanceMode": replica_set.maintenance} if replica_set.maintenance else {}),
        "infoMessage": "",
    }
    if replica_set.is_primary:
        document["electionTime"] = replica_set.election_time
        document["electionDate"] = DatetimeMS(replica_set.election_wall)
    elif leader is not None:
        document["syncSourceHost"], document["syncSourceId"] = leader.host, leader.id
    document |= {
        "configVersion": config.version,
        "configTerm": int(config.term),
        "self": True,
        "lastHeartbeatMessage": "",
    }
    return document


def _other_row(replica_set: ReplicaSet, row: MemberConfig, view: PeerView) -> Document:
    now = replica_set.world.clock.now_ms()
    state = view.state if view.healthy or view.error else 6
    name = states.NAMES.get(state, "UNKNOWN")
    document: Document = {
        "_id": row.id,
        "name": row.host,
        "health": 1.0 if view.healthy else 0.0,
        "state": state,
        "stateStr": name,
        "uptime": max(0, (now - view.up_since) // 1000) if view.healthy else 0,
    }
    applied: Any = view.applied if view.healthy else None
    durable: Any = view.durable if view.healthy else None
    zero = op_time(_NO_TIME, -1)
    applied, durable = applied or zero, durable or zero
    document |= {
        "optime": applied,
        "optimeDurable": durable,
        "optimeWritten": applied,
        "optimeDate": DatetimeMS(applied["ts"].time * 1000),
        "optimeDurableDate": DatetimeMS(durable["ts"].time * 1000),
        "optimeWrittenDate": DatetimeMS(applied["ts"].time * 1000),
        "lastAppliedWallTime": DatetimeMS(view.applied_wall),
        "lastDurableWallTime": DatetimeMS(view.durable_wall),
        "lastWrittenWallTime": DatetimeMS(view.applied_wall),
        "lastHeartbeat": DatetimeMS(view.last_sent),
        "lastHeartbeatRecv": DatetimeMS(view.last_received),
        "pingMs": Int64(round(view.ping_ms)),
        "lastHeartbeatMessage": view.error,
        "syncSourceHost": view.sync_source,
        "syncSourceId": _id_of(replica_set, view.sync_source),
        "infoMessage": "",
    }
    if view.healthy and view.state == states.PRIMARY:
        document["electionTime"] = view.election_time
        document["electionDate"] = DatetimeMS(view.election_wall)
    document |= {"configVersion": view.config_version, "configTerm": int(view.config_term)}
    return document


def _id_of(replica_set: ReplicaSet, host: str) -> int:
    config = replica_set.config
    row = None if config is None or not host else config.by_host(host)
    return -1 if row is None else row.id
