"""`listDatabases`, the built-in databases, and invalid database names."""

from __future__ import annotations

from typing import Any

import pytest
from pymongo.errors import OperationFailure


def test_admin_and_config_always_exist(client: Any, db: Any) -> None:
    db.c.insert_one({})
    names = client.list_database_names()
    assert {"admin", "config", db.name} <= set(names)
    filtered = client.admin.command("listDatabases", filter={"name": "admin"})["databases"]
    assert [row["name"] for row in filtered] == ["admin"]


def test_compatibility_version_is_kept(client: Any) -> None:
    document = client.admin["system.version"].find_one({"_id": "featureCompatibilityVersion"})
    assert document == {"_id": "featureCompatibilityVersion", "version": "8.3"}


NO_NAMES = ("", " ", "$", "a b", "a/b", "a.b", "..", "a\\b", 'a"b', "a\0b", "a" * 64, "é" * 32)


def writes_into(target: str) -> list[dict[str, Any]]:
    """Return the commands that write to a database other than their own."""
    functions = {"map": "function() { emit(1, 1) }", "reduce": "function() { return 1 }"}
    place = {"db": target, "coll": "y"}
    stages: list[dict[str, Any]] = [{"$out": place}]
    if target:  # an empty name means the pipeline's database
        stages.append({"$merge": {"into": place}})
    return [
        *({"aggregate": "c", "pipeline": [stage], "cursor": {}} for stage in stages),
        {"mapReduce": "c", **functions, "out": {"replace": "y", "db": target}},
        {"mapReduce": "c", **functions, "out": {"merge": "y", "db": target}},
    ]


@pytest.mark.parametrize("place", ["db", "member_db"])
def test_no_command_creates_an_invalid_database(place: str, request: pytest.FixtureRequest) -> None:
    db = request.getfixturevalue(place)
    db.c.insert_one({"_id": 1})
    before = set(db.client.list_database_names())
    for name in NO_NAMES:
        commands = [(db, command) for command in writes_into(name)]
        commands.append((db.client.admin, {"renameCollection": f"{db.name}.c", "to": f"{name}.y"}))
        commands.append(
            (
                db.client.admin,
                {
                    "bulkWrite": 1,
                    "ops": [{"insert": 0, "document": {}}],
                    "nsInfo": [{"ns": f"{name}.y"}],
                },
            )
        )
        for where, command in commands:
            if "." in name and "pipeline" not in command and "mapReduce" not in command:
                continue  # the first dot ends the database's name
            with pytest.raises(OperationFailure) as refused:
                where.command(command)
            renamed = "$" in name and "renameCollection" in command
            assert refused.value.code == (20 if renamed else 73), (name, command)
    assert set(db.client.list_database_names()) == before


@pytest.mark.parametrize("place", ["db", "member_db"])
def test_merge_with_an_empty_database_name_uses_the_current_one(
    place: str, request: pytest.FixtureRequest
) -> None:
    db = request.getfixturevalue(place)
    db.c.insert_one({"_id": 1})
    db.c.aggregate([{"$merge": {"into": {"db": "", "coll": "y"}}}])
    assert db.y.find_one() == {"_id": 1}
