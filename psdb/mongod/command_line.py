"""Translation of a `mongod` or `mongos` command line into that of a `psdb` server.

The servers take MongoDB's flags themselves. What remains is the subcommand, and MongoDB's defaults.
"""

from __future__ import annotations

import re
from typing import Final

from psdb.launch.environment import version_flags
from psdb.launch.options import config_file
from psdb.launch.options.config_file import flag_value
from psdb.launch.options.config_reader import ConfigError

MONGOD_PORT: Final = 27017


class CommandLine:
    """The arguments of `mongod` or `mongos`. Raises ConfigError if their file is invalid.

    Attributes:
        flags: The arguments, in the spelling of `psdb`.
        effective: The flags of the configuration file, followed by `flags`.
    """

    def __init__(self, program: str, arguments: list[str]) -> None:
        self._program = program
        self.flags = [_in_standard_spelling(argument) for argument in arguments]
        self.effective = [*config_file.translate(self.flags).flags, *self.flags]

    def has(self, *names: str) -> bool:
        return any(flag.partition("=")[0] in names for flag in self.effective)

    @property
    def role(self) -> str:
        """The role in a sharded cluster, which is also the name of a subcommand; or ""."""
        if self._program == "mongos" or self.has("--configdb"):
            return "router"
        return next((role for role in ("configsvr", "shardsvr") if self.has(f"--{role}")), "")

    @property
    def is_member(self) -> bool:
        return self.has("--replSet", "--replSetName")

    @property
    def dbpath(self) -> str:
        default = "/data/configdb" if self.role == "configsvr" else "/data/db"
        return flag_value(self.effective, "--dbpath") or default

    def for_subcommand(self, command: str, dbpath: str) -> list[str]:
        """Return the arguments of `psdb`. `--dbpath` among the flags overrides `dbpath`."""
        defaults = ["--asMongod", *version_flags()]
        if command != "router" and flag_value(self.flags, "--dbpath") is None:
            defaults += ["--dbpath", dbpath]
        if command == "shardsvr" and not self.role:
            defaults.append("--noClusterRole")
            defaults += [] if self.has("--port") else ["--port", str(MONGOD_PORT)]
        if self.has("--logpath") and not self.has("--logappend"):
            defaults.append("--nologappend")
        return [command, *defaults, *self.flags]


def as_psdb(line: CommandLine) -> list[str]:
    """Return the arguments for a launcher, whose `mongod` without a role is a standalone server."""
    if line.role in ("configsvr", "shardsvr") and not line.is_member and not line.has("--repair"):
        raise ConfigError(f"--{line.role} requires --replSet")
    return line.for_subcommand(line.role or "shardsvr", line.dbpath)


def _in_standard_spelling(argument: str) -> str:
    """Convert `-port` to `--port`, and `--verbose=vv` and `--vv` to `-vv`."""
    if verbosity := re.fullmatch(r"--?(?:verbose=)?(v+)", argument):
        return f"-{verbosity[1]}"
    return f"-{argument}" if re.fullmatch(r"-[A-Za-z]\w+(=.*)?", argument) else argument
