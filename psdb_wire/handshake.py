"""The connection handshake, and internal authentication between cluster members.

The members of a cluster share a key. The connecting member proves that it knows the key by
challenge and response, and the server proves the same in return:

    → hello {internalClient: {…}, clusterNonce: a}
    ← {…, clusterNonce: b}                                 if the server has a key
    → _psdbLogin {proofs: [HMAC(key, "client" a b), …]}    one proof per key
    ← {proof: HMAC(key, "server" a b)}

Nonces are cryptographically random and valid for one attempt. During a key rotation, members have
both the old and the new key.

A server identifies itself as a member by sending `internalClient`. The outcome depends on the keys:

- Neither side has a key: `internalClient` is sufficient, so any client can act as a member.
- Both sides have a key: `internalClient` is ignored and the proof is required.
- Only one side has a key: both sides fail with AuthenticationFailed (18).

A key is introduced either on all members at once, or one by one with `--transitionToAuth`. With
that flag a member requires a proof only from a peer that announces a key (`clusterKey` in `hello`),
and proceeds without one if the peer has no key.

With `--clusterAuthMode`, a member can present its certificate instead. It authenticates like any
X.509 client, and is accepted as a member if its subject has the same organization as the server's
(see `psdb_world.network.tls.Tls.is_member`):

    → hello {internalClient: {…}, clusterNonce: a}
    ← {…}
    → authenticate {mechanism: "MONGODB-X509"}
    ← {dbname: "$external", user: "CN=…"}

`internalClient` also has the sender's `clusterId`, once the sender knows it. A server of another
cluster then refuses the connection's commands. This guards against mistakes, and is no substitute
for a key. The sender in turn checks that it has reached the right server; see `psdb_wire.identity`.

Both sides state the number of their protocol, and refuse one that is too old; see
`psdb_wire.protocol`.

The optional `processId` lets a shard recognize the connections of one router.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Generator, Sequence
from typing import Final

from bson.binary import Binary

from psdb_base.codes import Code
from psdb_base.documents.values import Document
from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import MongoError
from psdb_wire import identity, protocol
from psdb_wire.channel import check_reply
from psdb_wire.frames import build_op_msg, parse
from psdb_world.ports import World

type Exchange = Generator[bytes, bytes, Document]
"""A sans-I/O handshake: yields messages, receives replies, and returns the `hello` response."""
type Handshake = Callable[[], Exchange]

INTERNAL_CLIENT: Final[Document] = {"minWireVersion": 0, "maxWireVersion": 25}
NONCE_BYTES: Final = 32
_CLIENT: Final = b"client"
_SERVER: Final = b"server"


def client_handshake(hello: Document) -> Handshake:
    """Return the handshake of an ordinary client. `hello` is the command, without `$db`."""

    def greet() -> Exchange:
        return decode_reply((yield encode_command(1, hello)))

    return greet


def member_handshake(world: World, expected: identity.Expected | None = None) -> Handshake:
    """Return the handshake with which one cluster member connects to another."""

    def greet() -> Exchange:
        nonce = world.secrets(NONCE_BYTES)
        hello: Document = {
            "hello": 1,
            "internalClient": {**INTERNAL_CLIENT, identity.FIELD: True, **protocol.STATEMENT},
            "clusterNonce": Binary(nonce),
        }
        cluster = None if expected is None else expected.cluster
        if cluster is not None:
            hello["internalClient"]["clusterId"] = cluster
        if world.process_id:
            hello["internalClient"]["processId"] = world.process_id
        if keys_of(world):
            hello["clusterKey"] = True
        answer = decode_reply((yield encode_command(1, hello)))
        if expected is not None:
            expected.check_hello(answer)
        yield from _log_in(world, nonce, answer.get("clusterNonce"))
        protocol.check(answer)
        return answer

    return greet


def _log_in(world: World, nonce: bytes, challenge: bytes | None) -> Generator[bytes, bytes]:
    """Prove membership by certificate or by key, if either side requires that."""
    if world.tls is not None and world.tls.sends_x509:
        login = {"authenticate": 1, "mechanism": "MONGODB-X509"}
        decode_reply((yield encode_command(2, login, "$external")))
        return
    if challenge is None and (world.accepts_keyless_members or not keys_of(world)):
        return
    # Send this even if it cannot succeed, so that the server logs the rejected member.
    nonces = nonce + (challenge or b"")
    proofs = [Binary(_proof(key, _CLIENT, nonces)) for key in keys_of(world)]
    reply = decode_reply((yield encode_command(2, {"_psdbLogin": 1, "proofs": proofs})))
    if not _matching_key(keys_of(world), _SERVER, nonces, [reply.get("proof")]):
        raise MongoError(Code.AUTHENTICATION_FAILED, "the server does not know the cluster's key")


def keys_of(world: World) -> tuple[bytes, ...]:
    """Return the keys for internal authentication; none if only certificates are accepted."""
    return () if world.tls is not None and not world.tls.accepts_key_file else world.cluster_keys


def check_proofs(keys: tuple[bytes, ...], nonces: bytes, proofs: list[bytes]) -> bytes | None:
    """Verify a client's proofs; return the server's proof, or None if no key matches."""
    key = _matching_key(keys, _CLIENT, nonces, proofs)
    return None if key is None else _proof(key, _SERVER, nonces)


def _matching_key(
    keys: tuple[bytes, ...], side: bytes, nonces: bytes, proofs: Sequence[bytes | None]
) -> bytes | None:
    """Return the key that produced one of the proofs, if any."""
    for key in keys:
        expected = _proof(key, side, nonces)
        for proof in proofs:
            if isinstance(proof, bytes) and hmac.compare_digest(expected, proof):
                return key
    return None


def _proof(key: bytes, side: bytes, nonces: bytes) -> bytes:
    return hmac.digest(key, side + nonces, "sha256")


def encode_command(number: int, command: Document, db: str = "admin") -> bytes:
    """Encode a handshake command as a whole message."""
    return build_op_msg(number, 0, encode({**command, "$db": db}))


def decode_reply(reply: bytes) -> Document:
    """Decode a reply. Raises MongoError for an error reply."""
    return check_reply(decode(parse(reply).body))
