"""`psdb testserver`: a temporary deployment for a test suite in any language."""

from __future__ import annotations

import argparse
import asyncio
import os
import sys
from typing import TYPE_CHECKING, Any, Final

from psdb import testing
from psdb.launch.options.parsing import parameters_of
from psdb.launch.options.server_options import declare_parameters
from psdb.launch.program import main
from psdb.mongod.link import write_launchers
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.testserver.run import run as run_service
from psdb_base import mongodb_versions, optional
from psdb_world.platforms import system

if TYPE_CHECKING:
    from psdb.testserver.service import Service

EXIT_NOT_FOUND: Final = 127
"""The exit code that shells use for a command that cannot be started."""
URI_VARIABLE: Final = "MONGODB_URI"


def declare(flags: Flags) -> None:
    flags.container.usage = "psdb testserver [OPTIONS] [-- COMMAND …]"
    add, text = flags.exclusive().add, "start a replica set with N members (default: %(default)s)"
    add("--members N", text, type=int, default=1)
    add("--standalone", "start a standalone server")
    add("--shards N", "start a sharded cluster with N shards", type=int, default=0)
    add = flags.add
    for name, text in (
        ("replicas", "members in each shard"),
        ("routers", "routers"),
        ("configsvrs", "config servers"),
    ):
        add(f"--{name} N", f"with --shards, the number of {text} (default: 1)", type=int, default=1)
    text = "port of the first server in the connection string (default: a free port)"
    add("--port PORT", text, type=types.port, default=0)
    text = "'none' skips fsync, which speeds up writes (default: %(default)s)"
    add("--durability", text, choices=("disk", "none"), default="disk")
    declare_parameters(flags)
    text = "create a user, such as app:secret:readWrite@shop, and enforce authorization; the "
    text += "connection string has the first user"
    add("--user NAME:PASSWORD:ROLES", text, type=_user, dest="users", repeats=True)
    add("--print-uri", "print only the connection string")
    text = "command to run with MONGODB_URI and MONGOMS_SYSTEM_BINARY set; when it exits, the "
    add("program COMMAND", f"{text}servers stop and their data is deleted", nargs="*")


def _user(text: str) -> dict[str, Any]:
    try:
        return testing.users.parse(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def run(options: argparse.Namespace) -> int:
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
        "parameters": parameters_of(options) or {},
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
