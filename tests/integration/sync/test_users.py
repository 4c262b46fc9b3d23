"""`psdb sync --users` copies users and roles."""

from __future__ import annotations

import pytest
from pymongo import MongoClient
from pymongo.errors import OperationFailure

from integration.sync.harness import Sync


@pytest.mark.long
def test_users_and_roles_are_copied_with_their_credentials(pair):
    db, copy, name = pair.source, pair.target, pair.source.name
    privilege = {"resource": {"db": name, "collection": "c"}, "actions": ["find"]}
    db.command("createRole", "reader", privileges=[privilege], roles=[])
    db.command("createUser", "app", pwd="first", roles=["reader"], customData={"team": 1})
    db.command("createUser", "both", pwd="source", roles=[])
    copy.command("createUser", "both", pwd="target", roles=[])
    db.c.insert_one({"_id": 1})
    pair.sync.arguments.append("--users")
    pair.sync.copy_and_stop()
    db.command("updateUser", "app", pwd="second")
    try:
        assert f"user both@{name} already exists on the target" in pair.sync.commit()

        def login(user, password, mechanism="SCRAM-SHA-256"):
            options = {"authSource": name, "authMechanism": mechanism}
            address = pair.new.members[0]
            with MongoClient(address, username=user, password=password, **options) as client:
                return client.admin.command("connectionStatus", showPrivileges=True)["authInfo"]

        assert login("app", "second")["authenticatedUserPrivileges"] == [privilege]
        assert login("app", "second", "SCRAM-SHA-1")["authenticatedUsers"][0]["user"] == "app"
        assert copy.command("usersInfo", "app")["users"][0]["customData"] == {"team": 1}
        login("both", "target")
        with pytest.raises(OperationFailure, match="Authentication failed"):
            login("both", "source")
        assert not {"tempusers", "temproles"} & set(copy.client.admin.list_collection_names())
    finally:
        db.client.admin.command({"setUserWriteBlockMode": 1, "global": False})
        for side in (db, copy):
            side.command("dropAllUsersFromDatabase")


def test_users_cannot_be_combined_with_masking(tmp_path):
    sync = Sync(tmp_path / "state", "mongodb://127.0.0.1:1/", "mongodb://127.0.0.1:2/")
    code, output = sync.run(*sync.arguments, "--users", "--mask", "shop.users:mail")
    assert code == 1
    assert "--users and --mask cannot be combined" in output
    assert not sync.directory.exists()
