"""Client-side SCRAM-SHA-256 (RFC 7677), for connections to a foreign MongoDB-compatible engine.

The credentials are embedded in the host string, as `client:LOGIN@HOST`, so that the connection pool
needs no other configuration. Such a host string must never be logged or returned to a client.
"""

from __future__ import annotations

import hashlib
import hmac
from base64 import b64decode, b64encode
from collections.abc import Callable
from functools import lru_cache
from typing import Final
from urllib.parse import parse_qsl, urlencode

from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.auth import scram
from psdb_wire.handshake import Exchange, Handshake, decode_reply, encode_command

PREFIX: Final = "client:"
LOGINS: Final = "system.shardLogins"
"""The collection in `config` that stores these logins. No wildcard privilege matches its name."""
_SHA_256: Final = scram.MECHANISMS[scram.SHA_256]


def client_host(host: str, login: Document) -> str:
    """Embed a login (`user`, `pwd` and `authSource`) in a host string."""
    return f"{PREFIX}{urlencode(login)}@{host}"


def unconfirmed(shard: Document) -> MongoError:
    """Return the error for a foreign shard that a restored cluster may not use yet."""
    return MongoError(
        Code.ILLEGAL_OPERATION,
        f"this cluster was restored, and the original may still use the external shard "
        f"{shard['_id']}. To use it here, repeat addShard for {shard['host']}",
    )


def exposed_password() -> MongoError:
    """Return the error for a backup that would give any client a foreign shard's password."""
    return MongoError(
        Code.ILLEGAL_OPERATION,
        "a backup would contain the password of an external shard, and this server admits clients "
        "without a login. Enable authentication, or stop the deployment and run psdb backup with "
        "--dbpath",
    )


def parse(host: str, secrets: Callable[[int], bytes]) -> tuple[str, Handshake]:
    """Split a host string into the engine's address and the handshake for its connections."""
    text, _, plain = host.removeprefix(PREFIX).partition("@")
    login = dict(parse_qsl(text, keep_blank_values=True))

    def greet() -> Exchange:
        hello = decode_reply((yield encode_command(1, {"isMaster": 1})))
        if "user" in login:
            try:
                yield from _log_in(login, b64encode(scram.new_nonce(secrets)))
            except KeyError, ValueError:
                raise scram.failed() from None
        return hello

    return plain, greet


def _log_in(login: dict[str, str], nonce: bytes) -> Exchange:
    db = login.get("authSource", "admin")
    first = b"n=%b,r=%b" % (login["user"].replace("=", "=3D").replace(",", "=2C").encode(), nonce)
    start: Document = {"saslStart": 1, "mechanism": _SHA_256.name, "payload": b"n,," + first}
    reply = decode_reply((yield encode_command(2, start, db)))
    challenge = bytes(reply["payload"])
    attributes = dict(part.split(b"=", 1) for part in challenge.split(b","))
    if not attributes[b"r"].startswith(nonce):
        raise scram.failed()
    key = _salted(login["pwd"], b64decode(attributes[b"s"]), int(attributes[b"i"]))
    last = b"c=biws,r=" + attributes[b"r"]
    auth_message, client_key = b",".join((first, challenge, last)), _SHA_256.mac(key, b"Client Key")
    signature = _SHA_256.mac(_SHA_256.hash(client_key), auth_message)
    proof = b64encode(bytes(a ^ b for a, b in zip(client_key, signature, strict=True)))
    continuation: Document = {"saslContinue": 1, "conversationId": reply["conversationId"]}
    reply = decode_reply(
        (yield encode_command(3, {**continuation, "payload": last + b",p=" + proof}, db))
    )
    expected = b"v=" + b64encode(_SHA_256.mac(_SHA_256.mac(key, b"Server Key"), auth_message))
    if not hmac.compare_digest(bytes(reply["payload"]), expected):
        raise scram.failed()
    if not reply["done"]:
        reply = decode_reply((yield encode_command(4, {**continuation, "payload": b""}, db)))
    return reply


@lru_cache(maxsize=16)
def _salted(password: str, salt: bytes, iterations: int) -> bytes:
    secret = scram.prepared(_SHA_256, "", password)
    return hashlib.pbkdf2_hmac(_SHA_256.digest, secret, salt, iterations)
