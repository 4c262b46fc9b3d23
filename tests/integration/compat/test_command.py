"""`psdb compat` as a user runs it."""

from __future__ import annotations

import json

import pytest

from psdb.cli import main
from psdb.compat.cases import DATABASE
from psdb.testing import Standalone


@pytest.fixture(scope="module")
def standalone():
    with Standalone(durability="none") as deployment:
        yield deployment


def compat(deployment, *flags):
    return main(["compat", deployment.uri, *flags])


def test_the_score_is_printed_and_the_database_is_dropped(standalone, capsys):
    assert compat(standalone, "--area", "output-stages", "--area", "oplog") == 0
    *_, passing, skipped, total = map(str.split, capsys.readouterr().out.splitlines())
    assert passing[0] == "output-stages"
    assert skipped[:4] == ["oplog", "0", "0", "-"]
    assert total[:4] == ["total", passing[1], passing[1], "100.00%"]
    assert DATABASE not in standalone.client().list_database_names()


def test_differences_are_shown_and_fail_the_command(standalone, capsys):
    with standalone.fail_command("aggregate", code=8):
        assert compat(standalone, "--area", "output-stages", "--show", "1") == 1
        assert capsys.readouterr().out.count('actual:   {"error": {"code": 8}}') == 1
        assert compat(standalone, "--area", "output-stages", "--json") == 1
    score = json.loads(capsys.readouterr().out)["areas"]["output-stages"]
    assert score["failed"][0] == "output-stages/0/0"
    assert len(score["failed"]) > score["passed"]  # a case that fails on MongoDB passes


def test_existing_data_is_not_erased(standalone, capsys):
    client = standalone.client()
    client[DATABASE].mine.insert_one({})
    assert compat(standalone) == 1
    assert "is not empty" in capsys.readouterr().err
    assert client[DATABASE].mine.count_documents({}) == 1
    client.drop_database(DATABASE)


def test_an_unknown_area_is_rejected(standalone, capsys):
    assert compat(standalone, "--area", "querys") == 2
    assert "choose from" in capsys.readouterr().err
