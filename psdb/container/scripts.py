"""The scripts of `/docker-entrypoint-initdb.d`.

MongoDB's image sources all `.sh` files in one shell, so they share variables and functions, but an
`exit` ends the container. Earlier images of PSDB executed each file. Both kinds work here: each
script is sourced by its own Bash, which passes its variables and functions to the next.
"""

from __future__ import annotations

import fcntl
import os
import re
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote, urlsplit

from psdb.cli.messages import print_line

SUFFIXES: Final = (".js", ".sh")
_STATE_DESCRIPTOR_MIN: Final = 150
"""Above the descriptors that scripts usually redirect."""
_SHELL_LINE: Final = re.compile(
    rb"#!\s*\S*/(?:env\s+(?:-S\s*)?)?(bash|sh)((?:\s+-(?=\w)[aefuvxCE]*(?:o\s+\w+)?)*)[\s-]*$"
)
"""The first line of a shell script whose flags `set` can apply. Any other script is executed."""
_PROLOGUE: Final = r"""
_psdb_save() (
  { set +eux +o posix; trap - ERR; } 2>/dev/null
  shopt -p extglob  # functions may depend on it
  compgen -v | while read -r _psdb_name; do
    case $_psdb_name in
      _ | _psdb_* | BASH* | COMP_* | DIRSTACK | EPOCH* | EUID | FUNCNAME | GROUPS | HISTCMD) ;;
      LINENO | OLDPWD | OPT??? | PIPESTATUS | PPID | PWD | RANDOM | SECONDS | SHELLOPTS) ;;
      IFS | SHLVL | SRANDOM | UID) ;;
      *) declare -p "$_psdb_name" | /bin/sed -E '1s/^(declare -[a-zA-Z]*)r/\1g/' ;;  # not readonly
    esac
  done
  declare -f
) >| "$_psdb_state"
_js_escape() { python -ISc 'import json, sys; print(json.dumps(sys.argv[1]))' "$1"; }
export -n EUID
rootAuthDatabase=admin
. "$_psdb_state"
"""
# A script may replace the trap, so the state is also saved when the script returns.
_SOURCE: Final = 'trap _psdb_save EXIT; . "$0"; _psdb_code=$?; _psdb_save; exit $_psdb_code'
_LIKE_DASH: Final = (
    'if /bin/sh -n "$0" 2>/dev/null || ! "$BASH" -n "$0" 2>/dev/null; then '
    "shopt -s expand_aliases inherit_errexit xpg_echo; set +B; unset GROUPS; fi; "
)
"""In dash, `echo` interprets escapes, `{a,b}` is one word, and `GROUPS` is an ordinary variable.

A script that only Bash can parse was written for MongoDB's image, which ignores the first line.
Neither can parse one that has data after its `exit`.
Bash's POSIX mode is no substitute: together with `xpg_echo`, it makes `echo -n` print `-n`.
"""


def run_all(paths: list[Path], uri: str, environment: dict[str, str]) -> None:
    """Run the scripts in order. Raises CalledProcessError for the first that fails."""
    parts = urlsplit(uri)
    address = parts._replace(path=f"/{quote(environment['MONGO_INITDB_DATABASE'], safe='')}")
    port = int(parts.netloc.split(",")[0].rpartition(":")[2])
    with tempfile.TemporaryFile() as file:  # it has no name, because variables include passwords
        state = fcntl.fcntl(file, fcntl.F_DUPFD_CLOEXEC, _STATE_DESCRIPTOR_MIN)
    prologue = (
        f"_psdb_state=/dev/fd/{state}; mongo=(mongosh --host 127.0.0.1 --port {port} --quiet)"
    )
    # A script for dash may assign these, which are read-only in Bash unless they are inherited.
    environment = {"UID": str(os.getuid()), "EUID": str(os.geteuid())} | environment
    with os.fdopen(state):
        for path in paths:
            print_line(f"{'running' if path.suffix in SUFFIXES else 'ignoring'} {path}")
            sys.stdout.flush()
            if path.suffix in SUFFIXES:
                program = prologue + _PROLOGUE + _command(path, address.geturl())
                if code := _run(["bash", "-c", program, str(path)], environment, state):
                    raise subprocess.CalledProcessError(code, str(path))


def _command(path: Path, address: str) -> str:
    """Return the Bash code that runs a script, whose path is `$0`."""
    if path.suffix == ".js":
        return f"exec mongosh --quiet --norc '{address}' --file \"$0\""
    with path.open("rb") as file:
        first = file.readline()
    if not (os.access(path, os.X_OK) and first.startswith(b"#!")):
        return _SOURCE
    if (line := _SHELL_LINE.match(first)) is None:
        return 'exec "$0"'
    # An executable script may rely on the flags of its first line, and on the behavior of dash.
    dialect = _LIKE_DASH if line[1] == b"sh" else ""
    return f"{dialect}set {line[2].decode().strip()} --; {_SOURCE}"


def _run(command: list[str], environment: dict[str, str], state: int) -> int:
    with subprocess.Popen(  # noqa: S603 -- the operator's script
        command, env=environment, pass_fds=[state], start_new_session=True
    ) as script:
        try:
            return script.wait()
        except (KeyboardInterrupt, SystemExit):  # the container is being stopped
            with suppress(ProcessLookupError):
                os.killpg(script.pid, signal.SIGKILL)
            raise
