"""Privilege rules of the commands on cursors, sessions, operations and server settings."""

from __future__ import annotations

from typing import TYPE_CHECKING

from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import CHECKS, is_number
from psdb_server.auth.grants import Access
from psdb_server.auth.pipeline_rules import require_all_operations
from psdb_server.auth.resources import CLUSTER
from psdb_server.auth.rules import Check, collection_of, namespace_of

if TYPE_CHECKING:
    from psdb_server.dispatch.command import Request


def require_get_more(request: Request, check: Check) -> None:
    """Demand again the privileges with which the cursor was opened."""
    cursor_id = request.target
    lsid = request.node.session_of(cursor_id)
    if lsid is None:
        return  # The handler reports CursorNotFound (43).
    held = request.node.held_grants.of_cursor(cursor_id)
    if held is None or lsid.uid != check.account.digest or not held.is_of(check.account):
        raise MongoError(
            Code.UNAUTHORIZED, f"cursor id {cursor_id} was not created by the authenticated user"
        )
    if not held.still_allowed(check.account):
        raise MongoError(
            Code.UNAUTHORIZED, f"not authorized for getMore with cursor id {cursor_id}"
        )


def require_kill_cursors(request: Request, check: Check) -> None:
    for cursor_id in request.args["cursors"]:
        lsid = request.node.session_of(cursor_id)
        if lsid is not None and lsid.uid != check.account.digest:
            check.require(CLUSTER, "killAnyCursor")


def require_commit(request: Request, check: Check) -> None:
    """Demand again the privileges that the statements of the transaction required."""
    generic = request.generic
    if not request.node.held_grants.may_commit(check.account, generic.lsid, generic.txn_number):
        check.deny()


def require_kill_sessions(request: Request, check: Check) -> None:
    for lsid in CHECKS["objects"](request.target, "KillSessionsCmd.killSessions"):
        if bytes(CHECKS["binary"](lsid.get("uid"), "uid")) != check.account.digest:
            check.require(CLUSTER, "killAnySession")


def require_current_op(request: Request, check: Check) -> None:
    require_all_operations(request, check, own=bool(request.args.get("$ownOps")), local=False)


def require_kill_op(request: Request, check: Check) -> None:
    opid = request.args.get("op")
    running = request.node.operations.running
    op = running.get(CHECKS["whole"](opid, "killOp.op")) if is_number(opid) else None
    if op is None or op.grants is None or op.grants.user != check.account.name:
        check.require(CLUSTER, "killop")


def require_profile(request: Request, check: Check) -> None:
    changes = CHECKS["int"](request.target, "profile.profile") != -1 or any(
        name in request.args for name in ("filter", "sampleRate", "slowms")
    )
    profile = request.db, "system.profile"
    if changes or not check.has(profile, "find"):
        check.require((request.db, ""), "enableProfiler")
    check.grants.imply(*profile, Access.METADATA)


def require_features(request: Request, check: Check) -> None:
    if request.args.get("oidReset"):
        check.require(CLUSTER, "oidReset")


def require_cleanup_orphaned(request: Request, check: Check) -> None:
    check.require(CLUSTER, "cleanupOrphaned")
    check.grants.imply(*namespace_of(request.target), Access.METADATA)


def require_check_metadata(request: Request, check: Check) -> None:
    action = "checkMetadataConsistency"
    if request.db == "admin" or check.has(CLUSTER, action):
        check.require(CLUSTER, action)
    else:
        one = type(request.target) is str
        check.require(collection_of(request) if one else (request.db, ""), action)
