"""`authenticationMechanisms`. The expected codes are those of MongoDB 8.3."""

from __future__ import annotations

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from psdb_base.errors import MongoError
from psdb_server.parameters import Parameters
from support.errors import code_of
from support.servers import Server

SHA_1, SHA_256 = "SCRAM-SHA-1", "SCRAM-SHA-256"


def log_in(server, mechanism):
    login = {"username": "root", "password": "secret", "authMechanism": mechanism}
    with MongoClient(server.uri, **login) as client:
        return client.admin.command("connectionStatus")["authInfo"]["authenticatedUsers"]


@pytest.mark.sweep
@pytest.mark.parametrize(
    "up",
    [Server.up, lambda *given: Cluster(*given, "--shards", "1")],
    ids=["one process", "cluster"],
)
@pytest.mark.parametrize(
    ("enabled", "other", "code"), [(SHA_256, SHA_1, 334), (SHA_1, SHA_256, 18)]
)
def test_only_the_listed_mechanism_works(tmp_path, up, enabled, other, code):
    with up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        client.admin.command("createUser", "root", pwd="secret", roles=["root"])
    flags = "--auth", "--setParameter", f"authenticationMechanisms={enabled}"
    with up(tmp_path / "data", *flags) as server:
        assert log_in(server, enabled) == log_in(server, "DEFAULT") != []
        assert code_of(log_in, server, other) == code
        with MongoClient(server.uri, username="root", password="secret") as client:
            run = client.admin.command
            start = {
                "saslStart": 1,
                "mechanism": other,
                "payload": b"n,,n=root,r=abc",
                "db": "admin",
            }
            hello = run("hello", saslSupportedMechs="admin.root", speculativeAuthenticate=start)
            assert hello["saslSupportedMechs"] == [enabled]
            assert "speculativeAuthenticate" not in hello
            assert code_of(run, "createUser", "ada", pwd="a", roles=[], mechanisms=[other]) == 2
            run("createUser", "ada", pwd="a", roles=[])
            assert run("usersInfo", "ada")["users"][0]["mechanisms"] == [enabled]
            client.shop.orders.insert_one({})


@pytest.mark.parametrize(
    ("text", "names"), [("", []), ("PLAIN", ["PLAIN"]), (f"{SHA_256}, {SHA_1}", [SHA_256, SHA_1])]
)
def test_valid_lists(text, names):
    assert Parameters({"authenticationMechanisms": text})["authenticationMechanisms"] == names


@pytest.mark.parametrize("text", ["GSSAPI", "scram-sha-1", f"{SHA_1},"])
def test_invalid_lists(text):
    with pytest.raises(MongoError, match="Unsupported SASL mechanism"):
        Parameters({"authenticationMechanisms": text})
