"""Internal authentication: which peers are accepted as members, for each combination of keys."""

from __future__ import annotations

from typing import Any

import pytest
from bson.binary import Binary
from msgspec.structs import replace

from psdb_base.encoding.bson_codec import decode, encode
from psdb_base.errors import MongoError
from psdb_wire import protocol
from psdb_wire.frames import build_op_msg, parse
from psdb_wire.handshake import NONCE_BYTES, check_proofs, client_handshake, member_handshake

OLD, NEW = b"the old key", b"the new key"


class Acceptor:
    """The accepting side with its keys, as `psdb_server.commands.cluster_login` has it."""

    def __init__(
        self, world: Any, keys: tuple[bytes, ...], *, statement: Any = protocol.STATEMENT
    ) -> None:
        self.world = world
        self.keys = keys
        self.statement = statement
        self.nonces = b""
        self.heard: list[dict[str, Any]] = []
        self.proof = b""

    def answer(self, raw: bytes) -> bytes:
        message = parse(raw)
        body = decode(message.body)
        self.heard.append(body)
        reply = {"ok": 0.0, "code": 18, "errmsg": "Authentication failed."}
        if "hello" in body:
            reply = {"ok": 1.0, "name": "acceptor", **self.statement}
            if self.keys:
                challenge = self.world.secrets(NONCE_BYTES)
                self.nonces = bytes(body["clusterNonce"]) + challenge
                reply["clusterNonce"] = Binary(challenge)
        elif own := check_proofs(self.keys, self.nonces, body["proofs"]):
            reply = {"ok": 1.0, "proof": Binary(self.proof or own)}
        return build_op_msg(9, message.request_id, encode(reply))


def greet(greeting: Any, acceptor: Acceptor) -> dict[str, Any]:
    exchange = greeting()
    message = next(exchange)
    try:
        while True:
            message = exchange.send(acceptor.answer(message))
    except StopIteration as end:
        answer: dict[str, Any] = end.value
        return answer


@pytest.mark.parametrize(
    ("own", "theirs", "passes"),
    [
        ((), (), True),
        ((OLD,), (OLD,), True),
        ((OLD,), (NEW,), False),
        ((OLD,), (), False),
        ((), (OLD,), False),
        ((OLD,), (OLD, NEW), True),
        ((OLD, NEW), (NEW,), True),
        ((NEW, OLD), (OLD, NEW), True),
    ],
)
def test_which_peers_are_accepted(
    world: Any, own: tuple[bytes, ...], theirs: tuple[bytes, ...], passes: bool
) -> None:
    acceptor = Acceptor(world, theirs)
    greeting = member_handshake(replace(world, cluster_keys=own))
    if passes:
        assert greet(greeting, acceptor)["name"] == "acceptor"
    else:
        with pytest.raises(MongoError) as refused:
            greet(greeting, acceptor)
        assert refused.value.code == 18
    assert "internalClient" in acceptor.heard[0]
    assert len(acceptor.heard) == (2 if own or theirs else 1)


def test_a_server_without_the_key_cannot_pretend_to_have_it(world: Any) -> None:
    """Not even by reflecting the client's own proof back to it."""
    acceptor = Acceptor(world, (OLD,))

    class Mirror(Acceptor):
        def answer(self, raw: bytes) -> bytes:
            body = decode(parse(raw).body)
            if "proofs" in body:
                reply = {"ok": 1.0, "proof": body["proofs"][0]}
                return build_op_msg(9, parse(raw).request_id, encode(reply))
            return acceptor.answer(raw)

    with pytest.raises(MongoError) as refused:
        greet(member_handshake(replace(world, cluster_keys=(OLD,))), Mirror(world, ()))
    assert refused.value.code == 18


def test_no_two_greetings_are_the_same(world: Any) -> None:
    acceptor = Acceptor(world, (OLD,))
    for _ in range(2):
        greet(member_handshake(replace(world, cluster_keys=(OLD,))), acceptor)
    first, second = acceptor.heard[::2], acceptor.heard[1::2]
    assert first[0]["clusterNonce"] != first[1]["clusterNonce"]
    assert second[0]["proofs"] != second[1]["proofs"]


@pytest.mark.parametrize("keys", [(), (OLD,)])
def test_a_server_that_states_no_protocol_is_refused(world: Any, keys: tuple[bytes, ...]) -> None:
    greeting = member_handshake(replace(world, cluster_keys=keys))
    with pytest.raises(MongoError, match=r"older version .* from 0\.10\.0\. Stop") as refused:
        greet(greeting, Acceptor(world, keys, statement={}))
    assert refused.value.code == 188


def test_a_client_sends_no_member_credentials(world: Any) -> None:
    acceptor = Acceptor(world, ())
    assert greet(client_handshake({"hello": 1}), acceptor)["name"] == "acceptor"
    assert acceptor.heard == [{"hello": 1, "$db": "admin"}]
