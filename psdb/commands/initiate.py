"""`psdb initiate`: forms replica sets and a sharded cluster from servers that are already running.

The command is idempotent. It never reconfigures a replica set, or changes a user, that exists.
"""

from __future__ import annotations

import argparse
import asyncio
import os
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace
from pymongo.errors import OperationFailure, PyMongoError

from psdb.client import raw_connection, relaying, target_flags
from psdb.client.target import Target
from psdb.directory.key_file import read_keys
from psdb.launch import first_user
from psdb.launch.setup_steps import RunCommand, SetPlan, SetupSteps
from psdb.status.health import in_thread
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import CommandError, UsageError
from psdb.terminal.messages import error_summary, print_line
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.auth.relay_rules import MONITORING
from psdb_wire.channel import check_reply
from psdb_wire.handshake import Handshake, member_handshake
from psdb_world.real import real_world

_POLL_SECONDS: Final = 0.2
_SELECT_MS: Final = 2000


def declare(flags: Flags) -> None:
    add, text = flags.add, "name and members of the config server replica set"
    add("--configdb SET/HOST:PORT,…", text, type=types.set_address)
    text = "name and members of a shard's replica set"
    add("--shard SET/HOST:PORT,…", text, type=types.set_address, dest="shards", repeats=True)
    text = "router on which to run addShard; without it, the sets are only initiated"
    add("--router HOST:PORT", text, type=types.address)
    text = "time limit for the whole setup (default: %(default)g)"
    add("--timeout SECONDS", text, type=float, default=120.0)
    text = "log in with the servers' key, and create the administrator that "
    add("--keyFile FILE", f"{text}MONGO_INITDB_ROOT_USERNAME and MONGO_INITDB_ROOT_PASSWORD name")
    target_flags.declare_login(flags)


def run(options: argparse.Namespace) -> int:
    """Initiate the replica sets, and add the shards if a router is given."""
    login = target_flags.target_of(options, default="")
    if login.hosts:
        raise UsageError(f"{options.config} has a uri", "name the servers with flags instead")
    send, user = partial(in_thread, _run, login, options.router), None
    if options.keyFile is not None:
        if login.login != login.tls:
            raise CommandError("--keyFile replaces the login", "omit the user and the password")
        user = first_user.from_environment(os.environ)
        world = replace(real_world(), cluster_keys=read_keys(options.keyFile))
        send = partial(in_thread, _run_as_member, login, member_handshake(world), options.timeout)
    asyncio.run(_initiate(send, login, options, user))
    return 0


async def _initiate(
    send: RunCommand, login: Target, options: argparse.Namespace, user: tuple[str, str] | None
) -> None:
    config, shards, router = options.configdb, options.shards, options.router
    deadline = asyncio.get_running_loop().time() + options.timeout
    steps = SetupSteps(send, lambda: deadline, _POLL_SECONDS)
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
        await _add_administrator(steps, send, login, router, user)
    elif user is not None:
        for address in shards if config is None else [config]:  # the sets that store users
            await _add_administrator(steps, send, login, SetPlan(*address), user)


async def _add_administrator(
    steps: SetupSteps, send: RunCommand, login: Target, where: str | SetPlan, user: tuple[str, str]
) -> None:
    """Create the user through a router, or on the primary of a set."""

    async def attempt() -> str:
        host = where if isinstance(where, str) else await steps.wait_for_primary(where)
        if await first_user.create_if_absent(lambda command: send(host, command, "admin"), user):
            return "was created"
        if await in_thread(_refuses_password, login, host, user):
            return f"exists with another password than {first_user.VARIABLES[1]}, and keeps it"
        return "already exists"

    print_line(f"the user {user[0]} {await steps.retry(f'the user {user[0]}', attempt)}")


def _refuses_password(login: Target, host: str, user: tuple[str, str]) -> bool:
    login = login._replace(login=login.tls | {"username": user[0], "password": user[1]})
    try:
        with login.direct_client(host, _SELECT_MS) as one:
            one.admin.command("ping")
    except PyMongoError as error:
        return isinstance(error, OperationFailure) and error.code == Code.AUTHENTICATION_FAILED
    return False


def _run_as_member(
    login: Target, greeting: Handshake, seconds: float, host: str, command: Document, db: str
) -> Document:
    """Run a command as a server of the cluster, which needs no user."""
    tls = login.tls_context()
    try:
        with raw_connection.connect(host, _SELECT_MS / 1000, tls) as connection:
            handshake = greeting()
            with suppress(StopIteration):
                message = next(handshake)
                while True:
                    message = handshake.send(raw_connection.exchange(connection, message))
            connection.settimeout(seconds)
            return check_reply(raw_connection.run(connection, command | {"$db": db}))
    except OSError as error:
        raise MongoError(Code.HOST_UNREACHABLE, f"{host}: {error}") from None


def _run(login: Target, router: str | None, host: str, command: Document, db: str) -> Document:
    """Run a command through PyMongo, which implements the tool's authentication and TLS flags.

    A new set is unknown to the router, so here the relay is the second choice.
    """
    try:
        with login.direct_client(host, _SELECT_MS, logs_in="hello" not in command) as client:
            return client[db].command(command)
    except PyMongoError as error:
        code = error.code if isinstance(error, OperationFailure) else None
        if router not in (None, host) and next(iter(command)) in MONITORING:
            with suppress(PyMongoError), login.direct_client(str(router), _SELECT_MS) as client:
                return relaying.run(client, host, command)
        raise MongoError(code or Code.HOST_UNREACHABLE, error_summary(error)) from None
