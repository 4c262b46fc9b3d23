"""`psdb initiate`: forms replica sets and a sharded cluster from servers that are already running.

The command is idempotent, and it never reconfigures a replica set that exists.
"""

from __future__ import annotations

import asyncio
from typing import Final

from pymongo.errors import OperationFailure, PyMongoError

from psdb.cli.argument_types import SetAddress
from psdb.cli.exit_codes import EXIT_FAILED
from psdb.cli.messages import error_summary, print_error, print_line
from psdb.launch.cluster_setup import BootstrapTimeoutError, SetupSteps
from psdb.tools.connecting import direct_client
from psdb_base.documents.values import Document
from psdb_base.errors import Code, MongoError

_POLL_SECONDS: Final = 0.2
_SERVER_SELECTION_MS: Final = 2000


def initiate(
    config: SetAddress | None, shards: list[SetAddress], router: str | None, timeout_seconds: float
) -> int:
    """Initiate the replica sets, add the shards if a router is given, and return the exit code."""
    try:
        asyncio.run(_initiate(config, shards, router, timeout_seconds))
    except BootstrapTimeoutError as error:
        print_error(str(error), "psdb initiate")
        return EXIT_FAILED
    return 0


async def _initiate(
    config: SetAddress | None, shards: list[SetAddress], router: str | None, timeout_seconds: float
) -> None:
    deadline = asyncio.get_running_loop().time() + timeout_seconds
    steps = SetupSteps(
        lambda host, command: asyncio.to_thread(_run, host, command),
        lambda: deadline,
        _POLL_SECONDS,
    )
    for address in shards if config is None else [config, *shards]:
        name, hosts = address
        existed = await steps.initiate(name, hosts, configsvr=address is config)
        print_line(f"{address} is already initiated" if existed else f"{address} initiated")
        print_line(f"{name}: primary is {await steps.wait_for_primary(name, hosts)}")
    if router is not None:
        for shard in shards:
            await steps.add_shard(router, shard.name, str(shard))
            print_line(f"{shard.name} is a shard")


def _run(host: str, command: Document) -> Document:
    """Run a command through PyMongo, which implements the tool's authentication and TLS flags."""
    with direct_client(host, _SERVER_SELECTION_MS) as client:
        try:
            return client.admin.command(command)
        except PyMongoError as error:
            code = error.code if isinstance(error, OperationFailure) else None
            raise MongoError(code or Code.HOST_UNREACHABLE, error_summary(error)) from None
