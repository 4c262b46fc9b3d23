"""The flags that a server passes on to the servers that it starts. Each flag names its heirs."""

from __future__ import annotations

import argparse
import enum
from collections.abc import Callable, Iterator
from typing import Any, Concatenate

from psdb.terminal.arguments import Flags, Parser


class Heirs(enum.Flag):
    """A flag has no heirs if it concerns one process, or if each child gets a value of its own."""

    NONE = 0
    SUPERVISED = enum.auto()
    """The processes of `psdb up`, if their role has the flag."""
    TEMPORARY = enum.auto()
    """The server on which a container initializes its volume."""
    ALL = SUPERVISED | TEMPORARY


def declaring(flags: Flags) -> Callable[Concatenate[Heirs, ...], None]:
    """Return `flags.add`, with the heirs as a first argument that cannot be omitted."""

    def add(heirs: Heirs, /, *spelling: str, **settings: Any) -> None:
        vars(flags.add(*spelling, **settings))["heirs"] = heirs

    return add


def inherited(options: argparse.Namespace, heir: Heirs, parser: Parser) -> Iterator[str]:
    """Yield the arguments that a child with this parser inherits from a server with `options`."""
    for action in parser.actions:
        value, flag = getattr(options, action.dest, None), action.option_strings[-1]
        if heir not in getattr(action, "heirs", Heirs.NONE) or value in (None, ""):
            continue
        if action.nargs == 0:  # a switch, or the count of -v
            yield from [flag] * value
        elif isinstance(value, dict):
            yield from (f"{flag}={name}={one}" for name, one in sorted(value.items()))
        else:
            yield f"{flag}={value}"
