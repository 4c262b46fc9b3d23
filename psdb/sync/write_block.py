"""The source's write block (`setUserWriteBlockMode`), and the writes that bypass it."""

from __future__ import annotations

from collections import Counter
from contextlib import closing
from typing import Final

from pymongo.errors import OperationFailure

from psdb.embedded.directory import USER, USER_DATABASE
from psdb.sync import catalog
from psdb.sync.deployment import Deployment
from psdb.sync.errors import SyncError, rejection
from psdb.sync.events import EventStream, event_namespaces, mark_time
from psdb.sync.job import Job
from psdb.sync.selection import Selection

_BYPASS_ACTIONS: Final = frozenset({"anyAction", "bypassWriteBlockingMode"})
_EMBEDDED_OWNER: Final = f"{USER}@{USER_DATABASE} (every client of psdb.open)"


def set_write_block(deployment: Deployment, *, blocked: bool) -> None:
    try:
        deployment.admin({"setUserWriteBlockMode": 1, "global": blocked})
    except OperationFailure as error:
        reason = rejection(error)
        if not blocked:
            raise SyncError(f"cannot unblock writes: {reason}") from None
        raise SyncError(
            f"cannot block writes on the source ({reason}): stop them, and commit with "
            "--writesStopped"
        ) from None


def require_no_bypass(source: Deployment) -> None:
    """Raise SyncError unless the write block would stop every user."""
    if bypass := describe_bypass(source):
        raise SyncError(
            f"the commit cannot close the source. {bypass}Their later writes would not reach the "
            "target, so nothing was changed. Stop their clients, and commit with --allowLateWrites"
        )


def describe_bypass(source: Deployment) -> str:
    """Return a sentence on the users whose writes the block does not stop, or "" without any."""
    users = _bypassing_users(source)
    if users is None:
        return (
            "Users with the root or restore role bypass the write block, and listing them "
            "requires the viewUser privilege. "
        )
    return f"These users bypass the write block: {', '.join(users)}. " if users else ""


def _bypassing_users(deployment: Deployment) -> list[str] | None:
    """Return the users whose writes the block does not stop, or None if they cannot be listed."""
    is_anonymous = not deployment.admin("connectionStatus")["authInfo"]["authenticatedUsers"]
    is_psdb = "psdb" in deployment.admin("buildInfo")
    if is_anonymous and is_psdb:
        return []  # without access control, nobody has the privilege
    # `usersInfo` omits the administrator of an embedded server, who is not stored.
    owner = deployment.admin("hello", saslSupportedMechs=f"{USER_DATABASE}.{USER}")
    unlisted = [_EMBEDDED_OWNER] if is_psdb and owner.get("saslSupportedMechs") else []
    try:
        names = [
            {"user": user["user"], "db": user["db"]}
            for user in deployment.admin({"usersInfo": {"forAllDBs": True}})["users"]
        ]
        users = [  # one at a time, because the privileges of all can exceed the size of a reply
            user
            for name in names
            for user in deployment.admin({"usersInfo": name, "showPrivileges": True})["users"]
        ]
    except OperationFailure as error:
        rejection(error)
        return [*unlisted, "any with the root or restore role"] if unlisted else None
    return unlisted + sorted(
        f"{user['user']}@{user['db']}"
        for user in users
        if any(_BYPASS_ACTIONS.intersection(p["actions"]) for p in user["inheritedPrivileges"])
    )


def writes_since_commit(source: Deployment, job: Job) -> Counter[str]:
    """Count the source's change events after a committed sync, by namespace.

    Deletes in a collection with a TTL are not counted, because the target expires documents too.
    """
    writes: Counter[str] = Counter()
    if job.token is None:
        return writes
    selection, deletes = Selection(job), Counter[str]()
    with closing(EventStream(source, job.token)) as stream:
        now = mark_time(source)
        while not stream.has_passed(now):
            if event := stream.poll():
                counter = deletes if event["operationType"] == "delete" else writes
                counter.update(filter(selection.includes, event_namespaces(event)))
    for ns, count in deletes.items():
        definition = catalog.read(source, ns)
        if definition is None or not definition.has_expiry:
            writes[ns] += count
    return writes


def describe_writes(writes: Counter[str]) -> str:
    return ", ".join(f"{count} to {ns}" for ns, count in sorted(writes.items()))
