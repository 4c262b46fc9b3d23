"""Runs every command of the tutorial, and compares its output with the page."""

from __future__ import annotations

import contextlib
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from e2e.docs.code_blocks import DEFAULT_PORT, ROOT
from support.replication_kit import consecutive_ports
from support.waiting import wait_until

STEP = re.compile(r"```sh\n(.*?)```(?:\n\n```text\n(.*?)```)?|Press\sCtrl-C", re.DOTALL)


def on_port(page, first):
    """Return the page with its servers on the ports from `first`."""
    page = re.sub(
        r"(?<=127\.0\.0\.1:)\d+", lambda m: str(int(m[0]) - int(DEFAULT_PORT) + first), page
    )
    return re.sub(r"(?m)^psdb (up|import)(?=\s)", rf"\g<0> --port {first}", page)


@contextlib.contextmanager
def serving(command, terminal):
    log = terminal["cwd"] / "up.log"
    with (
        log.open("w") as output,
        subprocess.Popen(command.split(), **terminal | {"stdout": output}) as server,
    ):
        try:
            wait_until(lambda: "PSDB is ready" in log.read_text() or server.poll() is not None)
            assert server.returncode is None, log.read_text()
            yield
        finally:
            server.terminate()


@pytest.mark.long
@pytest.mark.timeout(180)
def test_the_tutorial(tmp_path):
    page = (ROOT / "docs/getting-started.md").read_text(encoding="utf-8")
    steps = STEP.findall(on_port(page, consecutive_ports(8)))
    assert 2 * sum(bool(block) for step in steps for block in step) == page.count("```")
    terminal = {
        "cwd": tmp_path,
        "env": os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        "stdout": subprocess.PIPE,
        "stderr": subprocess.STDOUT,
        "text": True,
    }
    with contextlib.ExitStack() as server:
        for command, shown in steps:
            if not command:
                server.close()
            elif command.startswith("psdb up"):
                server.enter_context(serving(command, terminal))
            else:
                done = subprocess.run(["bash", "-ec", command], check=False, **terminal)
                assert (done.stdout, done.returncode) == (shown, 0), command
