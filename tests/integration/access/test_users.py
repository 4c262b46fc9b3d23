"""Users and roles over real sockets: authentication, immediate role changes and errors."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from integration.access.conftest import logged_in
from support.errors import code_of
from support.servers import Server

Client = MongoClient[dict[str, Any]]


@pytest.fixture
def ada(root: Client, guarded: Server) -> Iterator[Client]:
    """Provide a client whose user may read the database `shop`."""
    root.shop.command("createUser", "ada", pwd="p", roles=["read"])
    root.shop.things.insert_one({"_id": 1})
    with logged_in(guarded, "ada", "shop") as client:
        yield client
    root.shop.command("dropUser", "ada")
    root.drop_database("shop")


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-1", "SCRAM-SHA-256"])
def test_logging_in(guarded: Server, root: Client, mechanism: str) -> None:
    with MongoClient(guarded.uri, username="root", password="p", authMechanism=mechanism) as client:
        info = client.admin.command("connectionStatus")["authInfo"]
    assert info["authenticatedUsers"] == [{"user": "root", "db": "admin"}]
    assert info["authenticatedUserRoles"] == [{"role": "root", "db": "admin"}]


@pytest.mark.parametrize(("user", "password"), [("root", "q"), ("nobody", "p")])
def test_a_wrong_password_and_a_wrong_name_look_the_same(
    guarded: Server, root: Client, user: str, password: str
) -> None:
    with (
        MongoClient(guarded.uri, username=user, password=password) as client,
        pytest.raises(OperationFailure, match=r"^Authentication failed\.") as caught,
    ):
        client.admin.command("ping")
    assert caught.value.code == 18


def test_an_unauthenticated_client_gets_no_information(guarded: Server, root: Client) -> None:
    with MongoClient(guarded.uri) as client:
        assert code_of(client.shop.things.find_one) == 13
        assert code_of(lambda: client.admin.command("createUser", "b", pwd="p", roles=[])) == 13
        assert client.admin.command("ping")["ok"] == 1
        assert code_of(client.list_database_names) == 13


def test_an_unproven_server_identity_grants_nothing(guarded: Server, root: Client) -> None:
    from support.servers import RawClient

    raw = RawClient(("127.0.0.1", guarded.port))
    raw.claim()
    assert raw.command({"find": "things", "$db": "shop"})["code"] == 13
    raw.close()


def test_role_changes_take_effect_immediately(root: Client, ada: Client) -> None:
    assert ada.shop.things.find_one() == {"_id": 1}
    assert code_of(lambda: ada.shop.things.insert_one({})) == 13
    root.shop.command("grantRolesToUser", "ada", roles=["readWrite"])
    assert ada.shop.things.insert_one({"_id": 2}).acknowledged
    root.shop.command("revokeRolesFromUser", "ada", roles=["read", "readWrite"])
    assert code_of(ada.shop.things.find_one) == 13


def test_user_defined_roles(root: Client, ada: Client) -> None:
    only = {"resource": {"db": "shop", "collection": "things"}, "actions": ["find"]}
    root.shop.command("createRole", "looker", privileges=[only], roles=[])
    root.shop.command("updateUser", "ada", roles=["looker"])
    assert ada.shop.things.find_one() == {"_id": 1}
    assert code_of(ada.shop.others.find_one) == 13
    shown = ada.shop.command("listCollections", nameOnly=True, authorizedCollections=True)[
        "cursor"
    ]["firstBatch"]
    assert [row["name"] for row in shown] == ["things"]
    assert ada.list_database_names() == ["shop"]
    root.shop.command("dropRole", "looker")
    assert code_of(ada.shop.things.find_one) == 13
    assert root.shop.command("usersInfo", "ada")["users"][0]["roles"] == []


def test_role_cycles_are_rejected(root: Client) -> None:
    root.y.command("createRole", "a", privileges=[], roles=[])
    root.y.command("createRole", "b", privileges=[], roles=["a"])
    assert code_of(lambda: root.y.command("grantRolesToRole", "a", roles=["b"])) == 49
    assert code_of(lambda: root.y.command("grantRolesToRole", "a", roles=["a"])) == 49
    foreign = [{"role": "read", "db": "z"}]
    assert code_of(lambda: root.y.command("grantRolesToRole", "a", roles=foreign)) == 49
    assert root.y.command("dropAllRolesFromDatabase", 1)["n"] == 2


def test_authentication_restrictions_by_address(guarded: Server, root: Client) -> None:
    for name, source in (("near", "127.0.0.0/8"), ("far", "10.0.0.0/8")):
        rule = [{"clientSource": [source]}]
        root.admin.command("createUser", name, pwd="p", roles=[], authenticationRestrictions=rule)
    with logged_in(guarded, "near") as client:
        assert client.admin.command("ping")["ok"] == 1
    with logged_in(guarded, "far") as client:
        assert code_of(lambda: client.admin.command("ping")) == 18


def test_passwords_are_never_returned(guarded: Server, ada: Client) -> None:
    with pytest.raises(OperationFailure) as caught:
        ada.admin.command("createUser", "eve", pwd="open sesame", roles=[])
    assert "open sesame" not in str(caught.value)
    assert "open sesame" not in guarded.log_path.read_text(encoding="utf-8")
    assert "credentials" not in ada.shop.command("usersInfo", "ada")["users"][0]


def test_errors_of_the_commands(root: Client) -> None:
    db = root.errors
    assert code_of(lambda: db.command("createUser", "u", pwd="p", roles=["nope"])) == 31
    assert code_of(lambda: db.command("createUser", "u", roles=[])) == 2
    assert code_of(lambda: db.command("createUser", "", pwd="p", roles=[])) == 2
    db.command("createUser", "u", pwd="p", roles=[], mechanisms=["SCRAM-SHA-256"])
    assert code_of(lambda: db.command("createUser", "u", pwd="p", roles=[])) == 51003
    assert code_of(lambda: db.command("updateUser", "v", pwd="p")) == 11
    assert code_of(lambda: db.command("updateUser", "u", mechanisms=["SCRAM-SHA-1"])) == 2
    assert code_of(lambda: db.command("usersInfo", 1, showPrivileges=True)) == 20
    assert db.command("usersInfo", 1)["users"][0]["mechanisms"] == ["SCRAM-SHA-256"]
    assert db.command("dropAllUsersFromDatabase", 1)["n"] == 1


def test_psdb_status_authenticates(
    guarded: Server, root: Client, capsys: pytest.CaptureFixture[str]
) -> None:
    from psdb.cli import main

    address = f"127.0.0.1:{guarded.port}"
    assert main(["status", f"mongodb://root:p@{address}/?authSource=admin", "--json"]) == 0
    assert address in capsys.readouterr().out
    assert main(["status", f"mongodb://root:q@{address}/"]) == 1
    assert "Authentication failed" in capsys.readouterr().err
