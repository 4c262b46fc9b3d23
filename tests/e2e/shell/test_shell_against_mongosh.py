"""Each script leaves the same data, types, indexes and users in `psdb shell` as in mongosh."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from support.mongosh import MONGOSH
from support.servers import Server
from support.shells import SHELL, contents

pytestmark = [
    pytest.mark.external,
    pytest.mark.skipif(not MONGOSH.exists(), reason="needs mongosh; run make tools"),
    pytest.mark.slow,
]
SCRIPTS = sorted(Path(__file__).with_name("scripts").glob("*.js"))


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda path: path.stem)
def test_both_shells_leave_the_same_state(script, tmp_path):
    env = os.environ | {"APP_DATABASE": "shop", "TZ": "America/New_York"}
    states = []
    for name, program in (("psdb", SHELL), ("mongosh", [MONGOSH])):
        with Server.up(tmp_path / name) as server:
            command = [*program, server.uri, "--quiet", "--norc", script]
            subprocess.run(command, env=env, check=True, timeout=120)
            states.append(contents(server.uri))
    ours, theirs = states
    assert ours.keys() == theirs.keys() > {"system.users", "system.roles"}
    pairs = [pair for name in ours for pair in zip(ours[name], theirs[name], strict=True)]
    assert [pair for pair in pairs if pair[0] != pair[1]] == []
