"""`--psdb-keep-failed`: the data of a failed test, and the command that opens it."""

from __future__ import annotations

import json
import shlex
import shutil
import tempfile

from psdb.terminal.passwords import without_passwords
from psdb.testing.control import DeploymentError
from psdb.testing.deployments import Deployment
from psdb.testing.hosts import with_database


def copy(deployment: Deployment, database: str | None) -> str:
    """Back up a deployment, before the test's fixtures clean up. Return a line for the report."""
    directory = tempfile.mkdtemp(prefix="psdb-failed-")
    try:
        deployment._back_up(directory)  # noqa: SLF001 -- it is hidden from users only
    except DeploymentError as error:
        shutil.rmtree(directory)
        return f"the data could not be kept: {error}"
    use = ["--eval", f"use({json.dumps(database)})", "--shell"] if database else []
    return shlex.join(["psdb", "shell", "--dbpath", directory, *use])


def on_server(uri: str, database: str) -> str:
    """Return the line for a database that stays on the server of `--psdb-uri`."""
    return shlex.join(without_passwords(["psdb", "shell", with_database(uri, database)]))
