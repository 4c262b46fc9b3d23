"""Creation of the initial administrator from environment variables."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from e2e.cluster.up import Cluster
from psdb.launch import first_user
from support.servers import Server
from support.slices import sample

NAME, SECRET = "MONGO_INITDB_ROOT_USERNAME", "MONGO_INITDB_ROOT_PASSWORD"


def test_environment_variables_define_the_user(tmp_path: Path) -> None:
    file = tmp_path / "secret"
    file.write_text("p w\n", encoding="utf-8")
    assert first_user.from_environment({}) is None
    assert first_user.from_environment({NAME: "ada", SECRET: "p"}) == ("ada", "p")
    assert first_user.from_environment({NAME: "ada", f"{SECRET}_FILE": str(file)}) == ("ada", "p w")
    for wrong in (
        {NAME: "ada"},
        {SECRET: "p"},
        {NAME: "", SECRET: "p"},
        {NAME: "ada", SECRET: "p", f"{SECRET}_FILE": str(file)},
        {NAME: "ada", f"{SECRET}_FILE": str(tmp_path / "none")},
    ):
        with pytest.raises(ValueError, match="MONGO_INITDB"):
            first_user.from_environment(wrong)


def a_set(dbpath: Path) -> Cluster:
    return Cluster(dbpath, "--replset", "rs0")


@pytest.mark.long
@pytest.mark.parametrize("made", sample([Server.up, a_set]))
def test_the_user_is_created_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, made: Any
) -> None:
    monkeypatch.setenv(NAME, "ada")
    for password in ("first", "second"):  # the second start finds a user
        monkeypatch.setenv(SECRET, password)
        with (
            made(tmp_path / "data") as running,
            MongoClient(running.uri, username="ada", password="first") as client,
        ):
            assert client.admin.command("usersInfo", 1)["users"][0]["user"] == "ada"
