"""Every reader gives the complete answers for the directories of each release, and changes none."""

from __future__ import annotations

import asyncio
import subprocess
import sys

import pytest

import psdb
from e2e.dashboard.dashboards import Dashboard
from e2e.formats.contents import RAW, contents
from e2e.formats.stored import RELEASES, Stored
from support.slices import sample
from support.small_disks import fill, fingerprint, mounted
from support.waiting import wait_until

pytestmark = pytest.mark.long
KINDS = ("killed", "one-process", "backup", "processes", "sharded")


def tool(*words):
    command = [sys.executable, "-m", "psdb", *map(str, words)]
    done = subprocess.run(command, input="", capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done


def documents(described):
    return {ns: sorted(row["documents"]) for ns, row in described.items() if "documents" in row}


def check_contents(stored, path):
    with psdb.open(path, read_only=True) as client, client.start_session() as session:

        async def ask(db, command):
            return client[db].command(command, codec_options=RAW, session=session).raw

        assert documents(asyncio.run(contents(ask))) == documents(stored.described["contents"])


@pytest.mark.parametrize("release", sample(RELEASES, 1))
@pytest.mark.parametrize("kind", KINDS)
def test_a_read_only_client(tmp_path, release, kind):
    stored = Stored(release, kind)
    before = fingerprint(stored.unpack(tmp_path))
    check_contents(stored, tmp_path)
    assert fingerprint(tmp_path) == before


@pytest.mark.parametrize("release", sample(RELEASES, 1))
@pytest.mark.parametrize(
    ("kind", "condition"),
    [("one-process", ""), ("killed", ""), ("killed", "full"), ("killed", "ro")],
)
def test_each_tool(tmp_path, monkeypatch, release, kind, condition):
    stored = Stored(release, kind)
    count = len(stored.described["contents"]["shop.indexed"]["documents"])
    with mounted(tmp_path / "disk", 32) as disk:
        before = fingerprint(path := stored.unpack(disk / "data"))
        if condition == "full":
            fill(disk, 0)
        elif condition:
            subprocess.run(["mount", "-o", "remount,ro", disk], check=True)
        if condition:
            monkeypatch.setenv("TMPDIR", str(disk))
        exported = tool("export", "--dbpath", path, "-d", "shop", "-c", "indexed").stdout
        assert exported.count("\n") == count
        script = "db.getSiblingDB('shop').indexed.countDocuments()"
        assert tool("shell", "--dbpath", path, "--eval", script).stdout.strip() == str(count)
        with Dashboard(f"--dbpath={path}") as dashboard:
            wait_until(lambda: "'shop'" in repr(dashboard.edit("databases")), seconds=60)
            check_contents(stored, path)
        tool("journal", "--dbpath", path)
        tool("repair", "--dbpath", path, "--dry-run")
        tool("backup", tmp_path / "backup", "--dbpath", path)
        assert fingerprint(path) == before


def test_the_shell_announces_an_upgrade_and_leaves_it_to_the_first_write(tmp_path):
    Stored("3792afb", "killed").unpack(tmp_path)
    for script, warns in (("db.c.findOne()", True), ("db.c.insertOne({})", True), ("1", False)):
        messages = tool("shell", "--dbpath", tmp_path, "--eval", script).stderr
        assert ("The first write upgrades it" in messages) == warns
    with psdb.open(tmp_path) as client:
        assert client.test.c.count_documents({}) == 1
