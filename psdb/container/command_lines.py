"""The differences between the image's `mongod` and the launcher's.

A `mongod` without a replica set or a cluster role is a single-process cluster, and the volumes of
earlier releases keep their place and topology. As in MongoDB's image, the entry point also makes a
server listen on all addresses, and takes flags without a program name for those of `mongod`.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from psdb.cli.config_file import flag_value
from psdb.cli.messages import print_error
from psdb.launch import data_directory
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
    """Return the arguments of `psdb` for the image's `mongod` or `mongos`."""
    dbpath = Path(line.dbpath)
    is_default = line.role != "router" and flag_value(line.flags, "--dbpath") is None
    # PSDB 0.1 always used /data/db. Starting empty elsewhere would look like data loss.
    is_elsewhere = is_default and dbpath != DATA
    if is_elsewhere and not data_directory.has_data(dbpath) and data_directory.has_data(DATA):
        print_error(f"using the existing data in {DATA}, because {dbpath} has none")
        dbpath = DATA
    # PSDB 0.1 ran `psdb up --replset` for a set name in the file.
    is_old_set = (
        line.is_member
        and not flag_value(line.flags, "--replSet")
        and data_directory.contains(dbpath, "processes")
    )
    command = line.role or ("shardsvr" if line.is_member and not is_old_set else "up")
    return line.for_subcommand(command, str(dbpath))
