"""`psdb initiate`: forms replica sets and a sharded cluster from servers that are already running.

The command is idempotent. It never reconfigures a replica set, or changes a user, that exists.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace
from pymongo.errors import OperationFailure, PyMongoError

from psdb.client import connecting, raw_connection, relaying
from psdb.client.connecting import direct_client
from psdb.directory.key_file import read_keys
from psdb.launch import first_user
from psdb.launch.setup_steps import BootstrapError, RunCommand, SetPlan, SetupSteps
from psdb.status.health import in_thread
from psdb.terminal.argument_types import SetAddress
from psdb.terminal.exit_codes import EXIT_FAILED
from psdb.terminal.messages import error_summary, print_error, print_line
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.auth.relay_rules import MONITORING
from psdb_wire.channel import check_reply
from psdb_wire.handshake import Handshake, member_handshake
from psdb_world.real import real_world

_POLL_SECONDS: Final = 0.2
_SERVER_SELECTION_MS: Final = 2000


def initiate(
    config: SetAddress | None,
    shards: list[SetAddress],
    router: str | None,
    timeout_seconds: float,
    key_file: str | None = None,
) -> int:
    """Initiate the replica sets, add the shards if a router is given, and return the exit code."""
    run, user = partial(in_thread, _run, router), None
    if key_file is not None:
        if any(not name.startswith("tls") for name in connecting.arguments()):
            raise ValueError("--keyFile replaces the login; omit the user and the password")
        user = first_user.from_environment(os.environ)
        greeting = member_handshake(replace(real_world(), cluster_keys=read_keys(key_file)))
        run = partial(in_thread, _run_as_member, greeting, timeout_seconds)
    try:
        asyncio.run(_initiate(run, config, shards, router, timeout_seconds, user))
    except BootstrapError as error:
        print_error(str(error), "psdb initiate")
        return EXIT_FAILED
    return 0


async def _initiate(
    run: RunCommand,
    config: SetAddress | None,
    shards: list[SetAddress],
    router: str | None,
    timeout_seconds: float,
    user: tuple[str, str] | None,
) -> None:
    deadline = asyncio.get_running_loop().time() + timeout_seconds
    steps = SetupSteps(run, lambda: deadline, _POLL_SECONDS)
    formed = await steps.form_sets(
        None if config is None else SetPlan(*config), [SetPlan(*shard) for shard in shards], router
    )
    for address in shards if config is None else [config, *shards]:
        if (outcome := formed.get(address.name)) is None:
            print_line(f"{address.name} was removed from the cluster; only addShard adds it again")
            continue
        print_line(f"{address} is already initiated" if outcome.existed else f"{address} initiated")
        print_line(f"{address.name}: primary is {outcome.primary}")
    for shard in shards:
        if router is not None and shard.name in formed:
            await steps.add_shard(router, shard.name, str(shard))
            print_line(f"{shard.name} is a shard")
    if user is not None and router is not None:
        await _add_administrator(steps, run, router, user)
    elif user is not None:
        for address in shards if config is None else [config]:  # the sets that store users
            await _add_administrator(steps, run, SetPlan(*address), user)


async def _add_administrator(
    steps: SetupSteps, run: RunCommand, target: str | SetPlan, user: tuple[str, str]
) -> None:
    """Create the user through a router, or on the primary of a set."""

    async def attempt() -> str:
        host = target if isinstance(target, str) else await steps.wait_for_primary(target)
        if await first_user.create_if_absent(lambda command: run(host, command, "admin"), user):
            return "was created"
        if await in_thread(_refuses_password, host, user):
            return f"exists with another password than {first_user.VARIABLES[1]}, and keeps it"
        return "already exists"

    print_line(f"the user {user[0]} {await steps.retry(f'the user {user[0]}', attempt)}")


def _refuses_password(host: str, user: tuple[str, str]) -> bool:
    try:
        with direct_client(host, _SERVER_SELECTION_MS, username=user[0], password=user[1]) as one:
            one.admin.command("ping")
    except PyMongoError as error:
        return isinstance(error, OperationFailure) and error.code == Code.AUTHENTICATION_FAILED
    return False


def _run_as_member(
    greeting: Handshake, timeout_seconds: float, host: str, command: Document, db: str
) -> Document:
    """Run a command as a server of the cluster, which needs no user."""
    tls = connecting.context()
    try:
        with raw_connection.connect(host, _SERVER_SELECTION_MS / 1000, tls) as connection:
            handshake = greeting()
            with suppress(StopIteration):
                message = next(handshake)
                while True:
                    message = handshake.send(raw_connection.exchange(connection, message))
            connection.settimeout(timeout_seconds)
            return check_reply(raw_connection.run(connection, command | {"$db": db}))
    except OSError as error:
        raise MongoError(Code.HOST_UNREACHABLE, f"{host}: {error}") from None


def _run(router: str | None, host: str, command: Document, db: str) -> Document:
    """Run a command through PyMongo, which implements the tool's authentication and TLS flags.

    A new set is unknown to the router, so here the relay is the second choice.
    """
    try:
        with direct_client(host, _SERVER_SELECTION_MS, logs_in="hello" not in command) as client:
            return client[db].command(command)
    except PyMongoError as error:
        code = error.code if isinstance(error, OperationFailure) else None
        if router not in (None, host) and next(iter(command)) in MONITORING:
            with suppress(PyMongoError), direct_client(str(router), _SERVER_SELECTION_MS) as client:
                return relaying.run(client, host, command)
        raise MongoError(code or Code.HOST_UNREACHABLE, error_summary(error)) from None
