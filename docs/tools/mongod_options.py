"""The reference of MongoDB's options, generated from their tables."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from typing import Final

from psdb.launch.options import mongodb_options
from psdb.launch.options.mongodb_options import Option
from psdb_server import mongodb_parameters

HEAD: Final = """# Options of `mongod`

`psdb`'s servers, the [launchers](../guides/launchers.md) and the [image](../guides/containers.md)
treat MongoDB's options alike. An option is implemented, accepted with a notice because it has no
effect, or refused with exit code 2. An option that restricts access is never ignored. `make docs`
generates this page.
"""
OTHER_PARAMETERS: Final = """## Parameters

[Server parameters](parameters.md) lists the implemented ones. `--setParameter` and the command
`setParameter` accept the following with a notice. `*` stands for any text, `?` for one character,
and `[…]` for one of the enclosed characters.
"""


def page() -> str:
    rows = [(_names([one.flag]), _names([one.setting])) for one in mongodb_options.IMPLEMENTED]
    return "\n".join(
        [
            HEAD,
            "## Implemented\n",
            "The [command-line reference](cli.md#server-options) describes them.\n",
            _table(("Flag", "Configuration file"), rows),
            "## Without effect\n",
            _by_reason(mongodb_options.WITHOUT_EFFECT),
            "## Refused\n",
            _by_reason(mongodb_options.REFUSED),
            OTHER_PARAMETERS,
            _families(mongodb_parameters.WITHOUT_EFFECT),
            "All others are refused, among them these:\n",
            _families(mongodb_parameters.REFUSED),
        ]
    )


def _by_reason(options: list[Option]) -> str:
    groups = [(reason, list(group)) for reason, group in groupby(options, lambda one: one.reason)]
    rows = [
        (_names(one.flag for one in group), _names(one.setting for one in group), _sentence(reason))
        for reason, group in groups
    ]
    return _table(("Flags", "Configuration file", "Reason"), rows)


def _families(families: dict[str, str]) -> str:
    rows = [(_names(patterns.split()), _sentence(reason)) for reason, patterns in families.items()]
    return _table(("Parameters", "Reason"), rows)


def _names(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names if name)


def _sentence(text: str) -> str:
    return text[0].upper() + text[1:]


def _table(headings: tuple[str, ...], rows: Iterable[tuple[str, ...]]) -> str:
    lines = [headings, ("---",) * len(headings), *rows]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)
