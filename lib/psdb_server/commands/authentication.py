"""SASL authentication: `saslStart`, `saslContinue`, `logout`, and speculative login in `hello`."""

from __future__ import annotations

import contextlib
from base64 import b64encode
from typing import Any, Final

from bson.binary import Binary

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.arguments.fields import CHECKS, type_name
from psdb_server.auth import scram
from psdb_server.auth.accounts import EXTERNAL, Name
from psdb_server.auth.login import log_failure, log_in
from psdb_server.commands import certificates
from psdb_server.dispatch.command import Reply, Request, bind

_CONVERSATION: Final = 1
"""The conversation id. It is constant because a connection has one conversation at a time."""


class Login:
    """The state of a SASL exchange on a connection.

    Attributes:
        user: The claimed identity.
        stored: That user's document when the exchange began; empty for an unknown user.
        skips_end: The client sent `skipEmptyExchange`.
        proven: The client's proof has been verified.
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
    args = request.args
    mechanism = scram.MECHANISMS.get(args["mechanism"])
    if mechanism is None:
        raise _not_enabled(args["mechanism"])
    options = args.get("options") or {}
    return await _begin(
        request,
        mechanism,
        request.db,
        bytes(args["payload"]),
        skips_end=bool(options.get("skipEmptyExchange")),
    )


def _not_enabled(mechanism: str) -> MongoError:
    message = f"Received authentication for mechanism {mechanism} which is not enabled"
    return MongoError(Code.MECHANISM_UNAVAILABLE, message)


async def _begin(
    request: Request,
    mechanism: scram.Mechanism,
    db: str,
    payload: bytes,
    *,
    skips_end: bool,
    is_speculative: bool = False,
) -> Document:
    """Start a conversation.

    A speculative start is a guess: drivers assume SCRAM-SHA-256, and the Java driver 4.2 assumes
    the database `admin`. A wrong guess must fail now, because a driver that gets a challenge does
    not start again.
    """
    node, connection = request.node, request.connection
    connection.login = None
    name = Name(db, scram.user_of(payload))
    if not node.parameters.allows_mechanism(mechanism.name):
        error = _not_enabled(mechanism.name)
        if not is_speculative:
            log_failure(request, name, error.message)
        # MongoDB keeps SCRAM-SHA-256 for its servers, and so refuses a user's login differently.
        raise scram.failed() if mechanism.name == scram.SHA_256 else error
    document = None if db == EXTERNAL else await node.accounts.document(name)
    stored = None if document is None else document["credentials"].get(mechanism.name)
    if stored is None and document is not None:
        raise MongoError(
            Code.MECHANISM_UNAVAILABLE,
            f"Unable to use {mechanism.name} based authentication for user without any "
            f"{mechanism.name} credentials registered",
        )
    if stored is None and is_speculative:
        raise scram.failed()
    if stored is None:
        iterations = node.parameters[mechanism.parameter]
        stored = scram.mock_credentials(mechanism, name.identifier, node.login_secret, iterations)
    nonce = scram.new_nonce(node.world.secrets)
    conversation = scram.Conversation(mechanism, stored, payload, nonce)
    connection.login = Login(name, document or {}, conversation, skips_end=skips_end)
    return _reply(request, conversation.challenge.encode(), done=False)


async def sasl_continue(request: Request) -> Reply:
    connection = request.connection
    login: Login | None = connection.login
    if login is None or request.args["conversationId"] != _CONVERSATION:
        connection.login = None
        raise MongoError(Code.PROTOCOL_ERROR, "No SASL session state found")
    payload = bytes(request.args["payload"])
    if login.proven:
        connection.login = None  # the payload is ignored: older Java drivers echo the signature
        return _reply(request, b"", done=True)
    try:
        signature = login.conversation.finish(payload)
        await log_in(request, login.user, login.stored)
    except MongoError as error:
        connection.login = None
        log_failure(request, login.user, error.message)
        raise
    login.proven = True
    if login.skips_end:
        connection.login = None
    return _reply(request, signature, done=login.skips_end)


async def logout(request: Request) -> Reply:
    """Log out the connection's user, if the user belongs to the command's database."""
    account = request.connection.account
    if account is not None and account.name.db == request.db:
        request.connection.set_account(None)
    return {}


async def invalidate_user_cache(request: Request) -> Reply:
    request.node.accounts.changed()
    return {}


# -- authentication fields of hello ------------------------------------------------------------


async def hello_fields(request: Request) -> Document:
    """Return the `saslSupportedMechs` and `speculativeAuthenticate` fields of a `hello` reply."""
    body, node = request.body, request.node
    fields: Document = {}
    if "saslSupportedMechs" in body:
        document = await node.accounts.document(_parse_user(body["saslSupportedMechs"]))
        if document is not None:
            enabled = filter(node.parameters.allows_mechanism, document["credentials"])
            fields["saslSupportedMechs"] = sorted(enabled, reverse=True)
    speculative = body.get("speculativeAuthenticate")
    if type(speculative) is dict and speculative.get("mechanism") == certificates.MECHANISM:
        with contextlib.suppress(MongoError):
            fields["speculativeAuthenticate"] = await certificates.log_in_by_certificate(
                request, speculative.get("db", EXTERNAL), speculative.get("user")
            )
    elif type(speculative) is dict and "saslStart" in speculative:
        mechanism = scram.MECHANISMS.get(str(speculative.get("mechanism")))
        payload, db = speculative.get("payload"), speculative.get("db", "admin")
        options = speculative.get("options") or {}
        is_supported = mechanism is not None and type(db) is str
        if is_supported and isinstance(payload, bytes) and type(options) is dict:
            assert mechanism is not None
            with contextlib.suppress(MongoError):  # the client falls back to saslStart
                fields["speculativeAuthenticate"] = await _begin(
                    request,
                    mechanism,
                    db,
                    bytes(payload),
                    skips_end=bool(options.get("skipEmptyExchange")),
                    is_speculative=True,
                )
    return fields


def _parse_user(user: Any) -> Name:
    """Parse the user name in `saslSupportedMechs`."""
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


def _reply(request: Request, payload: bytes, *, done: bool) -> Document:
    """Return a step of the exchange, in base64 if the client sent base64."""
    as_text = type(request.body.get("payload")) is str
    encoded = b64encode(payload).decode() if as_text else Binary(payload)
    return {"conversationId": _CONVERSATION, "done": done, "payload": encoded}


COMMANDS = (
    bind("invalidateUserCache", invalidate_user_cache),
    bind("logout", logout),
    bind("saslContinue", sasl_continue),
    bind("saslStart", sasl_start),
)
