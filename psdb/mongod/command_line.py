"""Translation of a `mongod` or `mongos` command line into that of a `psdb` server.

The launcher handles the flags that manage the process, and applies MongoDB's defaults. All other
flags go to `psdb shardsvr`, `configsvr` or `router`, which accept or reject them.
"""

from __future__ import annotations

import argparse
import re
from typing import Final

from psdb.cli import config_file
from psdb.cli.config_file import flag_value
from psdb.cli.config_reader import ConfigError
from psdb.cli.options import Parser, parse
from psdb.cli.server_options import DEFAULT_PORTS

_MONGOD_PORT: Final = 27017
_FACILITIES: Final = ("auth", "daemon", "user", *(f"local{number}" for number in range(8)))
_CONFIG_OPTIONS: Final = config_file.OPTIONS | {
    "net.ipv6": config_file.switch("--ipv6", True),
    "processManagement.fork": config_file.switch("--fork", True),
    "processManagement.pidFilePath": config_file.flag("--pidfilepath"),
    "sharding.clusterRole": lambda role, _command: [f"--{role}"],
    "systemLog.destination": lambda value, command: (
        ["--syslog"]
        if value == "syslog"
        else config_file.OPTIONS["systemLog.destination"](value, command)
    ),
    "systemLog.logAppend": config_file.switch("--logappend", True),
    "systemLog.logRotate": config_file.flag("--logRotate"),
    "systemLog.syslogFacility": config_file.flag("--syslogFacility"),
}


def _parser(program: str) -> Parser:
    command = "router" if program == "mongos" else "shardsvr"
    parser = Parser(
        prog=program,
        allow_abbrev=False,
        description=f"Start PSDB in place of MongoDB's {program}.",
        epilog=f"Run 'psdb {command} --help' for the other options.",
    )
    parser.add_argument("--version", action="store_true", help="show the version and exit")
    parser.add_argument("-f", "--config", metavar="FILE", help="read options from a YAML file")
    parser.add_argument(
        "--fork", action="store_true", help="run in the background; requires --logpath or --syslog"
    )
    parser.add_argument("--pidfilepath", metavar="FILE", help="write the process id to FILE")
    parser.add_argument(
        "--logappend", action="store_true", help="append to --logpath instead of renaming it"
    )
    parser.add_argument(
        "--logRotate",
        choices=("rename", "reopen"),
        help="reopen: another program renames the log (default: rename)",
    )
    parser.add_argument("--syslog", action="store_true", help="write the log to syslog")
    parser.add_argument(
        "--syslogFacility", choices=_FACILITIES, default="user", help="default: %(default)s"
    )
    parser.add_argument("--ipv6", action="store_true", help="also listen on IPv6")
    parser.set_defaults(shutdown=False)
    if program == "mongod":
        parser.add_argument(
            "--shutdown", action="store_true", help="stop the server that runs on --dbpath"
        )
    return parser


def parse_process_flags(program: str, arguments: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """Return the launcher's own options, and the remaining flags, including those of `--config`."""
    parser = _parser(program)
    arguments = with_two_dashes(arguments)
    path = flag_value(arguments, "--config", "-f")
    try:
        from_file = [] if path is None else config_file.flags_of(path, program, _CONFIG_OPTIONS)
    except ConfigError as error:
        parser.error(str(error))
    process, flags = parser.parse_known_args([*from_file, *arguments])
    has_file = bool(flag_value(flags, "--logpath"))
    if process.syslog and has_file:
        parser.error("--syslog cannot be used with --logpath")
    if process.fork and not (process.shutdown or has_file or process.syslog):
        parser.error("--fork has to be used with --logpath or --syslog")
    return process, [_long_verbosity(flag) for flag in flags]


def with_two_dashes(arguments: list[str]) -> list[str]:
    """Convert `-port` to `--port`: MongoDB accepts long options with one dash."""
    return [
        f"-{argument}" if re.fullmatch(r"-(?!v+$)[A-Za-z]\w+(=.*)?", argument) else argument
        for argument in arguments
    ]


def _long_verbosity(flag: str) -> str:
    """Convert `--verbose=vv` and `--vv` to `-vv`."""
    match = re.fullmatch(r"--(?:verbose=)?(v+)", flag)
    return flag if match is None else f"-{match[1]}"


def server_options(program: str, flags: list[str], *, ipv6: bool) -> argparse.Namespace:
    """Return the options of the server. Exits with code 2 if the flags are invalid."""
    if program == "mongos":
        command, defaults = "router", []
    elif "--configsvr" in flags:
        command, defaults = "configsvr", ["--dbpath=/data/configdb"]
    else:
        port = DEFAULT_PORTS["shardsvr"] if "--shardsvr" in flags else _MONGOD_PORT
        command, defaults = "shardsvr", [f"--port={port}"]
    if config_file.implies_auth(flags) and not {"--transitionToAuth", "--noauth"} & {*flags}:
        defaults.append("--auth")
    options = parse([command, *defaults, *flags])
    if f"--{command}" in flags and not options.replSet:
        _parser(program).error(f"--{command} requires --replSet")
    if ipv6 and options.bind_ip_all:
        options.bind_ip_all, options.bind_ip = False, "0.0.0.0,::"
    elif ipv6 and flag_value(flags, "--bind_ip") in (None, "localhost"):
        options.bind_ip = "127.0.0.1,::1"
    return options
