"""Translation of a mongod or mongos YAML configuration file (`--config`) into flags.

The file's flags are placed before those of the command line, which therefore take precedence. An
option that PSDB does not implement is rejected by name.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import zip_longest
from typing import Any, Final, TypeAlias

from psdb.cli.compatibility_flags import WITHOUT_EFFECT
from psdb.cli.config_reader import ConfigError, Settings, boolean, read_settings
from psdb.cli.messages import print_error
from psdb.cli.server_options import DEFAULT_PORTS
from psdb.cli.tls_options import CONFIG_FLAGS, CONFIG_SWITCHES

Rule: TypeAlias = Callable[[Any, str], list[str]]
"""Converts an option's value to flags, given the subcommand."""


def flag(name: str) -> Rule:
    """Return a rule that passes the option's value to the flag."""
    return lambda value, _command: [f"{name}={_text(value)}"]


def switch(name: str, on: object) -> Rule:
    """Return a rule that sets the flag if the boolean option equals `on`."""
    return lambda value, _command: [name] if boolean(value) is on else []


def _only(*allowed: object) -> Rule:
    """Return a rule that accepts only the values that describe what PSDB always does."""

    def rule(value: Any, _command: str) -> list[str]:
        if (boolean(value) if type(allowed[0]) is bool else value) not in allowed:
            choices = " or ".join(str(choice).lower() for choice in allowed)
            raise ConfigError(f"must be {choices}; PSDB supports no other value")
        return []

    return rule


def _authorization(value: Any, _command: str) -> list[str]:
    if value not in ("enabled", "disabled"):
        raise ConfigError("must be enabled or disabled")
    return ["--auth"] if value == "enabled" else []


def _verbosity(value: Any, _command: str) -> list[str]:
    if value not in ("0", "1", "2", "3", "4", "5"):
        raise ConfigError("must be a number from 0 to 5")
    return ["-v"] * int(value)


def _set_name(value: Any, command: str) -> list[str]:
    return [f"{'--replset' if command == 'up' else '--replSet'}={_text(value)}"]


def _mode(value: Any, _command: str) -> list[str]:
    levels = {"off": 0, "false": 0, "slowOp": 1, "all": 2}
    if type(value) is not str or value not in levels:
        raise ConfigError("must be off, slowOp or all")
    return [f"--profile={levels[value]}"] if levels[value] else []


def _role(value: Any, command: str) -> list[str]:
    if value != command:
        raise ConfigError(f"is {value}, which does not match psdb {command}")
    return []


def _text(value: Any) -> str:
    if type(value) is not str:
        raise ConfigError("must be a string, number or boolean")
    return value


OPTIONS: Final[dict[str, Rule]] = (
    {
        "net.bindIp": flag("--bind_ip"),
        "net.bindIpAll": switch("--bind_ip_all", True),
        "net.compression.compressors": flag("--networkMessageCompressors"),
        "net.maxIncomingConnections": flag("--maxConns"),
        "net.sharedPort": flag("--sharedPort"),
        "net.metricsPort": flag("--metricsPort"),
        "net.port": flag("--port"),
        "net.unixDomainSocket.enabled": _only(False),
        "net.tls.mode": flag("--tlsMode"),
        "operationProfiling.mode": _mode,
        "operationProfiling.slowOpSampleRate": flag("--slowOpSampleRate"),
        "operationProfiling.slowOpThresholdMs": flag("--slowms"),
        "processManagement.fork": _only(False),
        "replication.enableMajorityReadConcern": _only(True),
        "replication.oplogSizeMB": flag("--oplogSize"),
        "replication.replSet": _set_name,
        "replication.replSetName": _set_name,
        "security.authorization": _authorization,
        "security.clusterAuthMode": flag("--clusterAuthMode"),
        "security.keyFile": flag("--keyFile"),
        "security.javascriptEnabled": switch("--noscripting", False),
        "security.transitionToAuth": switch("--transitionToAuth", True),
        "sharding.clusterRole": _role,
        "sharding.configDB": flag("--configdb"),
        "storage.cacheSizeMB": flag("--cacheSizeMB"),
        "storage.dbPath": flag("--dbpath"),
        "storage.durability": flag("--durability"),
        "storage.oplogMinRetentionHours": flag("--oplogMinRetentionHours"),
        "storage.wiredTiger.engineConfig.cacheSizeGB": flag("--wiredTigerCacheSizeGB"),
        "systemLog.destination": _only("file"),
        "systemLog.logAppend": _only(True),
        "systemLog.logRotate": _only("rename"),
        "systemLog.path": flag("--logpath"),
        "systemLog.quiet": switch("--quiet", True),
        "systemLog.timeStampFormat": _only("iso8601-utc"),
        "systemLog.verbosity": _verbosity,
    }
    | {name: flag(spelling) for name, spelling in CONFIG_FLAGS.items()}
    | {name: switch(spelling, True) for name, spelling in CONFIG_SWITCHES.items()}
)
"""Maps the dotted name of an option to the rule that converts it to flags."""


def expanded(argv: list[str]) -> list[str]:
    """Return the command line with the configuration file's flags inserted before its own.

    Raises ConfigError if the file is unreadable or contains an unsupported option.
    """
    path = _path_in(argv)
    if path is None or argv[0] not in DEFAULT_PORTS:
        return argv
    flags = flags_of(path, argv[0])
    if implies_auth(flags) and "--transitionToAuth" not in (*flags, *argv):
        flags.append("--auth")
    return [argv[0], *flags, *argv[1:]]


def implies_auth(flags: list[str]) -> bool:
    """Return whether the flags configure authentication between servers.

    MongoDB then requires clients to authenticate too, even with `authorization: disabled`, unless
    `transitionToAuth` is set.
    """
    mode = flag_value(flags, "--clusterAuthMode") or "keyFile"
    return bool(flag_value(flags, "--keyFile")) or mode.lower() != "keyfile"


def flag_value(argv: list[str], *names: str) -> str | None:
    """Return the value of a flag in an unparsed command line. As in argparse, the last one wins."""
    result = None
    for argument, following in zip_longest(argv, argv[1:]):
        name, equals, value = argument.partition("=")
        if name in names:
            result = value if equals else following
        elif len(name) > 2 and name[:2] in names:
            result = argument[2:]  # a short flag with its value attached
    return result


def settings_in(argv: list[str]) -> Settings:
    """Return the options in a command line's configuration file by dotted name, unvalidated."""
    path = _path_in(argv)
    return {} if path is None else read_settings(path)


def _path_in(argv: list[str]) -> str | None:
    return flag_value(argv, "--config", "-f")


def flags_of(path: str, command: str, rules: dict[str, Rule] = OPTIONS) -> list[str]:
    flags: list[str] = []
    for name, value in read_settings(path).items():
        rule = rules.get(name)
        parameter = name.removeprefix("setParameter.")
        try:
            if rule is not None:
                flags += rule(value, command)
            elif name in WITHOUT_EFFECT:
                print_error(f"{path}: '{name}' has no effect: {WITHOUT_EFFECT[name][1]}")
            elif value is None and any(known.startswith(f"{name}.") for known in rules):
                continue  # a section whose options are all commented out
            elif parameter != name:
                flags.append(f"--setParameter={parameter}={_text(value)}")
            else:
                raise ConfigError("is unknown or not supported by PSDB")
        except ConfigError as error:
            raise ConfigError(f"{path}: the option '{name}' {error}") from None
    return flags
