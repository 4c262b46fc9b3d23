"""How a connection begins, and how a server knows that another server has opened it.

The servers of a cluster share a key. Whoever opens a connection as one of them proves that it knows
the key, and is shown the same proof in return:

    → hello {internalClient: {…}, clusterNonce: a}
    ← {…, clusterNonce: b}                              from a server that has a key
    → _psdbLogin {proofs: [HMAC(key, "client" a b), …]}       one for each key that it has
    ← {proof: HMAC(key, "server" a b)}

The nonces are of the system's source of secrets, and each is good for one attempt. While a key is
exchanged for another, servers have both.

Members of several releases work together, as a set is upgraded member by member. Earlier ones have
no key and claim to be servers by `internalClient` alone. So what holds depends on the keys:

- Neither side has one: the claim is enough. Whoever reaches the port can make it.
- Both have: the claim is worth nothing, the proof everything.
- Only one has: there is no connection (18 AuthenticationFailed, on both sides).

A key is given to servers of the present release, and to all at once, or first to one after the
other with `--transitionToAuth`: such a server asks for a proof only who says to have a key
(`clusterKey` in hello), and goes on without one where the other side has none.

Instead of the key a server may show its certificate (`--clusterAuthMode`). Then it logs in as a
client with a certificate does, and is taken for a server as its name has the same organisation as
the other's (`psdb_world.tls.Tls.is_member`):

    → hello {internalClient: {…}, clusterNonce: a}
    ← {…}
    → authenticate {mechanism: "MONGODB-X509"}
    ← {dbname: "$external", user: "CN=…"}
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Generator, Sequence
from typing import Final, TypeAlias

from bson.binary import Binary

from psdb_base.bson_codec import decode, encode
from psdb_base.codes import Code
from psdb_base.errors import MongoError
from psdb_base.values import Document
from psdb_wire.channel import raise_for
from psdb_wire.frames import build_op_msg, parse
from psdb_world.ports import World

Exchange: TypeAlias = Generator[bytes, bytes, Document]
"""Gives whole messages to be sent, takes the replies, returns the server's answer to hello."""
Greeting: TypeAlias = Callable[[], Exchange]

INTERNAL_CLIENT: Final[Document] = {"minWireVersion": 0, "maxWireVersion": 25}
NONCE_BYTES: Final = 32
_CLIENT: Final = b"client"
_SERVER: Final = b"server"


def as_client(hello: Document) -> Greeting:
    """Greet as any client does.

    Args:
        hello: The command, without `$db`.

    """

    def greet() -> Exchange:
        return answer_of((yield message_of(1, hello)))

    return greet


def as_server(world: World) -> Greeting:
    """Greet as a server of the cluster greets another."""

    def greet() -> Exchange:
        nonce = world.secrets(NONCE_BYTES)
        hello: Document = {
            "hello": 1,
            "internalClient": INTERNAL_CLIENT,
            "clusterNonce": Binary(nonce),
        }
        if keys_of(world):
            hello["clusterKey"] = True
        answer = answer_of((yield message_of(1, hello)))
        if world.tls is not None and world.tls.shows_membership:
            login = {"authenticate": 1, "mechanism": "MONGODB-X509"}
            answer_of((yield message_of(2, login, "$external")))
            return answer
        challenge = answer.get("clusterNonce")
        if challenge is None and (world.takes_keyless or not keys_of(world)):
            return answer
        # Also sent when this side cannot pass: the other side's log says who was refused.
        nonces = nonce + (challenge or b"")
        proofs = [Binary(_proof(key, _CLIENT, nonces)) for key in keys_of(world)]
        reply = answer_of((yield message_of(2, {"_psdbLogin": 1, "proofs": proofs})))
        if not _known(keys_of(world), _SERVER, nonces, [reply.get("proof")]):
            raise MongoError(
                Code.AUTHENTICATION_FAILED, "the server does not know the cluster's key"
            )
        return answer

    return greet


def keys_of(world: World) -> tuple[bytes, ...]:
    """Return the keys by which servers know each other, none where only certificates count."""
    return () if world.tls is not None and not world.tls.takes_keys else world.cluster_keys


def check_proofs(keys: tuple[bytes, ...], nonces: bytes, proofs: list[bytes]) -> bytes | None:
    """Return a server's own proof for a client that knows one of the keys, None for another."""
    key = _known(keys, _CLIENT, nonces, proofs)
    return None if key is None else _proof(key, _SERVER, nonces)


def _known(
    keys: tuple[bytes, ...], side: bytes, nonces: bytes, proofs: Sequence[bytes | None]
) -> bytes | None:
    """Return the key that one of the proofs was made with."""
    for key in keys:
        expected = _proof(key, side, nonces)
        for proof in proofs:
            if isinstance(proof, bytes) and hmac.compare_digest(expected, proof):
                return key
    return None


def _proof(key: bytes, side: bytes, nonces: bytes) -> bytes:
    return hmac.digest(key, side + nonces, "sha256")


def message_of(number: int, command: Document, db: str = "admin") -> bytes:
    """Return a command of a greeting as a whole message."""
    return build_op_msg(number, 0, encode({**command, "$db": db}))


def answer_of(reply: bytes) -> Document:
    """Return what a reply says; raise the error of one that is not ok."""
    return raise_for(decode(parse(reply).body))
