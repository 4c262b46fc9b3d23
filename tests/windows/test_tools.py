"""Import, export, backup and restore."""

from __future__ import annotations

import pytest

NOTES = [{"_id": 1, "text": "Zoë\nsecond line"}, {"_id": 2, "text": "日本語"}]


@pytest.fixture
def server(start):
    running = start()
    running.client.app.notes.insert_many(NOTES)
    return running


@pytest.fixture
def tool(server, psdb_command):
    def run(command, *arguments, **options):
        result = psdb_command(command, "--uri", server.uri, *arguments, **options)
        assert result.returncode == 0, result.stderr
        return result.stdout

    return run


@pytest.mark.parametrize("name", ["nötes.jsonl", "notes.csv", "notes.xlsx", "notes.json.gz"])
def test_an_exported_file_can_be_imported(server, tool, tmp_path, name):
    for _ in range(2):  # the second export replaces the file
        tool("export", "--db=app", "--collection=notes", "--out", tmp_path / name)
    tool("import", "--db=app", "--collection=copy", "--file", tmp_path / name)
    assert list(server.client.app.copy.find()) == NOTES


def test_standard_streams_are_utf_8(server, tool):
    exported = tool("export", "--db=app", "--collection=notes")
    assert "日本語".encode() in exported
    assert b"\r" not in exported
    tool("import", "--db=app", "--collection=日本", stdin=exported)
    assert list(server.client.app["日本"].find()) == NOTES


def test_messages_are_utf_8(server, psdb_command):
    result = psdb_command("import", "--uri", server.uri, "--collection=c", "--file=日本.csv")
    assert "日本.csv".encode() in result.stderr


def test_a_backup_can_be_restored(server, tool, start, psdb_command, dbpath, tmp_path):
    tool("backup", tmp_path / "backup")
    server.kill()
    dbpath.rename(tmp_path / "old")
    result = psdb_command("restore", tmp_path / "backup", "--dbpath", dbpath)
    assert result.returncode == 0, result.stderr
    assert list(start().client.app.notes.find()) == NOTES
