"""Idle servers load no code that they do not use, because it costs startup time and memory."""

import os
import subprocess
import sys

import pytest

pytestmark = pytest.mark.long

SITE = """
import os, sys
def record(event, arguments):
    if event == "exec" and hasattr(arguments[0], "co_filename"):
        with open(os.environ["LOADED"], "a") as file:
            print(arguments[0].co_filename, file=file)
sys.addaudithook(record)
"""


def loaded_files(tmp_path, *arguments):
    """Return the paths of the modules that all processes have run once a deployment is ready."""
    (tmp_path / "sitecustomize.py").write_text(SITE)
    (tmp_path / "rich.py").write_text("raise ImportError")  # structlog looks for it
    environment = {**os.environ, "PYTHONPATH": str(tmp_path), "LOADED": str(tmp_path / "loaded")}
    command = [sys.executable, "-m", "psdb", *arguments]
    with subprocess.Popen(
        command, cwd=tmp_path, env=environment, stdout=subprocess.PIPE, text=True
    ) as server:
        try:
            assert any(line.startswith("PSDB is ready") for line in server.stdout)
            return (tmp_path / "loaded").read_text().replace(os.sep, "/")
        finally:
            server.terminate()


@pytest.mark.parametrize(
    "arguments",
    [
        ("up", "--port", "0"),
        ("up", "--port", "0", "--replset", "rs0", "--setParameter", "logLevel=0"),
        ("testserver",),
    ],
    ids=["one process", "replica set", "test server"],
)
def test_no_process_loads_an_unused_library(tmp_path, arguments):
    files = loaded_files(tmp_path, *arguments)
    assert "/structlog/" in files
    assert [name for name in ("/rich.py", "/yaml/", "/numpy/") if name in files] == []


def test_a_single_process_starts_without_its_commands(tmp_path):
    files = loaded_files(tmp_path, "up", "--port", "0")
    assert "psdb_shardsvr/commands/table.py" in files
    assert "psdb_shardsvr/commands/accounts/users.py" not in files
    assert "psdb_shardsvr/planning/" not in files


def test_the_package_loads_only_its_error_and_its_version():
    script = "import psdb, sys; print(*sorted(m for m in sys.modules if m.startswith('psdb_')))"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True)
    assert loaded.split() == ["psdb_base", "psdb_base.gateways", "psdb_base.version"]
