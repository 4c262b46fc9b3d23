"""Each script leaves the same data, types, indexes and users in `psdb shell` as in mongosh."""

from __future__ import annotations

import json
import os
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from psdb.shell.script import ScriptError
from support.mongosh import MONGOSH
from support.servers import Server
from support.shells import SHELL, Shell, contents

pytestmark = [
    pytest.mark.external,
    pytest.mark.skipif(not MONGOSH.exists(), reason="needs mongosh; run make tools"),
]
SCRIPTS = sorted(Path(__file__).with_name("scripts").glob("*.js"))


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda path: path.stem)
def test_both_shells_leave_the_same_state(script, tmp_path):
    env = os.environ | {"APP_DATABASE": "shop", "TZ": "America/New_York"}
    states = []
    for name, program in (("psdb", SHELL), ("mongosh", [MONGOSH])):
        with Server.up(tmp_path / name) as server:
            command = [*program, server.uri, "--quiet", "--norc", script]
            subprocess.run(command, env=env, cwd=tmp_path / name, check=True, timeout=120)
            states.append(contents(server.uri))
    ours, theirs = states
    assert ours.keys() == theirs.keys() > {"system.users", "system.roles"}
    pairs = [pair for name in ours for pair in zip(ours[name], theirs[name], strict=True)]
    assert [pair for pair in pairs if pair[0] != pair[1]] == []


def test_each_property_has_the_value_of_mongosh_or_is_refused(server, tmp_path, capsys):
    load = f"load({json.dumps(str(Path(__file__).with_name('properties.js')))})"
    save = "fs.writeFileSync('rows', JSON.stringify(describeAll()))"
    command = [MONGOSH, f"{server.uri}scripted", "--norc", "--eval", load, "--eval", save]
    subprocess.run(command, cwd=tmp_path, check=True, timeout=120)
    rows, differences = json.loads((tmp_path / "rows").read_text()), []
    assert len(rows) > 1500
    with closing(Shell(server.uri)) as ours:
        ours.run(f"void {load}")
        for label, name, expected in rows:
            try:
                ours.run(
                    f"try {{ print(JSON.stringify(describe({label!r}, {name!r}))) }} catch {{}}"
                )
            except ScriptError as error:
                if "UnsupportedError" not in str(error):
                    raise
                continue
            if (actual := json.loads(capsys.readouterr().out or "null")) != expected:
                differences.append((label, name, expected, actual))
    assert differences == []
