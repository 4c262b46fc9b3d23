"""Translation of `mongod` and `mongos` command lines into `psdb` subcommands.

The defaults are those of MongoDB's official image: listen on all addresses and store data in
`/data/db`, or `/data/configdb` for a config server. Flags and the configuration file override them.
Flags without a program name are `mongod` flags, and a `mongod` without a replica set or a cluster
role becomes a single-process cluster.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from psdb.cli.config_file import flag_value, implies_auth, settings_in
from psdb.cli.config_reader import boolean
from psdb.cli.messages import print_error
from psdb.cli.server_options import DEFAULT_PORTS
from psdb.launch import data_directory
from psdb.mongod.command_line import with_two_dashes

DATA: Final = Path("/data/db")
CONFIG_DATA: Final = Path("/data/configdb")
MONGOD_PORT: Final = 27017


def as_psdb(arguments: list[str]) -> list[str]:
    """Return the command line to execute. Other programs' command lines are returned unchanged.

    Raises ConfigError if the configuration file is unreadable.
    """
    program = arguments[0] if arguments else "mongod"
    if not program.startswith("-") and program not in ("mongod", "mongos"):
        return arguments
    flags = with_two_dashes(arguments if program.startswith("-") else arguments[1:])
    names = {flag.partition("=")[0] for flag in flags}
    settings = settings_in(flags)
    defaults = []
    has_address = settings.get("net.bindIp") or settings.get("net.bindIpAll") is not None
    if not has_address and not names & {"--bind_ip", "--bind_ip_all"}:
        defaults.append("--bind_ip_all")
    in_transition = "--transitionToAuth" in names or boolean(
        settings.get("security.transitionToAuth", "false")
    )
    if implies_auth(flags) and not in_transition and "--auth" not in names:
        defaults.append("--auth")
    if program == "mongos" or "--configdb" in names or "sharding.configDB" in settings:
        return ["psdb", "router", *defaults, *flags]
    cluster_role = next(
        (role for role in ("configsvr", "shardsvr") if f"--{role}" in names),
        settings.get("sharding.clusterRole"),
    )
    dbpath = flag_value(flags, "--dbpath")
    if dbpath is None:
        dbpath = str(_default_dbpath(cluster_role, settings))
        defaults += ["--dbpath", dbpath]
    command = _subcommand(cluster_role, names, settings, Path(dbpath))
    if command != "up" and "--port" not in names and "net.port" not in settings:
        defaults += ["--port", str(DEFAULT_PORTS[command] if cluster_role else MONGOD_PORT)]
    return ["psdb", command, *defaults, *flags]


def _subcommand(cluster_role: Any, names: set[str], settings: dict[str, Any], dbpath: Path) -> str:
    if cluster_role == "configsvr":
        return "configsvr"
    if cluster_role or "--replSet" in names:
        return "shardsvr"
    # PSDB 0.1 ran `psdb up --replset` for a set name in the file, and its volumes must still open.
    if "replication.replSetName" in settings and not data_directory.contains(dbpath, "processes"):
        return "shardsvr"
    return "up"


def _default_dbpath(cluster_role: Any, settings: dict[str, Any]) -> Path:
    default = CONFIG_DATA if cluster_role == "configsvr" else DATA
    preferred = Path(str(settings.get("storage.dbPath") or default))
    # PSDB 0.1 always used /data/db. Starting empty elsewhere would look like data loss.
    if not data_directory.has_data(preferred) and data_directory.has_data(DATA):
        print_error(f"using the existing data in {DATA}, because {preferred} has none")
        return DATA
    return preferred


def dbpath_of(arguments: list[str]) -> Path | None:
    """Return the data directory of a `psdb` command line, or None for a router."""
    if arguments[1:2] == ["router"]:
        return None
    is_server = len(arguments) > 1 and arguments[1] in DEFAULT_PORTS
    configured = settings_in(arguments).get("storage.dbPath") if is_server else None
    return Path(str(flag_value(arguments, "--dbpath") or configured or DATA))
