"""`psdb backup`."""

from __future__ import annotations

import argparse
import asyncio
from functools import partial

from pymongo import AsyncMongoClient
from pymongo.errors import PyMongoError

from psdb import archive, recovery
from psdb.client import target_flags
from psdb.client.target import DEFAULT_ADDRESS, Target
from psdb.launch.options.server_options import KEEP_HELP
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import CommandError, UsageError
from psdb.terminal.failures import describe
from psdb.terminal.messages import print_line
from psdb_base.documents.values import Document
from psdb_base.errors import Code


def declare(flags: Flags) -> None:
    text = "directory for the backup, which must be empty or not exist; or the folder or the "
    flags.add("directory DEST", f"{text}s3://BUCKET/PREFIX of a continuous backup", type=types.path)
    text = "exit with 0 although the backup lacks the databases of external shards"
    flags.add("--skipExternalShards", text)
    add = flags.section("continuous backup").add
    add("--continuous", "take a full backup, and then store each write until interrupted")
    add("--keep TIME", KEEP_HELP, type=types.duration)
    add("--list", "print the times that can be restored")
    add("--forget", "make the server forget DEST, which ends its warnings; DEST is not changed")
    target_flags.declare(flags, directory="data directory of a stopped server, or of psdb.open")


def run(options: argparse.Namespace) -> int:
    destination = options.directory
    modes = [name for name in ("continuous", "forget", "list") if getattr(options, name)]
    if destination == "-":
        raise UsageError("a backup cannot go to the standard output", "name a directory")
    if len(modes) + options.skipExternalShards > 1:
        raise UsageError("give only one of --continuous, --forget, --list and --skipExternalShards")
    if not options.continuous and (options.keep or ("://" in destination and not modes)):
        raise UsageError(f"{'--keep' if options.keep else 'a URL'} needs --continuous")
    default = "" if options.list else DEFAULT_ADDRESS
    source = target_flags.target_of(options, default=default, is_strict=False)
    if options.list:
        if source.hosts or source.directory:
            raise UsageError("--list reads only the destination", "omit the server")
        return recovery.archived.print_histories(destination)
    if not modes:
        return recovery.backup.backup(
            destination, source, skips_external=options.skipExternalShards
        )
    if source.directory:
        raise UsageError(f"--{modes[0]} needs a running server", "replace --dbpath by its --uri")
    return asyncio.run(_with_server(source, options))


async def _with_server(source: Target, options: argparse.Namespace) -> int:
    store = archive.stores.open_store(options.directory)
    async with source.async_client() as client:
        run = partial(_run, client)
        if options.continuous:
            return await archive.service.until_stopped(run, store, options.keep)
        await archive.service.forget(run, store.name)
        print_line(f"the server has forgotten {store.name}")
        return 0


async def _run(client: AsyncMongoClient[Document], command: Document) -> Document:
    try:
        return await client.admin.command(command)
    except PyMongoError as error:
        if getattr(error, "code", None) == Code.COMMAND_NOT_FOUND:
            raise CommandError("all servers must run PSDB 0.11 or later") from error
        raise CommandError(describe(error)) from error
