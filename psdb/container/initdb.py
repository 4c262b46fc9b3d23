"""Initialization of a container's new data directory: the root user, then the init scripts.

Both run against a temporary server that listens on loopback only and, as in MongoDB's image,
requires neither authentication nor TLS.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from queue import SimpleQueue
from threading import Thread
from typing import Final
from urllib.parse import quote, urlsplit

from psdb.cli import tls_options
from psdb.cli.config_file import flag_value
from psdb.cli.exit_codes import EXIT_FAILED
from psdb.cli.messages import error_summary, print_error, print_line
from psdb.cli.server_options import DEFAULT_PORTS, STORAGE_FLAGS
from psdb.container.command_lines import MONGOD_PORT
from psdb.launch import first_user
from psdb.launch.child_arguments import tuning_flags, value_flags
from psdb_store.files import seed_marker

_READY: Final = "PSDB is ready: "
_WAITING_FOR_CONNECTIONS: Final = 23016


def initialize(
    arguments: list[str],
    options: argparse.Namespace,
    root: tuple[str, str] | None,
    scripts: list[Path],
) -> int:
    """Create the root user and run the scripts in order. Return an exit code."""
    from pymongo.errors import PyMongoError

    # An uninitiated member accepts no writes, so the user is created on a standalone server.
    # Without a user, MongoDB's image keeps the --replSet flag, and scripts call `rs.initiate()`.
    replica_set = None if root else flag_value(arguments, "--replSet")
    command = [sys.executable, "-P", "-m", "psdb", *_temporary_server(options, replica_set)]
    environment = first_user.without_variables(os.environ)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as server:  # noqa: S603
        uris: SimpleQueue[str] = SimpleQueue()
        forwarder = Thread(target=_forward_output, args=(server.stdout, options.command, uris))
        forwarder.start()
        try:
            uri = uris.get()
            if not uri:
                return server.wait() or EXIT_FAILED
            _populate(uri, root, scripts, environment)
        except (OSError, PyMongoError, subprocess.CalledProcessError) as error:
            print_error(
                f"{error_summary(error)}\nInitialization is incomplete: "
                f"delete the contents of {options.dbpath} before the next start"
            )
            return EXIT_FAILED
        finally:
            server.terminate()
            forwarder.join()
    if getattr(options, "replSet", "") and replica_set is None:
        (Path(options.dbpath) / seed_marker.NAME).write_bytes(seed_marker.CONTENT)
    return server.returncode


def _temporary_server(options: argparse.Namespace, replica_set: str | None) -> list[str]:
    # Scripts expect mongod's default port, but a set's configuration and a cluster's layout store
    # the port, so they need the final one.
    stores_port = replica_set is not None or options.command == "up"
    use_mongod_port = options.port in DEFAULT_PORTS.values() and not stores_port
    arguments = [options.command, "--port", str(MONGOD_PORT if use_mongod_port else options.port)]
    arguments += value_flags(options, "dbpath", "keyFile", *STORAGE_FLAGS) + tuning_flags(options)
    if options.tls is not None:
        arguments += tls_options.arguments_of(options)
        arguments += ["--tlsMode=allowTLS", "--clusterAuthMode=keyFile"]
    if options.command == "up":
        arguments += value_flags(options, "replset", "shards", "replicas", "configsvrs", "routers")
    return arguments if replica_set is None else [*arguments, "--replSet", replica_set]


def _forward_output(output: Iterable[str], command: str, uris: SimpleQueue[str]) -> None:
    """Copy a server's output to stdout. Queue its URI when it is ready, and "" when it exits."""
    for line in output:
        sys.stdout.write(line)
        sys.stdout.flush()
        if line.startswith(_READY):
            uris.put(line.removeprefix(_READY).strip())
        elif command != "up":
            with suppress(LookupError, TypeError, ValueError):
                entry = json.loads(line)
                if entry["id"] == _WAITING_FOR_CONNECTIONS:
                    uris.put(f"mongodb://127.0.0.1:{entry['attr']['port']}/?directConnection=true")
    uris.put("")


def _populate(
    uri: str, root: tuple[str, str] | None, scripts: list[Path], environment: dict[str, str]
) -> None:
    from pymongo import MongoClient

    environment = dict(environment)
    db = environment["MONGO_INITDB_DATABASE"] = environment.get("MONGO_INITDB_DATABASE") or "test"
    if root is not None:
        environment |= dict(zip(first_user.VARIABLES, root, strict=True))
        with MongoClient[dict[str, object]](uri) as client:
            client.admin.command(first_user.create_command(root))
    for script in scripts:
        print_line(f"{'running' if script.suffix in ('.js', '.sh') else 'ignoring'} {script}")
        if script.suffix == ".js":
            address = urlsplit(uri)._replace(path=f"/{quote(db, safe='')}").geturl()
            command = ["mongosh", "--quiet", "--norc", address, "--file", str(script)]
        elif script.suffix == ".sh":
            command = [str(script)] if os.access(script, os.X_OK) else ["bash", str(script)]
        else:
            continue
        sys.stdout.flush()
        subprocess.run(command, check=True, env=environment)  # noqa: S603 -- the operator's script
    sys.stdout.flush()
