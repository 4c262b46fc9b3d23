"""Runs the guides to sample data and sharding, and compares the output with the pages."""

from __future__ import annotations

import contextlib
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from e2e.docs.code_blocks import DEFAULT_PORT, ROOT, blocks, run_python, session
from support.sample_data import PAGE, SCRIPT, needs_countries
from support.servers import Server

SHARDING = "docs/guides/sharding.md"
MONGOSH = ROOT / "node_modules/.bin/mongosh"
PROMPT = "[direct: mongos] world> "


def test_the_loader_is_named() -> None:
    (loading,) = [block for block in blocks(PAGE, "sh", "Query with PyMongo") if "python" in block]
    assert f".venv/bin/python {SCRIPT.relative_to(ROOT)}" in loading.splitlines()


@needs_countries
@pytest.mark.external
def test_the_python_session(world: Server) -> None:
    with session() as names:
        for block in blocks(PAGE, "python", "Query with PyMongo"):
            run_python(block, {DEFAULT_PORT: world.port}, names)


@pytest.mark.skipif(not MONGOSH.exists(), reason="mongosh is not installed: run tests/tools.sh")
@needs_countries
@pytest.mark.external
def test_the_mongosh_session(world: Server) -> None:
    (typing,) = blocks(PAGE, "js", "Query with mongosh")
    typed = [line.removeprefix(PROMPT) for line in typing.splitlines() if PROMPT in line]
    shown = [part.partition("\n")[2].strip() for part in typing.split(PROMPT)[1:]]
    uri = f"mongodb://127.0.0.1:{world.port}/world"
    done = subprocess.run(
        [str(MONGOSH), uri, "--norc", "--quiet"],
        input="\n".join(typed) + "\n",
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    answers = [part.strip() for part in done.stdout.split(PROMPT.strip())[1:]]
    assert answers[: len(shown)] == shown


@pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
@needs_countries
@pytest.mark.external
def test_the_files(world: Server) -> None:
    """Runs last: it stops the server, so that the data files are complete."""
    world.stop()
    (typing,) = blocks(PAGE, "console", "Read the data files")
    steps = [step.partition("\n") for step in typing.split("$ ")[1:]]
    assert len(steps) > 3
    for command, _, shown in steps:
        if '"u"' in command and not MONGOSH.exists():
            continue
        done = subprocess.run(
            ["bash", "-c", command.replace(".venv/bin/psdb", f"{sys.executable} -m psdb")],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
            cwd=world.dbpath.parent,
        )
        assert done.returncode == 0, done.stderr
        assert done.stdout == shown, command


ADMINISTRATION = ["Adding a shard", "Zones", "Jumbo chunks", "Removing a shard"]


@pytest.mark.long
@pytest.mark.parametrize("more", [[], pytest.param(ADMINISTRATION, marks=pytest.mark.long)])
def test_the_cluster_of_processes(tmp_path: Path, more: list[str]) -> None:
    headings = ["Starting each server yourself", *more]
    commands = "".join(block for each in headings for block in blocks(SHARDING, "sh", each))
    ports: dict[str, int] = {}
    with contextlib.ExitStack() as stack:
        for line in commands.splitlines():
            _program, role, *flags = line.split()
            port = flags.pop(flags.index("--port") + 1)
            flags.remove("--port")
            for written, real in ports.items():
                flags = [flag.replace(f":{written}", f":{real}") for flag in flags]
            directory = tmp_path / port
            if "--dbpath" in flags:
                flags[flags.index("--dbpath") + 1] = str(directory)
            server = stack.enter_context(Server([role, *flags], directory))
            ports[port] = server.port
        names = stack.enter_context(session())
        for heading in headings:
            for block in blocks(SHARDING, "python", heading):
                run_python(block, ports, names)
