"""Internal commands from clients fail with Unauthorized (13) and change nothing."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from bson.binary import Binary
from bson.timestamp import Timestamp

from psdb_configsvr.commands.table import CONFIG_COMMANDS
from psdb_server.auth.rules import INTERNAL
from psdb_shardsvr.commands.table import MEMBER_COMMANDS
from psdb_wire import protocol
from support.servers import RawClient, Server

CLAIM = {"minWireVersion": 0, "maxWireVersion": 25}
SERVER_HELLO = {
    "hello": 1,
    "internalClient": CLAIM | protocol.STATEMENT,
    "clusterNonce": b"n" * 32,
    "$db": "admin",
}
SAMPLES: dict[str, Any] = {
    "array": [],
    "binary": b"",
    "bool": True,
    "count": 1,
    "hint": "x",
    "int": 1,
    "number": 1,
    "object": {},
    "string": "x.y",
    "timestamp": Timestamp(1, 1),
    "uuid": Binary(bytes(16), 4),
    "any": 1,
    "safe bool": True,
    "objects": [],
    "string|object": "x",
    "object|array": {},
    "whole": 1,
    "exact": 1,
}


def internal(table: dict[str, Any]) -> list[dict[str, Any]]:
    """Return each internal command with all its fields, so that it would be run."""
    found = []
    for name, row in table.items():
        if row.run is not None and row.rule is INTERNAL:
            fields = {field.name: SAMPLES[field.kind] for field in row.fields}
            found.append({name: SAMPLES[row.target], **fields, "$db": "admin"})
    return found


def key_file(directory: Path, key: str) -> list[str]:
    """Return the flags of a server that has this key, and is open to clients."""
    path = directory / f"{key}.key"
    path.write_text(key, encoding="utf-8")
    path.chmod(0o600)
    return ["--keyFile", str(path), "--noauth"]


@pytest.fixture(scope="module")
def keyed(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    directory = tmp_path_factory.mktemp("keyed")
    path = directory / "data"
    flag = key_file(directory, "ServersKey")
    with Server(["configsvr", "--dbpath", str(path), *flag], path) as running:
        yield running


@pytest.fixture
def raw(member_server: Server) -> Iterator[RawClient]:
    client = RawClient(("127.0.0.1", member_server.port))
    yield client
    client.close()


@pytest.fixture
def raw_keyed(keyed: Server) -> Iterator[RawClient]:
    client = RawClient(("127.0.0.1", keyed.port))
    yield client
    client.close()


@pytest.mark.long
def test_clients_cannot_run_internal_commands(raw: RawClient) -> None:
    commands = internal(MEMBER_COMMANDS)
    assert len(commands) > 20
    assert raw.command({"hello": 1, "$db": "admin"})["ok"] == 1
    codes = {next(iter(command)): raw.command(command).get("code") for command in commands}
    assert codes == dict.fromkeys(codes, 13)
    error = raw.command({"_shardsvrOrphans": 1, "$db": "admin"})["errmsg"]
    assert error == (
        'not authorized on admin to execute command { _shardsvrOrphans: 1, $db: "admin" }'
    )


@pytest.mark.long
def test_clients_cannot_run_internal_config_server_commands(raw_keyed: RawClient) -> None:
    commands = internal(CONFIG_COMMANDS)
    codes = {next(iter(command)): raw_keyed.command(command).get("code") for command in commands}
    assert codes == dict.fromkeys(codes, 13)
    databases = raw_keyed.command({"listDatabases": 1, "$db": "admin"})["databases"]
    assert {row["name"] for row in databases} <= {"admin", "config", "local"}


def test_without_a_key_file_a_claimed_identity_is_accepted(raw: RawClient) -> None:
    raw.claim()
    assert raw.command({"_shardsvrOrphans": 1, "$db": "admin"})["ok"] == 1


@pytest.mark.parametrize(("number", "code"), [(1, 188), ("2", 188), (2, None), (99, None)])
def test_a_server_refuses_a_protocol_that_is_too_old(
    raw: RawClient, number: int | str, code: int | None
) -> None:
    claim = {**CLAIM, protocol.FIELD: number}
    hello = raw.command({"hello": 1, "internalClient": claim, "$db": "admin"})
    assert hello.get("code") == code
    assert hello.get(protocol.FIELD) == (None if code else protocol.CURRENT.number)
    assert raw.command({"_shardsvrOrphans": 1, "$db": "admin"}).get("code") == (code and 13)


def test_a_server_refuses_a_peer_that_states_no_protocol(raw: RawClient) -> None:
    assert raw.command(SERVER_HELLO | {"internalClient": CLAIM})["code"] == 188
    assert raw.command({"_shardsvrOrphans": 1, "$db": "admin"})["code"] == 13


def test_a_server_cannot_omit_the_grants_of_a_user(raw: RawClient) -> None:
    raw.claim()
    audit = {"$impersonatedUser": {"user": "u", "db": "d"}, "$impersonatedRoles": []}
    assert raw.command({"find": "c", "$audit": audit, "$db": "d"})["code"] == 2


def test_with_a_key_file_a_claimed_identity_is_rejected(raw_keyed: RawClient) -> None:
    hello = raw_keyed.command({"hello": 1, "internalClient": CLAIM, "$db": "admin"})
    assert hello["ok"] == 1
    assert "clusterNonce" not in hello
    assert raw_keyed.command({"_shardsvrOrphans": 1, "$db": "admin"})["code"] == 13
    assert len(raw_keyed.command(SERVER_HELLO)["clusterNonce"]) == 32
    assert raw_keyed.command({"_shardsvrOrphans": 1, "$db": "admin"})["code"] == 13


@pytest.mark.parametrize("proofs", [[], [b""], [b"p" * 32], [None], "proof"])
def test_a_peer_without_proof_of_the_key_is_rejected(raw_keyed: RawClient, proofs: Any) -> None:
    for greeted in (False, True):
        if greeted:
            raw_keyed.command(SERVER_HELLO)
        reply = raw_keyed.command({"_psdbLogin": 1, "proofs": proofs, "$db": "admin"})
        assert reply["code"] == (18 if type(proofs) is list and proofs != [None] else 14)
        assert raw_keyed.command({"_shardsvrOrphans": 1, "$db": "admin"})["code"] == 13


@pytest.mark.parametrize(
    ("key", "reason"),
    [
        ("", "only one of the two servers has a key"),
        ("AnotherKey", "the servers' keys differ"),
        ("ServersKey", None),
    ],
)
def test_a_router_needs_the_config_servers_key(
    keyed: Server, tmp_path: Path, key: str, reason: str | None
) -> None:
    flag = key_file(tmp_path, key) if key else []
    arguments = ["router", "--configdb", f"127.0.0.1:{keyed.port}", *flag]
    with Server(arguments, tmp_path / "router") as router:
        client = RawClient(("127.0.0.1", router.port))
        reply = client.command({"listShards": 1, "$db": "admin"})
        client.close()
    if reason is None:
        assert reply["shards"] == []
    else:
        assert (reply["code"], reply["errmsg"]) == (18, f"Authentication failed: {reason}")
