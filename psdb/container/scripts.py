"""The scripts of `/docker-entrypoint-initdb.d`.

As in MongoDB's image, one Bash with `set -Eeuo pipefail` sources all `.sh` files, so they share
variables, functions and options. An `exit` therefore skips the later scripts, which is an error.
"""

from __future__ import annotations

import fcntl
import os
import shlex
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote, urlsplit

from psdb_base.identifiers.addresses import split_address

SUFFIXES: Final = (".js", ".sh")
_PROGRESS_DESCRIPTOR_MIN: Final = 150
"""Above the descriptors that scripts usually redirect."""
_PROLOGUE: Final = """\
set -Eeuo pipefail
_js_escape() { python -ISc 'import json, sys; print(json.dumps(sys.argv[1]))' "$1"; }
rootAuthDatabase=admin"""


class ScriptError(Exception):
    """A script has failed, or has kept later ones from running."""


def run_all(paths: list[Path], uri: str, environment: dict[str, str]) -> None:
    """Run the scripts in order. Raises ScriptError for the first that fails."""
    parts = urlsplit(uri)
    address = parts._replace(path=f"/{quote(environment['MONGO_INITDB_DATABASE'], safe='')}")
    _, port = split_address(parts.netloc.split(",")[0])
    lines = [_PROLOGUE, f"mongo=(mongosh --host 127.0.0.1 --port {port} --quiet)"]
    with tempfile.TemporaryFile() as file:  # it has no name, because a script may empty /tmp
        descriptor = fcntl.fcntl(file, fcntl.F_DUPFD_CLOEXEC, _PROGRESS_DESCRIPTOR_MIN)
    with os.fdopen(descriptor, "rb") as started:
        for path in paths:
            if path.suffix not in SUFFIXES:
                lines.append(shlex.join(["echo", f"ignoring {path}"]))
                continue
            shell = ["mongosh", "--quiet", "--norc", address.geturl(), "--file"]
            lines += [
                f"f={shlex.quote(str(path.absolute()))}",
                f'echo "running $f"; printf "\\0%s" "$f" >&{descriptor}',
                f'{shlex.join(shell) if path.suffix == ".js" else "."} "$f"',
            ]
        sys.stdout.flush()
        code = _run("\n".join(lines), environment, descriptor)
        started.seek(0)
        last = os.fsdecode(started.read()).rpartition("\0")[2]
    scripts = [str(path.absolute()) for path in paths if path.suffix in SUFFIXES]
    if code:
        raise ScriptError(f"{last} has failed with the exit code {code}")
    if scripts and last != scripts[-1]:
        raise ScriptError(
            f"{last} has ended the shell, so the later scripts did not run; use return, not exit"
        )


def _run(program: str, environment: dict[str, str], descriptor: int) -> int:
    command = ["bash", "-c", program, "docker-entrypoint.sh"]
    with subprocess.Popen(  # noqa: S603 -- the operator's scripts
        command, env=environment, pass_fds=[descriptor], start_new_session=True
    ) as shell:
        try:
            return shell.wait()
        except KeyboardInterrupt, SystemExit:  # the container is being stopped
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
            raise
