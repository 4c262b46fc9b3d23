"""Every subcommand reports a failure in one line that names the cause and the remedy."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest
from pymongo import MongoClient

from psdb.cli import main
from psdb.launch.options.parsing import parse
from support.forking import run_psdb
from support.servers import Server


@pytest.fixture(scope="module")
def protected(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with Server.up(tmp_path_factory.mktemp("protected") / "data", "--auth") as server:
        with MongoClient(server.uri) as client:
            client.admin.command("createUser", "ann", pwd="secret", roles=["root"])
        yield server


@pytest.fixture
def bound() -> Iterator[socket.socket]:
    """Provide a bound socket. It refuses connections until it listens."""
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        yield holder


def command_lines(uri: str, directory: Path) -> dict[str, list[str]]:
    (directory / "a.json").write_text("{}")
    return {
        "backup": ["backup", str(directory / "backup"), "--uri", uri],
        "export": ["export", "--uri", uri, "-c", "a"],
        "import": ["import", "--quiet", "--uri", uri, str(directory / "a.json")],
        "shell": ["shell", uri],
        "status": ["status", uri],
        "sync": ["sync", "--from", uri, "--to", f"{uri}?w=1", "--state", str(directory / "sync")],
    }


def only_line(done: subprocess.CompletedProcess[str], code: int = 1) -> str:
    assert done.returncode == code, done
    (line,) = done.stderr.splitlines()
    for dump in ("full error", "TopologyDescription", "$clusterTime", "Traceback"):
        assert dump not in line
    return line


@pytest.mark.parametrize("command", ["backup", "export", "import", "status", "sync"])
def test_missing_credentials(protected: Server, tmp_path: Path, command: str) -> None:
    line = only_line(run_psdb(*command_lines(protected.uri, tmp_path)[command]))
    assert line.startswith(f"psdb {command}: ")
    assert ("USER:PASSWORD@" if command == "sync" else "--username") in line


@pytest.mark.parametrize("command", ["backup", "shell", "status"])
def test_a_wrong_password(protected: Server, tmp_path: Path, command: str) -> None:
    arguments = command_lines(protected.uri, tmp_path)[command]
    line = only_line(run_psdb(*arguments, "-u", "ann", "-p", "wrong"))
    assert "Authentication failed; check --username, --password" in line


@pytest.mark.long
def test_no_server(bound: socket.socket, tmp_path: Path) -> None:
    address = f"127.0.0.1:{bound.getsockname()[1]}"
    commands = command_lines(f"mongodb://{address}/", tmp_path)
    with ThreadPoolExecutor(len(commands)) as pool:  # each waits for its server selection timeout
        results = list(pool.map(lambda arguments: run_psdb(*arguments), commands.values()))
    for done in results:
        line = only_line(done)
        assert address in line
        assert "psdb up" in line


@pytest.mark.long
def test_verbose_adds_the_traceback(protected: Server, tmp_path: Path) -> None:
    done = run_psdb(*command_lines(protected.uri, tmp_path)["backup"], "--verbose")
    assert done.returncode == 1
    assert "Traceback" in done.stderr
    assert "--username" in done.stderr.splitlines()[-1]


def test_bad_paths_and_connection_strings(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    line = only_line(run_psdb("backup", str(tmp_path / "file" / "x"), "--dbpath", str(tmp_path)))
    assert "Not a directory; check the path" in line
    line = only_line(run_psdb("backup", str(tmp_path / "x"), "--uri", "mongodb://"), 2)
    assert "invalid connection string" in line


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("ping ADDRESS --timeout=-1", "not between 0 and"),
        ("ping ADDRESS --timeout=inf", "not between 0 and"),
        ("ping a..b:1", "a..b:1: "),
        ("status ADDRESS --watch=-1", "expected seconds"),
        ("status ADDRESS --watch=nan", "expected seconds"),
        ("sync --from mongodb://127.0.0.1:x/ --to mongodb://ADDRESS/", "invalid connection string"),
    ],
)
def test_a_bad_value_is_no_unexpected_error(
    bound: socket.socket, tmp_path: Path, words: str, message: str
) -> None:
    arguments = words.replace("ADDRESS", f"127.0.0.1:{bound.getsockname()[1]}").split()
    done = run_psdb(*arguments, *[f"--state={tmp_path}"] * (arguments[0] == "sync"))
    assert (done.returncode > 0, message in done.stderr) == (True, True), done.stderr
    assert "unexpected" not in done.stderr


@pytest.mark.parametrize("kind", [KeyError, ValueError])
def test_an_unexpected_error_has_no_traceback(
    kind: type[Exception],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
) -> None:
    monkeypatch.setattr("psdb.commands.restore.restore", Mock(side_effect=kind(1)))
    assert main(["restore", str(tmp_path), "--dbpath", str(tmp_path / "data")]) == 1
    assert capsys.readouterr().err == (
        f"psdb restore: unexpected {kind.__name__}: 1; add --verbose for the traceback\n"
    )


@pytest.mark.long
@pytest.mark.parametrize("flag", ["--metricsPort", "--port"])
def test_a_port_in_use_is_named(bound: socket.socket, tmp_path: Path, flag: str) -> None:
    bound.listen()
    port = str(bound.getsockname()[1])
    line = only_line(run_psdb("up", "--dbpath", str(tmp_path), "--port", "0", flag, port), 48)
    assert f"cannot listen on port {port}: Address already in use" in line
    assert line.endswith(f"change {flag}")


def test_up_accepts_both_spellings_of_replset() -> None:
    assert parse(["up", "--replSet", "rs0"]) == parse(["up", "--replset", "rs0"])
    assert parse(["up", "--replSet", "rs0"]).replset == "rs0"


def test_no_arguments_print_the_help() -> None:
    done = run_psdb()
    assert done.returncode == 2
    assert done.stderr == run_psdb("--help").stdout
