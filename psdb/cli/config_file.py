"""Translation of a mongod or mongos YAML configuration file (`--config`) into flags.

The file's flags are placed before those of the command line, which therefore take precedence. An
option that PSDB does not implement is rejected by name.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final, TypeAlias

from psdb.cli.compatibility_flags import WITHOUT_EFFECT
from psdb.cli.messages import print_error
from psdb.cli.server_options import DEFAULT_PORTS
from psdb.cli.tls_options import CONFIG_FLAGS, CONFIG_SWITCHES

Rule: TypeAlias = Callable[[Any, str], list[str]]
"""Converts an option's value to flags, given the subcommand."""


class ConfigError(Exception):
    """The configuration file is unreadable or contains an unsupported option."""


def flag(name: str) -> Rule:
    """Return a rule that passes the option's value to the flag."""
    return lambda value, _command: [f"{name}={_text(value)}"]


def switch(name: str, on: object) -> Rule:
    """Return a rule that sets the flag if the boolean option equals `on`."""

    def rule(value: Any, _command: str) -> list[str]:
        if type(value) is not bool:
            raise ConfigError("must be true or false")
        return [name] if value is on else []

    return rule


def _only(*allowed: object) -> Rule:
    """Return a rule that accepts only the values that describe what PSDB always does."""

    def rule(value: Any, _command: str) -> list[str]:
        if value not in allowed:
            choices = " or ".join(str(choice).lower() for choice in allowed)
            raise ConfigError(f"must be {choices}; PSDB supports no other value")
        return []

    return rule


def _authorization(value: Any, _command: str) -> list[str]:
    if value not in ("enabled", "disabled"):
        raise ConfigError("must be enabled or disabled")
    return ["--auth"] if value == "enabled" else []


def _verbosity(value: Any, _command: str) -> list[str]:
    if type(value) is not int or not 0 <= value <= 5:
        raise ConfigError("must be a number from 0 to 5")
    return ["-v"] * value


def _set_name(value: Any, command: str) -> list[str]:
    return [f"{'--replset' if command == 'up' else '--replSet'}={_text(value)}"]


def _mode(value: Any, _command: str) -> list[str]:
    # YAML parses an unquoted `off` as false.
    levels = {"off": 0, False: 0, "slowOp": 1, "all": 2}
    if type(value) not in (bool, str) or value not in levels:
        raise ConfigError("must be off, slowOp or all")
    return [f"--profile={levels[value]}"] if levels[value] else []


def _role(value: Any, command: str) -> list[str]:
    if value != command:
        raise ConfigError(f"is {value}, which does not match psdb {command}")
    return []


def _text(value: Any) -> str:
    if type(value) is bool:
        return "true" if value else "false"
    if type(value) not in (float, int, str):
        raise ConfigError("must be a string, number or boolean")
    return str(value)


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


def settings_in(argv: list[str]) -> dict[str, Any]:
    """Return the options in a command line's configuration file by dotted name, unvalidated."""
    path = _path_in(argv)
    return {} if path is None else _load(path)


def _path_in(argv: list[str]) -> str | None:
    return flag_value(argv, "--config", "-f")


_PASTED: Final = re.compile(r"^[ \xa0]*(\w+:[ \xa0]*)?", re.MULTILINE)
"""Indentation and key separators, where text pasted from a web page has no-break spaces."""


def _plain_spaces(match: re.Match[str]) -> str:
    return match[0].replace("\xa0", " ")


def _load(path: str) -> dict[str, Any]:
    import yaml

    from psdb.tools.transfer.text_encoding import detect_encoding

    try:
        data = Path(path).read_bytes()
        content = yaml.safe_load(_PASTED.sub(_plain_spaces, data.decode(detect_encoding(data))))
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"cannot read the configuration file {path}: {error}") from None
    except yaml.YAMLError as error:
        raise ConfigError(f"{path} is not valid YAML: {' '.join(str(error).split())}") from None
    if content is None:
        return {}
    if type(content) is not dict:
        raise ConfigError(f"{path} must contain a YAML mapping of options")
    return dict(_flattened(content))


def flags_of(path: str, command: str, rules: dict[str, Rule] = OPTIONS) -> list[str]:
    flags: list[str] = []
    for name, value in _load(path).items():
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


def _flattened(content: dict[Any, Any], prefix: str = "") -> list[tuple[str, Any]]:
    settings: list[tuple[str, Any]] = []
    for key, value in content.items():
        name = f"{prefix}{key}"
        if type(value) is dict:
            settings += _flattened(value, f"{name}.")
        else:
            settings.append((name, value))
    return settings
