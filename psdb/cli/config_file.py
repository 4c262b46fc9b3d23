"""`--config FILE`: mongod's and mongos's YAML, as the flags that it stands for.

Each option of the file becomes a flag before those of the command line, which therefore win
(manual: "Configuration File Options"). An option that PSDB does not honour is refused by name.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from psdb.cli.tls_options import CONFIG_FLAGS, CONFIG_SWITCHES
from psdb.tools.text_files import open_text

ROLES: Final = ("configsvr", "router", "shardsvr", "up")


class ConfigError(Exception):
    """The file cannot be read, or holds what cannot be honoured; the message says which."""


def _flag(name: str) -> Callable[[Any, str], list[str]]:
    """Return the rule of an option whose value is the flag's."""
    return lambda value, _command: [f"{name}={_text(value)}"]


def _switch(name: str, on: object) -> Callable[[Any, str], list[str]]:
    """Return the rule of an option that is a switch, thrown by the value `on`."""

    def rule(value: Any, _command: str) -> list[str]:
        if type(value) is not bool:
            raise ConfigError("takes true or false")
        return [name] if value is on else []

    return rule


def _only(*allowed: object) -> Callable[[Any, str], list[str]]:
    """Return the rule of an option of which PSDB has the given values only."""

    def rule(value: Any, _command: str) -> list[str]:
        if value not in allowed:
            shown = " or ".join(str(one).lower() for one in allowed)
            raise ConfigError(f"is supported by PSDB as {shown} only")
        return []

    return rule


def _authorization(value: Any, _command: str) -> list[str]:
    if value not in ("enabled", "disabled"):
        raise ConfigError("takes enabled or disabled")
    return ["--auth"] if value == "enabled" else []


def _verbosity(value: Any, _command: str) -> list[str]:
    if type(value) is not int or not 0 <= value <= 5:
        raise ConfigError("takes a number from 0 to 5")
    return ["-v"] * value


def _set_name(value: Any, command: str) -> list[str]:
    return [f"{'--replset' if command == 'up' else '--replSet'}={_text(value)}"]


def _mode(value: Any, _command: str) -> list[str]:
    # YAML takes a bare `off` for false.
    levels = {"off": 0, False: 0, "slowOp": 1, "all": 2}
    if type(value) not in (bool, str) or value not in levels:
        raise ConfigError("takes off, slowOp or all")
    return [f"--profile={levels[value]}"] if levels[value] else []


def _role(value: Any, command: str) -> list[str]:
    if value != command:
        raise ConfigError(f"is {value}, which psdb {command} is not")
    return []


def _text(value: Any) -> str:
    if type(value) is bool:
        return "true" if value else "false"
    if type(value) not in (float, int, str):
        raise ConfigError("takes a plain value")
    return str(value)


OPTIONS: Final[dict[str, Callable[[Any, str], list[str]]]] = (
    {
        "net.bindIp": _flag("--bind_ip"),
        "net.bindIpAll": _switch("--bind_ip_all", True),
        "net.compression.compressors": _flag("--networkMessageCompressors"),
        "net.maxIncomingConnections": _flag("--maxConns"),
        "net.sharedPort": _flag("--sharedPort"),
        "net.metricsPort": _flag("--metricsPort"),
        "net.port": _flag("--port"),
        "net.tls.mode": _flag("--tlsMode"),
        "operationProfiling.mode": _mode,
        "operationProfiling.slowOpSampleRate": _flag("--slowOpSampleRate"),
        "operationProfiling.slowOpThresholdMs": _flag("--slowms"),
        "processManagement.fork": _only(False),
        "replication.oplogSizeMB": _flag("--oplogSize"),
        "replication.replSetName": _set_name,
        "security.authorization": _authorization,
        "security.clusterAuthMode": _flag("--clusterAuthMode"),
        "security.keyFile": _flag("--keyFile"),
        "security.javascriptEnabled": _switch("--noscripting", False),
        "security.transitionToAuth": _switch("--transitionToAuth", True),
        "sharding.clusterRole": _role,
        "sharding.configDB": _flag("--configdb"),
        "storage.cacheSizeMB": _flag("--cacheSizeMB"),
        "storage.dbPath": _flag("--dbpath"),
        "storage.durability": _flag("--durability"),
        "storage.oplogMinRetentionHours": _flag("--oplogMinRetentionHours"),
        "storage.wiredTiger.engineConfig.cacheSizeGB": _flag("--wiredTigerCacheSizeGB"),
        "systemLog.destination": _only("file"),
        "systemLog.logAppend": _only(True),
        "systemLog.path": _flag("--logpath"),
        "systemLog.quiet": _switch("--quiet", True),
        "systemLog.verbosity": _verbosity,
    }
    | {name: _flag(flag) for name, flag in CONFIG_FLAGS.items()}
    | {name: _switch(flag, True) for name, flag in CONFIG_SWITCHES.items()}
)
"""Options of the file by their path, and the flags each stands for."""

MEANINGLESS: Final = {
    "processManagement.timeZoneInfo": "PSDB has its own time zones",
    "storage.directoryPerDB": "PSDB has a file for each collection",
    "storage.engine": "PSDB has one storage engine",
    "storage.journal.commitIntervalMs": "what is acknowledged is on the disk already",
    "storage.journal.enabled": "the journal is always on",
    "storage.syncPeriodSecs": "checkpoints follow the journal's size",
    "storage.wiredTiger.collectionConfig.blockCompressor": "data files are lines of JSON",
    "storage.wiredTiger.engineConfig.directoryForIndexes": "indexes are kept in memory",
    "storage.wiredTiger.engineConfig.journalCompressor": "the journal is lines of JSON",
    "storage.wiredTiger.indexConfig.prefixCompression": "indexes are kept in memory",
}
"""Options of MongoDB's packages that may stay in the file, and why they change nothing."""


def expanded(argv: list[str]) -> list[str]:
    """Return a command line with the flags of its configuration file put before its own.

    Raises:
        ConfigError: The file cannot be read or holds what PSDB does not know.

    """
    if not argv or argv[0] not in ROLES:
        return argv
    path = _path_in(argv)
    if path is None:
        return argv
    return [argv[0], *flags_of(path, argv[0]), *argv[1:]]


def _path_in(argv: list[str]) -> str | None:
    for at, argument in enumerate(argv):
        name, equals, value = argument.partition("=")
        if name in ("--config", "-f"):
            if equals:
                return value
            return argv[at + 1] if at + 1 < len(argv) else None
    return None


_PASTED: Final = re.compile(r"^[ \xa0]*(\w+:[ \xa0]*)?", re.MULTILINE)
"""Where text from a web page has no-break spaces that are meant as plain ones."""


def _plain_spaces(found: re.Match[str]) -> str:
    return found[0].replace("\xa0", " ")


def flags_of(path: str, command: str) -> list[str]:
    """Return the flags that a configuration file stands for."""
    import yaml

    try:
        with Path(path).open("rb") as file, open_text(file) as text:
            content = yaml.safe_load(_PASTED.sub(_plain_spaces, text.read()))
    except (OSError, UnicodeDecodeError) as error:
        raise ConfigError(f"cannot read the configuration file {path}: {error}") from None
    except yaml.YAMLError as error:
        raise ConfigError(f"{path} is no valid YAML: {' '.join(str(error).split())}") from None
    if content is None:
        return []
    if type(content) is not dict:
        raise ConfigError(f"{path} holds no options")
    flags: list[str] = []
    for name, value in _flattened(content):
        rule = OPTIONS.get(name)
        parameter = name.removeprefix("setParameter.")
        try:
            if rule is not None:
                flags += rule(value, command)
            elif name in MEANINGLESS:
                sys.stderr.write(f"psdb: {path}: '{name}' has no effect: {MEANINGLESS[name]}\n")
            elif value is None and any(known.startswith(f"{name}.") for known in OPTIONS):
                continue  # a heading whose options are all commented out
            elif parameter != name:
                flags.append(f"--setParameter={parameter}={_text(value)}")
            else:
                raise ConfigError("is not known or not supported by PSDB")
        except ConfigError as error:
            raise ConfigError(f"{path}: the option '{name}' {error}") from None
    return flags


def _flattened(content: dict[Any, Any], before: str = "") -> list[tuple[str, Any]]:
    found: list[tuple[str, Any]] = []
    for key, value in content.items():
        name = f"{before}{key}"
        if type(value) is dict:
            found += _flattened(value, f"{name}.")
        else:
            found.append((name, value))
    return found
