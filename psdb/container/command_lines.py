"""The differences between the image's `mongod` and the launcher's.

A `mongod` without a replica set or a cluster role is a single-process cluster. As in MongoDB's
image, the entry point also makes a server listen on all addresses, and takes flags without a
program name for those of `mongod`.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from psdb.directory import data_directory
from psdb.launch.options.config_file import flag_value
from psdb.launch.options.config_reader import ConfigError
from psdb.mongod.command_line import CommandLine
from psdb.mongod.link import PROGRAMS

DATA: Final = Path("/data/db")


def with_program(arguments: list[str]) -> list[str]:
    return arguments if arguments and not arguments[0].startswith("-") else ["mongod", *arguments]


def as_psdb(arguments: list[str]) -> list[str]:
    """Return the command line to execute. Other programs' command lines are returned unchanged.

    Raises ConfigError if the configuration file is invalid.
    """
    program, *flags = with_program(arguments)
    if program not in PROGRAMS:
        return arguments
    line = CommandLine(program, flags)
    command, *flags = server_arguments(line)
    addresses = [] if line.has("--bind_ip", "--bind_ip_all") else ["--bind_ip_all"]
    return ["psdb", command, *addresses, *flags]


def server_arguments(line: CommandLine) -> list[str]:
    """Return the arguments of `psdb` for the image's `mongod` or `mongos`.

    Raises ConfigError if the server would start empty although the usual volume has data.
    """
    dbpath = Path(line.dbpath)
    is_default = line.role != "router" and flag_value(line.flags, "--dbpath") is None
    is_elsewhere = is_default and dbpath != DATA
    if is_elsewhere and not data_directory.has_data(dbpath) and data_directory.has_data(DATA):
        raise ConfigError(
            f"{dbpath} is empty, but {DATA} has data. Add --dbpath {DATA} to serve that data, or "
            f"--dbpath {dbpath} to start empty"
        )
    return line.for_subcommand(line.role or ("shardsvr" if line.is_member else "up"), str(dbpath))
