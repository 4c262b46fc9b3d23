"""Shell scripts that were written for MongoDB's image."""

import os
import sys
import tempfile

import pytest

from psdb.container.entrypoint import main
from psdb.container.scripts import ScriptError, run_all
from psdb.launch.first_user import VARIABLES
from support.replication_kit import free_ports

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the image is for Linux")


def run(directory, *texts):
    paths = [directory / f"{number}.sh" for number in range(len(texts))]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
        path.chmod(0o755)
    run_all(paths, "mongodb://127.0.0.1:5", {**os.environ, "MONGO_INITDB_DATABASE": "test"})


@pytest.mark.long
@pytest.mark.parametrize(("first", "second", "printed"), [
    ("A='x\ny'; B=(1 2); f() { echo $A ${B[1]}; }", "f", "x y 2"),
    ("A=1; return 0; A=2", "echo $A; exit 0", "1"),
    ("set +eu; cd /", "false; echo $PWD$NONE", "/"),
    ("", "#!/bin/sh\necho {1,2} $#", "1 2 0"),
    ("", 'basename "$f"', "1.sh"),
    ("exec 3>&1 4>&1 5>&1 6>&1 7>&1 8>&1 9>&1", "echo redirected", "redirected"),
    ("", 'echo "${mongo[@]}"', "mongosh --host 127.0.0.1 --port 5 --quiet"),
])  # fmt: skip
def test_scripts_share_one_shell(tmp_path, capfd, first, second, printed):
    run(tmp_path, first, second)
    said = capfd.readouterr()
    assert (said.out.splitlines()[-1], said.err) == (printed, "")


@pytest.mark.long
@pytest.mark.parametrize(
    "text", ["exit 3", "exit 0", "exec true", "false; true", "false | true", "echo $UNSET"]
)
def test_a_failure_ends_the_initialization(tmp_path, text):
    with pytest.raises(ScriptError, match=r"0\.sh"):
        run(tmp_path, text, "true")


@pytest.mark.long
def test_a_script_may_empty_the_temporary_directory(tmp_path, monkeypatch):
    (temporary := tmp_path / "tmp").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))
    clean = f"rm -rf '{temporary}'/*"
    run(tmp_path, clean, "true")
    with pytest.raises(ScriptError, match=r"1\.sh has ended the shell"):
        run(tmp_path, clean, "exit 0", "true")


@pytest.mark.long
def test_partly_initialized_data_is_refused_until_the_marker_is_deleted(tmp_path, capsys):
    (tmp_path / "1.sh").write_text("false")
    line = ["--dbpath", str(tmp_path / "db"), "--port", str(free_ports(1)[0])]
    assert [main(line, tmp_path, lambda *_: None) for _ in range(2)] == [1, 100]
    os.unlink(capsys.readouterr().err.split()[-1])
    assert main(line, tmp_path, lambda *_: None) == 0


@pytest.mark.long
def test_empty_credentials_open_no_data_that_was_protected(tmp_path, monkeypatch):
    (tmp_path / "1.sh").write_text("true")

    def start(value, *flags):
        for name in VARIABLES:
            monkeypatch.setenv(name, value)
        return main([*flags, "--port", str(free_ports(1)[0])], tmp_path, lambda *_: None)

    closed, opened = (f"--dbpath={tmp_path / name}" for name in ("closed", "opened"))
    assert [start(value, closed) for value in ("root", "")] == [0, 2]
    assert [start(value, opened) for value in ("", "", "root", "")] == [0, 0, 0, 2]
    assert start("", "mongos", f"--configdb=c/127.0.0.1:{free_ports(1)[0]}") == 2
