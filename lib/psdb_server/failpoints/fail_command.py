"""The `failCommand` fail point: fail a command, delay it, or close its connection.

It is evaluated before the command runs (`blockConnection`, `closeConnection` and `errorCode`, in
that order) and again afterward (`writeConcernError`). `errorLabels` in its data replaces the labels
that the server would add.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

from psdb_base.documents.values import Document
from psdb_base.encoding import bson_codec
from psdb_base.errors import Code, MongoError
from psdb_server.declarations.table import declared
from psdb_server.dispatch import replies
from psdb_server.dispatch.aliases import declared_name
from psdb_server.dispatch.error_labels import RETRYABLE_CODES, RETRYABLE_WRITE_ERROR, labeled
from psdb_server.failpoints.registry import ENDS, FailPoints, concerns
from psdb_server.sessions.transactions import ENDING
from psdb_wire.connection import Connection, Stream
from psdb_wire.frames import BODY_AT, Message, append_fields

type Answer = Callable[[Connection, Message, Document], Awaitable[bytes | Stream | None]]
"""Runs a decoded command and returns its reply."""
_NEVER_FAIL: Final = frozenset({"configureFailPoint"})


class ConnectionEnded(Exception):  # noqa: N818 -- control flow, not an error
    """The fail point closed the connection, so no reply is sent."""


class FailCommand:
    """Applies the fail point around `answer`.

    Args:
        role: The node's role, `mongod` or `mongos`.
        error_message: Encodes an error as the reply to a message.
    """

    def __init__(
        self,
        fail_points: FailPoints,
        role: str,
        answer: Answer,
        error_message: Callable[..., bytes | None],
    ) -> None:
        self._fail_points = fail_points
        self._role = role
        self._answer = answer
        self._error_message = error_message

    async def answer(
        self, connection: Connection, message: Message, body: Document
    ) -> bytes | Stream | None:
        """Run a command while any fail point is enabled."""
        try:
            blocked_seconds = await self.before(connection, body)
            self._fail_points.on_time_limit(body)
        except ConnectionEnded:
            return None
        except MongoError as error:
            return self._error_message(error, message, injected=True)
        connection.queued_seconds += blocked_seconds  # which counts against `maxTimeMS`
        try:
            reply = await self._answer(connection, message, body)
        finally:
            connection.queued_seconds = 0.0
        if connection.state.pop(ENDS, False):
            connection.close()
            return None
        if type(reply) is not bytes:
            return reply
        return self._with_write_concern_error(connection, body, reply)

    async def answer_if_active(
        self, connection: Connection, message: Message, body: Document
    ) -> bytes | Stream | None:
        """Run a command, evaluating fail points only if one is enabled."""
        if self._fail_points.active:
            return await self.answer(connection, message, body)
        return await self._answer(connection, message, body)

    async def before(self, connection: Connection, body: Document) -> float:
        """Apply the effects that precede a command, and return the seconds that it was blocked.

        Raises:
            MongoError: The configured `errorCode`, with its labels.
            ConnectionEnded: `closeConnection` is set.
        """
        data = self._fire(connection, body, ("blockConnection", "closeConnection", "errorCode"))
        if data is None:
            return 0.0
        if seconds := _block_seconds(data) if data.get("blockConnection") else 0.0:
            await asyncio.sleep(seconds)
        if data.get("closeConnection"):
            connection.close()
            raise ConnectionEnded
        if "errorCode" not in data:
            return seconds
        error: Exception = MongoError(
            int(data["errorCode"]),
            "Failing command via 'failCommand' failpoint",
            labels=tuple(data.get("errorLabels", ())),
            extra=data.get("errorExtraInfo"),
        )
        raise error if "errorLabels" in data else labeled(error, body)

    def _with_write_concern_error(
        self, connection: Connection, body: Document, reply: bytes
    ) -> bytes:
        """Add the fail point's `writeConcernError` to the reply of a command that succeeded."""
        if not declared(_canonical(next(iter(body), ""))).write_concern:
            return reply
        if bson_codec.decode(reply[BODY_AT:]).get("ok") != 1.0:
            return reply
        data = self._fire(connection, body, ("writeConcernError",))
        if data is None:
            return reply
        failure = data["writeConcernError"]
        added: Document = {"writeConcernError": failure}
        if "errorLabels" in data:
            labels = list(data["errorLabels"])
        elif (
            failure.get("code") in RETRYABLE_CODES
            and is_retried_by_drivers(body)
            and self._role == "mongod"
        ):
            labels = [RETRYABLE_WRITE_ERROR]
        else:
            labels = []
        if labels:
            added["errorLabels"] = labels
        return append_fields(reply, replies.document_elements(added))

    def _fire(
        self, connection: Connection, body: Document, effects: tuple[str, ...]
    ) -> Document | None:
        """Return the fail point's data if it applies one of `effects` to this command."""
        name = _canonical(next(iter(body), ""))
        target = body.get(next(iter(body), ""))
        if name == "getMore":
            target = body.get("collection")
        db = body.get("$db", "admin")
        ns = f"{db}.{target}" if type(target) is str else f"{db}.$cmd"

        def matches(data: Document) -> bool:
            return (
                any(data.get(effect) not in (None, False) for effect in effects)
                and _selects(data, name)
                # A server's connection is known as such only after this handshake.
                and ("internalClient" not in body or bool(data.get("failInternalCommands")))
                and concerns(data, connection, ns, body.get("client"))
            )

        return self._fail_points.fire("failCommand", matches)


def _block_seconds(data: Document) -> float:
    milliseconds = data.get("blockTimeMS")
    if milliseconds is None:
        raise MongoError(
            Code.INVALID_OPTIONS, "must specify 'blockTimeMS' when 'blockConnection' is true"
        )
    if milliseconds < 0:
        raise MongoError(Code.INVALID_OPTIONS, "'blockTimeMS' must be non-negative")
    return float(milliseconds) / 1000


def is_retried_by_drivers(body: Document) -> bool:
    """Return whether drivers retry this command: a retryable write, a commit or an abort."""
    return "txnNumber" in body and ("autocommit" not in body or next(iter(body)) in ENDING)


def _selects(data: Document, name: str) -> bool:
    """Return whether the fail point's data selects this command, under any of its aliases."""
    if name in _NEVER_FAIL:
        return False
    if data.get("failAllCommands"):
        return True
    chosen: Any = data.get("failCommands", ())
    return any(_canonical(other) == _canonical(name) for other in chosen if type(other) is str)


def _canonical(name: str) -> str:
    name = declared_name(name)
    name = declared(name).alias_of or name
    return "isMaster" if name == "ismaster" else name
