"""Runs the examples of the README and the guides as they are written."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from pymongo import MongoClient

from e2e.docs.code_blocks import DEFAULT_PORT, blocks, run_python, session
from support.servers import Server


def shell(script: str, directory: Path, port: int = 0) -> str:
    """Run a shell example with `psdb` on the path and return its output."""
    done = subprocess.run(
        ["bash", "-ec", script.replace(f"127.0.0.1:{DEFAULT_PORT}", f"127.0.0.1:{port}")],
        cwd=directory,
        env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.long
def test_the_pytest_examples_pass(tmp_path: Path) -> None:
    sections = {
        "README.md": "In tests",
        "docs/guides/pytest.md": "A first test",
        "docs/guides/migrating-from-mongomock.md": "Change the import",
    }
    for number, (page, heading) in enumerate(sections.items()):
        (example,) = blocks(page, "python", heading)
        (tmp_path / f"test_{number}.py").write_text(example, encoding="utf-8")
    assert "5 passed" in shell("python -m pytest -q -p no:cacheprovider", tmp_path)


def test_the_first_example_of_the_readme(server: Server, capsys: pytest.CaptureFixture) -> None:
    (example,) = blocks("README.md", "python", "Quick start")
    with session() as names:
        exec(example.replace(DEFAULT_PORT, str(server.port)).replace("shop", "readme"), names)
        with names["orders"].database.client as client:
            client.drop_database("readme")
    assert "'item': 'lamp', 'price': 30}" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("page", "heading"), [("other-runners", "Python"), ("faults", "Inject a fault")]
)
def test_the_python_examples_run(page: str, heading: str) -> None:
    (example,) = blocks(f"docs/guides/{page}.md", "python", heading)
    exec(compile(example, page, "exec"), {})


@pytest.mark.long
@pytest.mark.parametrize("heading", ["Search by vector", "Test for index lag"])
def test_the_search_examples_run(heading: str) -> None:
    (example,) = blocks("docs/guides/search.md", "python", heading)
    exec(compile(example, heading, "exec"), {})


@pytest.mark.long
def test_the_clock_and_snapshot_examples_pass(tmp_path: Path) -> None:
    for number, heading in enumerate(("Control time", "Seed once, restore after each test")):
        (example,) = blocks("docs/guides/pytest.md", "python", heading)
        (tmp_path / f"test_{number}.py").write_text(example, encoding="utf-8")
    assert "3 passed" in shell("python -m pytest -q -p no:cacheprovider", tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("heading", ["Open a database", "asyncio"])
def test_the_embedded_examples_run(tmp_path: Path, heading: str) -> None:
    (example,) = blocks("docs/guides/embedded.md", "python", heading)
    (tmp_path / "example.py").write_text(example, encoding="utf-8")
    shell("python -W error example.py", tmp_path)


@pytest.mark.long
def test_the_continuous_backup_and_its_rehearsal(tmp_path: Path) -> None:
    page, backup = "docs/guides/backup.md", str(tmp_path / "backup")
    start, *others = (
        block.replace("/mnt/backups/shop", backup)
        for heading in ("Back up continuously", "Rehearse a restore")
        for block in blocks(page, "sh", heading)
    )
    with (
        Server.up(tmp_path / "data", *start.split()[2:]) as server,
        MongoClient(server.uri) as client,
    ):
        client.shop.sales.insert_many([{}, {}, {}])
    assert [shell(block, tmp_path) for block in others][-1].split()[-1] == "3"


@pytest.mark.long
def test_import_export_backup_and_restore(tmp_path: Path) -> None:
    (tmp_path / "sales.csv").write_text("item,price\nlamp,20\ndesk,90\n", encoding="utf-8")
    with Server.up(tmp_path / "psdb-data") as server:
        for heading in ("Import", "Export"):
            (example,) = blocks("docs/guides/import-export.md", "sh", heading)
            shell(example.replace("\n", f" --uri {server.uri}\n"), tmp_path)
        for heading in ("Create a backup", "Restore a backup"):
            (example,) = blocks("docs/guides/backup.md", "sh", heading)
            shell(example, tmp_path, server.port)
    assert (tmp_path / "items.csv").read_text().split() == ["item,price", "lamp,20", "desk,90"]
    with Server.up(tmp_path / "psdb-restored") as restored, MongoClient(restored.uri) as client:
        assert client.shop.sales.distinct("item") == ["desk", "lamp"]


@pytest.mark.long
@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
def test_documents_are_rescued_from_a_damaged_file(tmp_path: Path) -> None:
    with Server.up(tmp_path / "data") as server, MongoClient(server.uri) as client:
        things = client.shop.things
        things.insert_many({"_id": n} for n in range(10))
        client.admin.command("fsync")
        things.update_one({"_id": 1}, {"$set": {"new": True}})
        things.delete_one({"_id": 2})
    (file,) = (tmp_path / "data/shard0/data/shop/things").iterdir()
    damaged = file.read_text().replace('{"_id":3}', '{"_id')
    (tmp_path / "00000002.jsonl").write_text(damaged)
    (example,) = blocks("docs/guides/troubleshooting.md", "sh", "A file is damaged")
    rescued = [json.loads(line) for line in shell(example, tmp_path).splitlines()]
    assert rescued == [{"_id": 0}, {"_id": 1, "new": True}, *({"_id": n} for n in range(4, 10))]


def test_the_full_text_example_runs(server: Server) -> None:
    (example,) = blocks("docs/reference/full-text-search.md", "pycon", "Example")
    with session() as names:
        run_python(example, {DEFAULT_PORT: server.port}, names)
        books: Any = names["books"]
        books.drop()
        books.database.client.close()
