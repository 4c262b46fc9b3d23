"""`psdb initiate`: forms replica sets and a sharded cluster from servers that are already running.

The command is idempotent, and it never reconfigures a replica set that exists.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from pymongo.errors import OperationFailure, PyMongoError

from psdb.cli.argument_types import SetAddress
from psdb.cli.exit_codes import EXIT_FAILED
from psdb.cli.messages import error_summary, print_error, print_line
from psdb.launch.setup_steps import BootstrapError, SetPlan, SetupSteps
from psdb.tools import relaying
from psdb.tools.connecting import direct_client
from psdb.tools.health import in_thread
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError
from psdb_server.auth.relay_rules import MONITORING

_POLL_SECONDS: Final = 0.2
_SERVER_SELECTION_MS: Final = 2000


def initiate(
    config: SetAddress | None, shards: list[SetAddress], router: str | None, timeout_seconds: float
) -> int:
    """Initiate the replica sets, add the shards if a router is given, and return the exit code."""
    try:
        asyncio.run(_initiate(config, shards, router, timeout_seconds))
    except BootstrapError as error:
        print_error(str(error), "psdb initiate")
        return EXIT_FAILED
    return 0


async def _initiate(
    config: SetAddress | None, shards: list[SetAddress], router: str | None, timeout_seconds: float
) -> None:
    deadline = asyncio.get_running_loop().time() + timeout_seconds
    steps = SetupSteps(partial(in_thread, _run, router), lambda: deadline, _POLL_SECONDS)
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
