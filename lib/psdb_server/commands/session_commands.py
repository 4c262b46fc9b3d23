"""Logical session commands: start, refresh, end and kill sessions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from bson.binary import Binary
from bson.datetime_ms import DatetimeMS

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_base.identifiers.session_id import NO_USER_DIGEST, SessionId, digest_of
from psdb_server.arguments.fields import CHECKS, Field, FieldSet
from psdb_server.arguments.generic import parse_lsid
from psdb_server.declarations.table import DECLARATIONS
from psdb_server.dispatch.command import Reply, Request, bind
from psdb_server.parameters import SESSION_MINUTES

if TYPE_CHECKING:
    from psdb_server.node_base import NodeBase

SESSIONS_MAX: Final = 10_000


_USER: Final = (Field("user", "string", required=True), Field("db", "string", required=True))
_USERS: Final = FieldSet(DECLARATIONS["killAllSessions"].target_path, _USER)
_PATTERN: Final = FieldSet(
    DECLARATIONS["killAllSessionsByPattern"].target_path,
    (
        Field("lsid", "object"),
        Field("uid", "binary"),
        Field("users", "objects"),
        Field("roles", "objects"),
    ),
)
_PATTERN_LSID: Final = FieldSet(
    f"{_PATTERN.owner}.lsid",
    (Field("id", "uuid", required=True), Field("uid", "binary", required=True)),
)
_PATTERN_USERS: Final = FieldSet(f"{_PATTERN.owner}.users", _USER)
_PATTERN_ROLES: Final = FieldSet(
    f"{_PATTERN.owner}.roles",
    (Field("role", "string", required=True), Field("db", "string", required=True)),
)


def _listed(request: Request) -> list[Document]:
    """Return the array of documents in the command's first field."""
    path = request.command.target_path
    if request.target is None:
        if path.endswith("FromClient"):
            return []
        raise MongoError(40414, f"BSON field '{path}' is missing but a required field")
    listed: list[Document] = CHECKS["objects"](request.target, path)
    return listed


def _sessions(request: Request) -> list[SessionId]:
    values = _listed(request)
    if len(values) > SESSIONS_MAX:
        raise MongoError(Code.BAD_VALUE, f"Cannot take more than {SESSIONS_MAX} sessions at a time")
    return [parse_lsid(value, request.command.target_path) for value in values]


async def start_session(request: Request) -> Reply:
    lsid = SessionId(request.node.world.random.uuid())
    request.node.sessions.touch(lsid)
    return {"id": lsid.document, "timeoutMinutes": request.node.parameters[SESSION_MINUTES]}


async def end_sessions(request: Request) -> Reply:
    """End sessions and release their cursors and transactions."""
    for lsid in _sessions(request):
        await request.node.end_session(lsid)
    return {}


async def refresh_sessions(request: Request) -> Reply:
    for lsid in _sessions(request):
        request.node.sessions.touch(lsid)
    return {}


async def kill_sessions(request: Request) -> Reply:
    """Kill the listed sessions. An empty list means all sessions of the current user."""
    account = request.connection.account
    digests = set() if account is None else {account.digest}
    await kill_sessions_of(request, _sessions(request) or _of_users(request.node, digests))
    return {}


async def kill_all_sessions(request: Request) -> Reply:
    """Kill the sessions of the listed users. An empty list means all users."""
    digests = users_digests([_USERS.parse(user) for user in _listed(request)])
    await kill_sessions_of(request, _of_users(request.node, digests))
    return {}


def users_digests(users: list[Document]) -> set[bytes]:
    """Return the digests that identify these users in session ids."""
    return {digest_of(user["user"], user["db"]) for user in users}


def _of_users(node: NodeBase, digests: set[bytes]) -> list[SessionId]:
    """Return the sessions of these users, or all sessions if `digests` is empty."""
    return [lsid for lsid in node.sessions.last_use if not digests or lsid.uid in digests]


async def kill_all_sessions_by_pattern(request: Request) -> Reply:
    """Kill the sessions that match any pattern. An empty list matches all sessions."""
    active = list(request.node.sessions.last_use)
    patterns = [_parse_pattern(pattern) for pattern in _listed(request)]
    chosen = [
        lsid
        for lsid in active
        if not patterns or any(_matches(pattern, lsid) for pattern in patterns)
    ]
    await kill_sessions_of(request, chosen)
    return {}


def _parse_pattern(spec: Document) -> Document:
    pattern = _PATTERN.parse(spec)
    if "lsid" in pattern:
        _PATTERN_LSID.parse(pattern["lsid"])
        pattern["lsid"] = SessionId.read(pattern["lsid"])
    if len(pattern.get("uid", NO_USER_DIGEST)) != len(NO_USER_DIGEST):
        raise MongoError(
            Code.UNSUPPORTED_FORMAT, f"Unsupported SHA256Block hash length: {len(pattern['uid'])}"
        )
    pattern["users"] = [_PATTERN_USERS.parse(user) for user in pattern.get("users", ())]
    for role in pattern.get("roles", ()):
        _PATTERN_ROLES.parse(role)
    return pattern


def _matches(pattern: Document, lsid: SessionId) -> bool:
    if "lsid" in pattern:
        return bool(lsid == pattern["lsid"])
    if "uid" in pattern:
        return lsid.uid == bytes(pattern["uid"])
    return not pattern["users"] or lsid.uid in users_digests(pattern["users"])


async def kill_sessions_of(request: Request, lsids: list[SessionId]) -> None:
    """Kill the sessions' transactions, cursors and operations, sparing the calling operation."""
    for lsid in lsids:
        if lsid != request.generic.lsid:
            request.node.operations.kill_session(lsid)
        request.node.end_transaction(lsid)
        await request.node.cursors.kill_session(lsid)


def session_rows(node: NodeBase, options: Any = None) -> list[Document]:
    """Return the documents of `$listLocalSessions`, filtered by the stage's `users` option."""
    digests = users_digests((options or {}).get("users", []))
    clock = node.world.clock
    now, now_ms = clock.monotonic(), clock.now_ms()
    return [
        {
            "_id": {**lsid.document, "uid": Binary(lsid.uid)},
            "lastUse": DatetimeMS(int(now_ms - (now - node.sessions.last_use[lsid]) * 1000)),
        }
        for lsid in _of_users(node, digests)
    ]


COMMANDS = (
    bind("endSessions", end_sessions),
    bind("killAllSessions", kill_all_sessions),
    bind("killAllSessionsByPattern", kill_all_sessions_by_pattern),
    bind("killSessions", kill_sessions),
    bind("refreshSessions", refresh_sessions),
    bind("startSession", start_session),
)
