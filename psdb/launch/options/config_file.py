"""Translation of a mongod or mongos configuration file (`--config`) into flags.

The file's flags are placed before those of the command line, which therefore take precedence.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from functools import reduce
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from psdb.launch.options.config_reader import ConfigError, boolean, read_settings
from psdb.launch.options.mongodb_options import BY_FLAG, BY_SETTING, REFUSED, SILENT_VALUES, Option

_COMPONENT: Final = "systemLog.component."
_ROLES: Final = ("router", "shardsvr", "configsvr")


class Translation(NamedTuple):
    """The flags that are equivalent to a file, and the notices for its options without effect."""

    flags: list[str]
    notices: list[str]


def _choice(flags: dict[str, str]) -> Callable[[Any], list[str]]:
    def convert(value: Any) -> list[str]:
        if _text(value) not in flags:
            raise ConfigError(f"must be one of {', '.join(flags)}")
        return flags[value].split()

    return convert


def _text(value: Any) -> str:
    if type(value) is not str:
        raise ConfigError("must be a string, number or boolean")
    return value


_CONVERTERS: Final[dict[str, Callable[[Any], list[str]]]] = {
    "operationProfiling.mode": _choice(
        {"off": "", "false": "", "slowOp": "--profile=1", "all": "--profile=2"}
    ),
    "replication.enableMajorityReadConcern": lambda value: [
        f"--enableMajorityReadConcern={str(boolean(value)).lower()}"
    ],
    "security.authorization": _choice({"enabled": "--auth", "disabled": ""}),
    "security.javascriptEnabled": lambda value: [] if boolean(value) else ["--noscripting"],
    "sharding.clusterRole": _choice({role: f"--{role}" for role in _ROLES}),
    "systemLog.destination": _choice({"file": "", "syslog": "--syslog"}),
    "systemLog.logAppend": lambda value: ["--logappend" if boolean(value) else "--nologappend"],
    "systemLog.verbosity": _choice({str(level): "-v " * level for level in range(6)}),
}
"""The settings whose value is not simply that of their flag."""


def expanded(argv: list[str]) -> Translation:
    """Return the command line with the configuration file's flags inserted before its own.

    Raises ConfigError if the file is unreadable or contains an unsupported option.
    """
    flags, notices = translate(argv)
    for role in _ROLES:
        if f"--{role}" in flags and role != argv[0]:
            raise ConfigError(f"sharding.clusterRole is {role}, but the command is psdb {argv[0]}")
    if "--asMongod" not in argv:
        # Only the command line waives the login, because a file would waive it at every start.
        overridden = "--auth" if "--noauth" in argv else "--noauth"
        flags = [flag for flag in flags if flag != overridden]
    return Translation([argv[0], *flags, *argv[1:]], notices)


def translate(argv: list[str]) -> Translation:
    """Translate the configuration file that a command line names, if there is one."""
    path, result = flag_value(argv, "--config", "-f"), Translation([], [])
    levels: dict[str, Any] = {}
    for name, value in read_settings(path) if path is not None else ():
        option = BY_FLAG.get(name) or BY_SETTING.get(name)
        try:
            if name.startswith("--"):
                result.flags.extend(_from_old_format(name, value, option))
            elif name.startswith("setParameter."):
                result.flags.append(f"--setParameter={name.partition('.')[2]}={_text(value)}")
            elif name.startswith(_COMPONENT):
                _set_level(levels, name.removeprefix(_COMPONENT).split("."), value)
            elif value is None and _is_section(name):
                continue  # its options are all commented out
            elif option is None or _is_section(name):
                raise ConfigError("is unknown or not supported by PSDB")
            elif not option.reason:
                result.flags.extend(_from_setting(option, value))
            elif option in REFUSED and (option.takes_value or boolean(value)):
                raise ConfigError(f"is not supported: {option.reason}")
            elif option not in REFUSED and value not in SILENT_VALUES:
                result.notices.append(f"{path}: '{name}' has no effect: {option.reason}")
        except ConfigError as error:
            raise ConfigError(f"{path}: the option '{name.lstrip('-')}' {error}") from None
    if levels:
        result.flags.append(f"--setParameter=logComponentVerbosity={json.dumps(levels)}")
    return result


def _is_section(name: str) -> bool:
    has_settings = any(known.startswith(f"{name}.") for known in BY_SETTING)
    return has_settings or f"{name}." in ("setParameter.", _COMPONENT)


def _from_setting(option: Option, value: Any) -> list[str]:
    if option.setting in _CONVERTERS:
        return _CONVERTERS[option.setting](value)
    if option.takes_value:
        return [f"{option.flag}={_text(value)}"]
    return [option.flag] if boolean(value) else []


def _from_old_format(flag: str, value: str, option: Option | None) -> list[str]:
    if flag == "--verbose" and set(value) == {"v"}:
        return [f"-{value}"]
    if set(flag[2:]) == {"v"}:
        option = Option(flag[1:])
    if option is None or flag == "--config":
        raise ConfigError("is unknown or not supported by PSDB")
    if option.takes_value:
        return [f"{flag}={value}"]
    return [option.flag] if boolean(value or "true") else []


def _set_level(levels: dict[str, Any], path: list[str], value: Any) -> None:
    """Add a setting below `systemLog.component`. The server checks the component's name."""
    if value is None and path[-1] != "verbosity":
        return
    if path[-1] != "verbosity" or "verbosity" in path[:-1] or value not in ("-1", *"012345"):
        raise ConfigError("must be a component's verbosity, from -1 to 5")
    component = reduce(lambda parent, name: parent.setdefault(name, {}), path[:-1], levels)
    component["verbosity"] = int(value)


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
