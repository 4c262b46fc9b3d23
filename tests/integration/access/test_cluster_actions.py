"""Actions that only some forms of a command need. The expected values are MongoDB 8.3's."""

from __future__ import annotations

from uuid import uuid4

import pytest
from bson import Binary

from integration.access.conftest import deployments, logged_in

pytestmark = pytest.mark.long
guarded = deployments("shardsvr")


def codes_with(server, actions, commands):
    """Return the error codes that a user with some actions on the cluster gets."""
    name, privilege = uuid4().hex, {"resource": {"cluster": True}, "actions": actions.split()}
    with logged_in(server, "root") as root, logged_in(server, name) as user:
        root.admin.command(
            "createRole", name, privileges=[privilege], roles=["readWriteAnyDatabase"]
        )
        root.admin.command("createUser", name, pwd="p", roles=[name])
        return [user.admin.command(command, check=False).get("code") for command in commands]


@pytest.mark.parametrize(
    ("actions", "codes"),
    [
        ("queryStatsRead", [13, 13]),
        ("queryStatsReadTransformed", [13, None]),
        ("queryStatsRead queryStatsReadTransformed", [None, None]),
    ],
)
def test_query_statistics_with_plain_names_need_both_actions(guarded, actions, codes):
    hashed = {"algorithm": "hmac-sha-256", "hmacKey": Binary(bytes(32), 8)}
    commands = [
        {"aggregate": 1, "pipeline": [{"$queryStats": spec}], "cursor": {}}
        for spec in ({}, {"transformIdentifiers": hashed})
    ]
    assert codes_with(guarded, actions, commands) == codes


@pytest.mark.parametrize(
    ("actions", "code"), [("", 13), ("useUUID", 13), ("forceUUID", 13), ("useUUID forceUUID", None)]
)
def test_choosing_the_uuid_of_a_collection_needs_both_actions(guarded, actions, code):
    commands = [
        {"applyOps": [{"op": "c", "ns": "shop.$cmd", "o": {"create": uuid4().hex}, **fields}]}
        for fields in ({}, {"ui": Binary.from_uuid(uuid4())})
    ]
    assert codes_with(guarded, f"applyOps {actions}", commands) == [None, code]
