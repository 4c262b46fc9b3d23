"""The `psdb testserver` command: a temporary deployment for a test suite in any language."""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
from typing import TYPE_CHECKING, Any, Final

from psdb.launch.fork_server import Main
from psdb.mongod.link import write_launchers
from psdb.testserver.run import run as run_service
from psdb_base import mongodb_versions, optional
from psdb_world.platforms import system

if TYPE_CHECKING:
    from psdb.testserver.service import Service

EXIT_NOT_FOUND: Final = 127
"""The exit code that shells use for a command that cannot be started."""
URI_VARIABLE: Final = "MONGODB_URI"


def run(options: argparse.Namespace, main: Main) -> int:
    """Start the deployment, then run the given program or wait for a signal."""

    async def serve(service: Service) -> int:
        answer = await service.execute({"do": "start", "spec": spec_of(options)})
        if "error" in answer:
            sys.stderr.write(f"psdb: {answer['error']}\n")
            return 1
        uri: str = answer["result"]["uri"]
        if options.mongodb_version:  # for the servers that the program launches itself
            os.environ[mongodb_versions.VARIABLE] = options.mongodb_version
        optional.warn_if_absent("icu")
        if options.program:
            return await _run_program(service, options.program, uri)
        sys.stdout.write(f"{uri}\n" if options.print_uri else f"PSDB is ready: {uri}\n")
        sys.stdout.flush()
        await service.ended.wait()
        return 0

    return run_service(serve, main)


def spec_of(options: argparse.Namespace) -> dict[str, Any]:
    """Return the fields of the `Spec` that the flags describe."""
    found: dict[str, Any] = {
        "port": options.port,
        "durability": options.durability,
        "parameters": options.parameters or {},
        "users": options.users,
    }
    if options.standalone:
        return found | {"kind": "standalone"}
    if not options.shards:
        return found | {"kind": "replica_set", "members": options.members}
    return found | {
        "kind": "sharded_cluster",
        "shards": options.shards,
        "members": options.replicas,
        "routers": options.routers,
        "config_servers": options.configsvrs,
    }


async def _run_program(service: Service, program: list[str], uri: str) -> int:
    """Run a program and return its exit code. A request to stop is forwarded as SIGTERM."""
    environment = {**os.environ, URI_VARIABLE: uri}
    if sys.platform != "win32":
        mongod, _mongos = write_launchers(service.directory / "bin")
        environment["MONGOMS_SYSTEM_BINARY"] = str(mongod)
        # Otherwise mongodb-memory-server warns that it would have downloaded another version.
        environment.setdefault("MONGOMS_SYSTEM_BINARY_VERSION_CHECK", "false")
    try:
        child = await asyncio.create_subprocess_exec(*program, env=environment)
    except OSError as error:
        sys.stderr.write(f"psdb: cannot run {program[0]}: {error.strerror}\n")
        return EXIT_NOT_FOUND

    async def forward_stop() -> None:
        await service.ended.wait()
        child.terminate()

    # The terminal sends Ctrl-C to the program too, so the program decides when to exit.
    system.ignore_interrupts()
    forwarding = asyncio.ensure_future(forward_stop())
    code = await child.wait()
    forwarding.cancel()
    return code if code >= 0 else 128 - code
