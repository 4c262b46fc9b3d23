"""The entry point of the container image, which takes what that of MongoDB's image takes.

On the first start of `psdb up`, with an empty dbpath, the scripts in `/docker-entrypoint-initdb.d`
run in the order of their names against a server that only this container reaches. `psdb up` itself
makes the user whom `MONGO_INITDB_ROOT_USERNAME` names (`psdb.launch.first_user`). Then the program that
was asked for takes the place of this one.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import Any, Final

from psdb.cli.options import parse
from psdb.container.command_lines import as_psdb
from psdb.container.shell import ScriptFailedError, run_script

FOLDER: Final = Path("/docker-entrypoint-initdb.d")
_READY: Final = "PSDB is ready: "


def main(
    arguments: list[str], folder: Path = FOLDER, start: Callable[[str, list[str]], Any] = os.execvp
) -> int:
    """Prepare the data where they are new, then become the program."""
    arguments = as_psdb(arguments)
    if arguments[:2] == ["psdb", "up"]:
        scripts = sorted(folder.iterdir()) if folder.is_dir() else []
        options = parse(arguments[1:])
        if scripts and _is_new(Path(options.dbpath)):
            code = _prepare(arguments, options, scripts)
            if code:
                return code
    start(arguments[0], arguments)
    return 0


def _is_new(dbpath: Path) -> bool:
    return not dbpath.is_dir() or not any(dbpath.iterdir())


def _prepare(arguments: list[str], options: argparse.Namespace, scripts: list[Path]) -> int:
    """Run the scripts against a server of their own; return its exit code, or 1 for a script's."""
    own = [one for one in arguments if one != "--bind_ip_all"]
    command = [sys.executable, "-m", *own, "--bind_ip=127.0.0.1"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:  # noqa: S603
        said: SimpleQueue[str] = SimpleQueue()
        teller = Thread(target=_pass_on, args=(server.stdout, said))
        teller.start()
        uri = said.get()
        if not uri:
            return server.wait() or 1
        try:
            for script in scripts:
                _run(script, uri, _login(options))
        except (ScriptFailedError, subprocess.CalledProcessError) as error:
            sys.stderr.write(
                f"psdb: {error}\nThe data in {options.dbpath} are half made: remove them before "
                "the next start\n"
            )
            return 1
        finally:
            server.terminate()
            teller.join()
    return server.returncode


def _pass_on(output: Iterable[str], said: SimpleQueue[str]) -> None:
    """Pass on what a server writes; say where it is, and "" when it has ended."""
    for line in output:
        sys.stdout.write(line)
        if line.startswith(_READY):
            said.put(line.removeprefix(_READY).strip())
    said.put("")


def _run(script: Path, uri: str, login: dict[str, Any]) -> None:
    """Run one script as its name says."""
    if script.suffix == ".sh":
        sys.stdout.write(f"running {script}\n")
        sys.stdout.flush()
        executable = os.access(script, os.X_OK)
        command = [str(script)] if executable else ["bash", str(script)]
        subprocess.run(command, check=True)  # noqa: S603 -- whoever starts the container put it there
    elif script.suffix == ".js":
        sys.stdout.write(f"running {script}\n")
        environment = dict(os.environ)
        db = environment.get("MONGO_INITDB_DATABASE") or "test"
        run_script(script, uri, db, login, environment)
    else:
        sys.stdout.write(f"ignoring {script}\n")


def _login(options: argparse.Namespace) -> dict[str, Any]:
    """Return how a client connects to the server that these options start."""
    found: dict[str, Any] = {}
    if options.first_user is not None:
        found["username"], found["password"] = options.first_user
    if options.tls is not None and options.tls.mode == "requireTLS":
        found |= {
            "tls": True,
            "tlsCAFile": options.tls.ca_file,
            "tlsAllowInvalidHostnames": True,
            "tlsCertificateKeyFile": options.tls.certificate_key_file,
            "tlsCertificateKeyFilePassword": options.tls.password,
        }
    return {name: value for name, value in found.items() if value is not None}
