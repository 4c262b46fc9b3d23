"""Prints the command-line interface of a release as JSON. Run it with that release's Python.

`make.py` stores the output as `command-line.json`, and `test_released_command_lines.py` checks that
the current program accepts all of it. Flags that the release rejects are omitted.

| field | content |
|---|---|
| `commands` | per subcommand: `needs` (required arguments) and `arguments` (all arguments) |
| `files` | role, option and value of each configuration file setting |
| `parameters` | names and values for `--setParameter` |

Each argument has `names` (of a flag or a positional argument), `alone` (whether it is valid without
a value) and `takes` (accepted values).
"""

from __future__ import annotations

import argparse
import contextlib
import io
import json
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

NUMBERS = ("0", "1", "2.5", "3", "27018")
ADDRESSES = ("127.0.0.1:27018", "rs0/127.0.0.1:27018,127.0.0.2:27018")
SAMPLES = {
    "FILE": ("/dev/null",),
    "HOST:PORT[,…]|URI": ("localhost", "127.0.0.1:27018", "a:1,b:2", "mongodb://127.0.0.1:27018/"),
    "JSON": ("{}",),
    "NAME=VALUE": ("ttlMonitorSleepSecs=5",),
}
"""Sample values by metavariable name."""
SETTINGS = (
    True,
    False,
    1,
    2.5,
    27018,
    "all",
    "disabled",
    "file",
    "127.0.0.1:27018",
    "router",
    "configsvr",
    "shardsvr",
)
ROLES = ("up", "router", "shardsvr", "configsvr")
INTERNAL = ("--supervised",)
"""Internal arguments that a release passes between its own processes."""
Needs = dict[str, list[str]]


def accepts(argv: list[str]) -> bool:
    """Return whether `psdb` accepts a command line."""
    from psdb.cli.options import parse

    with contextlib.redirect_stderr(io.StringIO()), contextlib.redirect_stdout(io.StringIO()):
        try:
            parse(argv)
        except SystemExit as ended:
            return ended.code == 0  # --help
    return True


def line(command: str, needs: Needs, name: str, *values: str) -> list[str]:
    """Return a command line with one argument in addition to the required ones."""
    places, flags = [], []
    for key, own in {**needs, name: list(values)}.items():
        if key.startswith("-"):
            flags += [key, *own]
        else:
            places += own
    return [command, *places, *flags]


def values_of(action: argparse.Action) -> tuple[str, ...]:
    """Return candidate values for an argument, some of which may be invalid."""
    if action.choices:
        return tuple(map(str, action.choices))
    if action.metavar in SAMPLES:
        return SAMPLES[str(action.metavar)]
    if action.type is None:
        return (str(action.default or "x"),)
    return NUMBERS + ADDRESSES


def arguments_of(command: str, parser: argparse.ArgumentParser) -> dict[str, Any]:
    """Describe a subcommand."""
    by_name = {(action.option_strings or [action.dest])[-1]: action for action in parser._actions}
    needs: Needs = {}
    for name, action in by_name.items():
        if action.required:
            needs[name] = [values_of(action)[-1]]
    rows = []
    for name, action in by_name.items():
        row = {
            "names": list(action.option_strings) or [name],
            "alone": name.startswith("-") and accepts(line(command, needs, name)),
            "takes": []
            if action.nargs == 0
            else [
                value for value in values_of(action) if accepts(line(command, needs, name, value))
            ],
        }
        if name not in INTERNAL and (row["alone"] or row["takes"]):
            rows.append(row)
    return {"needs": needs, "arguments": rows}


def accepts_file(role: str, name: str, value: Any, directory: str) -> bool:
    """Return whether a role accepts a configuration file with one option."""
    for part in reversed(name.split(".")):
        value = {part: value}
    file = Path(directory) / "config"
    file.write_text(json.dumps(value), encoding="utf-8")  # JSON is YAML
    needs = ["--configdb", ADDRESSES[0]] if role == "router" and "configDB" not in name else []
    return accepts([role, "--config", str(file), *needs])


def files() -> Iterator[list[Any]]:
    """Yield the role, option and value of each valid configuration file setting."""
    from psdb.cli.mongodb_options import BY_SETTING

    with tempfile.TemporaryDirectory() as directory:
        for name in BY_SETTING:
            settings = ("text",) if accepts_file("up", name, "text", directory) else SETTINGS
            for value in settings:
                for role in ROLES:
                    if accepts_file(role, name, value, directory):
                        yield [role, name, value]
                        break


def main() -> None:
    """Print everything."""
    from psdb.cli.options import build_parser
    from psdb_server.parameters import PARAMETERS

    commands = next(
        action.choices
        for action in build_parser()._actions
        if isinstance(action, argparse._SubParsersAction)
    )
    found = {
        "commands": {name: arguments_of(name, parser) for name, parser in commands.items()},
        "files": list(files()),
        "parameters": {
            name: row.default if type(row.default) is str else json.dumps(row.default)
            for name, row in PARAMETERS.items()
            if row.at_startup and name != "disabledOptimizations"  # which is not public
        },
    }
    sys.stdout.write(json.dumps(found))


if __name__ == "__main__":
    main()
