"""Shell scripts that were written for MongoDB's image, or for earlier images of PSDB."""

import os
import subprocess
import sys

import pytest

from psdb.container.entrypoint import main
from psdb.container.scripts import run_all
from support.replication_kit import free_ports

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the image is for Linux")


def run(directory, *texts):
    paths = [directory / f"{number}.sh" for number in range(len(texts))]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
        path.chmod(0o755)
    run_all(paths, "mongodb://127.0.0.1:5", {**os.environ, "MONGO_INITDB_DATABASE": "test"})


@pytest.mark.parametrize(("first", "second", "printed"), [
    ("A='x\ny'; B=(1 2); f() { echo $A ${B[1]}; }", "f", "x y 2"),
    ("A=1; exit 0", "echo $A", "1"),
    ("trap : EXIT; A=1", "echo $A", "1"),
    ("set -eu; IFS=,; readonly A=1", "false; readonly A=2,3; echo $A$NONE", "2,3"),
    ("export A=1", f"#!{sys.executable}\nimport os; print(os.environ['A'])", "1"),
    ("exec true", 'basename "$0"', "1.sh"),
    ("", "#!/bin/sh\necho 'a\\tb'", "a\tb"),
    ("", 'echo "${mongo[@]}"', "mongosh --host 127.0.0.1 --port 5 --quiet"),
])  # fmt: skip
def test_scripts_share_variables_but_not_their_fate(tmp_path, capfd, first, second, printed):
    run(tmp_path, first, second)
    said = capfd.readouterr()
    assert (said.out.splitlines()[-1], said.err) == (printed, "")


@pytest.mark.parametrize(
    "text", ["exit 3", "false", "#!/bin/bash -e\nfalse\ntrue", "set -e; false; :"]
)
def test_a_failure_ends_the_initialization(tmp_path, text):
    with pytest.raises(subprocess.CalledProcessError, match=r"0\.sh"):
        run(tmp_path, text, "true")


@pytest.mark.workload
def test_partly_initialized_data_is_refused_until_the_marker_is_deleted(tmp_path, capsys):
    (tmp_path / "1.sh").write_text("false")
    line = ["--dbpath", str(tmp_path / "db"), "--port", str(free_ports(1)[0])]
    assert [main(line, tmp_path, lambda *_: None) for _ in range(2)] == [1, 100]
    os.unlink(capsys.readouterr().err.split()[-1])
    assert main(line, tmp_path, lambda *_: None) == 0
