"""`psdb restore`."""

from __future__ import annotations

import argparse

from psdb.directory.new_cluster import Placement
from psdb.recovery import archived
from psdb.recovery.restore import restore, restore_history
from psdb.recovery.times import parse_limit
from psdb.terminal import argument_types as types
from psdb.terminal.arguments import Flags
from psdb.terminal.errors import UsageError


def declare(flags: Flags) -> None:
    add = flags.add
    text = "directory written by psdb backup, or the destination of a continuous backup; not "
    text += "needed if the journal of --replayFrom reaches back to the beginning"
    add("directory BACKUP", text, nargs="?")
    add("--dbpath DIR", "data directory to create; must be empty or not exist", required=True)
    text = "roll the backup forward with the journal of this data directory, which is only read"
    add("--replayFrom DIR", text, repeats=True)
    text = "stop just before this time: a cluster time from psdb journal, or an ISO 8601 date and "
    text += "time, in UTC unless it has an offset (default: the end of the journal)"
    add("--until TIME", text, type=parse_limit)
    add("--history NAME", archived.HISTORY_HELP)
    text = "new addresses of the members of a shard or replica set, or with the name config of "
    text += "the config servers (default: the original addresses)"
    add("--address NAME/HOST:PORT,…", text, type=types.set_address, repeats=True)
    text = "give the servers without an --address consecutive ports on 127.0.0.1, from this one"
    add("--port PORT", text, type=types.port)
    text = "let the restored cluster use this external shard, which the original must no longer use"
    add("--externalShard NAME", text, repeats=True)


def run(options: argparse.Namespace) -> int:
    placement = Placement(options.address, options.port, options.externalShard)
    if history := archived.choose(options.directory, options.history):
        if options.replayFrom:
            raise UsageError("a continuous backup has its own journal", "omit --replayFrom")
        return restore_history(history, options.dbpath, options.until, placement)
    return restore(options.directory, options.dbpath, options.replayFrom, options.until, placement)
