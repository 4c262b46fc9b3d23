"""Shell scripts that were written for MongoDB's image, or for earlier images of PSDB."""

import os
import subprocess
import sys

import pytest

from psdb.container.entrypoint import main
from psdb.container.scripts import run_all
from psdb.launch.first_user import VARIABLES
from support.replication_kit import free_ports

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the image is for Linux")


def run(directory, *texts):
    paths = [directory / f"{number}.sh" for number in range(len(texts))]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
        path.chmod(0o755)
    run_all(paths, "mongodb://127.0.0.1:5", {**os.environ, "MONGO_INITDB_DATABASE": "test"})


@pytest.mark.workload
@pytest.mark.parametrize(("first", "second", "printed"), [
    ("A='x\ny'; B=(1 2); f() { echo $A ${B[1]}; }", "f", "x y 2"),
    ("A=1; exit 0", "echo $A", "1"),
    ("trap : EXIT; A=1", "echo $A", "1"),
    ("set -eu; IFS=,; readonly A=1", "false; readonly A=2,3; echo $A$NONE", "2,3"),
    ("export A=1", f"#!{sys.executable}\nimport os; print(os.environ['A'])", "1"),
    ("set -o errexit -o noclobber; A=1", "echo $A", "1"),
    ("readonly IFS=,; A=1", "echo $A", "1"),
    ("a-b() { echo 1; }; set -o posix", "a-b", "1"),
    ("shopt -s extglob\nf() { case x in @(x|y)) echo 1; esac; }", "f", "1"),
    ("A=1", "#!/bin/bash -\necho $A $#", "1 0"),
    ("A=1", "#!/usr/bin/env -S bash -euo pipefail\nfalse | true || echo $A", "1"),
    ("", "#!/bin/bash --norc\necho $#", "0"),
    ("exec true", 'basename "$0"', "1.sh"),
    ("", "#!/bin/sh\necho 'a\\tb'", "a\tb"),
    ("", "#!/bin/sh\nUID=app; GROUPS=staff; echo $UID $GROUPS {a:1,b:2}", "app staff {a:1,b:2}"),
    ("#!/bin/sh\nUID=app; A=1", '[ $UID = "$(id -u)" ] && echo $A {2,3}', "1 2 3"),
    ("", "#!/bin/sh -e\nEUID=7; alias say=echo\nsay $EUID", "7"),
    ("", "#!/bin/sh\necho {1,2}\nexit\ndb.c.insertOne({a:1})", "{1,2}"),
    ("", "#!/bin/sh\necho -n 1; echo 2", "12"),
    ("", "#!/bin/sh\na-b() { echo {1,2}; }; a-b", "1 2"),
    ("", "#!/bin/sh\nsource ./none 2>/dev/null || printenv EUID || echo on", "on"),
    ("#!/bin/sh\nA=1; f() { echo $A; }", "a-b() { f; }; a-b", "1"),
    ("", 'echo "${mongo[@]}"', "mongosh --host 127.0.0.1 --port 5 --quiet"),
])  # fmt: skip
def test_scripts_share_variables_but_not_their_fate(tmp_path, capfd, first, second, printed):
    run(tmp_path, first, second)
    said = capfd.readouterr()
    assert (said.out.splitlines()[-1], said.err) == (printed, "")


@pytest.mark.workload
@pytest.mark.parametrize(
    "text",
    [
        "exit 3",
        "false",
        "#!/bin/bash -e\nfalse\ntrue",
        "set -e; false; :",
        "#!/bin/sh -e\n. ./missing.env\ntrue",
        "#!/bin/sh -e\nx=$(false; echo a)",
    ],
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


@pytest.mark.workload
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
