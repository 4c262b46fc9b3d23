"""Replica set membership: `replSetInitiate` and `replSetReconfig`.

A new member, or one whose data directory was emptied, joins as a non-voting learner. The primary
makes it a voter once it has caught up; see `auto_reconfig`.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
from typing import TYPE_CHECKING, Final

import msgspec

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.addresses import host_name, is_loopback
from psdb_shardsvr.replication import default_name, identity, log_format
from psdb_shardsvr.replication.config import ReplSetConfig
from psdb_shardsvr.replication.member_config import MemberConfig
from psdb_shardsvr.replication.peer_view import PeerView
from psdb_wire.identity import WrongServerError

if TYPE_CHECKING:
    from psdb_shardsvr.replication.replica_set import ReplicaSet

_OWN_CHANGE_SECONDS: Final = 5.0
"""How long `replSetReconfig` waits for an automatic reconfiguration to finish."""


# -- replSetInitiate -------------------------------------------------------------------------------


async def initiate(replica_set: ReplicaSet, document: Document | None) -> None:
    """Initiate a replica set.

    Raises:
        MongoError: AlreadyInitialized (23), InvalidReplicaSetConfig (93), NodeNotFound (74) if a
            member does not respond, or CannotInitializeNodeWithData (110) if another member has
            data.
    """
    if replica_set.driver is not None or replica_set.change_in_progress:
        raise MongoError(Code.ALREADY_INITIALIZED, "already initialized")
    replica_set.change_in_progress = True
    try:
        config = _first_config(replica_set, document or await _default_config(replica_set))
        config = await _with_member_ids(replica_set, config)
        host = config.members[0].host
        follows = not document and host == replica_set.server.host and not is_loopback(host)
        await default_name.remember(replica_set, *[host] * follows)
        if replica_set.driver is not None:
            raise MongoError(Code.ALREADY_INITIALIZED, "already initialized")
        await replica_set.initiate(config)
    finally:
        replica_set.change_in_progress = False


async def initiate_alone(replica_set: ReplicaSet) -> None:
    """Initiate a new member as a set of one. It need not reach itself, which could time out."""
    members = [{"_id": 0, "host": replica_set.server.host}]
    config = _first_config(replica_set, {"_id": replica_set.name, "members": members})
    own = msgspec.structs.replace(config.members[0], member_id=replica_set.storage.engine.member.id)
    await replica_set.initiate(msgspec.structs.replace(config, members=(own,)))


async def _default_config(replica_set: ReplicaSet) -> Document:
    host = default_name.address(replica_set)
    view = await replica_set.heartbeats.send(host)
    if view.member_id != replica_set.storage.engine.member.id:  # a laptop's name may not resolve
        host = default_name.address(replica_set, prefers_loopback=True)
    return {"_id": replica_set.name, "version": 1, "members": [{"_id": 0, "host": host}]}


def _first_config(replica_set: ReplicaSet, document: Document) -> ReplSetConfig:
    config = ReplSetConfig.parse(document)
    if config.name != replica_set.name:
        raise _invalid(
            f"Attempting to initiate a replica set with name {config.name}, but command line "
            f"reports {replica_set.name}; rejecting"
        )
    if config.set_id is not None:
        raise _invalid(
            "replica set configuration cannot contain 'replicaSetId' field when "
            "called from replSetInitiate"
        )
    if config.version != 1 and "version" in document:
        raise _invalid(
            f"Configuration used to initiate a replica set must  have version 1, but found "
            f"{config.version}"
        )
    if replica_set.server.is_config_server and "configsvr" not in document:
        config = msgspec.structs.replace(config, configsvr=True)
    check_role(replica_set, config)
    if reason := _needs_parameter(replica_set, config):
        raise _invalid(reason)
    set_id = replica_set.world.random.object_id()
    return msgspec.structs.replace(config, version=1, term=1, set_id=set_id, fork=None)


def check_role(replica_set: ReplicaSet, config: ReplSetConfig) -> None:
    is_config_server = replica_set.server.is_config_server
    if config.configsvr and not is_config_server:
        raise _invalid(
            "Nodes started without the --configsvr option cannot be used in a replica set "
            "configuration with configsvr:true"
        )
    if is_config_server and not config.configsvr:
        raise _invalid(
            "Nodes being used for config servers must be started with the --configsvr flag, and "
            "configsvr:true must be set in the replica set configuration"
        )


def _needs_parameter(replica_set: ReplicaSet, config: ReplSetConfig) -> str | None:
    """Return why a configuration is refused unless a server parameter allows it, if it is."""
    parameters = replica_set.server.parameters
    arbiters = len(config.members) - len(config.data_members)
    if arbiters > 1 and not parameters["allowMultipleArbiters"]:
        return (
            "Multiple arbiters are not allowed unless all nodes were started with with "
            "--setParameter 'allowMultipleArbiters=true'"
        )
    for place, row in enumerate(() if parameters["disableSplitHorizonIPCheck"] else config.members):
        for horizon, address in row.horizons.items():
            with contextlib.suppress(ValueError):
                ipaddress.ip_address(host_name(address))  # TLS does not indicate an IP address
                return (
                    "Found split horizon configuration using IP address, which is disallowed: "
                    f'members.{place}.horizons contains entry {{"{horizon}": "{address}"}}'
                )
    return None


async def _with_member_ids(replica_set: ReplicaSet, config: ReplSetConfig) -> ReplSetConfig:
    """Fetch every member's id, and check that the members can form a new set."""
    own_id = replica_set.storage.engine.member.id
    has_data = replica_set.storage.engine.log_end > 0
    views = await asyncio.gather(*(replica_set.heartbeats.send(row.host) for row in config.members))
    # A member that cannot reach itself has the wrong addresses, so the others are not to blame.
    _check_initiator(
        config,
        [row for row, view in zip(config.members, views, strict=True) if view.member_id == own_id],
    )
    rows: list[MemberConfig] = []
    for row, view in zip(config.members, views, strict=True):
        check_not_refused(replica_set, row.host)
        if not view.healthy:
            raise MongoError(
                Code.NODE_NOT_FOUND,
                "replSetInitiate quorum check failed because not all proposed set members "
                f"responded affirmatively: {row.host} failed with {view.error}",
            )
        _check_newcomer(replica_set, row, view, own_id)
        # Existing data reaches the others by snapshot, which requires a committed configuration.
        # They therefore start as learners, so that this member can commit it alone.
        learner = has_data and view.member_id != own_id and row.votes == 1
        rows.append(msgspec.structs.replace(row, member_id=view.member_id, newly_added=learner))
    return msgspec.structs.replace(config, members=tuple(rows))


def _check_initiator(config: ReplSetConfig, own: list[MemberConfig]) -> None:
    """Check the entries of a first configuration that name this member."""
    if not own:
        raise _invalid(
            f"No host described in new configuration with {{version: {config.version}, term: "
            f"{config.term}}} for replica set {config.name} maps to this node"
        )
    if len(own) > 1:
        raise _invalid(
            f"The hosts {own[0].host} and {own[1].host} all map to this node in new configuration"
        )
    if own[0].priority == 0:
        raise _invalid(
            f"This node, {own[0].host}, with _id {own[0].id} is not electable under the new "
            f"configuration"
        )


def check_not_refused(replica_set: ReplicaSet, host: str) -> None:
    """Raise if the last heartbeat has reached a server that cannot be a member.

    Raises:
        MongoError: IncompatibleServerVersion (188), or InvalidReplicaSetConfig (93) for a member
            of another set.
    """
    failure = replica_set.heartbeats.view(host).failure
    if failure is not None and failure.code == Code.INCOMPATIBLE_SERVER_VERSION:
        raise MongoError(failure.code, f"{host}: {failure.message}")
    if not isinstance(failure, WrongServerError) or not (name := failure.found.set_name):
        return
    if name == replica_set.name:
        raise _invalid(f"Our replica set ID did not match that of our request target {host}")
    raise _invalid(
        f"Our set name of {replica_set.name} does not match the set name {name} reported by {host}"
    )


def _check_newcomer(
    replica_set: ReplicaSet, row: MemberConfig, view: PeerView, own_id: str
) -> None:
    if view.member_id == own_id:
        return
    log_format.check(replica_set, row.host, view)
    if view.set_id:
        raise _invalid(f"Our replica set ID did not match that of our request target {row.host}")
    if view.has_data:
        raise MongoError(
            Code.CANNOT_INITIALIZE_NODE_WITH_DATA,
            f"'{row.host}' has data already, cannot initiate set.",
        )


# -- replSetReconfig -------------------------------------------------------------------------------


async def reconfigure(replica_set: ReplicaSet, document: Document) -> None:
    """Replace the configuration.

    Raises:
        MongoError: NotWritablePrimary (10107), InvalidReplicaSetConfig (93),
            NewReplicaSetConfigurationIncompatible (103), ConfigurationInProgress (109), or
            NodeNotFound (74) if too few voters respond.
    """
    if not replica_set.is_primary:
        raise MongoError(
            Code.NOT_WRITABLE_PRIMARY,
            "Safe reconfig is only allowed on a writable PRIMARY. Current state "
            + replica_set.state_name
            + ";",
        )
    new = ReplSetConfig.parse(document)
    await _one_change(replica_set, new)


async def _one_change(replica_set: ReplicaSet, new: ReplSetConfig) -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_OWN_CHANGE_SECONDS):
            while replica_set.is_auto_reconfig:
                await replica_set.waiters.progress()
    if replica_set.change_in_progress:
        raise in_progress()
    replica_set.change_in_progress = True
    try:
        old = replica_set.config
        assert old is not None
        check_compatible(replica_set, old, new)
        _check_single_change(old, new)
        check_role(replica_set, new)
        new = await _known_ids(replica_set, old, new)
        new = msgspec.structs.replace(new, term=replica_set.term, set_id=old.set_id, fork=old.fork)
        _check_own(replica_set, new)
        await _check_quorum(replica_set, new)
        await replica_set.change(new)
    finally:
        replica_set.change_in_progress = False


def check_compatible(replica_set: ReplicaSet, old: ReplSetConfig, new: ReplSetConfig) -> None:
    """Check a new configuration, forced or not, against the one in effect."""
    if new.name != old.name:
        raise _incompatible(
            "New and old configurations differ in replica set name; old was "
            f"{old.name}, and new is {new.name}"
        )
    if new.set_id is not None and new.set_id != old.set_id:
        raise _incompatible(
            "New and old configurations differ in replica set ID; old was "
            f"{old.set_id}, and new is {new.set_id}"
        )
    if new.configsvr != old.configsvr:
        raise _incompatible(
            "New and old configurations differ in the setting of the configsvr field"
        )
    if reason := _needs_parameter(replica_set, new):
        raise _incompatible(reason)
    for row in new.members:
        if any(one.id == row.id and one.is_arbiter != row.is_arbiter for one in old.members):
            raise _incompatible(
                "New and old configurations differ in the setting of the arbiterOnly field for "
                f"member {row.host}; to make this change, remove then re-add the member"
            )
        before = old.by_host(row.host)
        if before is not None and before.id != row.id:
            raise _incompatible(
                f"New and old configurations both have members with host of {row.host} but in the "
                f"new configuration the _id field is {row.id} and in the old configuration it is "
                f"{before.id} for replica set {old.name}"
            )
    changes_default = old.depends_on_arbiters != new.depends_on_arbiters
    if changes_default and replica_set.server.needs_default_write_concern():
        raise _incompatible(
            "Reconfig attempted to install a config that would change the implicit default write "
            "concern. Use the setDefaultRWConcern command to set a cluster-wide write concern and "
            "try the reconfig again."
        )


def _check_single_change(old: ReplSetConfig, new: ReplSetConfig) -> None:
    if new.version <= old.version:
        raise _incompatible(
            "New replica set configuration version must be greater than old, but "
            f"{new.version} is not greater than {old.version} for replica set {old.name}"
        )
    was = [row.id for row in old.members if row.votes]
    now = [row.id for row in new.members if row.votes]
    changed = [i for i in was if i not in now] + [i for i in now if i not in was]
    if len(changed) > 1:
        raise _incompatible(
            "Non force replset reconfig can only add or remove at most 1 voting member, old config "
            f"has {len(was)} voting members and new config has {len(now)} voting members"
        )


async def _known_ids(
    replica_set: ReplicaSet, old: ReplSetConfig, new: ReplSetConfig
) -> ReplSetConfig:
    """Fill in the member ids, and mark new members and new voters as `newly_added`."""
    rows: list[MemberConfig] = []
    for row in new.members:
        before = next((other for other in old.members if other.id == row.id), None)
        if before is not None and before.host == row.host:
            learns = before.newly_added or (row.votes == 1 and not before.is_voter)
            rows.append(
                msgspec.structs.replace(
                    row, member_id=before.member_id, newly_added=learns and row.votes == 1
                )
            )
            continue
        view = await replica_set.heartbeats.send(row.host)
        check_not_refused(replica_set, row.host)
        if before is not None and view.healthy and view.member_id == before.member_id:
            rows.append(
                msgspec.structs.replace(
                    row, member_id=before.member_id, newly_added=before.newly_added
                )
            )
            continue
        original = await identity.original_of(replica_set, row.host) if view.healthy else None
        if original is not None and new.by_host(original.host) is not None:
            await identity.part(replica_set, row.host)
        member_id = ""
        if view.healthy:
            _check_joins(replica_set, row.host, view)
            member_id = view.member_id
        if any(other.member_id == member_id for other in rows if member_id):
            raise same_server(row.host)
        rows.append(msgspec.structs.replace(row, member_id=member_id, newly_added=row.votes == 1))
    return msgspec.structs.replace(new, members=tuple(rows))


def _check_joins(replica_set: ReplicaSet, host: str, view: PeerView) -> None:
    check_same_set(replica_set, host, view)
    if view.has_standalone_writes:
        raise _invalid(f"{host} took writes as a standalone: empty its data directory first")


def check_same_set(replica_set: ReplicaSet, host: str, view: PeerView) -> None:
    """Raise unless a server is empty or belongs to this set."""
    log_format.check(replica_set, host, view)
    if view.has_data and not view.set_id:
        raise MongoError(
            Code.CANNOT_INITIALIZE_NODE_WITH_DATA,
            f"'{host}' has data already, cannot join the set.",
        )


def _check_own(replica_set: ReplicaSet, new: ReplSetConfig) -> None:
    own = new.by_member_id(replica_set.storage.engine.member.id)
    if own is None:
        raise not_a_member(new)
    if own.priority == 0:
        raise MongoError(
            Code.NODE_NOT_ELECTABLE,
            f"This node, {own.host}, with _id {own.id} is not electable under the new "
            f"configuration version {new.version} for replica set {new.name}",
        )


async def _check_quorum(replica_set: ReplicaSet, new: ReplSetConfig) -> None:
    """Reject a configuration unless a majority of its voters is reachable.

    A configuration takes effect as soon as it is in the log. If it could not commit, the set would
    have no leader until those voters returned.
    """
    own_id = replica_set.storage.engine.member.id
    others = [row for row in new.voters if row.member_id != own_id]
    views = await asyncio.gather(*(replica_set.heartbeats.send(row.host) for row in others))
    reached, missing = [row.host for row in new.voters if row.member_id == own_id], []
    for row, view in zip(others, views, strict=True):
        if view.healthy and view.member_id == row.member_id:
            reached.append(row.host)
        else:
            reason = view.error or "its member id has changed"
            missing.append(f"{row.host} failed with {reason}")
    if len(reached) < new.majority:
        raise MongoError(
            Code.NODE_NOT_FOUND,
            "replSetReconfig quorum check failed because not enough voting nodes responded; "
            f"required {new.majority} but only the following {len(reached)} voting nodes "
            f"responded: {', '.join(reached)}; the following nodes did not respond affirmatively: "
            f"{', '.join(missing)}",
        )


def in_progress() -> MongoError:
    return MongoError(
        Code.CONFIGURATION_IN_PROGRESS,
        "Cannot run replSetReconfig because the node is currently updating its configuration",
    )


def not_a_member(new: ReplSetConfig) -> MongoError:
    return MongoError(
        Code.NODE_NOT_FOUND,
        f"No host described in new configuration with {{version: {new.version}, term: "
        f"{new.term}}} for replica set {new.name} maps to this node",
    )


def same_server(host: str) -> MongoError:
    return _invalid(f"two members of the new configuration are the same server: {host}")


def _invalid(message: str) -> MongoError:
    return MongoError(Code.INVALID_REPLICA_SET_CONFIG, message)


def _incompatible(message: str) -> MongoError:
    return MongoError(Code.NEW_REPLICA_SET_CONFIGURATION_INCOMPATIBLE, message)
