"""Initialization of a container's new data directory: the root user, then the init scripts.

Both run against a temporary server that listens on loopback only and, as in MongoDB's image,
requires neither authentication nor TLS. A file in the directory marks the work as incomplete until
that server has stopped, so that a restart policy cannot serve a part of the initial data.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from threading import Event, Thread
from typing import Final

from pymongo import MongoClient
from pymongo.errors import PyMongoError

from psdb.container.scripts import ScriptError, run_all
from psdb.directory import data_directory
from psdb.directory.key_file import KeyFileError, read_keys
from psdb.launch import activity, first_user
from psdb.launch.activity import Patience
from psdb.launch.options.config_file import flag_value
from psdb.launch.options.inheritance import Heirs, inherited
from psdb.launch.options.parsing import shape_of
from psdb.launch.options.server_options import DEFAULT_PORTS, parser_of
from psdb.mongod.command_line import MONGOD_PORT
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.messages import error_summary, print_error
from psdb_store.files import seed_marker
from psdb_store.files.durable import replace_file
from psdb_world.real import RealDisk

SECONDS_MAX: Final = 120.0
"""How long the temporary server may start or stop without showing progress."""
INCOMPLETE: Final = "initialization.incomplete"
_DATABASE: Final = "MONGO_INITDB_DATABASE"
_READY: Final = "PSDB is ready: "
_WAITING_FOR_CONNECTIONS: Final = 23016


def check_complete(dbpath: Path) -> None:
    """Raise DirectoryError if an initialization has failed or was interrupted."""
    if not (marker := dbpath / INCOMPLETE).exists():
        return
    if data_directory.has_data(dbpath):
        raise data_directory.DirectoryError(
            f"the initialization of {dbpath} did not finish, so its data is incomplete. Correct "
            f"the script, and remove the volume or delete the contents of {dbpath}. To serve the "
            f"data as it is, delete only {marker}"
        )
    marker.unlink()


def initialize(
    arguments: list[str],
    options: argparse.Namespace,
    root: tuple[str, str] | None,
    scripts: list[Path],
) -> int:
    """Create the root user and run the scripts in order. Return an exit code."""
    # An uninitiated member accepts no writes, so the user is created on a standalone server.
    # Without a user, MongoDB's image keeps the --replSet flag, and scripts call `rs.initiate()`.
    replica_set = None if root else flag_value(arguments, "--replSet")
    command = [sys.executable, "-P", "-m", "psdb", *_temporary_server(options, replica_set)]
    environment = first_user.without_variables(os.environ)
    environment[_DATABASE] = first_user.value_of(os.environ, _DATABASE) or "test"
    marker = Path(options.dbpath).absolute() / INCOMPLETE
    marker.parent.mkdir(parents=True, exist_ok=True)
    replace_file(RealDisk(), str(marker), b"")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as server:  # noqa: S603
        # A supervisor has its own time limits, and its servers do not log to its output.
        is_supervisor = options.command == "up" and not shape_of(options).is_one_process
        watcher = _Watcher(server, options.command, math.inf if is_supervisor else SECONDS_MAX)
        try:
            if not watcher.wait(watcher.started, "startup") or not watcher.uri:
                return max(server.wait(), EXIT_FAILED)
            _populate(watcher.uri, root, scripts, environment)
        except (OSError, PyMongoError, ScriptError) as error:
            print_error(
                f"{error_summary(error)}\nInitialization is incomplete: "
                f"delete the contents of {options.dbpath} before the next start"
            )
            return EXIT_FAILED
        finally:
            server.terminate()
            watcher.wait(watcher.ended, "shutdown")
    if server.returncode:
        return max(server.returncode, EXIT_FAILED)
    if getattr(options, "replSet", "") and replica_set is None:
        (Path(options.dbpath) / seed_marker.NAME).write_bytes(seed_marker.CONTENT)
    marker.unlink()
    RealDisk().fsync_dir(str(marker.parent))
    return 0


def _temporary_server(options: argparse.Namespace, replica_set: str | None) -> list[str]:
    # Scripts expect mongod's default port, but a set's configuration and a cluster's layout store
    # the port, so they need the final one.
    stores_port = replica_set is not None or options.command == "up"
    use_mongod_port = options.port in DEFAULT_PORTS.values() and not stores_port
    arguments = [options.command, "--port", str(MONGOD_PORT if use_mongod_port else options.port)]
    arguments += ["--noauth", *inherited(options, Heirs.TEMPORARY, parser_of(options.command))]
    with suppress(KeyFileError):  # a script may be about to create the file
        if options.keyFile and read_keys(options.keyFile):
            arguments += ["--keyFile", options.keyFile]
    if options.tls is not None:
        arguments += ["--tlsMode=allowTLS", "--clusterAuthMode=keyFile"]
    return arguments if replica_set is None else [*arguments, "--replSet", replica_set]


class _Watcher:
    """Copies the temporary server's output to stdout, and follows its progress.

    Attributes:
        started: Set when the server is ready at `uri`, or has exited.
    """

    def __init__(self, server: subprocess.Popen[str], command: str, seconds: float) -> None:
        self._server, self._command = server, command
        self._patience = Patience([], seconds)
        self.uri = ""
        self.started, self.ended = Event(), Event()
        Thread(target=self._forward, args=(server.stdout,), daemon=True).start()

    def wait(self, event: Event, phase: str) -> bool:
        """Wait for an event. Kill the server and return False if it stops making progress."""
        self._patience.renew()
        while not event.wait(activity.INTERVAL_SECONDS):
            if self._patience.has_run_out():
                print_error(f"the temporary server makes no progress in its {phase}; killing it")
                self._server.kill()
                return False
        return True

    def _forward(self, output: Iterable[str]) -> None:
        for line in output:
            if line.startswith(_READY):  # not copied, because it would announce the wrong server
                self._set_ready(line.removeprefix(_READY).strip())
                continue
            sys.stdout.write(line)
            sys.stdout.flush()
            with suppress(LookupError, TypeError, ValueError):
                entry = json.loads(line)
                if entry["id"] == activity.LINE_ID:
                    self._patience.renew()
                elif entry["id"] == _WAITING_FOR_CONNECTIONS and self._command != "up":
                    port = entry["attr"]["port"]
                    self._set_ready(f"mongodb://127.0.0.1:{port}/?directConnection=true")
        self.started.set()
        self.ended.set()

    def _set_ready(self, uri: str) -> None:
        self.uri = uri
        self.started.set()


def _populate(
    uri: str, root: tuple[str, str] | None, scripts: list[Path], environment: dict[str, str]
) -> None:
    variables = {_DATABASE: environment[_DATABASE]}
    if root is not None:
        variables |= zip(first_user.VARIABLES, root, strict=True)
        with MongoClient[dict[str, object]](uri) as client:
            client.admin.command(first_user.create_command(root))
    if scripts:
        aliases = {first_user.alias(name): value for name, value in variables.items()}
        run_all(scripts, uri, {"CONNECTION_STRING": uri, **environment, **variables, **aliases})
