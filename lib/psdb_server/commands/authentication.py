"""Logging in and out: `saslStart`, `saslContinue`, `logout`, and what `hello` brings of them."""

from __future__ import annotations

import contextlib
from base64 import b64decode, b64encode
from typing import Any, Final

from bson.binary import Binary

from psdb_base.errors import Code, MongoError
from psdb_base.values import Document
from psdb_server.arguments.fields import CHECKS, Field, type_name
from psdb_server.auth import scram
from psdb_server.auth.accounts import EXTERNAL, Name
from psdb_server.auth.login import log_in, refused
from psdb_server.commands import certificates
from psdb_server.dispatch.command import Command, Reply, Request

_CONVERSATION: Final = 1
"""The id of a connection's conversation: there is one at a time."""


class Login:
    """A login under way on a connection.

    Attributes:
        user: Who says to be there.
        stored: That user's document when the exchange began; empty for an unknown user.
        proven: The client has shown it.

    """

    def __init__(
        self, user: Name, stored: Document, conversation: scram.Conversation, *, skips_end: bool
    ) -> None:
        self.user = user
        self.stored = stored
        self.conversation = conversation
        self.skips_end = skips_end
        self.proven = False


async def sasl_start(request: Request) -> Reply:
    """Begin a login."""
    args = request.args
    mechanism = scram.MECHANISMS.get(args["mechanism"])
    if mechanism is None:
        raise MongoError(
            Code.MECHANISM_UNAVAILABLE,
            f"Received authentication for mechanism {args['mechanism']} which is not enabled",
        )
    options = args.get("options") or {}
    return await _begin(
        request,
        mechanism,
        request.db,
        bytes(args["payload"]),
        skips_end=bool(options.get("skipEmptyExchange")),
    )


async def _begin(
    request: Request, mechanism: scram.Mechanism, db: str, payload: bytes, *, skips_end: bool
) -> Document:
    node, connection = request.node, request.connection
    connection.login = None
    name = Name(db, scram.user_of(payload))
    document = None if db == EXTERNAL else await node.accounts.document(name)
    stored = None if document is None else document["credentials"].get(mechanism.name)
    if stored is None:
        iterations = node.parameters[mechanism.parameter]
        stored = scram.nobody(mechanism, name.identifier, node.login_secret, iterations)
    nonce = scram.new_nonce(node.world.secrets)
    conversation = scram.Conversation(mechanism, stored, payload, nonce)
    connection.login = Login(name, document or {}, conversation, skips_end=skips_end)
    return _reply(request, conversation.challenge.encode(), done=False)


async def sasl_continue(request: Request) -> Reply:
    """Go on with a login."""
    connection = request.connection
    login: Login | None = connection.login
    if login is None or request.args["conversationId"] != _CONVERSATION:
        connection.login = None
        raise MongoError(Code.PROTOCOL_ERROR, "No SASL session state found")
    payload = bytes(request.args["payload"])
    if login.proven:
        connection.login = None
        if payload:
            raise scram.failed()
        return _reply(request, b"", done=True)
    try:
        signature = login.conversation.finish(payload)
        await log_in(request, login.user, login.stored)
    except MongoError as error:
        connection.login = None
        refused(request, login.user, error.message)
        raise
    login.proven = True
    if login.skips_end:
        connection.login = None
    return _reply(request, signature, done=login.skips_end)


async def logout(request: Request) -> Reply:
    """Forget who is at the other end."""
    account = request.connection.account
    if account is not None and account.name.db == request.db:
        request.connection.belongs_to(None)
    return {}


async def invalidate_user_cache(request: Request) -> Reply:
    """Have it looked up anew what users may do."""
    request.node.accounts.changed()
    return {}


# -- within hello ------------------------------------------------------------------------------


async def greeted(request: Request) -> Document:
    """Return what a hello asks about logging in: mechanisms, and a login's first answer."""
    body, node = request.body, request.node
    answer: Document = {}
    if "saslSupportedMechs" in body:
        document = await node.accounts.document(_named(body["saslSupportedMechs"]))
        if document is not None:
            answer["saslSupportedMechs"] = sorted(document["credentials"], reverse=True)
    asked = body.get("speculativeAuthenticate")
    if type(asked) is dict and asked.get("mechanism") == certificates.MECHANISM:
        with contextlib.suppress(MongoError):
            answer["speculativeAuthenticate"] = await certificates.log_in_by(
                request, asked.get("db", EXTERNAL), asked.get("user")
            )
    elif type(asked) is dict and "saslStart" in asked:
        mechanism = scram.MECHANISMS.get(str(asked.get("mechanism")))
        payload, db = asked.get("payload"), asked.get("db", "admin")
        options = asked.get("options") or {}
        known = mechanism is not None and type(db) is str
        if known and isinstance(payload, bytes) and type(options) is dict:
            assert mechanism is not None
            with contextlib.suppress(MongoError):  # the client begins anew, and is told then
                answer["speculativeAuthenticate"] = await _begin(
                    request,
                    mechanism,
                    db,
                    bytes(payload),
                    skips_end=bool(options.get("skipEmptyExchange")),
                )
    return answer


def _named(user: Any) -> Name:
    """Read the user whose mechanisms a hello asks for."""
    if type(user) is dict:
        for name in ("user", "db"):
            if name not in user:
                raise MongoError(Code.BAD_VALUE, f"UserName must contain a field named: {name}")
        return Name(CHECKS["string"](user["db"], "db"), CHECKS["string"](user["user"], "user"))
    if type(user) is not str:
        raise MongoError(
            Code.TYPE_MISMATCH,
            f"BSON field 'hello.saslSupportedMechs' is the wrong type '{type_name(user)}', "
            "expected types '[string, object]'",
        )
    db, dot, name = user.partition(".")
    if not dot:
        raise MongoError(Code.BAD_VALUE, "UserName must contain a '.' separated database.user pair")
    return Name(db, name)


def _payload(value: Any, _path: str) -> bytes:
    if isinstance(value, bytes):
        return value
    if type(value) is not str:
        raise MongoError(
            Code.BAD_VALUE,
            f"Invalid SASLPayload type. Expected Base64 or BinData, got: {type_name(value)}",
        )
    try:
        return b64decode(value, validate=True)
    except ValueError:
        raise MongoError(10270, "Failed decoding SASL payload: invalid base64") from None


def _reply(request: Request, payload: bytes, *, done: bool) -> Document:
    """Return a step of the exchange, in base64 if the client sent base64."""
    as_text = type(request.body.get("payload")) is str
    encoded = b64encode(payload).decode() if as_text else Binary(payload)
    return {"conversationId": _CONVERSATION, "done": done, "payload": encoded}


_PAYLOAD: Final = Field("payload", _payload, required=True)

COMMANDS = (
    Command(
        "invalidateUserCache",
        invalidate_user_cache,
        admin_only=True,
        help="Look up anew what users may do.",
    ),
    Command("logout", logout, help="Log out."),
    Command(
        "saslContinue",
        sasl_continue,
        (Field("conversationId", required=True), _PAYLOAD),
        strict=False,
        quiet=True,
        api_v1=True,
        help="Go on with a login.",
    ),
    Command(
        "saslStart",
        sasl_start,
        (Field("mechanism", "string", required=True), _PAYLOAD, Field("options", "object")),
        api_v1=True,
        strict=False,
        quiet=True,
        help="Begin a login.",
    ),
)
