"""The embedded server: `psdb up` with an owner's credential, for as long as it has leases."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from psdb.cli.messages import print_error
from psdb.cli.options import as_document, build_up_parser, parse
from psdb.embedded import directory as files
from psdb.embedded.leases import Leases
from psdb.launch import data_directory
from psdb.launch.serve import serve
from psdb_base.errors import MongoError
from psdb_base.mongodb_versions import FLAG
from psdb_server.auth.accounts import Name
from psdb_server.auth.ephemeral import WithEphemeralUser
from psdb_server.node import Node
from psdb_store.files.durable import replace_file
from psdb_world.files.file_lock import FileIdentity
from psdb_world.real import RealDisk

_SECRET_BYTES: Final = 32
_EXPIRY: Final = "ttlMonitorEnabled"
"""On only while an application holds a lease: a tool may be reading an old copy of the data."""
_ADMINISTRATOR: Final = [Name("admin", "root")]
_READER: Final = [Name("admin", role) for role in ("backup", "clusterMonitor", "readAnyDatabase")]


def is_usable(directory: Path, flags: list[str]) -> bool:
    """Return whether the directory is empty or whole, or else print the reason."""
    try:
        data_directory.require_whole(
            directory, "server" if files.STANDALONE in flags else "one process"
        )
    except (data_directory.DirectoryError, MongoError, OSError, ValueError) as error:
        print_error(str(error))
        return False
    return True


def run(directory: Path, lock: FileIdentity, version: str, flags: list[str]) -> int:
    """Serve a directory whose lock this process holds, and return the exit code."""
    with suppress(OSError):
        (directory / files.LOG).replace(directory / files.PREVIOUS_LOG)
    RealDisk().open(str(directory / files.LOG)).close()  # with the directory's owner
    is_copy = files.COPY in flags
    is_single = files.STANDALONE in flags or (
        is_copy and data_directory.contains(directory, "server")
    )
    arguments = [
        *(("shardsvr", "--unsharded") if is_single else ("up",)),
        f"--dbpath={directory}",
        f"--logpath={directory / files.LOG}",
    ]
    arguments += ["--port=0", f"--bind_ip={files.HOST}", "--quiet", "--auth"]
    arguments += ["--setParameter", "enableLocalhostAuthBypass=false", FLAG, version]
    if is_copy or files.TEMPORARY in flags:  # the data does not outlive the process
        arguments += ["--durability", "none"]
    if files.TOOL in flags:
        arguments += ["--setParameter", f"{_EXPIRY}=false"]
    options = parse(arguments, None if is_single else build_up_parser())
    options.is_copy = is_copy
    host = partial(_serve_leases, directory, lock, _READER if is_copy else _ADMINISTRATOR)
    return serve(options, as_document(options, arguments), host, is_checked=True)


async def _serve_leases(
    directory: Path,
    lock: FileIdentity,
    roles: list[Name],
    router: Node,
    port: int,
    stopped: asyncio.Event,
) -> None:
    """Admit the directory's owner, and return when the server should stop."""
    secrets = router.world.secrets
    password, request, tool_request, reply = (secrets(_SECRET_BYTES).hex() for _ in range(4))
    owner = Name(files.USER_DATABASE, files.USER)
    router.accounts = WithEphemeralUser(router.accounts, owner, password, secrets, roles)
    leases = Leases(
        request, tool_request, reply, stopped.set, partial(router.parameters.set, _EXPIRY)
    )
    version = str(router.parameters.version)
    endpoint = files.Endpoint(
        os.getpid(), port, password, leases.port, request, reply, version, tool_request
    )
    published = directory / files.ENDPOINT
    replace_file(RealDisk(durable=False), published.as_posix(), endpoint.encode())
    granting = asyncio.create_task(leases.serve())
    _report_ready(directory / files.LOG)
    await stopped.wait()
    with suppress(OSError):
        lock.check()  # otherwise the file is that of another server
        published.unlink()
    granting.cancel()


def _report_ready(log: Path) -> None:
    """Notify the parent that leases are granted, and send all later output to the log."""
    with suppress(OSError):  # the parent has exited
        os.write(1, files.READY)
    with log.open("ab") as file:
        for descriptor in (1, 2):
            os.dup2(file.fileno(), descriptor)
