"""The server's side of SCRAM against the conversations of RFC 5802 and RFC 7677."""

from __future__ import annotations

import hashlib
import hmac
from base64 import b64decode, b64encode

import pytest
from hypothesis import given
from hypothesis import strategies as st

from psdb_base.errors import MongoError
from psdb_server.auth import scram
from psdb_server.auth.resources import CLUSTER, allows
from psdb_server.auth.restrictions import admits

RFC = {
    scram.SHA_1: (
        b"n,,n=user,r=fyko+d2lbbFgONRv9qkxdawL",
        "3rfcNHYJY1ZVvWVs7j",
        "QSXCR+Q6sek8bf92",
        4096,
        b"v0X8v3Bz2T0CJGbJQyF0X+HI4Ts=",
        b"v=rmF9pqV8S7suAoZWja4dJRkFsKQ=",
    ),
    scram.SHA_256: (
        b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO",
        "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0",
        "W22ZaJ0SNY7soEsUEjb6gQ==",
        4096,
        b"dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
        b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=",
    ),
}


def stored_for(mechanism: scram.Mechanism, salt: str, iterations: int) -> dict[str, object]:
    """Return the stored credentials for the password `pencil`."""
    made = scram.credentials(mechanism, b"pencil", iterations, lambda _size: b64decode(salt))
    assert made["salt"] == salt
    return made


@pytest.mark.parametrize("name", RFC)
def test_the_conversation_of_the_rfc(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    first, nonce, salt, iterations, proof, signature = RFC[name]
    mechanism = scram.MECHANISMS[name]
    monkeypatch.setattr(
        scram,
        "_text",
        lambda data: data.decode() if data == nonce.encode() else b64encode(data).decode(),
    )
    stored = stored_for(mechanism, salt, iterations)
    conversation = scram.Conversation(mechanism, stored, first, nonce.encode())
    whole = first.decode().rpartition("r=")[2] + nonce
    assert conversation.challenge == f"r={whole},s={salt},i={iterations}"
    answer = b"c=biws,r=" + whole.encode() + b",p="
    assert conversation.finish(answer + proof) == signature
    with pytest.raises(MongoError, match="Authentication failed"):
        conversation.finish(answer + b64encode(b"\0" * len(b64decode(proof))))


@given(st.binary(max_size=80))
def test_no_nonsense_gets_in(payload: bytes) -> None:
    mechanism = scram.MECHANISMS[scram.SHA_256]
    stored = stored_for(mechanism, "W22ZaJ0SNY7soEsUEjb6gQ==", 1)
    conversation = scram.Conversation(mechanism, stored, b"n,,n=user,r=abc", b"xyz")
    with pytest.raises(MongoError):
        conversation.finish(payload)


def test_an_unknown_user_has_a_stable_salt_and_no_valid_proof() -> None:
    mechanism = scram.MECHANISMS[scram.SHA_256]
    one, again = (
        scram.mock_credentials(mechanism, "admin.eve", b"secret", 15_000) for _ in range(2)
    )
    assert one == again != scram.mock_credentials(mechanism, "admin.bob", b"secret", 15_000)
    assert len(b64decode(one["salt"])) == mechanism.salt_bytes
    conversation = scram.Conversation(mechanism, one, b"n,,n=eve,r=abc", b"xyz")
    nonce = conversation.challenge.partition(",")[0][2:]
    said = f"n=eve,r=abc,{conversation.challenge},c=biws,r={nonce}".encode()
    # The proof of a client that assumes an empty stored key.
    for key in (b"", nonce.encode()):
        signature = hmac.digest(key, said, "sha256")
        proof = b64encode(
            bytes(a ^ b for a, b in zip(hashlib.sha256(b"").digest(), signature, strict=True))
        )
        with pytest.raises(MongoError):
            conversation.finish(f"c=biws,r={nonce},p=".encode() + proof)


def test_resource_pattern_matching() -> None:
    everywhere = {("", ""): frozenset({"find"})}
    assert allows(everywhere, ("shop", "things"), "find")
    assert not allows(everywhere, ("shop", "things"), "insert")
    for apart in (("config", "x"), ("local", "x"), ("shop", "system.users"), CLUSTER):
        assert not allows(everywhere, apart, "find"), apart
    assert allows({("shop", ""): frozenset({"find"})}, ("shop", "things"), "find")
    assert not allows({("shop", "things"): frozenset({"find"})}, ("shop", ""), "find")


def test_addresses() -> None:
    rules = [{"clientSource": ["10.0.0.0/8"]}, {"clientSource": ["::1"], "serverAddress": ["::1"]}]
    assert admits([], "1.2.3.4", "")
    assert admits(rules, "10.1.2.3", "127.0.0.1")
    assert admits(rules, "::ffff:10.1.2.3", "127.0.0.1")
    assert admits(rules, "::1", "::1")
    assert not admits(rules, "::1", "127.0.0.1")
    assert not admits(rules, "", "")
